//! The series of each resource. They are made anew for each scrape, so none outlives its resource.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use quartet_crds::{
    common::{OutageScope, RestoreStatus},
    conditions::{Reason, Type},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::progress::{Records, Steps, tasks};

/// A start that has made no progress for this long is an outage.
const START_TIMEOUT: SignedDuration = SignedDuration::from_mins(15);

/// By kind, namespace and name.
pub(super) type Resources = BTreeMap<[String; 3], Measurements>;
type Labels = Vec<(&'static str, String)>;

#[derive(Default)]
pub(super) struct Measurements {
    /// The type, status and reason of each.
    conditions: Vec<[String; 3]>,
    /// The condition BackedUp, and the time of the last backup. None for a resource without backups.
    pub(super) backed_up: Option<(bool, i64)>,
    running_backup_bytes: u64,
    /// None unless the resource is a standby that has a point.
    replayed_until: Option<Timestamp>,
    /// Empty while the resource is Ready.
    records: Records,
    advances: u64,
    start: Start,
    is_starting: bool,
}

/// The later steps of a start have the same reasons as an outage. Only what came before tells them apart.
#[derive(Clone, Copy, Default)]
enum Start {
    /// This operator has not seen the resource yet.
    #[default]
    Unknown,
    Complete,
    Hibernated,
    Running {
        advanced_at: Timestamp,
    },
}

impl Measurements {
    /// `conditions`: the list in the status.
    pub(super) fn set_conditions(&mut self, conditions: &Value) {
        // Others can add conditions, and the encoder escapes nothing.
        let word = |value: &Value| value.as_str().unwrap_or_default().replace(['"', '\\', '\n'], "");
        let words = |condition: &Value| ["type", "status", "reason"].map(|field| word(&condition[field]));
        self.conditions = conditions.as_array().into_iter().flatten().map(words).collect();
    }

    pub(super) fn set_status(&mut self, status: &Value, steps: Option<&Steps>, now: Timestamp) {
        self.set_conditions(&status["conditions"]);
        let backups = tasks(status).filter(|task| task.is_backup);
        self.running_backup_bytes = backups.map(|task| task.bytes).fold(0, u64::saturating_add);
        let standby = RestoreStatus::deserialize(&status["restore"]).ok().filter(RestoreStatus::is_following);
        self.replayed_until = standby.and_then(|standby| Some(standby.replayed_until?.0));

        if steps.is_none() {
            self.records = Records::default();
        }
        let has_advanced = steps.is_some_and(|steps| self.records.update(steps, now));
        self.advances += u64::from(has_advanced);

        self.start = self.next_start(status, has_advanced, now);
        self.is_starting = matches!(self.start, Start::Running { advanced_at } if now.duration_since(advanced_at) < START_TIMEOUT);
    }

    fn next_start(&self, status: &Value, has_advanced: bool, now: Timestamp) -> Start {
        let available = self.conditions.iter().find(|[name, ..]| name == Type::Available.as_str());
        let Some([_, _, reason]) = available.filter(|[_, holds, _]| holds != "True") else {
            return Start::Complete;
        };
        if reason == Reason::Hibernated.as_str() {
            return Start::Hibernated;
        }

        // The status records an outage of the service only if the resource has been Available.
        let mut outages = status["outages"].as_array().into_iter().flatten();
        let advances = match self.start {
            Start::Unknown => !outages.any(|outage| outage["of"] == json!(OutageScope::Service)),
            Start::Complete => reason == Reason::NotFounded.as_str(),
            Start::Hibernated => true,
            Start::Running { .. } => has_advanced,
        };
        if advances { Start::Running { advanced_at: now } } else { self.start }
    }
}

pub(super) fn registry(resources: &Resources) -> Registry {
    let [conditions, starting, backed_up, last_backup, running_backup] =
        <[Family<Labels, Gauge>; 5]>::default();
    let replayed = Family::<Labels, Gauge>::default();
    let progress = Family::<Labels, Counter>::default();

    for (resource, measured) in resources {
        // Prometheus sets `namespace` to that of the operator.
        let labels: Labels =
            ["kind", "resource_namespace", "resource"].into_iter().zip(resource.clone()).collect();
        progress.get_or_create(&labels).inc_by(measured.advances);
        starting.get_or_create(&labels).set(measured.is_starting.into());

        for condition in &measured.conditions {
            let mut labels = labels.clone();
            labels.extend(["condition", "status", "reason"].into_iter().zip(condition.clone()));
            conditions.get_or_create(&labels).set(1);
        }
        if let Some(until) = measured.replayed_until {
            replayed.get_or_create(&labels).set(until.as_second());
        }
        if let Some((holds, last)) = measured.backed_up {
            backed_up.get_or_create(&labels).set(holds.into());
            last_backup.get_or_create(&labels).set(last);
            running_backup.get_or_create(&labels).set(measured.running_backup_bytes.cast_signed());
        }
    }

    let mut registry = Registry::with_prefix("quartet");
    registry.register("backed_up", "1 if the condition BackedUp is True", backed_up);
    registry.register(
        "last_backup_timestamp_seconds",
        "Start of the last complete backup, or 0",
        last_backup,
    );
    registry.register("running_backup_bytes", "How far the running backup is, or 0", running_backup);
    registry.register(
        "standby_replayed_timestamp_seconds",
        "The time that a promotion would reach",
        replayed,
    );
    registry.register("condition", "1 for the current status and reason of each condition", conditions);
    registry.register(
        "progress",
        "Reconciliations in which a resource that is not Ready has advanced",
        progress,
    );
    registry.register(
        "starting",
        "1 from the creation or the end of a hibernation until it is Available",
        starting,
    );
    registry
}
