//! Tells a long operation that advances from one that is stuck, for the metric `quartet_progress_total`.
//!
//! While a resource is not Ready, each reconciliation lists its [`Steps`], each with an amount that grows as the step
//! advances. Only a new record of an amount counts as progress, so an operation that fails and starts again in a loop
//! is stuck. The records are kept only for the metric: no plan depends on them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use quartet_client::{findings::FindingKind, import, moves};
use quartet_crds::conditions::{Reason, Type};
use serde_json::Value;

use crate::{
    members::{Members, pods::is_ready, rollout},
    metrics::Metrics,
    reconcile::{Kind, members_of},
};

/// A step may start again from the beginning so often.
const SETBACKS_MAX: u32 = 2;
/// A comparison reports no amount. It is expected to read at least so many bytes in a second.
const COMPARED_BYTES_PER_SECOND: u64 = 5 << 20;
/// An import with less lag follows its source.
const FOLLOWING_LAG_MS: u64 = 600_000;

/// What a resource is doing, by names that stay the same between reconciliations.
#[derive(Debug)]
pub struct Steps {
    all: BTreeMap<String, Step>,
    /// A move or an import is the only reason why the resource is not Ready.
    only_copies: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Step {
    amount: u64,
    /// It counts as advancing for this long after its last record.
    grace: SignedDuration,
}

/// The highest amounts of one resource since it was last Ready.
#[derive(Debug, Default)]
pub(crate) struct Records(BTreeMap<String, Record>);

#[derive(Debug)]
struct Record {
    amount: u64,
    at: Timestamp,
    setbacks: u32,
}

/// An entry of `status.progress`.
pub(crate) struct RunningTask {
    name: String,
    pub(crate) is_backup: bool,
    pub(crate) bytes: u64,
}

pub(crate) fn tasks(status: &Value) -> impl Iterator<Item = RunningTask> {
    status["progress"].as_array().into_iter().flatten().map(|entry| RunningTask {
        name: format!("{} of {}", entry["task"], entry["pod"]),
        is_backup: entry["task"] == "Backup",
        bytes: entry["bytes"].as_u64().unwrap_or(0),
    })
}

/// Exports the new status of a resource, and its progress.
pub(crate) fn publish<K: Kind>(
    metrics: &Metrics,
    obj: &K::Resource,
    seen: &K::Observed,
    status: &Value,
    now: Timestamp,
) {
    let field = |r#type: Type, name: &str| {
        let mut all = status["conditions"].as_array().into_iter().flatten();
        all.find(|condition| condition["type"] == r#type.as_str())
            .and_then(|condition| condition[name].as_str())
    };
    let has_reason = |r#type, reason: Reason| field(r#type, "reason") == Some(reason.as_str());

    let steps = (field(Type::Ready, "status") != Some("True")).then(|| {
        let copies = has_reason(Type::Ready, Reason::Moving) || has_reason(Type::Ready, Reason::Importing);
        let sets = members_of::<K>(obj, seen);
        // A finding replaces the reason `MembersUnready`.
        let has_finding =
            FindingKind::ALL.iter().any(|kind| field(Type::Degraded, "reason") == Some(kind.as_str()));
        let is_member_down = has_reason(Type::Degraded, Reason::MembersUnready)
            || (has_finding && !sets.iter().flat_map(|members| members.pods.values()).all(is_ready));

        let mut steps = Steps { all: BTreeMap::new(), only_copies: copies && !is_member_down };
        for members in sets {
            steps.add_pods(members);
        }
        // A backup must not hide a member that is down.
        for task in tasks(status).filter(|task| !task.is_backup) {
            steps.add_done(task.name, task.bytes);
        }
        K::progress(obj, seen, &mut steps);
        steps
    });

    let metadata = kube::Resource::meta(obj);
    let [namespace, name] = [&metadata.namespace, &metadata.name].map(|it| it.as_deref().unwrap_or_default());
    metrics.set_status([K::LABEL, namespace, name], status, steps.as_ref(), now);
}

impl Steps {
    /// A step whose amount grows.
    pub(crate) fn add_done(&mut self, name: impl Into<String>, amount: u64) {
        self.all.insert(name.into(), Step { amount, ..Step::default() });
    }

    /// A step whose amount shrinks.
    pub(crate) fn add_left(&mut self, name: impl Into<String>, amount: u64) {
        self.add_done(name, u64::MAX - amount);
    }

    /// A member that receives data, and does not report how much.
    pub(crate) fn add_volume(&mut self, member: &str, total_bytes: u64, free_bytes: u64) {
        self.add_done(format!("volume of {member}"), total_bytes.saturating_sub(free_bytes) >> 20);
    }

    pub(crate) fn add_move(&mut self, progress: &moves::Progress) {
        let moves::Progress { phase, copied_bytes, lag_ms, .. } = *progress;
        self.add_copy(phase as u64, copied_bytes, lag_ms, phase == moves::Phase::Comparing);
    }

    /// `finishes`: `import.finish` is set. Until then, an import may follow its source for any time.
    pub(crate) fn add_import(&mut self, progress: &import::Progress, finishes: bool) {
        let import::Progress { phase, copied_bytes, lag_ms, .. } = *progress;
        self.add_copy(phase as u64, copied_bytes, lag_ms, phase == import::Phase::Comparing);

        let follows = phase == import::Phase::Following && lag_ms.is_some_and(|lag| lag < FOLLOWING_LAG_MS);
        if self.only_copies && follows && !finishes {
            self.all.insert("following".into(), Step { amount: 1, grace: SignedDuration::MAX });
        }
    }

    fn add_copy(&mut self, phase: u64, copied_bytes: u64, lag_ms: Option<u64>, compares: bool) {
        // Its progress must not hide a member that is down.
        if !self.only_copies {
            return;
        }

        self.add_done("phase", phase);
        self.add_done("copy", copied_bytes);
        if let Some(lag_ms) = lag_ms {
            self.add_left("lag", lag_ms / 1000);
        }
        if compares {
            let grace = SignedDuration::from_secs((copied_bytes / COMPARED_BYTES_PER_SECOND).cast_signed());
            self.all.insert("comparison".into(), Step { amount: 1, grace });
        }
    }

    /// Pods that become ready with the current template: in a rolling update, or as new members.
    fn add_pods(&mut self, members: &Members) {
        let Some(set) = &members.stateful_set else { return };
        let revision = set.status.as_ref().and_then(|status| status.update_revision.as_deref());
        let outdated = rollout::outdated(members);

        let is_done = |ordinal: u16| outdated.iter().all(|(other, _)| *other != ordinal);
        let done = members.pods.iter().filter(|(ordinal, pod)| is_ready(pod) && is_done(**ordinal)).count();
        self.add_done(format!("pods of {:?} with {revision:?}", set.metadata.name), done as u64);
    }
}

impl Records {
    /// Whether a step has advanced. The first call only notes where the steps begin.
    pub(crate) fn update(&mut self, steps: &Steps, now: Timestamp) -> bool {
        let is_first = self.0.is_empty();
        let mut has_advanced = false;

        for (name, step) in &steps.all {
            let record = self.0.entry(name.clone()).or_insert(Record { amount: 0, at: now, setbacks: 0 });
            if step.amount > record.amount {
                (record.amount, record.at) = (step.amount, now);
                has_advanced = true;
            } else if step.amount < record.amount / 2 && record.setbacks < SETBACKS_MAX {
                record.amount = step.amount;
                record.setbacks += 1;
            }
            has_advanced |= now.duration_since(record.at) < step.grace;
        }
        has_advanced && !is_first
    }
}
