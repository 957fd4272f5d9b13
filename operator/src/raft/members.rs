//! Changes of the groups' configurations, and resets of damaged and removed members.

use std::{collections::BTreeMap, time::Duration};

use quartet_client::admin::{self, ChangeMembership, GroupChange, GroupConfiguration, MemberState, Peer};
use quartet_crds::{
    common::OperationMember,
    conditions::Reason,
    raft::{Operation, OperationKind},
};
use uuid::Uuid;

use super::{Call, ClusterView, Command, Plan, view::majority};

/// A member in the record of an operation.
pub(super) fn member(ordinal: u16, incarnation: Uuid) -> OperationMember {
    OperationMember { ordinal: i32::from(ordinal), incarnation: Some(incarnation.to_string()), uid: None }
}

/// Ordinal and incarnation of a member in the record of an operation.
pub(super) fn recorded(member: &OperationMember) -> Option<(u16, Uuid)> {
    let incarnation = member.incarnation.as_deref()?.parse().ok()?;
    Some((u16::try_from(member.ordinal).ok()?, incarnation))
}

/// The desired configuration of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DesiredPeers {
    pub voters: Vec<Peer>,
    pub learners: Vec<Peer>,
}

impl DesiredPeers {
    pub(super) fn of(now: &GroupConfiguration) -> Self {
        Self { voters: now.voters.clone(), learners: now.learners.clone() }
    }

    fn differs(&self, now: &GroupConfiguration) -> bool {
        let sorted = |peers: &[Peer]| {
            let mut peers = peers.to_vec();
            peers.sort_unstable();
            peers
        };
        sorted(&self.voters) != sorted(&now.voters) || sorted(&self.learners) != sorted(&now.learners)
    }
}

/// The commands that give every group the desired configuration, for the members that lead the groups. A group with a
/// change in progress is skipped until that is complete.
pub(super) fn changes(
    view: &ClusterView<'_>,
    operation: Uuid,
    wanted: impl Fn(&GroupConfiguration) -> DesiredPeers,
) -> Vec<Call> {
    let Some(cluster) = view.recorded.cluster else { return Vec::new() };
    let mut by_leader: BTreeMap<u16, Vec<GroupChange>> = BTreeMap::new();
    for group in &view.groups {
        let Some((leader, report)) = group.stable_leader() else { continue };
        let wanted = wanted(&report.configuration);
        if wanted.differs(&report.configuration) && !wanted.voters.is_empty() {
            let addresses = |peers: &[Peer]| peers.iter().map(|peer| view.address(*peer)).collect();
            by_leader.entry(leader).or_default().push(GroupChange {
                group: group.id,
                expected_index: report.configuration.index,
                voters: addresses(&wanted.voters),
                learners: addresses(&wanted.learners),
            });
        }
    }
    by_leader
        .into_iter()
        .map(|(ordinal, groups)| Call {
            ordinal,
            command: Command::ChangeMembership(ChangeMembership { operation, cluster, groups }),
        })
        .collect()
}

/// Deletes the data of a damaged member, or of one that has the volume of a removed member. Then it is added again like
/// any member that has lost its data.
pub(super) fn reset(view: &ClusterView<'_>) -> Option<Plan> {
    view.recorded.cluster?;
    (0..view.pods_wanted()).find_map(|ordinal| {
        let peer = view.peer(ordinal)?;
        // This cluster has no copy of the data of another one.
        match view.seen.report(ordinal).filter(|report| !view.is_foreign(report))?.state {
            MemberState::Blocked => Some(reset_blocked(view, peer)),
            MemberState::Serving if is_removed(view, peer) => Some(command(
                view,
                peer,
                format!("{} has the volume of a removed member. Deleting its data.", view.name(ordinal)),
            )),
            _ => None,
        }
    })
}

fn reset_blocked(view: &ClusterView<'_>, peer: Peer) -> Plan {
    let ordinal = peer.ordinal;
    let name = view.name(ordinal);
    let detail = view.seen.report(ordinal).and_then(|report| report.message.clone()).unwrap_or_default();
    if can_lose(view, peer) {
        return command(
            view,
            peer,
            format!(
                "The data of {name} is damaged ({detail}). Replacing it with a copy from the \
                     other members."
            ),
        );
    }
    // Do not suggest restoring a backup of one member's volume: the member would forget votes that it has cast.
    let message = if view.members_wanted() > 1 {
        format!(
            "The data of {name} is damaged ({detail}), and the other members have no quorum. \
             Bring them back first."
        )
    } else {
        format!(
            "The data of {name} is damaged ({detail}), and there is no other copy. Keep its \
             volume. Check its disk, or restore a backup into a resource with another name."
        )
    };
    Plan::wait(Reason::MemberBlocked, message).after(Duration::from_secs(5))
}

/// In no group's configuration, although all are known, and not being added.
fn is_removed(view: &ClusterView<'_>, peer: Peer) -> bool {
    let being_added = view.operation().is_some_and(|(_, operation)| {
        matches!(operation.kind, OperationKind::Replace | OperationKind::Grow)
            && operation
                .members
                .iter()
                .filter_map(recorded)
                .any(|known| known == (peer.ordinal, peer.incarnation))
    });
    // The configurations must be committed: otherwise another leader might still need this member.
    let outside = view.groups.iter().all(|group| {
        group.stable_leader().is_some_and(|(_, report)| {
            let now = &report.configuration;
            !now.voters.contains(&peer) && !now.learners.contains(&peer)
        })
    });
    outside && !being_added && view.serving(peer.ordinal).is_some()
}

/// Every group has a leader and a quorum of healthy voters without this member.
fn can_lose(view: &ClusterView<'_>, peer: Peer) -> bool {
    view.groups.iter().all(|group| {
        group.stable_leader().is_some_and(|(_, report)| {
            let now = &report.configuration;
            let rest = now.voters.iter().filter(|voter| voter.ordinal != peer.ordinal);
            let needed = majority(&now.voters);
            rest.filter(|voter| group.is_healthy_voter(**voter)).count() >= needed
        })
    })
}

pub(super) fn command(view: &ClusterView<'_>, peer: Peer, message: String) -> Plan {
    let members = vec![member(peer.ordinal, peer.incarnation)];
    let (operation, record) = view.open(Operation::new(OperationKind::Reset, members));
    let reset = admin::Reset { operation, incarnation: peer.incarnation };
    Plan::wait(Reason::ResettingMember, message)
        .recording(record)
        .calling(vec![Call { ordinal: peer.ordinal, command: Command::Reset(reset) }])
}
