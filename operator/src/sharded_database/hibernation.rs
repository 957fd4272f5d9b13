//! A hibernation stops an instance only when one that stays has its writes, or is about to receive them.
//!
//! Otherwise a primary could stop while its last replica runs but does not stream, as just after a handover. With
//! `mode: async`, that replica would be promoted without the last writes.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use quartet_client::database::{InstanceReport, InstanceState};
use quartet_crds::conditions::Reason;

use super::{Plan, Shard};
use crate::{members::hibernate, names};

/// Annotation of a shard's StatefulSet: since when its next instance waits to be stopped.
const WAITS_SINCE: &str = "quartet.dev/stop-waits-since";
/// A replica that has not streamed for a minute is not promoted, so it need not hold up the hibernation any longer.
const WAIT_MAX: SignedDuration = SignedDuration::from_secs(90);

/// Takes the next stop of this shard out of the plan while it has to wait.
pub(super) fn wait_for_replica(plan: &mut Plan, shard: &Shard, now: Timestamp) -> Option<()> {
    let live = shard.members.stateful_set.as_ref()?;
    let running = shard.members.live_replicas()?;
    let staying = hibernate::replicas(&shard.members);
    if staying == running || can_stop(shard, staying) {
        return None;
    }

    let since = live.annotations().get(WAITS_SINCE).and_then(|since| since.parse().ok()).unwrap_or(now);
    if now.duration_since(since) >= WAIT_MAX {
        return None;
    }

    let planned = plan.stateful_set(&live.name_any())?;
    planned.spec.as_mut()?.replicas = Some(running.into());
    planned.annotations_mut().insert(WAITS_SINCE.to_owned(), since.to_string());
    if plan.reason == Reason::Hibernating {
        let next = names::member(&live.name_any(), staying);
        plan.set_message(format!("Stopping the pods one at a time. {next} waits until a replica streams."));
    }
    Some(())
}

/// `staying`: the number of instances that stay, and so the ordinal of the one that stops.
fn can_stop(shard: &Shard, staying: u16) -> bool {
    if staying == 0 || !shard.members.pods.contains_key(&staying) {
        return true;
    }
    let Some(primary) = shard.primary() else { return false };

    let is_current = |report: &InstanceReport| {
        report.ordinal == primary.ordinal
            || (report.state == InstanceState::Standby && report.timeline == primary.timeline)
    };
    shard.reports.range(..staying).any(|(_, report)| is_current(report))
}
