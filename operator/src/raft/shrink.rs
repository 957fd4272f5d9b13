//! Removes the members with the highest ordinals: first from the Service, then from the groups' configurations. Then
//! their pods and volumes are deleted.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quartet_crds::{
    common::OperationMember,
    conditions::Reason,
    raft::{Operation, OperationKind},
};
use uuid::Uuid;

use super::{
    ClusterView, Plan, drain,
    members::{self, DesiredPeers},
    rejoin,
};
use crate::plan::{Deletion, Grounds, IDLE, ObjectKind, close};

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    view.recorded.cluster?;
    if let Some((_, operation, to)) = removed(view) {
        return Some(finish(view, operation, to));
    }
    let keep = view.desired.members;
    let known = view.members_known();
    if known > keep {
        // After a recovery, a leaving member may have the only copy. Those that stay are added first.
        if view.is_recovered() && !staying_members_vote(view) {
            return None;
        }
        return keep_other_data(view, keep).or_else(|| Some(remove_members(view, keep, known)));
    }
    if view.operation_of(OperationKind::Shrink).is_some() && view.all_led() {
        // A removal that has reached the log is completed first, so that its volumes are deleted.
        return Some(if view.all_committed() {
            Plan::wait(Reason::Shrinking, "The removal of members was cancelled.").recording(Some(close()))
        } else {
            Plan::wait(Reason::Shrinking, "A membership change is in progress.")
        });
    }
    cancel_growth(view, keep)
}

fn staying_members_vote(view: &ClusterView<'_>) -> bool {
    let mut known = view.groups.iter().filter_map(|group| group.configuration);
    known.all(|now| (0..view.desired.voters).all(|ordinal| now.voters.iter().any(|it| it.ordinal == ordinal)))
}

/// The volumes of leaving members will be deleted, so they must have no data that the cluster lacks.
fn keep_other_data(view: &ClusterView<'_>, keep: u16) -> Option<Plan> {
    let mut leaving = view.seen.reports.range(keep..);
    let (ordinal, _) = leaving.find(|(_, report)| view.is_foreign(report) || view.is_former(report))?;
    let message = format!(
        "{} is not removed, because its volume belongs to another cluster and would be deleted. \
         Attach the right volume, or an empty one.",
        view.name(*ordinal)
    );
    rejoin::step(view).or_else(|| Some(Plan::wait(Reason::ForeignMember, message).after(IDLE)))
}

/// Scaling up was cancelled before the new members joined. Those that report an empty volume are removed. Volumes with
/// unknown contents are kept.
fn cancel_growth(view: &ClusterView<'_>, keep: u16) -> Option<Plan> {
    let beyond = view.seen.members.claims.keys().filter(|ordinal| **ordinal >= view.desired.pods());
    let never: Vec<u16> = beyond.copied().filter(|ordinal| view.seen.is_empty(*ordinal)).collect();
    let highest = never.last()?;
    if !view.all_committed() {
        return None;
    }
    let members = never.iter().map(|ordinal| removed_member(view, *ordinal)).collect();
    let (_, record) = view.open(shrink(highest + 1, keep, members));
    let message =
        format!("Removing {}, which had not joined yet, and their empty volumes.", view.names(&never));
    Some(Plan::wait(Reason::Shrinking, message).recording(record))
}

fn shrink(from: u16, to: u16, members: Vec<OperationMember>) -> Operation {
    let (from, to) = (Some(i32::from(from)), Some(i32::from(to)));
    Operation { from, to, ..Operation::new(OperationKind::Shrink, members) }
}

fn remove_members(view: &ClusterView<'_>, keep: u16, known: u16) -> Plan {
    let leaving: BTreeSet<u16> = (keep..known).collect();
    let what = format!("Removing {}", view.names(&leaving));
    if !view.all_led() {
        let message = format!("{what}: waiting for a leader of {}.", view.leaderless());
        return Plan::wait(Reason::Shrinking, message);
    }
    let lagging = lagging(view, keep);
    if !lagging.is_empty() {
        let message = format!("{what}: waiting for {} to become healthy.", view.names(&lagging));
        return Plan::wait(Reason::Shrinking, message);
    }
    let members = leaving.iter().map(|ordinal| removed_member(view, *ordinal)).collect();
    // Only the recorded claims may be deleted. Claims can change, so the record is not updated.
    let open = view
        .operation_of(OperationKind::Shrink)
        .filter(|(_, open)| open.to == Some(i32::from(keep)) && open.from >= Some(i32::from(known)));
    let (operation, record) = match open {
        Some((id, _)) => (id, None),
        None => view.open(shrink(known, keep, members)),
    };
    let draining = drain::calls(view, operation, &leaving);
    let in_use = drain::not_drained(view, &leaving);
    if !in_use.is_empty() && !open.is_some_and(|(_, open)| drain::is_overdue(view, open)) {
        let message = format!("{what}: moving clients and leaderships away from {}.", view.names(&in_use));
        return Plan::wait(Reason::Shrinking, message).recording(record).calling(draining);
    }
    let mut calls = members::changes(view, operation, |now| DesiredPeers {
        voters: now.voters.iter().filter(|peer| peer.ordinal < keep).copied().collect(),
        learners: now.learners.iter().filter(|peer| peer.ordinal < keep).copied().collect(),
    });
    calls.extend(draining);
    let message = format!("{what} from all {}.", view.desired.groups_word);
    Plan::wait(Reason::Shrinking, message).recording(record).calling(calls)
}

/// The remaining members that have not caught up. They need all data before other members are removed.
pub(super) fn lagging(view: &ClusterView<'_>, keep: u16) -> BTreeSet<u16> {
    let mut lagging = BTreeSet::new();
    for group in &view.groups {
        let Some(now) = group.configuration else { continue };
        let staying = now.voters.iter().filter(|peer| peer.ordinal < keep);
        lagging.extend(staying.filter(|peer| !group.is_healthy_voter(**peer)).map(|peer| peer.ordinal));
    }
    lagging
}

fn removed_member(view: &ClusterView<'_>, ordinal: u16) -> OperationMember {
    let incarnation = view.groups.iter().find_map(|group| {
        let now = group.configuration?;
        let peer = now.voters.iter().chain(&now.learners).find(|peer| peer.ordinal == ordinal)?;
        Some(peer.incarnation.to_string())
    });
    OperationMember {
        ordinal: i32::from(ordinal),
        incarnation,
        uid: view.seen.members.claims.get(&ordinal).and_then(|claim| claim.metadata.uid.clone()),
    }
}

/// The open operation, if its members are no longer in any configuration, and the number of remaining members.
fn removed<'a>(view: &'a ClusterView<'_>) -> Option<(Uuid, &'a Operation, u16)> {
    let (id, operation) = view.operation_of(OperationKind::Shrink)?;
    let to = operation.to.and_then(|to| u16::try_from(to).ok())?;
    (view.all_committed() && view.members_known() <= to).then_some((id, operation, to))
}

/// Deletes the claims of removed members, so that none of them becomes a voter again. This comes before any other
/// operation, whose record would replace the list of claims. Kubernetes keeps a claim as long as its pod runs.
pub(super) fn remove_volumes(view: &ClusterView<'_>) -> Option<Plan> {
    view.recorded.cluster?;
    let (id, operation, _) = removed(view)?;
    let grounds = Grounds::MemberRemoved { operation: id };
    let delete: Vec<_> = recorded_claims(view, operation)
        .filter(|claim| claim.metadata.deletion_timestamp.is_none())
        .filter_map(|claim| Deletion::new(ObjectKind::PersistentVolumeClaim, &claim.metadata, grounds))
        .collect();
    (!delete.is_empty()).then(|| {
        Plan::wait(Reason::Shrinking, "Deleting the volumes of the removed members.").deleting(delete)
    })
}

/// The recorded claims that still exist. Newer claims with the same names are not included.
fn recorded_claims<'a>(
    view: &'a ClusterView<'_>,
    operation: &'a Operation,
) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    operation.members.iter().filter_map(|member| {
        let claim = view.seen.members.claims.get(&u16::try_from(member.ordinal).ok()?)?;
        (claim.metadata.uid.is_some() && claim.metadata.uid == member.uid).then_some(claim)
    })
}

fn finish(view: &ClusterView<'_>, operation: &Operation, to: u16) -> Plan {
    let running: Vec<u16> =
        view.seen.members.pods.keys().filter(|ordinal| **ordinal >= to).copied().collect();
    if !running.is_empty() {
        let message = format!("Waiting for {} to stop.", view.names(&running));
        return Plan::wait(Reason::Shrinking, message);
    }
    if recorded_claims(view, operation).next().is_some() {
        return Plan::wait(Reason::Shrinking, "Deleting the volumes of the removed members.");
    }
    Plan::wait(Reason::Shrinking, "The removed members and their volumes are deleted.")
        .recording(Some(close()))
}
