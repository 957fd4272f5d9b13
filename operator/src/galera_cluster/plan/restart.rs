//! Restarts members with an outdated pod template, one at a time.
//!
//! A pod in which nothing runs is replaced at once. While there is no Primary component, so is a pod whose server fails
//! or whose manager does not respond. Such pods have nothing to lose, and reverting a bad template must work.
//!
//! Any other member is restarted only while all the rest are Synced, and after its clients were moved away. They go to
//! members that were already restarted. The clients of the first one go to the member that is restarted last, so that
//! no client moves more than twice. If new connections may wait at the proxies (`queueTimeout`), those of the first
//! member wait until it is back, and move once.
//!
//! The member with the fewest clients is restarted first. Usually this is the last one of the previous rollout. The
//! member that takes the writers is restarted last.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Pod;
use quartet_client::galera::MemberState;
use quartet_crds::{
    conditions::Reason,
    galera_cluster::{Operation, OperationKind},
};

use super::{ClusterView, Plan, drain, subject, wait_for_synced};
use crate::{
    galera_cluster::status::{PLAIN_GALERA, runs_plain_galera},
    members::rollout::{self, outdated, restart as deletion},
    plan::Deletion,
};

pub(super) fn replace_dead(view: &ClusterView<'_>) -> Option<Plan> {
    if view.valid.spec.common.hibernated {
        return None;
    }
    rollout::replace_dead(&view.seen.members, |ordinal| view.name(ordinal))
}

/// Called if there is no Primary component and recovery can only wait. If no server runs with the current template, the
/// next template must be able to fix that.
pub(super) fn replace_unavailable(view: &ClusterView<'_>) -> Option<Plan> {
    let (members, now) = (&view.seen.members, view.inputs.now);
    rollout::replace_unavailable(
        members,
        now,
        |ordinal| view.name(ordinal),
        |ordinal, unresponsive| {
            view.seen.report(ordinal).map_or(unresponsive, |report| report.state == MemberState::Failed)
        },
    )
}

/// Restarts the pods of these members one after the other, so that no server runs next to the new history.
pub(super) fn stop_servers(view: &ClusterView<'_>, running: &[u16], bootstrapped: u16) -> Plan {
    let stays = |ordinal: &u16| view.pod(*ordinal).filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let delete: Vec<Deletion> = running.iter().find_map(stays).map_or_default(deletion);
    let message = format!(
        "{} will start a new history, as set in spec.recovery.bootstrapFrom. First stopping the servers without a \
         Primary component, those of {}.",
        view.name(bootstrapped),
        view.names(running)
    );
    Plan::wait(Reason::Recovering, message).deleting(delete)
}

pub(super) fn roll(view: &ClusterView<'_>) -> Option<Plan> {
    let outdated = outdated(&view.seen.members);
    if outdated.is_empty() {
        return None;
    }
    let (members, remaining) = (view.pods_wanted(), outdated.len());
    if let Some(step) = rollout::wait_for_pods(&view.seen.members, members, remaining) {
        return Some(step);
    }
    // The other members keep the settings with which their servers run.
    let rejects_config = |ordinal: &u16| {
        let refused = view.seen.report(*ordinal).is_some_and(|report| report.config_refused.is_some());
        refused && outdated.iter().all(|(other, _)| other != ordinal)
    };
    if let Some(one) = (0..members).find(rejects_config) {
        let message = format!(
            "{} rejects spec.config; the condition Accepted says why. The other members are not restarted until you \
             correct it.",
            view.name(one)
        );
        return Some(Plan::wait(Reason::RolloutWaiting, message));
    }
    if let Some(step) = stop_at_plain_galera(view, &outdated) {
        return Some(step);
    }
    let unsynced = view.unsynced(members);
    let may_restart = |ordinal: u16| unsynced.iter().all(|other| *other == ordinal);
    let (under_way, writer) = (view.operation_of(OperationKind::Restart), view.writer());
    let restart_order = |ordinal: u16| (writer == Some(ordinal), view.connections(ordinal), Reverse(ordinal));
    let candidate = outdated
        .iter()
        .filter(|(ordinal, _)| may_restart(*ordinal))
        .min_by_key(|(ordinal, pod)| (!rollout::is_recorded(under_way, pod), restart_order(*ordinal)));
    let Some((ordinal, pod)) = candidate else {
        let what = format!("{remaining} members have an old template. They restart");
        return Some(wait_for_synced(view, Reason::RolloutWaiting, &what, &unsynced));
    };
    let mut next: Vec<u16> =
        outdated.iter().map(|(other, _)| *other).filter(|other| other != ordinal).collect();
    next.sort_by_key(|other| restart_order(*other));
    // All members restart. The last one takes the clients of the first, unless these wait at the proxies.
    if remaining == usize::from(members) && view.valid.spec.proxy.queue_timeout.is_none() {
        next.pop();
    }
    Some(restart(view, (*ordinal, pod), &next, remaining))
}

/// If the new template has cost a member its library, the others keep theirs. Those that have none lose nothing.
fn stop_at_plain_galera(view: &ClusterView<'_>, outdated: &[(u16, &Pod)]) -> Option<Plan> {
    let is_plain = |ordinal: u16| view.seen.report(ordinal).is_some_and(runs_plain_galera);
    let is_updated = |ordinal: u16| outdated.iter().all(|(other, _)| *other != ordinal);

    let first = (0..view.pods_wanted()).find(|ordinal| is_updated(*ordinal) && is_plain(*ordinal))?;
    if outdated.iter().all(|(ordinal, _)| is_plain(*ordinal)) {
        return None;
    }
    let message = format!(
        "{} {PLAIN_GALERA} with the new template; its log says why. The other members are not restarted until you \
         correct it, for example with the previous spec.version or spec.image.",
        view.name(first)
    );
    Some(Plan::wait(Reason::RolloutWaiting, message))
}

/// `next`: members that restart soon after this one, and should get no new clients.
fn restart(view: &ClusterView<'_>, (ordinal, pod): (u16, &Pod), next: &[u16], remaining: usize) -> Plan {
    let live = view.status.operation.as_ref();
    let member = subject(view, ordinal, pod.metadata.uid.clone());
    let (id, record) = view.open(Operation::new(OperationKind::Restart, vec![member]));
    let name = view.name(ordinal);
    // If the operation is only now being recorded, the member was not drained yet.
    let drained = match live {
        Some(operation) if record.is_none() => drain::is_done(view, operation, ordinal),
        _ => false,
    };
    if drained {
        let message = format!("Rolling update, {remaining} to go: restarting {name}.");
        return Plan::wait(Reason::RollingOut, message).recording(record).deleting(deletion(pod));
    }
    let message = format!("Rolling update, {remaining} to go: moving clients off {name}.");
    Plan::wait(Reason::RollingOut, message).recording(record).calling(drain::call(view, id, ordinal, next))
}
