//! What the reports of members of Raft groups tell people.

use quartet_client::admin::{GroupRole, MemberReport, MemberState, Peer};
use quartet_crds::raft::{Operation, OperationKind};

use super::Observed;
use crate::{
    health::{Answer, PodHealth, Redundancy, Standing, Vote},
    names,
};

impl Observed {
    /// Pods from the ordinal `members` on belong to no group, and only have to be ready.
    pub(crate) fn health(
        &self,
        spec: &'static str,
        members: u16,
        operation: Option<&Operation>,
        redundancy: impl Fn(Vote) -> Redundancy,
    ) -> Vec<PodHealth<'_>> {
        let redundancy = |ordinal| redundancy(self.vote(ordinal, operation));
        let mut all = PodHealth::of_members(&self.members, spec, redundancy, |ordinal| {
            if ordinal >= members {
                return Some(Answer::NOT_ASKED);
            }
            let report = self.report(ordinal)?;
            Some(Answer {
                standing: self.standing(report),
                message: report.message.as_deref(),
                is_draining: report.draining,
            })
        });

        if let Some(replace) = operation.filter(|operation| operation.kind == OperationKind::Replace) {
            for pod in &mut all {
                let ordinal = names::ordinal(self.members.set_name(), &pod.name).map(i32::from);
                if replace.members.iter().any(|member| Some(member.ordinal) == ordinal) {
                    pod.replaced_since = replace.started_at.as_ref().map(|at| at.0);
                }
            }
        }
        all
    }

    /// Without an open operation, all groups have the voters of the first one.
    fn vote(&self, ordinal: u16, operation: Option<&Operation>) -> Vote {
        let groups = self.reports.values().filter_map(|report| report.groups.first());
        let leader = groups.filter(|group| group.role == GroupRole::Leader).max_by_key(|group| group.term);
        let Some(configuration) = leader.map(|leader| &leader.configuration) else {
            return Vote { is_voter: false, voters: 0, is_stable: false };
        };

        Vote {
            is_voter: configuration.voters.iter().any(|voter| voter.ordinal == ordinal),
            voters: configuration.voters.len(),
            is_stable: operation.is_none() && configuration.outgoing.is_empty(),
        }
    }

    fn standing(&self, report: &MemberReport) -> Standing {
        let peer = Peer { ordinal: report.ordinal, incarnation: report.incarnation };
        let others = self.reports.values().filter(|other| other.ordinal != report.ordinal);
        let led = others.flat_map(|other| &other.groups).filter(|group| group.role == GroupRole::Leader);
        let is_missed =
            led.flat_map(|group| &group.progress).any(|follower| follower.peer == peer && !follower.active);

        match report.state {
            MemberState::Blocked => Standing::Failing("the data is damaged"),
            MemberState::Empty => Standing::Waiting,
            MemberState::Serving if is_missed => Standing::Failing(
                "no contact with a leader; if this lasts, check the network between the pods",
            ),
            MemberState::Serving => Standing::Working,
        }
    }
}
