//! Which shards exist: those that serve, those of a move, and retired ones. The routers move the data.
//!
//! A move ends only when the routers report that it is done or canceled, so no shards are removed that may serve.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::apis::meta::v1::Time};
use quartet_client::{
    moves::{Layout, Phase, Progress, Report, Tables},
    preview::{self, MoveOptions, Preview},
};
use quartet_crds::{
    common::BackupStatus,
    conditions::Reason,
    sharded_database::{
        MoveStatus, MovesStatus, RetiredShards, ShardSet, ShardedDatabase, ShardedDatabaseSpec,
    },
};
use serde_json::json;

use super::{Plan, Shard, import::ObservedImport, survey::Survey, validate::milliseconds};
use crate::{
    children::Parent,
    members::volumes::stays,
    plan::{IDLE, Record, WAITING},
    reconcile::Fault,
    spec::faults::fault,
};

/// This annotation of the serving shards' claims has a copy of the record, for a resource that is created again on them.
pub const ANNOTATION: &str = "quartet.dev/shards";
/// The annotation has the rules twice, and at most 256 KiB.
const RULES_BYTES_MAX: usize = 100 << 10;
/// The phase of a `status.move` that is no part of the record.
const PREVIEW: &str = "Preview";
/// How long the old volumes stay if there are no backups.
const KEPT_FOR: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Moves {
    pub record: MovesStatus,
    /// The reports of the routers that have answered.
    pub reports: Vec<Report>,
    pub next: Vec<Shard>,
    /// The retired shards, in the order of the record.
    pub retired: Vec<Vec<Shard>>,
    /// Set while the record is not known.
    pub survey: Option<Survey>,
    pub previews: Vec<preview::Report>,
    pub import: ObservedImport,
}

pub fn of_spec(spec: &ShardedDatabaseSpec, generation: i32) -> ShardSet {
    let ShardedDatabaseSpec { shards, version, image, sharding, reference_tables, .. } = spec.clone();
    ShardSet { generation, shards, version, image: image.unwrap_or_default(), sharding, reference_tables }
}

pub fn layout(set: &ShardSet) -> Layout {
    // Both types have the same JSON form.
    serde_json::from_value(json!(set)).unwrap_or_default()
}

/// The record in a status.
pub(super) fn without_preview(status: MovesStatus) -> MovesStatus {
    let real = status.r#move.filter(|it| it.phase != PREVIEW);
    MovesStatus { r#move: real.map(|it| MoveStatus { preview: None, ..it }), ..status }
}

/// Finds the record of a resource whose status has none. `claims`: those with its labels.
pub fn recover(obj: &ShardedDatabase, parent: &Parent, claims: &[PersistentVolumeClaim]) -> MovesStatus {
    let stay = claims.iter().filter(|claim| stays(parent, claim)).map(|claim| &claim.metadata);
    let copies = stay
        .filter_map(|it| serde_json::from_str::<MovesStatus>(it.annotations.as_ref()?.get(ANNOTATION)?).ok());
    copies.max_by_key(age).unwrap_or_else(|| {
        // The spec may have changed since version 0.1 wrote this status.
        let serving = obj.status.as_ref().and_then(|status| {
            let shards = i32::try_from(status.shards.len()).ok().filter(|count| *count > 0)?;
            let mut set = ShardSet { shards, version: status.version.clone()?, ..of_spec(&obj.spec, 0) };
            set.sharding.retain(|_| shards == obj.spec.shards);
            Some(set)
        });
        MovesStatus { serving, ..MovesStatus::default() }
    })
}

/// Orders copies of the record. One with a move is safe even if the move has ended, because the routers find that out.
pub(super) fn age(record: &MovesStatus) -> (Option<i32>, Option<i32>, usize, impl Ord + use<>) {
    let (serving, next) = (record.serving.as_ref(), record.r#move.as_ref().map(|it| it.to.generation));
    let extent = serving.map(|it| (it.shards, it.sharding.len() + it.reference_tables.len()));
    (serving.map(|it| it.generation), next, record.retired.len(), extent)
}

fn is_same(one: &ShardSet, other: &ShardSet) -> bool {
    let (one, other) = (layout(one), layout(other));
    one.includes(&other) && other.includes(&one)
}

impl Moves {
    /// The shards that serve, with those changes of the spec that need no move.
    pub fn serving(&self, spec: &ShardedDatabaseSpec) -> ShardSet {
        let Some(recorded) = &self.record.serving else { return of_spec(spec, 0) };
        let wanted = of_spec(spec, recorded.generation);
        // Without moves, the routers report the tables that they cannot distribute.
        let kept = Layout { reference_tables: Vec::new(), ..layout(recorded) };
        let fits = !spec.moves.enabled && layout(&wanted).includes(&kept)
            || self
                .tables()
                .is_some_and(|tables| layout(recorded).needs_move(&layout(&wanted), tables).is_none());
        if fits && !spec.moves.preview && self.record.r#move.is_none() {
            wanted
        } else {
            with_image(recorded, spec)
        }
    }

    /// The shards that the spec asks for, if `moves.preview` keeps them from being created.
    pub(super) fn previewed(&self, spec: &ShardedDatabaseSpec) -> Option<ShardSet> {
        let serving =
            self.record.serving.as_ref().filter(|_| spec.moves.preview && self.record.r#move.is_none())?;
        Some(of_spec(spec, serving.generation + 1)).filter(|wanted| !is_same(serving, wanted))
    }

    pub(super) fn options(&self, spec: &ShardedDatabaseSpec) -> MoveOptions {
        MoveOptions {
            preview: self.previewed(spec).as_ref().map(layout),
            max_pause_ms: spec.moves.max_pause.as_ref().map(milliseconds),
            give_up_after_ms: spec.moves.give_up_after.as_ref().map(milliseconds),
            allow_refused_code: spec.moves.allow_refused_code,
        }
    }

    /// The shards of the move, if their pods should exist.
    pub fn created(&self, spec: &ShardedDatabaseSpec) -> Option<ShardSet> {
        let exists = |shard: &Shard| shard.members.stateful_set.is_some() || !shard.members.claims.is_empty();
        let is_due = self.phase() >= Some(Phase::Creating) || self.next.iter().any(exists);
        self.record.r#move.as_ref().filter(|_| is_due).map(|it| with_image(&it.to, spec))
    }

    /// A restart of a primary would start the copy again.
    pub fn allows_restarts(&self) -> bool {
        self.import.allows_restarts() && !self.has_begun()
    }

    /// Whether a move may have frozen the schema. Routers of another version would start its copy again.
    pub(super) fn has_begun(&self) -> bool {
        self.record.r#move.is_some() && self.phase().is_none_or(|phase| phase > Phase::Creating)
    }

    pub(super) fn progress(&self) -> Option<&Progress> {
        let generation = self.record.r#move.as_ref()?.to.generation.unsigned_abs();
        self.reports.iter().find(|report| report.generation == generation).map(|report| &report.progress)
    }

    fn phase(&self) -> Option<Phase> {
        self.progress().map(|progress| progress.phase)
    }

    fn tables(&self) -> Option<&Tables> {
        let serving = self.record.serving.as_ref()?.generation.unsigned_abs();
        self.reports
            .iter()
            .filter(|report| report.serving == serving)
            .find_map(|report| report.tables.as_ref())
    }

    /// The field that asks for a move, as far as that is known.
    fn needed(&self, spec: &ShardedDatabaseSpec) -> Option<&'static str> {
        layout(&self.serving(spec))
            .needs_move(&layout(&of_spec(spec, 0)), self.tables().unwrap_or(&Tables::default()))
    }

    pub fn fault(&self, spec: &ShardedDatabaseSpec) -> Option<Fault> {
        if let Err((field, why)) = self.options(spec).check() {
            return Some(fault(field, Reason::SpecInvalid, why));
        }
        let serving = self.serving(spec);
        let field = self.needed(spec).filter(|_| !is_same(&serving, &of_spec(spec, 0)))?;
        let (field, why) = if spec.version < serving.version {
            ("version", format!("cannot be lowered from {}", serving.version))
        } else if !spec.moves.enabled && !spec.moves.preview {
            let stored = &json!(serving)[field];
            let why = format!(
                "differs from the data. To serve it as it is, set {field}: {stored} together with spec.moves.enabled, \
                 which allows changes of this field. With any other value, that moves the data to new shards"
            );
            (field, why)
        } else if json!((&spec.sharding, &serving.sharding)).to_string().len() > 2 * RULES_BYTES_MAX {
            ("sharding", format!("must have at most {} KiB for a move", RULES_BYTES_MAX >> 10))
        } else {
            return None;
        };
        Some(fault(format!("spec.{field}"), Reason::SpecInvalid, why))
    }

    /// Records a move if the spec asks for one. `voters`: all of them must know moves.
    pub fn start(&self, spec: &ShardedDatabaseSpec, voters: u16) -> Option<Plan> {
        let (serving, needed) = (self.serving(spec), self.needed(spec).filter(|_| spec.moves.enabled));
        if self.record.r#move.is_some()
            || spec.moves.preview
            || self.fault(spec).is_some()
            || needed.is_none() && is_same(&serving, &of_spec(spec, 0))
        {
            return None;
        }
        let Some(field) = needed.filter(|_| self.reports.len() >= voters.into() && self.tables().is_some())
        else {
            let message = "Waiting for the routers to read all databases. They need version 0.2 or later.";
            return Some(Plan::wait(Reason::Moving, message));
        };
        let reported = self.reports.iter().map(|it| it.generation.max(it.serving).cast_signed());
        let last = reported
            .chain(self.record.retired.iter().map(|it| it.generation))
            .fold(serving.generation, i32::max);
        let next = MoveStatus { to: of_spec(spec, last + 1), ..MoveStatus::default() };
        let record = MovesStatus { serving: Some(serving), r#move: Some(next), ..self.record.clone() };
        Some(recording(&record, &format!("Moving the data to new shards for spec.{field}.")))
    }

    /// Records the end of the move, or that the spec no longer asks for it.
    pub fn advance(&self, spec: &ShardedDatabaseSpec, now: Timestamp) -> Option<Plan> {
        let mut record = self.record.clone();
        let current = record.r#move.take()?;
        let mut retire = |ShardSet { generation, shards, .. }, served_until| {
            record.retired.push(RetiredShards { generation, shards, served_until });
        };
        let is_idle =
            self.phase() == Some(Phase::Blocked) && self.tables().is_some() && self.needed(spec).is_none();
        let is_wanted =
            spec.moves.enabled && !spec.moves.preview && is_same(&current.to, &of_spec(spec, 0)) && !is_idle;
        let message = match self.phase() {
            Some(Phase::Done) => {
                retire(
                    record.serving.replace(current.to)?,
                    Timestamp::from_second(now.as_second()).ok().map(Time),
                );
                "The new shards serve."
            }
            Some(Phase::Canceled) => {
                retire(current.to, None);
                "The move is canceled."
            }
            _ if is_wanted || current.canceled => return None,
            _ => {
                record.r#move = Some(MoveStatus { canceled: true, ..current });
                "Canceling the move."
            }
        };
        Some(recording(&record, message))
    }

    /// The routers know of newer shards than the record, so they serve nobody.
    pub(super) fn outdated(&self) -> Option<Plan> {
        let (serving, next, ..) = age(&self.record);
        let newest = self.reports.iter().map(|it| it.serving.cast_signed()).max();
        let newest = newest.filter(|it| *it > serving.max(next).unwrap_or(0))?;
        let message = format!(
            "The data has moved to the shards of generation {newest}, which this resource does not have. Keep the \
             volumes, bring back the claims of those shards, and create the resource again."
        );
        Some(Plan::wait(Reason::ForeignMember, message).after(IDLE))
    }

    /// What the move is doing.
    pub fn waiting(&self) -> Option<Plan> {
        let current = self.record.r#move.as_ref()?;
        let (reason, message) = match self.progress() {
            None => (Reason::Moving, "Waiting for the routers to report on the move.".into()),
            Some(it) if current.canceled && it.phase < Phase::Switched => {
                (Reason::Moving, format!("Canceling the move. {}", it.message))
            }
            Some(it) if it.phase == Phase::Blocked => {
                (Reason::MoveBlocked, format!("The data cannot move yet. {}", it.message))
            }
            Some(it) if it.phase == Phase::Failed => (
                Reason::MoveBlocked,
                format!(
                    "The move has failed. {} To try again, revert the spec, and change it again.",
                    it.message
                ),
            ),
            Some(it) => (Reason::Moving, format!("Moving to new shards: {it}. {}", it.message)),
        };
        Some(Plan::wait(reason, message.trim_end()).after(WAITING))
    }

    /// The record with progress and preview, and without the retired shards of which nothing is left.
    pub fn status(&self, spec: &ShardedDatabaseSpec) -> MovesStatus {
        let mut status = MovesStatus { serving: Some(self.serving(spec)), ..self.record.clone() };
        if let Some((current, progress)) = status.r#move.as_mut().zip(self.progress()) {
            (current.phase, current.summary) = (format!("{:?}", progress.phase), progress.to_string());
            current.copied_bytes = progress.copied_bytes.cast_signed();
            current.total_bytes = progress.total_bytes.cast_signed();
            current.lag_ms = progress.lag_ms.map(u64::cast_signed);
        }
        if let Some(to) = self.previewed(spec) {
            let wanted = layout(&to);
            let parts = self.previews.iter().filter(|it| it.of == wanted).map(|it| it.preview.clone());
            let all = parts.fold(Preview::default(), Preview::merge);
            // Both types have the same JSON form.
            let (preview, summary) = (serde_json::from_value(json!(all)).ok(), all.to_string());
            status.r#move =
                Some(MoveStatus { to, phase: PREVIEW.into(), summary, preview, ..MoveStatus::default() });
        }
        let is_gone = |it: &Shard| {
            it.members.stateful_set.is_none() && it.members.pods.is_empty() && it.members.claims.is_empty()
        };
        let mut seen = self.retired.iter();
        status.retired.retain(|_| !seen.next().is_some_and(|shards| shards.iter().all(is_gone)));
        status
    }

    /// The value of [`ANNOTATION`]. None while the record is not known.
    pub fn annotation(&self, spec: &ShardedDatabaseSpec) -> Option<String> {
        let (mut serving, mut copy) = (self.serving(spec), self.record.clone());
        if json!(serving.sharding).to_string().len() > 2 * RULES_BYTES_MAX {
            // The tables themselves have their rules.
            serving.sharding.clear();
        }
        copy.r#move =
            copy.r#move.map(|it| MoveStatus { to: it.to, canceled: it.canceled, ..MoveStatus::default() });
        self.survey.is_none().then(|| json!(MovesStatus { serving: Some(serving), ..copy }).to_string())
    }
}

/// Whether the volumes may be deleted, while the serving shards are healthy.
pub fn is_expired(retired: &RetiredShards, backups: Option<&BackupStatus>, now: Timestamp) -> bool {
    retired.served_until.as_ref().is_none_or(|until| match backups {
        Some(status) => status.backups.iter().any(|it| it.started_at >= *until && it.verified.is_some()),
        None => now.duration_since(until.0) >= KEPT_FOR,
    })
}

/// `spec.image` is for the version of the spec.
fn with_image(set: &ShardSet, spec: &ShardedDatabaseSpec) -> ShardSet {
    let image =
        if set.version == spec.version { spec.image.clone().unwrap_or_default() } else { set.image.clone() };
    ShardSet { image, ..set.clone() }
}

pub(super) fn recording(record: &MovesStatus, message: &str) -> Plan {
    let status = json!({"serving": record.serving, "move": record.r#move, "retired": record.retired});
    Plan::wait(Reason::Moving, message).recording(Some(Record { status, operation: None }))
}
