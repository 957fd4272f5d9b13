//! Turns voters that are not meant to vote into learners. They keep their data and their clients. A leader
//! among them hands over by itself.

use std::collections::BTreeSet;

use quartet_client::admin::Peer;
use quartet_crds::{
    conditions::Reason,
    raft::{Operation, OperationKind},
};

use super::{
    ClusterView, Plan,
    members::{self, DesiredPeers, member},
    shrink::lagging,
};

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    let voters = view.groups.iter().filter_map(|group| group.configuration).flat_map(|now| &now.voters);
    let peers: BTreeSet<Peer> = voters.copied().filter(|peer| view.stays_learner(peer.ordinal)).collect();
    // The remaining voters need all data. Later steps report those that lag.
    if peers.is_empty() || !view.all_led() || !lagging(view, view.desired.voters).is_empty() {
        return None;
    }
    let ordinals: BTreeSet<u16> = peers.iter().map(|peer| peer.ordinal).collect();
    let members = peers.iter().map(|peer| member(peer.ordinal, peer.incarnation)).collect();
    let (operation, record) = view.open(Operation::new(OperationKind::Demote, members));
    let calls = members::changes(view, operation, |now| {
        let mut wanted = DesiredPeers::of(now);
        wanted.learners.extend(wanted.voters.extract_if(.., |peer| peers.contains(peer)));
        wanted
    });
    let message = format!("Taking the vote from {}.", view.names(&ordinals));
    Some(Plan::wait(Reason::MembershipChanging, message).recording(record).calling(calls))
}
