//! Answers the operator at once, and uses the bucket in the background.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use jiff::Timestamp;
use quartet_client::backup::{Catalog, Ended, PATH, Report, RestoreReport, Start, parse_name};
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use tokio::time::Instant;

use crate::{Backups, Chosen, Error, Folder, Reader, Restore, Source, Target, Writer, catalog};

/// Requests to a bucket cost money.
const LIST_INTERVAL: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Agent {
    backups: Backups,
    source: Arc<dyn Source>,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    running: Option<String>,
    ended: Option<Ended>,
    catalog: Lookup<Target, Catalog>,
    choice: Lookup<Restore, Chosen>,
}

/// What was read from the bucket with these settings.
struct Lookup<Settings, T> {
    settings: Option<Settings>,
    value: Option<T>,
    error: Option<String>,
    /// None while it is being read.
    again: Option<Instant>,
}

pub(crate) fn routes<S: Clone + Send + Sync + 'static>(
    backups: Backups,
    source: Arc<dyn Source>,
) -> Router<S> {
    Router::new().route(PATH, get(report).post(start)).with_state(Agent {
        backups,
        source,
        known: Arc::default(),
    })
}

async fn report(State(agent): State<Agent>) -> Json<Report> {
    let archive = agent.source.archive();
    let mut known = agent.known();
    let mut report =
        Report { running: known.running.clone(), ended: known.ended.clone(), archive, ..Report::default() };
    if let Some(target) = agent.backups.target() {
        report.revision = Some(target.revision.clone());
        if known.catalog.begin(&target) {
            let agent = agent.clone();
            tokio::spawn(async move { agent.list(&target).await });
        }
        (report.catalog, report.error) = (known.catalog.value.clone(), known.catalog.error.clone());
    }
    if let Some(restore) = agent.backups.restore() {
        let mut answer = RestoreReport { revision: restore.revision.clone(), ..RestoreReport::default() };
        if restore.chosen.is_some() {
            answer.error = agent.backups.restore_error();
        } else {
            if known.choice.begin(&restore) {
                tokio::spawn(agent.clone().choose(restore));
            }
            (answer.found, answer.error) = (known.choice.value.clone(), known.choice.error.clone());
        }
        report.restore = Some(answer);
    }
    Json(report)
}

async fn start(State(agent): State<Agent>, body: Body) -> Result<(), Refusal> {
    let Start { name } = body::read(body)?;
    let is_own = |target: &Target| parse_name(&name).is_some_and(|(cluster, _)| cluster == target.cluster);
    let Some(target) = agent.backups.target().filter(is_own) else {
        return Err(Refusal::conflict(
            "no_target",
            format!("this member has no settings for a backup {name}"),
            true,
        ));
    };
    let mut known = agent.known();
    match &known.running {
        _ if known.ended.as_ref().is_some_and(|ended| ended.name == name) => {}
        Some(running) if *running == name => {}
        Some(running) => return Err(Refusal::conflict("busy", format!("{running} is still running"), true)),
        None => {
            known.running = Some(name.clone());
            tokio::spawn(agent.clone().run(target, name));
        }
    }
    Ok(())
}

impl Agent {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self, target: Target, name: String) {
        tracing::info!(name, "starting a backup");
        let mut settings = self.backups.clone();
        let removed = async {
            while settings.target().is_some() {
                settings.changed().await;
            }
        };
        let result = tokio::select! {
            result = self.back_up(&target, &name) => result,
            () = removed => Err(Error::new("backups were turned off")),
        };
        let error = result.err().map(|error| error.to_string());
        tracing::info!(name, error, "the backup has ended");
        let mut known = self.known();
        (known.running, known.ended) = (None, Some(Ended { name, error }));
    }

    async fn back_up(&self, target: &Target, name: &str) -> Result<(), Error> {
        let cluster = Folder::open(&target.s3)?.child(&target.cluster);
        let mut writer = Writer::begin(cluster.clone(), &target.kind, name).await?;
        let details = match self.source.back_up(&mut writer).await {
            Ok(details) => details,
            Err(error) => {
                // What remains is removed after the next complete backup.
                let _ = cluster.child(name).clear().await;
                return Err(error);
            }
        };
        writer.complete(details).await?;
        let pruned = async {
            let (kept, is_overtaken) = catalog::prune(&cluster, target.keep).await?;
            let kept: Vec<_> = kept.iter().map(|backup| backup.manifest().clone()).collect();
            if is_overtaken { Ok(()) } else { self.source.prune(&cluster, &kept).await }
        };
        // A key without the right to delete is a way to protect backups.
        if let Err(error) = pruned.await {
            tracing::warn!(%error, "cannot remove old backups");
        }
        self.known().catalog.begin(target);
        self.list(target).await;
        Ok(())
    }

    async fn list(&self, target: &Target) {
        let listed_at = Timestamp::now();
        let listed = async { catalog::list(&Folder::open(&target.s3)?.child(&target.cluster)).await }.await;
        let summary = |backup: &Reader| backup.manifest().summary.clone();
        let listed = listed.map(|all| Catalog { listed_at, backups: all.iter().map(summary).collect() });
        let catalog = &mut self.known().catalog;
        // The listing after a backup can overtake a slow one.
        if catalog.value.as_ref().is_none_or(|known| known.listed_at <= listed_at || catalog.again.is_none())
        {
            catalog.end(target, listed);
        }
    }

    async fn choose(self, wanted: Restore) {
        let chosen = async {
            let backup = catalog::find(&Folder::open(&wanted.s3)?, &wanted).await?;
            let point = self.source.choose(&backup, &wanted).await?;
            Ok(Chosen { backup: backup.manifest().summary.name.clone(), point, at: Timestamp::now() })
        };
        let chosen = chosen.await;
        self.known().choice.end(&wanted, chosen);
    }
}

impl<Settings: Clone + PartialEq, T> Lookup<Settings, T> {
    /// Whether the caller has to read it now.
    fn begin(&mut self, settings: &Settings) -> bool {
        if self.settings.as_ref() != Some(settings) {
            *self = Self { settings: Some(settings.clone()), ..Self::default() };
            return true;
        }
        self.again.take_if(|again| *again <= Instant::now()).is_some()
    }

    fn end(&mut self, settings: &Settings, result: Result<T, Error>) {
        if self.settings.as_ref() == Some(settings) {
            self.again = Some(Instant::now() + if result.is_ok() { LIST_INTERVAL } else { RETRY_INTERVAL });
            self.error = result.as_ref().err().map(ToString::to_string);
            self.value = result.ok().or(self.value.take());
        }
    }
}

impl<Settings, T> Default for Lookup<Settings, T> {
    fn default() -> Self {
        Self { settings: None, value: None, error: None, again: None }
    }
}
