//! A primary is deleted or drained only when its replicas have replayed nearly all WAL, or do not catch up.
//!
//! The primary waits for that too, but not if it is `async` and its pod is deleted, and not beyond its grace period.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use quartet_client::{
    database::InstanceState,
    replay::{ReplaySample, ReplayWait},
};

use super::{
    Call, Plan, Shard,
    validate::{Valid, milliseconds},
};
use crate::{
    names,
    plan::{Deletion, ObjectKind},
};

/// Annotation of a shard's StatefulSet: a [`ReplayWait`], until the switchover begins.
const WAIT: &str = "quartet.dev/replay-wait";
/// Annotation of a shard's StatefulSet: when a switchover first found no report of the primary's slots.
const UNKNOWN_SINCE: &str = "quartet.dev/slots-unknown-since";
/// The primary itself asks for no longer wait than this.
const UNKNOWN_WAIT_MAX: SignedDuration = SignedDuration::from_mins(1);

/// Takes the switchover of this shard out of the plan while it has to wait. `lacks_copies`: it must first wait for
/// copies of the slots of change streams. None if that is unknown.
pub(super) fn wait(
    plan: &mut Plan,
    valid: &Valid,
    number: u16,
    shard: &Shard,
    lacks_copies: Option<bool>,
    now: Timestamp,
) -> Option<()> {
    let set = valid.shard(number).name;
    let primary = shard.primary().filter(|primary| !primary.draining)?;
    let pod = names::member(&set, u16::try_from(primary.ordinal).ok()?);
    let deletes = |deletion: &Deletion| deletion.kind == ObjectKind::Pod && deletion.name == pod;
    // A move has two shards with this number.
    let is_requested = super::switchover::chosen(shard).is_some();
    let drains = |call: &Call| is_requested && matches!(call, Call::Drain { shard, .. } if *shard == number);
    if !plan.delete.iter().any(deletes) && !plan.calls.iter().any(drains) {
        return None;
    }
    let hold = |plan: &mut Plan, awaited: String| {
        plan.delete.retain(|deletion| !deletes(deletion));
        plan.calls.retain(|call| !drains(call));
        plan.set_message(format!("Waiting for {awaited} before a switchover. {pod} serves meanwhile."));
        Some(())
    };
    if lacks_copies == Some(true) {
        return hold(plan, "the replicas to copy the slots of change streams".to_owned());
    }
    if lacks_copies.is_none() {
        let since = annotation(shard, UNKNOWN_SINCE).and_then(|since| since.parse().ok()).unwrap_or(now);
        plan.stateful_set(&set)?.annotations_mut().insert(UNKNOWN_SINCE.to_owned(), since.to_string());
        if now.duration_since(since) < UNKNOWN_WAIT_MAX {
            return hold(plan, "a report on the slots of change streams".to_owned());
        }
    }

    let replicas = shard.reports.iter().filter(|(_, report)| report.state == InstanceState::Standby);
    let (slowest, report) = replicas.min_by_key(|(_, report)| report.replayed.0)?;
    let sample = ReplaySample { at: now, written: primary.received.0, replayed: report.replayed.0 };
    let earlier = recorded(shard);
    let mut wait = earlier.unwrap_or(ReplayWait::new(sample));
    let is_over =
        wait.is_near(sample, milliseconds(&valid.spec.replication.apply_delay)) || wait.has_stalled(sample);
    // The steps after the wait may take several plans, which must not wait again.
    if earlier.is_some() || !is_over {
        plan.stateful_set(&set)?
            .annotations_mut()
            .insert(WAIT.to_owned(), serde_json::to_string(&wait).ok()?);
    }
    if is_over {
        return None;
    }

    hold(plan, format!("{} to replay its WAL", names::member(&set, *slowest)))
}

pub(super) fn recorded(shard: &Shard) -> Option<ReplayWait> {
    serde_json::from_str(annotation(shard, WAIT)?).ok()
}

fn annotation<'a>(shard: &'a Shard, key: &str) -> Option<&'a String> {
    shard.members.stateful_set.as_ref()?.annotations().get(key)
}
