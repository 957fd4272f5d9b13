//! Restarts the members that have an old pod template, one at a time.
//!
//! A pod in which nothing runs is replaced at once. So is a pod that runs without responding while no group has a
//! leader. There is nothing to lose, and reverting a bad template must recover the cluster. Other pods are restarted
//! only while all other members are healthy, so that a bad template costs one member. The member that leads the most
//! groups is last.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Pod;
use quartet_crds::{
    common::OperationMember,
    conditions::Reason,
    raft::{Operation, OperationKind},
};

use super::{ClusterView, Plan, drain};
use crate::members::rollout::{self, outdated, restart as deletion};

pub(super) fn replace_dead(view: &ClusterView<'_>) -> Option<Plan> {
    if view.desired.common.hibernated {
        return None;
    }
    rollout::replace_dead(&view.seen.members, |ordinal| view.name(ordinal))
}

pub(super) fn replace_unavailable(view: &ClusterView<'_>) -> Option<Plan> {
    let led = view.groups.iter().any(|group| group.leader.is_some());
    if led || view.desired.common.hibernated {
        return None;
    }
    let name = |ordinal| view.name(ordinal);
    rollout::replace_unavailable(&view.seen.members, view.inputs.now, name, |ordinal, lasts| {
        lasts && view.seen.report(ordinal).is_none()
    })
}

pub(super) fn roll(view: &ClusterView<'_>) -> Option<Plan> {
    let outdated = outdated(&view.seen.members);
    if outdated.is_empty() {
        return None;
    }
    let members = view.desired.pods();
    let to_go = outdated.len();
    if let Some(step) = rollout::wait_for_pods(&view.seen.members, members, to_go) {
        return Some(step);
    }
    let unhealthy = view.unhealthy();
    let only_itself = |ordinal: u16| unhealthy.iter().all(|other| *other == ordinal);
    // If the spec has one member, there may still be three.
    let is_single = members == 1 && view.pods_wanted() == 1;
    let may_go = |ordinal: u16| is_single || (only_itself(ordinal) && view.is_settled());
    let under_way = view.operation_of(OperationKind::Restart);
    let candidate = outdated.iter().filter(|(ordinal, _)| may_go(*ordinal)).min_by_key(|(ordinal, pod)| {
        (!rollout::is_recorded(under_way, pod), view.groups_led_by(*ordinal), Reverse(*ordinal))
    });
    let Some((ordinal, pod)) = candidate else {
        let message = if unhealthy.is_empty() {
            format!("Rolling update, {to_go} to go: waiting for a membership change to finish.")
        } else {
            format!(
                "Rolling update, {to_go} to go: waiting for {} to become healthy.",
                view.names(&unhealthy)
            )
        };
        return Some(Plan::wait(Reason::RolloutWaiting, message));
    };
    // Restarting an unhealthy member does not reduce availability, so it does not wait for `hold`.
    let of_members = view.seen.reports.values().find_map(|report| report.hold.as_deref());
    let hold = view.hold.as_deref().or(of_members);
    if let Some(why) = hold.filter(|_| unhealthy.is_empty()) {
        let message = format!("Rolling update, {to_go} to go. {why}");
        return Some(Plan::wait(Reason::RolloutWaiting, message));
    }
    Some(restart(view, *ordinal, pod, to_go))
}

fn restart(view: &ClusterView<'_>, ordinal: u16, pod: &Pod, to_go: usize) -> Plan {
    let subject = OperationMember {
        ordinal: i32::from(ordinal),
        incarnation: view.seen.incarnation(ordinal).map(|incarnation| incarnation.to_string()),
        uid: pod.metadata.uid.clone(),
    };
    let (operation, record) = view.open(Operation::new(OperationKind::Restart, vec![subject]));
    let name = view.name(ordinal);
    let led = view.groups_led_by(ordinal);
    let overdue =
        record.is_none() && view.operation().is_some_and(|(_, operation)| drain::is_overdue(view, operation));
    if led > 0 && view.desired.members > 1 && !overdue {
        let message = format!(
            "Rolling update, {to_go} to go: {name} is handing over {led} {}.",
            view.desired.groups_word
        );
        let draining = drain::calls(view, operation, &[ordinal].into());
        return Plan::wait(Reason::RollingOut, message).recording(record).calling(draining);
    }
    let message = format!("Rolling update, {to_go} to go: restarting {name}.");
    Plan::wait(Reason::RollingOut, message).recording(record).deleting(deletion(pod))
}
