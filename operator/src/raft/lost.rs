//! Lost data is reported, and never replaced by empty members.

use std::collections::BTreeSet;

use quartet_client::admin::Peer;
use quartet_crds::conditions::Reason;

use super::{ClusterView, Plan, view::majority};
use crate::plan::IDLE;

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    let cluster = view.recorded.cluster?;
    let foreign: Vec<u16> = view
        .seen
        .reports
        .values()
        .filter(|report| view.is_foreign(report))
        .map(|report| report.ordinal)
        .collect();
    all_empty(view).or_else(|| quorum_lost(view)).or_else(|| {
        (!foreign.is_empty() && !view.all_led()).then(|| {
            let message = format!(
                "The volumes of {} belong to another cluster than {cluster}. Attach the right volumes.",
                view.names(&foreign)
            );
            Plan::wait(Reason::ForeignMember, message).after(IDLE)
        })
    })
}

fn all_empty(view: &ClusterView<'_>) -> Option<Plan> {
    let members = view.members_wanted();
    (0..members).all(|ordinal| view.seen.is_empty(ordinal)).then(|| {
        let message = format!(
            "The volumes of all {members} members are empty, but cluster {} had data. Bring the volumes \
             back, or restore a backup into a resource with another name.",
            view.recorded.cluster.unwrap_or_default()
        );
        Plan::wait(Reason::DataLost, message).after(IDLE)
    })
}

/// Some group has no leader, because a majority of its voters has lost their volumes: they report another incarnation.
fn quorum_lost(view: &ClusterView<'_>) -> Option<Plan> {
    let gone = |peer: &&Peer| view.seen.incarnation(peer.ordinal).is_some_and(|now| now != peer.incarnation);
    let mut groups = Vec::new();
    let mut members = BTreeSet::new();
    for group in view.groups.iter().filter(|group| group.leader.is_none()) {
        let Some(configuration) = group.configuration else { continue };
        for voters in [&configuration.voters, &configuration.outgoing] {
            let lost: Vec<u16> = voters.iter().filter(gone).map(|peer| peer.ordinal).collect();
            let left = voters.len() - lost.len();
            let needed = majority(voters);
            if !voters.is_empty() && left < needed {
                members.extend(lost);
                groups.push(group.id);
            }
        }
    }
    groups.dedup();
    (!groups.is_empty()).then(|| {
        let message = format!(
            "The volumes of {} are lost, and with them a majority in {} of {} {}. Bring the volumes back, \
             and keep those of the other members.",
            view.names(&members),
            groups.len(),
            view.groups.len(),
            view.desired.groups_word
        );
        Plan::wait(Reason::QuorumLost, message).after(IDLE)
    })
}
