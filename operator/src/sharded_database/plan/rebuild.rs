//! Replaces the routers' Raft group when a majority of its volumes is lost or damaged.
//!
//! The group has no data of users. Its ID is moved to `status.formerClusterIds`, routers that have it are reset, and a
//! new group is created like the first one. The routers then find each shard's last primary from what its instances
//! have saved (`quartet_topology`).

use quartet_client::{
    admin::{MemberReport, MemberState, Peer, Reset},
    database::{InstanceReport, InstanceState},
};
use quartet_crds::{
    common::OperationMember,
    conditions::Reason,
    raft::{Operation, OperationKind},
    sharded_database::ShardedDatabaseStatus,
};
use serde_json::json;

use super::{Observed, Shard, Valid};
use crate::{
    members::{rollout, volumes::is_bound},
    names,
    plan::{IDLE, Record},
    raft::{self, ClusterView, Plan},
};

const FORMER_CLUSTERS_MAX: usize = 16;

/// The next step of the routers.
pub(super) fn step(
    status: &ShardedDatabaseStatus,
    valid: &Valid,
    seen: &Observed,
    view: &ClusterView<'_>,
) -> Plan {
    let usual = raft::step(view);
    // Pods that cannot run are replaced first.
    if view.desired.common.hibernated || !usual.delete.is_empty() {
        return usual;
    }
    if let Some(reset) = reset(status, view) {
        return reset;
    }
    let lost = match view.operation_of(OperationKind::Found) {
        Some((_, found)) => found.own.cluster.as_ref().filter(|_| usual.reason == Reason::DataLost),
        None => status.cluster_id.as_ref().filter(|_| has_lost_majority(view)),
    };
    if lost.is_none() && !is_under_way(status) {
        return usual;
    }
    let of_shard = |(number, shard)| wait_for_shard(status, valid, number, shard);
    let waiting = wait_for_routers(view).or_else(|| (0..).zip(&seen.shards).find_map(of_shard));
    match (waiting, lost) {
        (Some(waiting), _) => waiting,
        (None, Some(lost)) => give_up(status, lost),
        (None, None) if usual.reason == Reason::Founding => {
            Plan { reason: Reason::RebuildingTopology, ..usual }
        }
        (None, None) => usual,
    }
}

fn is_under_way(status: &ShardedDatabaseStatus) -> bool {
    status.cluster_id.is_none() && !status.former_cluster_ids.is_empty()
}

fn rebuilding(step: &str) -> Plan {
    Plan::wait(
        Reason::RebuildingTopology,
        format!("Rebuilding the topology that the routers have lost: {step}"),
    )
}

/// A router that does not answer may still have its data.
fn has_lost_majority(view: &ClusterView<'_>) -> bool {
    let is_useless = |report: &MemberReport| report.state != MemberState::Serving;
    let is_lost = |peer: &&Peer| {
        view.seen
            .report(peer.ordinal)
            .is_some_and(|now| now.incarnation != peer.incarnation || is_useless(now))
    };
    view.groups.iter().filter(|group| group.leader.is_none()).any(|group| {
        if let Some(known) = group.configuration.filter(|known| !known.voters.is_empty()) {
            return [&known.voters, &known.outgoing].into_iter().any(|voters| {
                !voters.is_empty() && 2 * voters.iter().filter(is_lost).count() >= voters.len()
            });
        }
        let lost = view.seen.reports.values().filter(|report| is_useless(report));
        2 * lost.count() >= usize::from(view.members_wanted())
    })
}

fn wait_for_routers(view: &ClusterView<'_>) -> Option<Plan> {
    if view.recorded.cluster.is_none() && view.operation_of(OperationKind::Found).is_some() {
        return None;
    }
    let (set, members) = (&view.desired.set.name, &view.seen.members);
    let silent: Vec<u16> = (0..view.desired.members).filter(|k| view.seen.report(*k).is_none()).collect();
    if !silent.is_empty() {
        let pods = names::pods(set, &silent);
        return Some(rebuilding(&format!("waiting for {pods} to report.")));
    }
    let is_foreign =
        |report: &&MemberReport| report.cluster.is_some() && report.cluster != view.recorded.cluster;
    if let Some(foreign) = view.seen.reports.values().find(is_foreign) {
        let message = format!(
            "The volume of {} belongs to another cluster. Attach the right volume, or an empty one.",
            names::member(set, foreign.ordinal)
        );
        return Some(Plan::wait(Reason::ForeignMember, message).after(IDLE));
    }
    // No client is served, and a rolling update would wait for a leader.
    let (ordinal, pod) = rollout::outdated(members).into_iter().next()?;
    let restarting = rebuilding(&format!("updating {}.", names::member(set, ordinal)));
    Some(restarting.deleting(rollout::restart(pod)))
}

fn wait_for_shard(status: &ShardedDatabaseStatus, valid: &Valid, number: u16, shard: &Shard) -> Option<Plan> {
    if valid.standby.is_some() {
        // Its data is on the first instance, which reports Empty until a topology tells it to continue.
        return None;
    }

    let (set, members) = (valid.shard(number).name, &shard.members);
    let leaving = members.pods.range(valid.instances..).map(|(ordinal, _)| *ordinal);
    let all = (0..valid.instances).chain(leaving.filter(|k| members.claims.get(k).is_some_and(is_bound)));
    // A manager reports no incarnation until it has looked at its data.
    let silent: Vec<u16> =
        all.filter(|k| shard.report(*k).is_none_or(|it| it.incarnation.is_empty())).collect();
    if !silent.is_empty() {
        let pods = names::pods(&set, &silent);
        return Some(rebuilding(&format!(
            "waiting for {pods} to report. It may have been the last primary."
        )));
    }
    if status.shards.iter().any(|known| known.name == set && known.term == 0) {
        return None;
    }
    let is_empty = |report: &InstanceReport| report.state == InstanceState::Empty;
    if shard.reports.values().all(is_empty) {
        // The routers would take it for a new shard.
        let message = format!(
            "The volumes of the routers and of all instances of {set} are lost. Bring back the volume of an \
             instance, or restore a backup into a resource with another name. Keep the volumes of the other shards."
        );
        return Some(Plan::wait(Reason::DataLost, message).after(IDLE));
    }
    None
}

fn give_up(status: &ShardedDatabaseStatus, cluster: &String) -> Plan {
    let former = [cluster].into_iter().chain(&status.former_cluster_ids);
    let former: Vec<_> = former.take(FORMER_CLUSTERS_MAX).collect();
    let status = json!({"clusterId": null, "operation": null, "formerClusterIds": former});
    rebuilding("all instances have reported.").recording(Some(Record { status, operation: None }))
}

/// Empties a router of a former group, whenever it appears. A volume of any other cluster is never changed.
fn reset(status: &ShardedDatabaseStatus, view: &ClusterView<'_>) -> Option<Plan> {
    let is_former = |report: &&MemberReport| match report.cluster {
        Some(cluster) => status.former_cluster_ids.contains(&cluster.to_string()),
        None => report.state == MemberState::Blocked && is_under_way(status),
    };
    let &MemberReport { ordinal, incarnation, .. } = view.seen.reports.values().find(is_former)?;
    // The record of the new group must stay.
    let (operation, record) = view.operation_of(OperationKind::Found).map_or_else(
        || {
            let incarnation = Some(incarnation.to_string());
            let member = OperationMember { ordinal: ordinal.into(), incarnation, uid: None };
            view.open(Operation::new(OperationKind::Reset, vec![member]))
        },
        |(id, _)| (id, None),
    );
    let message =
        format!("Deleting the outdated topology of {}.", names::member(&view.desired.set.name, ordinal));
    let reason = if is_under_way(status) { Reason::RebuildingTopology } else { Reason::ResettingMember };
    let call = raft::Call { ordinal, command: raft::Command::Reset(Reset { operation, incarnation }) };
    Some(Plan::wait(reason, message).recording(record).calling(vec![call]))
}
