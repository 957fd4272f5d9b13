//! Adds empty members: first as learners, and as voters when they have caught up in all groups.
//!
//! A member that lost its volume replaces its old incarnation in one change. New members of a growing cluster become
//! voters together, in one change. Members that are not meant to vote stay learners.

use quartet_client::admin::{GroupConfiguration, MemberState, Peer};
use quartet_crds::{
    conditions::Reason,
    raft::{Operation, OperationKind},
};
use uuid::Uuid;

use super::{
    Call, ClusterView, Plan,
    members::{self, DesiredPeers, member, recorded},
    rejoin,
    view::is_caught_up,
};
use crate::members::rollout;

/// Replaces one member at a time: the one whose replacement is in progress, otherwise the one with the lowest ordinal.
pub(super) fn replace(view: &ClusterView<'_>) -> Option<Plan> {
    view.recorded.cluster?;
    let under_way = view
        .operation_of(OperationKind::Replace)
        .and_then(|(_, operation)| operation.members.first().and_then(recorded))
        .map(|(ordinal, _)| ordinal);
    let due = |ordinal: &u16| view.peer(*ordinal).filter(|peer| needs_replacement(view, *peer));
    let members = under_way.into_iter().chain(0..view.desired.members);
    let peer = members.filter(|ordinal| *ordinal < view.desired.members).find_map(|ordinal| due(&ordinal))?;
    let what = format!("Replacing the lost data of {}", view.name(peer.ordinal));
    Some(add_members(view, OperationKind::Replace, Reason::ReplacingMember, &[peer], None, &what))
}

/// In some group, another incarnation has the place of this member.
fn needs_replacement(view: &ClusterView<'_>, peer: Peer) -> bool {
    let can_join = view.seen.is_empty(peer.ordinal) || view.serving(peer.ordinal).is_some();
    can_join
        && view.groups.iter().any(|group| {
            group.configuration.is_some_and(|now| joined(view, now, peer.ordinal).any(|other| other != peer))
        })
}

/// The incarnations of a member that vote, and those that learn if it is not meant to vote.
fn joined(view: &ClusterView<'_>, now: &GroupConfiguration, ordinal: u16) -> impl Iterator<Item = Peer> {
    let learners = if view.stays_learner(ordinal) { &now.learners[..] } else { &[] };
    now.voters.iter().chain(learners).copied().filter(move |peer| peer.ordinal == ordinal)
}

pub(super) fn grow(view: &ClusterView<'_>) -> Option<Plan> {
    view.recorded.cluster?;
    let wanted = view.desired.members;
    let has_joined = |ordinal: u16| {
        view.groups
            .iter()
            .all(|group| group.configuration.is_none_or(|now| joined(view, now, ordinal).next().is_some()))
    };
    let mut new: Vec<u16> = (0..wanted).filter(|ordinal| !has_joined(*ordinal)).collect();
    let from = *new.first()?;
    let can_join = |ordinal: &u16| {
        let state = view.seen.report(*ordinal).map(|report| report.state);
        state == Some(MemberState::Empty) || view.serving(*ordinal).is_some()
    };
    let silent: Vec<u16> = new.iter().filter(|ordinal| !can_join(ordinal)).copied().collect();
    // Members that a recovery has left behind may never come back. The data gets its further copies without them.
    if view.is_recovered() && silent.len() < new.len() && silent.iter().all(|it| is_a_member(view, *it)) {
        new.retain(can_join);
    } else if !silent.is_empty() {
        if let Some(step) = rejoin::step(view) {
            return Some(step);
        }
        let unknown: Vec<u16> =
            silent.iter().filter(|ordinal| !is_a_member(view, **ordinal)).copied().collect();
        let name = |ordinal| view.name(ordinal);
        let members = &view.seen.members;
        if let Some(step) = rollout::replace_unresponsive(members, view.inputs.now, name, &unknown) {
            return Some(step);
        }
        let foreign =
            |ordinal: &u16| view.seen.report(*ordinal).is_some_and(|report| view.is_foreign(report));
        if silent.iter().any(foreign) {
            let foreign: Vec<u16> = silent.iter().copied().filter(foreign).collect();
            let message = format!(
                "The volumes of {} belong to another cluster. Delete their PersistentVolumeClaims and pods \
                 to add them without this data.",
                view.names(&foreign)
            );
            return Some(Plan::wait(Reason::Growing, message).advising_deletion());
        }
        let message = format!("Waiting for {} to start.", view.names(&silent));
        return Some(Plan::wait(Reason::Growing, message));
    }
    let peers: Vec<Peer> = new.iter().filter_map(|ordinal| view.peer(*ordinal)).collect();
    let what = format!("Adding {}", view.names(&new));
    Some(add_members(view, OperationKind::Grow, Reason::Growing, &peers, Some((from, wanted)), &what))
}

/// Whether the member may be in any configuration, as a voter or learner. Groups with an unknown configuration count.
fn is_a_member(view: &ClusterView<'_>, ordinal: u16) -> bool {
    view.groups.iter().any(|group| {
        group.configuration.is_none_or(|now| {
            let all = now.voters.iter().chain(&now.outgoing).chain(&now.learners);
            all.into_iter().any(|peer| peer.ordinal == ordinal)
        })
    })
}

fn add_members(
    view: &ClusterView<'_>,
    kind: OperationKind,
    reason: Reason,
    peers: &[Peer],
    counts: Option<(u16, u16)>,
    what: &str,
) -> Plan {
    if !view.all_led() {
        let message = format!("{what}: waiting for a leader of {}.", view.leaderless());
        return Plan::wait(reason, message);
    }
    let members = peers.iter().map(|peer| member(peer.ordinal, peer.incarnation)).collect();
    let (operation, record) = view.open(Operation {
        from: counts.map(|(from, _)| i32::from(from)),
        to: counts.map(|(_, to)| i32::from(to)),
        ..Operation::new(kind, members)
    });
    let step = |calls, message: String| Plan::wait(reason, message).recording(record).calling(calls);
    let learning = learn(view, operation, peers);
    let all_there = view.groups.iter().all(|group| {
        group
            .stable_leader()
            .is_some_and(|(_, report)| peers.iter().all(|peer| is_in(&report.configuration, *peer)))
    });
    if !all_there {
        return step(learning, format!("{what}: adding learners to all {}.", view.desired.groups_word));
    }
    let behind = view.groups.iter().filter(|group| {
        group.leader.is_some_and(|(_, report)| {
            let votes = |peer: &Peer| report.configuration.voters.contains(peer);
            !peers.iter().all(|peer| votes(peer) || is_caught_up(report, *peer))
        })
    });
    let behind = behind.count();
    if behind > 0 {
        let (all, called) = (view.groups.len(), view.desired.groups_word);
        return step(Vec::new(), format!("{what}: copying data, {behind} of {all} {called} to go."));
    }
    step(
        members::changes(view, operation, |now| promoted(view, now, peers)),
        format!("{what}: promoting learners to voters."),
    )
}

fn is_in(now: &GroupConfiguration, peer: Peer) -> bool {
    now.voters.contains(&peer) || now.learners.contains(&peer)
}

fn learn(view: &ClusterView<'_>, operation: Uuid, peers: &[Peer]) -> Vec<Call> {
    members::changes(view, operation, |now| {
        let mut wanted = DesiredPeers::of(now);
        for peer in peers.iter().filter(|peer| !is_in(now, **peer)) {
            wanted.learners.retain(|learner| learner.ordinal != peer.ordinal);
            wanted.learners.push(*peer);
        }
        wanted
    })
}

fn promoted(view: &ClusterView<'_>, now: &GroupConfiguration, peers: &[Peer]) -> DesiredPeers {
    let mut wanted = DesiredPeers::of(now);
    for peer in peers {
        wanted.learners.retain(|learner| learner.ordinal != peer.ordinal);
        wanted.voters.retain(|voter| voter.ordinal != peer.ordinal);
        let role = if view.stays_learner(peer.ordinal) { &mut wanted.learners } else { &mut wanted.voters };
        role.push(*peer);
    }
    wanted
}
