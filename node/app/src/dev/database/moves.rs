//! Moves the data when `dev` is started on it with a changed spec, as the operator does.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use quartet_client::import;
use quartet_client::moves::{Generations, Layout, Phase, Report};
use quartet_postgres::Options;
use quartet_router::Mover;
use quartet_router::inputs::{Inputs, Requests};
use quartet_topology::client::Access;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::instances::{Instances, instance_folder};
use super::progress::Printer;
use super::spec::Spec;
use crate::dev::POLL;
use crate::dev::console::DatabaseState;

const FILE: &str = "shards.json";

/// What the operator has in the status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Generation 0, whose ports the topology has.
    pub(super) first: Layout,
    pub(super) serving: Layout,
    next: Option<Layout>,
    /// The shards that served before. Their folders stay until the next move.
    retired: Option<Layout>,
    /// The ID of an import that is not done.
    import: Option<String>,
    #[serde(default)]
    is_imported: bool,
}

impl Record {
    /// Also returns what the spec asks for.
    pub(super) fn read(data: &Path, spec: &Spec) -> anyhow::Result<(Self, Layout)> {
        let (file, mut wanted) = (data.join(FILE), spec.layout());
        let mut record = match std::fs::read(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::of_folders(data, spec),
            read => {
                serde_json::from_slice(&read?).with_context(|| format!("cannot read {}", file.display()))?
            }
        };
        if let Some(request) = spec.requests.import.as_ref().filter(|_| !record.is_imported) {
            if record.import.is_none() && instance_folder(data, record.serving.generation, 0, 0).exists() {
                bail!("spec.import can be set only when the database is created: use another --data");
            }
            spec.check_import(&request.database)?;
            record.import.get_or_insert_with(|| uuid::Uuid::new_v4().simple().to_string());
        }
        let may_differ = spec.moves.enabled || spec.moves.preview;
        let Self { serving, next, .. } = &mut record;
        let version = instance_folder(data, serving.generation, 0, 0).join("data/pgdata/PG_VERSION");
        let is_empty = !version.exists() && serving.shards == wanted.shards;
        serving.version =
            std::fs::read_to_string(version).map_or(wanted.version.clone(), |it| it.trim().to_owned());
        if wanted.version.is_empty() {
            wanted.version.clone_from(&serving.version);
        }
        if wanted.version < serving.version {
            bail!(
                "spec.version cannot be lowered from {} to {}: use another --data",
                serving.version,
                wanted.version
            );
        }
        if !may_differ && next.is_none() {
            let shards = [serving.shards, wanted.shards].map(|count| count.to_string());
            for (field, [from, to]) in
                [("shards", shards), ("version", [serving.version.clone(), wanted.version.clone()])]
            {
                if from != to {
                    bail!(
                        "spec.{field} cannot be changed from {from} to {to}: set spec.moves.enabled, or use another --data"
                    );
                }
            }
        }
        if next.is_none() && (!may_differ || is_empty) {
            *serving = Layout { generation: serving.generation, ..wanted.clone() };
        }
        Ok((record, wanted))
    }

    /// The record for new data, and for data of version 0.1. Tables that exist know their rules.
    fn of_folders(data: &Path, spec: &Spec) -> Self {
        let mut first = spec.layout();
        let missing = (0..=16).find(|shard| !instance_folder(data, 0, *shard, 0).exists());
        if let Some(shards) = missing.filter(|count| ![0, first.shards].contains(count)) {
            first.shards = shards;
            first.sharding.retain(|rule| rule.hash.is_some());
        }
        Self { serving: first.clone(), first, next: None, retired: None, import: None, is_imported: false }
    }

    pub(super) fn save(&self, data: &Path) -> anyhow::Result<()> {
        let file = data.join(FILE);
        quartet_supervise::state::write(&file, &serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write {}", file.display()))
    }

    pub(super) fn requests(&self, spec: &Spec, wanted: &Layout) -> Requests {
        let Requests { mut moves, import } = spec.requests.clone();
        let is_same = self.serving.includes(wanted) && wanted.includes(&self.serving);
        moves.preview = (spec.moves.preview && !is_same).then(|| wanted.clone());
        Requests {
            moves,
            import: import.zip(self.import.clone()).map(|(it, id)| import::Request { id, ..it }),
        }
    }

    pub(super) fn inputs(&self, spec: &Spec, wanted: &Layout, access: Access) -> Inputs {
        let is_wanted = |next: &Layout| {
            spec.moves.enabled && !spec.moves.preview && next.includes(wanted) && wanted.includes(next)
        };
        let canceled = self.next.as_ref().is_some_and(|next| !is_wanted(next));
        let generations = Generations {
            generation: self.serving.generation,
            next: self.next.clone(),
            canceled,
            ..Generations::default()
        };
        Inputs { settings: Arc::new(self.serving.settings(&spec.settings())), generations, access }
    }
}

pub(super) struct Shards {
    pub(super) record: Record,
    pub(super) spec: Spec,
    pub(super) wanted: Layout,
    pub(super) instances: Instances,
    pub(super) mover: Arc<Mover>,
    pub(super) inputs: watch::Sender<Inputs>,
    /// The console shows it.
    pub(super) shown: watch::Sender<DatabaseState>,
}

impl Shards {
    /// Runs the instances until the first stop signal. `settled` gets those that serve when no move makes progress.
    pub(super) async fn run(
        mut self,
        settled: oneshot::Sender<Vec<Options>>,
        mut stops: watch::Receiver<u32>,
    ) -> anyhow::Result<()> {
        let (mut settled, mut said) = (Some(settled), String::new());
        let is_new = !instance_folder(&self.instances.data, self.record.serving.generation, 0, 0).exists();
        let mut may_move = !is_new
            && self.record.import.is_none()
            && (self.spec.moves.enabled || self.record.next.is_some());
        let mut printer = Printer::default();
        let work = async {
            self.instances.start(&self.record.serving)?;
            loop {
                self.instances.check()?;
                let is_importing = self.is_importing()?;
                printer.update(&self.mover);
                self.shown.send_replace(DatabaseState {
                    serving: self.record.serving.generation,
                    instances: self
                        .instances
                        .running
                        .values()
                        .flat_map(|running| running.options.clone())
                        .collect(),
                    preview: self.mover.preview().map(|it| it.preview),
                });
                let mut is_stuck = false;
                if may_move && let Some(report) = self.mover.report().await {
                    let is_current =
                        self.record.next.as_ref().is_some_and(|it| it.generation == report.generation);
                    may_move = self.step(&report).await?;
                    let phase = report.progress.phase;
                    is_stuck = is_current
                        && matches!(phase, Phase::Blocked | Phase::Failed)
                        && !self.inputs.borrow().generations.canceled;
                    let line = format!("{phase:?}. {}", if is_stuck { &report.progress.message } else { "" });
                    if is_current && said != line {
                        eprintln!(
                            "Moving the ShardedDatabase: {}",
                            quartet_input::terminal::line(line.trim_end())
                        );
                        said = line;
                    }
                }
                if let Some(settled) = settled.take_if(|_| !is_importing && (is_stuck || !may_move)) {
                    settled
                        .send(self.instances.running[&self.record.serving.generation].options.clone())
                        .ok();
                }
                if tokio::time::timeout(POLL, stops.wait_for(|stops| *stops > 0)).await.is_ok() {
                    return anyhow::Ok(());
                }
            }
        };
        let worked = work.await;
        worked.and(self.instances.stop(|_| true).await)
    }

    /// Whether an import makes progress without the user. Records its end.
    fn is_importing(&mut self) -> anyhow::Result<bool> {
        let Some(request) = self.spec.requests.import.as_ref().filter(|_| self.record.import.is_some())
        else {
            return Ok(false);
        };
        let report = self.mover.import_report().unwrap_or_default();
        let phase = report.phase;
        let is_held =
            !self.mover.import_accepted().pending(&report.differences.unwrap_or_default()).is_empty();
        if phase == import::Phase::Done {
            (self.record.import, self.record.is_imported) = (None, true);
            self.record.save(&self.instances.data)?;
        }
        Ok(phase > import::Phase::Blocked && (request.finish && !is_held || phase < import::Phase::Following))
    }

    /// False if nothing is left to do.
    async fn step(&mut self, report: &Report) -> anyhow::Result<bool> {
        let (before, record) = (self.record.clone(), &mut self.record);
        let mut unused = None;
        if let Some(next) = &before.next {
            let phase =
                if report.generation == next.generation { report.progress.phase } else { Phase::Checking };
            if phase == Phase::Canceled {
                unused = record.next.take();
            } else if phase >= Phase::Creating
                || instance_folder(&self.instances.data, next.generation, 0, 0).exists()
            {
                self.instances.start(next)?;
            }
            if phase == Phase::Done {
                (record.serving, record.next) = (next.clone(), None);
                unused = record.retired.replace(before.serving.clone());
            }
        } else if let Some(tables) = &report.tables {
            let wanted = self.wanted.clone();
            match record.serving.needs_move(&wanted, tables) {
                _ if self.spec.moves.preview => {}
                Some(_) if !self.spec.moves.enabled => {}
                Some(_) => {
                    record.next =
                        Some(Layout { generation: report.generation.max(report.serving) + 1, ..wanted });
                }
                None => record.serving = Layout { generation: record.serving.generation, ..wanted },
            }
            if *record == before {
                return Ok(false);
            }
        }
        if *record != before {
            record.save(&self.instances.data)?;
            self.inputs.send_modify(|inputs| {
                *inputs = record.inputs(&self.spec, &self.wanted, inputs.access.clone());
            });
            let serving = record.serving.generation;
            self.instances.stop(move |generation| generation != serving).await?;
            unused.map_or(Ok(()), |unused| self.instances.remove(&unused))?;
        }
        Ok(true)
    }
}
