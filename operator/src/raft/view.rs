//! Everything that a step depends on, and what the members' reports mean together.

use k8s_openapi::api::core::v1::Pod;
use quartet_client::admin::{
    Address, GroupConfiguration, GroupReport, GroupRole, MemberReport, MemberState, Peer,
};
use quartet_client::recovery::{is_recovered, supersedes};
use quartet_crds::raft::{Operation, OperationKind};
use uuid::Uuid;

use super::{Desired, Observed, Recorded};
use crate::{
    members::{hibernate, pods::is_ready},
    names,
    plan::{Record, list, open, open_operation},
    reconcile::Inputs,
};

pub struct ClusterView<'a> {
    pub desired: &'a Desired,
    pub seen: &'a Observed,
    pub inputs: &'a Inputs,
    pub recorded: Recorded,
    pub groups: Vec<Group<'a>>,
    /// The kind's reason why no healthy member may be restarted now.
    pub hold: Option<String>,
}

/// One Raft group: its leader, if it has a quorum, and the newest known configuration.
pub struct Group<'a> {
    pub id: u16,
    pub leader: Option<(u16, &'a GroupReport)>,
    pub configuration: Option<&'a GroupConfiguration>,
}

impl<'a> ClusterView<'a> {
    pub fn new(desired: &'a Desired, recorded: Recorded, seen: &'a Observed, inputs: &'a Inputs) -> Self {
        let groups = (0..desired.groups).map(|id| Group::new(id, recorded.cluster, seen)).collect();
        Self { desired, seen, inputs, recorded, groups, hold: None }
    }

    /// The open operation, with its id.
    pub fn operation(&self) -> Option<(Uuid, &Operation)> {
        open_operation(self.recorded.operation.as_ref())
    }

    /// The open operation, if it has this kind.
    pub fn operation_of(&self, kind: OperationKind) -> Option<(Uuid, &Operation)> {
        self.operation().filter(|(_, operation)| operation.kind == kind)
    }

    /// The ID of this operation, and its record if it is not open yet.
    pub fn open(&self, wanted: Operation) -> (Uuid, Option<Record>) {
        open(self.recorded.operation.as_ref(), wanted, self.inputs.ids[0], self.inputs.now)
    }

    /// Every group's leader has committed its configuration. A member that is in none of them has been removed.
    pub fn all_committed(&self) -> bool {
        self.groups.iter().all(|group| group.stable_leader().is_some())
    }

    pub fn all_led(&self) -> bool {
        self.groups.iter().all(|group| group.leader.is_some())
    }

    /// The groups without a leader, for example `partitions 0 and 2`.
    pub fn leaderless(&self) -> String {
        let groups = self.groups.iter().filter(|group| group.leader.is_none()).map(|group| group.id);
        format!("{} {}", self.desired.groups_word, list(groups))
    }

    /// The report of a member that serves the recorded cluster. Members that are empty or belong to another cluster do
    /// not count.
    pub fn serving(&self, ordinal: u16) -> Option<&'a MemberReport> {
        let report = self.seen.report(ordinal)?;
        let ours = self.recorded.cluster.is_some() && report.cluster == self.recorded.cluster;
        (ours && report.state == MemberState::Serving).then_some(report)
    }

    pub(super) fn is_recovered(&self) -> bool {
        self.recorded.cluster.is_some_and(is_recovered)
    }

    /// The member has data of this cluster from before a recovery.
    pub(super) fn is_former(&self, report: &MemberReport) -> bool {
        self.recorded.cluster.zip(report.cluster).is_some_and(|(now, its)| supersedes(now, its))
    }

    /// The member has data of another cluster.
    pub(super) fn is_foreign(&self, report: &MemberReport) -> bool {
        report.cluster.is_some() && report.cluster != self.recorded.cluster && !self.is_former(report)
    }

    /// The highest ordinal in any known configuration, plus one.
    pub fn members_known(&self) -> u16 {
        // Volumes of other clusters do not count.
        let ours = |report: &&MemberReport| {
            self.recorded.cluster.is_none() || report.cluster == self.recorded.cluster
        };
        let configurations = self
            .seen
            .reports
            .values()
            .filter(ours)
            .flat_map(|report| &report.groups)
            .map(|group| &group.configuration);
        let leaders = self.groups.iter().filter_map(|group| group.configuration);
        if self.all_led() { highest(leaders) } else { highest(configurations) }
    }

    /// The number of pods that the StatefulSet should have now.
    pub fn pods_wanted(&self) -> u16 {
        if self.desired.common.hibernated {
            return hibernate::replicas(&self.seen.members);
        }
        self.members_wanted() + self.desired.followers
    }

    /// The number of members in the spec, but never fewer than there still are. If the current members are not known,
    /// none of the recorded ones is removed.
    pub fn members_wanted(&self) -> u16 {
        let wanted = self.desired.members;
        if let Some((_, found)) = self.operation_of(OperationKind::Found) {
            let learners = wanted - self.desired.voters;
            return u16::try_from(found.members.len()).map_or(wanted, |founders| founders + learners);
        }
        let wanted = match self.operation_of(OperationKind::Shrink) {
            // Volumes of removed members are deleted before new members are added.
            Some((_, shrink)) if self.all_committed() => {
                shrink.to.and_then(|to| u16::try_from(to).ok()).unwrap_or(wanted)
            }
            _ => wanted,
        };
        let known = self.members_known();
        let has_no_members = self.recorded.cluster.is_none() && known == 0;
        if has_no_members || (self.recorded.cluster.is_some() && self.all_committed()) {
            return wanted.max(known);
        }
        wanted.max(known).max(self.recorded.members)
    }

    /// The member is a voter in every group, with this incarnation.
    pub fn votes_everywhere(&self, peer: Peer) -> bool {
        self.groups.iter().all(|group| group.configuration.is_some_and(|now| now.voters.contains(&peer)))
    }

    /// The member is a voter in every group, or a learner if it is not meant to vote.
    pub fn has_joined(&self, peer: Peer) -> bool {
        let learns =
            |now: &GroupConfiguration| self.stays_learner(peer.ordinal) && now.learners.contains(&peer);
        let is_in = |now: &GroupConfiguration| now.voters.contains(&peer) || learns(now);
        self.groups.iter().all(|group| group.configuration.is_some_and(is_in))
    }

    pub fn stays_learner(&self, ordinal: u16) -> bool {
        (self.desired.voters..self.desired.members).contains(&ordinal)
    }

    pub fn peer(&self, ordinal: u16) -> Option<Peer> {
        self.seen.incarnation(ordinal).map(|incarnation| Peer { ordinal, incarnation })
    }

    /// The number of groups that a member leads.
    pub fn groups_led_by(&self, ordinal: u16) -> usize {
        self.groups.iter().filter(|group| group.leader.is_some_and(|(leader, _)| leader == ordinal)).count()
    }

    pub(crate) fn name(&self, ordinal: u16) -> String {
        names::member(&self.desired.set.name, ordinal)
    }

    pub(crate) fn names<'o>(&self, ordinals: impl IntoIterator<Item = &'o u16>) -> String {
        names::pods(&self.desired.set.name, ordinals)
    }

    pub fn pod(&self, ordinal: u16) -> Option<&'a Pod> {
        self.seen.members.pods.get(&ordinal)
    }

    pub fn is_ready(&self, ordinal: u16) -> bool {
        self.pod(ordinal).is_some_and(is_ready)
    }

    /// A member is healthy if it is ready, and has joined and caught up in every group. Other pods only have to be ready.
    pub fn is_healthy(&self, ordinal: u16) -> bool {
        if (self.desired.members..self.desired.pods()).contains(&ordinal) {
            return self.is_ready(ordinal);
        }
        let Some(report) = self.serving(ordinal) else { return false };
        let peer = Peer { ordinal, incarnation: report.incarnation };
        self.is_ready(ordinal)
            && self.has_joined(peer)
            && self.groups.iter().all(|group| group.is_current(peer))
    }

    /// The desired pods that are missing or not healthy.
    pub fn unhealthy(&self) -> Vec<u16> {
        (0..self.desired.pods()).filter(|ordinal| !self.is_healthy(*ordinal)).collect()
    }

    /// Every group has a leader, exactly the desired voters and learners, and no change in progress.
    pub fn is_settled(&self) -> bool {
        let ordinals = |peers: &[Peer]| {
            let mut ordinals: Vec<u16> = peers.iter().map(|peer| peer.ordinal).collect();
            ordinals.sort_unstable();
            ordinals.into_iter()
        };
        let (voters, members) = (self.desired.voters, self.desired.members);
        self.groups.iter().all(|group| {
            group.leader.is_some()
                && group.configuration.is_some_and(|now| {
                    is_stable(now)
                        && ordinals(&now.voters).eq(0..voters)
                        && ordinals(&now.learners).eq(voters..members)
                })
        })
    }

    pub fn address(&self, peer: Peer) -> Address {
        let set = &self.desired.set;
        let host = names::host(&set.name, &set.parent.namespace, peer.ordinal);
        Address { peer, address: format!("{host}:{}", self.desired.raft_port()) }
    }
}

impl<'a> Group<'a> {
    fn new(id: u16, cluster: Option<Uuid>, seen: &'a Observed) -> Self {
        let reports: Vec<(u16, &GroupReport)> = seen
            .reports
            .values()
            .filter(|report| cluster.is_some() && report.cluster == cluster)
            .filter_map(|report| {
                Some((report.ordinal, report.groups.iter().find(|group| group.group == id)?))
            })
            .collect();
        let leader = reports
            .iter()
            .filter(|(_, group)| group.role == GroupRole::Leader)
            .max_by_key(|(_, group)| group.term)
            .filter(|(ordinal, group)| has_quorum(*ordinal, group))
            .copied();
        let newest = reports
            .iter()
            .map(|(_, group)| &group.configuration)
            .max_by_key(|configuration| configuration.index);
        let configuration = leader.map(|(_, group)| &group.configuration).or(newest);
        Self { id, leader, configuration }
    }

    /// The member responds to the leader and has caught up, or is the leader itself.
    pub fn is_current(&self, peer: Peer) -> bool {
        self.leader.is_some_and(|(leader, report)| leader == peer.ordinal || is_caught_up(report, peer))
    }

    pub fn is_healthy_voter(&self, peer: Peer) -> bool {
        self.configuration.is_some_and(|now| now.voters.contains(&peer)) && self.is_current(peer)
    }

    /// The leader, if its configuration is committed and no change is in progress.
    pub fn stable_leader(&self) -> Option<(u16, &'a GroupReport)> {
        self.leader.filter(|(_, report)| is_stable(&report.configuration))
    }
}

pub(super) fn is_caught_up(report: &GroupReport, peer: Peer) -> bool {
    report.progress.iter().any(|progress| progress.peer == peer && progress.active && progress.caught_up)
}

pub(super) fn is_stable(configuration: &GroupConfiguration) -> bool {
    configuration.committed && configuration.outgoing.is_empty()
}

/// The leader reaches a quorum of its voters. Otherwise there may be a newer leader.
fn has_quorum(leader: u16, report: &GroupReport) -> bool {
    let is_active = |peer: &&Peer| {
        peer.ordinal == leader
            || report.progress.iter().any(|progress| progress.peer == **peer && progress.active)
    };
    [&report.configuration.voters, &report.configuration.outgoing]
        .into_iter()
        .all(|voters| voters.is_empty() || voters.iter().filter(is_active).count() >= majority(voters))
}

/// The number of these voters that a decision needs.
pub(super) fn majority(voters: &[Peer]) -> usize {
    voters.len() / 2 + 1
}

fn highest<'a>(configurations: impl Iterator<Item = &'a GroupConfiguration>) -> u16 {
    configurations
        .flat_map(|now| now.voters.iter().chain(&now.outgoing).chain(&now.learners))
        .map(|peer| peer.ordinal + 1)
        .max()
        .unwrap_or(0)
}
