//! Conditions and lists of members, for all kinds that use Raft.
//!
//! The values do not change while the cluster is idle: there are no log indexes and no terms.

use quartet_client::admin::{GroupConfiguration, MemberReport, MemberState, Peer};
use quartet_crds::{
    conditions::{Observation, Reason, Status, Type},
    raft::OperationKind,
};

use super::{ClusterView, recover};
use crate::{
    reconcile::{Kind, Verdict},
    status::{self as common, CommonConditions, oldest, warning::with_warning},
};

/// All conditions of a kind. `view`: None if no spec was ever accepted.
pub fn observations<K: Kind>(
    view: Option<&ClusterView<'_>>,
    verdict: &Verdict<'_, K>,
    types: &[Type],
) -> Vec<Observation> {
    match view {
        Some(view) => Conditions { view, shared: CommonConditions::new(verdict) }.observations(),
        None => common::never_accepted(verdict.faults, types),
    }
}

/// The state of a member in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// A voter in every group.
    Voter,
    /// Receives the log, but is not a voter in every group.
    Learner,
    Empty,
    /// Belongs to the cluster, but is in no configuration.
    Outside,
    Blocked,
    Unreachable,
}

pub fn membership(view: &ClusterView<'_>, ordinal: u16) -> Membership {
    let Some(report) = view.seen.report(ordinal) else { return Membership::Unreachable };
    let peer = Peer { ordinal: report.ordinal, incarnation: report.incarnation };
    let in_some = view.groups.iter().filter_map(|group| group.configuration).any(|now| {
        now.voters.contains(&peer) || now.outgoing.contains(&peer) || now.learners.contains(&peer)
    });
    match report.state {
        MemberState::Empty => Membership::Empty,
        MemberState::Blocked => Membership::Blocked,
        MemberState::Serving if view.is_former(report) => Membership::Outside,
        MemberState::Serving if view.votes_everywhere(peer) => Membership::Voter,
        MemberState::Serving if in_some => Membership::Learner,
        MemberState::Serving => Membership::Outside,
    }
}

/// The members for the status. Each kind converts them to its own types.
#[derive(Default)]
pub struct Members {
    pub all: Vec<Member>,
    /// The number of ready members, see [`ready`].
    pub ready: i32,
    /// Ready members and the number of members in the current spec, even if it is not accepted: `2/3`.
    pub summary: Option<String>,
    /// The member that leads the most groups, with the lowest ordinal of several, and how many it leads: `2/3`.
    pub leader: Option<(String, String)>,
    /// The oldest version that a member reports.
    pub version: Option<String>,
}

pub struct Member {
    pub name: String,
    pub ordinal: i32,
    pub membership: Membership,
    /// The number of groups that it leads.
    pub leads: usize,
    /// If the member does not respond, this and the version are those of the last report.
    pub incarnation: Option<String>,
    pub version: Option<String>,
    pub host: Option<String>,
    pub position: Option<String>,
}

impl Members {
    /// `last`: incarnation and version of every member in the previous status.
    pub fn new(view: &ClusterView<'_>, last: &[(Option<String>, Option<String>)], replicas: i32) -> Self {
        let members = members(view, last.len());
        let ready = ready(view, members);
        let name = |ordinal| view.name(ordinal);
        let led = (0..members).rev().map(|ordinal| (ordinal, view.groups_led_by(ordinal)));
        let leader = led.max_by_key(|(_, led)| *led).filter(|(_, led)| *led > 0);
        let reports = (0..members).filter_map(|ordinal| view.seen.report(ordinal));
        let member = |ordinal| {
            let report = view.seen.report(ordinal);
            let last = last.get(usize::from(ordinal)).cloned().unwrap_or_default();
            Member {
                name: name(ordinal),
                ordinal: i32::from(ordinal),
                membership: membership(view, ordinal),
                leads: view.groups_led_by(ordinal),
                incarnation: report.map(|report| report.incarnation.to_string()).or(last.0),
                version: report.map(|report| report.version.clone()).or(last.1),
                position: report.and_then(|report| recover::position(view, report)),
                host: view.pod(ordinal).and_then(|pod| pod.spec.as_ref()?.node_name.clone()),
            }
        };
        Self {
            all: (0..members).map(member).collect(),
            ready,
            summary: Some(format!("{ready}/{replicas}")),
            leader: leader.map(|(ordinal, led)| (name(ordinal), format!("{led}/{}", view.groups.len()))),
            version: oldest(reports.map(|report| report.version.clone())),
        }
    }
}

/// The number of members in the status. `known`: the number in the previous status.
pub fn members(view: &ClusterView<'_>, known: usize) -> u16 {
    // While the cluster is hibernated, the number is kept, because it is needed for starting the pods again.
    let hibernated = Some(known).filter(|known| view.desired.common.hibernated && *known > 0);
    hibernated.and_then(|known| u16::try_from(known).ok()).unwrap_or_else(|| view.pods_wanted())
}

/// The number of ready pods that have joined every group, or belong to no group.
pub fn ready(view: &ClusterView<'_>, members: u16) -> i32 {
    let follows = |ordinal: u16| (view.desired.members..view.desired.pods()).contains(&ordinal);
    let joined = |ordinal: u16| view.peer(ordinal).is_some_and(|peer| view.has_joined(peer));
    let ready =
        (0..members).filter(|ordinal| view.is_ready(*ordinal) && (follows(*ordinal) || joined(*ordinal)));
    i32::try_from(ready.count()).unwrap_or(i32::MAX)
}

struct Conditions<'a> {
    view: &'a ClusterView<'a>,
    shared: CommonConditions<'a>,
}

impl Conditions<'_> {
    fn observations(&self) -> Vec<Observation> {
        let (accepted, degraded) = (self.shared.accepted(), self.degraded());
        let settled = "All members are ready and up to date.".to_owned();
        let ready = self.shared.ready(&accepted, &degraded, settled);
        vec![
            accepted,
            self.shared.progressing(),
            self.available(),
            degraded,
            ready,
            self.leader_elected(),
            self.membership_stable(),
        ]
    }

    fn not_running(&self) -> Option<(Reason, &'static str)> {
        let view = self.view;
        common::not_running(
            view.desired.common.hibernated && !view.all_led(),
            view.recorded.cluster.is_some(),
        )
    }

    fn leader_elected(&self) -> Observation {
        if let Some((reason, message)) = self.not_running() {
            return Observation::new(Type::LeaderElected, false, reason, message);
        }
        let word = self.view.desired.groups_word;
        if self.view.all_led() {
            let message = format!("All {word} have a leader.");
            return Observation::new(Type::LeaderElected, true, Reason::AllLeadersElected, message);
        }
        let message = format!(
            "There is no leader of {}. Check the members that do not answer.",
            self.view.leaderless()
        );
        Observation::new(Type::LeaderElected, false, Reason::LeaderMissing, message)
    }

    fn membership_stable(&self) -> Observation {
        if let Some((reason, message)) = self.not_running() {
            return Observation::new(Type::MembershipStable, false, reason, message);
        }
        let settled = self.view.is_settled();
        let (reason, message) = if settled {
            (Reason::AllMembersVote, "The voting members match the spec.")
        } else {
            (Reason::MembershipChanging, "The voting members do not match the spec yet, or are not known.")
        };
        Observation::new(Type::MembershipStable, settled, reason, message)
    }

    fn available(&self) -> Observation {
        if self.is_lost() && !self.view.all_led() {
            return Observation::new(Type::Available, false, self.shared.reason, self.shared.message());
        }
        let led = self.leader_elected();
        let any_ready = self.view.seen.members.pods.keys().any(|ordinal| self.view.is_ready(*ordinal));
        if led.status == Status::True && any_ready {
            let message = format!("All {} are available.", self.view.desired.groups_word);
            return Observation::new(Type::Available, true, Reason::Serving, message);
        }
        if led.status == Status::True {
            let message = "No pod is ready. Check the events and logs of the pods.";
            return Observation::new(Type::Available, false, Reason::MembersUnready, message);
        }
        Observation { r#type: Type::Available, ..led }
    }

    fn is_lost(&self) -> bool {
        matches!(self.shared.reason, Reason::DataLost | Reason::QuorumLost | Reason::ForeignMember)
    }

    fn degraded(&self) -> Observation {
        let refused = self.is_lost() || self.shared.reason == Reason::MemberBlocked;
        self.shared.degraded(refused, || self.members_degraded())
    }

    fn members_degraded(&self) -> Option<Observation> {
        let view = self.view;
        if self.not_running().is_some() || view.desired.common.hibernated {
            return None;
        }
        let is = |reason, message| Some(Observation::new(Type::Degraded, true, reason, message));
        let those = |is: &dyn Fn(&MemberReport) -> bool| -> Vec<u16> {
            let is = |ordinal: &u16| view.seen.report(*ordinal).is_some_and(is);
            (0..view.desired.members).filter(is).collect()
        };
        let blocked = those(&|report| report.state == MemberState::Blocked && !view.is_foreign(report));
        if !blocked.is_empty() {
            return is(Reason::MemberBlocked, format!("The data of {} is damaged.", view.names(&blocked)));
        }
        let foreign = those(&|report| view.is_foreign(report));
        if !foreign.is_empty() {
            let message = format!(
                "The volumes of {} belong to another cluster. Attach the right volumes, or delete the \
                 PersistentVolumeClaims and pods: the members then receive a copy of the data.",
                view.names(&foreign)
            );
            return is(Reason::ForeignMember, with_warning(&message, true));
        }
        let empty = those(&|report| report.state == MemberState::Empty && !self.is_new(report.ordinal));
        if !empty.is_empty() {
            let message = format!(
                "The volumes of {} are empty. Waiting for a majority of the other members.",
                view.names(&empty)
            );
            return is(Reason::MemberEmpty, message);
        }
        let (new, unready): (Vec<u16>, Vec<u16>) =
            view.unhealthy().into_iter().partition(|ordinal| self.is_new(*ordinal));
        if !unready.is_empty() {
            let message = format!("Not answering, not ready or lagging behind: {}.", view.names(&unready));
            return is(Reason::MembersUnready, message);
        }
        if !new.is_empty() {
            return is(Reason::MembersUnready, format!("New, and not joined yet: {}.", view.names(&new)));
        }
        None
    }

    /// The member is being added, so it has lost nothing. A member that loses its data gets another incarnation.
    fn is_new(&self, ordinal: u16) -> bool {
        let view = self.view;
        let is_replaced = view.operation_of(OperationKind::Replace).is_some_and(|(_, replace)| {
            replace.members.iter().any(|member| member.ordinal == i32::from(ordinal))
        });
        if is_replaced || ordinal >= view.desired.members || view.serving(ordinal).is_some() {
            return false;
        }

        let is_earlier = |peer: &Peer| peer.ordinal == ordinal && Some(*peer) != view.peer(ordinal);
        let is_unknown = |now: &GroupConfiguration| {
            !now.voters.iter().chain(&now.outgoing).chain(&now.learners).any(is_earlier)
        };
        view.operation_of(OperationKind::Found).is_some()
            || view.groups.iter().all(|group| group.configuration.is_some_and(is_unknown))
    }
}
