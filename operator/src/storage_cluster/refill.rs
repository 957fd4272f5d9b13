//! While a replaced volume receives its copies, the others may have the last copy of a file. So no pod may be evicted,
//! because it could return with an empty volume too.
//!
//! A refill begins when a member reports a new incarnation. The member is not ready before the operator has added it,
//! and the disruption budget is closed before that. The refill ends only on the member's proof. During a
//! [growth](super::growth), all members count as refilling.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::{apis::meta::v1::Time, util::intstr::IntOrString};
use quartet_crds::{
    conditions::{Observation, Reason, Status},
    storage_cluster::{RefillStatus, StorageCluster},
};

use super::{Call, Observed, growth::Growth, layout, status::counted};
use crate::{
    names,
    plan::{Object, Plan, WAITING, list},
    raft::{
        ClusterView,
        status::{Membership, membership},
    },
};

/// A refill without progress must not block the maintenance of nodes for ever.
const STUCK_AFTER: SignedDuration = SignedDuration::from_mins(30);
/// Progress is not recorded more often, because each change of the status starts a reconciliation.
const RECORD_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// A policy of the cluster may reject a closed budget. The member is then repaired without it.
const BUDGET_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
const NONE_UNAVAILABLE: Option<IntOrString> = Some(IntOrString::Int(0));

pub(super) struct Refill {
    growth: Option<Growth>,
    /// All members that receive copies are ready.
    are_ready: bool,
    pub(super) status: RefillStatus,
}

impl Refill {
    /// None if no volume waits for copies.
    pub(super) fn next(
        obj: &StorageCluster,
        growth: Option<Growth>,
        view: &ClusterView<'_>,
        seen: &Observed,
    ) -> Option<Self> {
        view.recorded.cluster?;
        let (set, now) = (&view.desired.set.name, view.inputs.now);
        let before = obj.status.as_ref().and_then(|status| status.refill.clone()).unwrap_or_default();

        let new = new_volumes(obj, view);
        let recorded = before.members.iter().filter_map(|pod| names::ordinal(set, pod));
        let members: BTreeSet<u16> = recorded
            .chain(new.iter().copied())
            .chain(view.seen.reports.keys().copied().filter(|ordinal| awaits_replacement(view, *ordinal)))
            .filter(|ordinal| !has_ended(view, seen, *ordinal))
            .chain(growth.iter().flat_map(|_| 0..view.desired.members))
            .collect();
        if members.is_empty() {
            return None;
        }

        let pods: Vec<String> = members.iter().map(|ordinal| names::member(set, *ordinal)).collect();
        let growing_to = growth.map(|growth| growth.to.into());
        let mut status = if pods == before.members && growing_to == before.growing_to && new.is_empty() {
            before
        } else {
            RefillStatus { members: pods, growing_to, started_at: Some(Time(now)), ..RefillStatus::default() }
        };

        let left = match growth {
            Some(growth) => growth.missing,
            None => members.iter().map(|ordinal| missing(view, seen, *ordinal)).sum(),
        };
        let are_ready = members.iter().all(|ordinal| view.is_ready(*ordinal));
        // Members that are away must find the budget closed when they return, so their time does not count. It does if the
        // budget protects unready pods too, because these could otherwise block a drain for ever.
        let time_runs = are_ready || (is_from_single_copy(growth) && !view.desired.common.hibernated);
        record_progress(&mut status, left, time_runs, now);
        Some(Self { growth, are_ready, status })
    }

    /// Why the operator restarts and removes no member now. A member that is not ready holds up these steps by itself, and
    /// its removal must stay possible.
    pub(super) fn hold(&self) -> Option<String> {
        let needs_restart = self.growth.is_some_and(|growth| growth.needs_restart);
        (self.are_ready && !self.status.stuck && !needs_restart)
            .then(|| format!("Waiting until {}.", self.goal()))
    }

    fn goal(&self) -> String {
        match self.growth {
            Some(growth) => format!("all files have {} copies", growth.to),
            None => format!("the new volume of {} has its copies", list(&self.status.members)),
        }
    }

    /// Adds no member before the budget is closed.
    pub(super) fn restrict(&self, plan: Plan<Call>, view: &ClusterView<'_>) -> Plan<Call> {
        let budget = view.seen.members.disruption_budget.as_ref().and_then(|budget| budget.spec.as_ref());
        let is_open = budget.is_some_and(|budget| budget.max_unavailable != NONE_UNAVAILABLE);
        let is_overdue = has_passed(self.status.started_at.as_ref(), BUDGET_TIMEOUT, view.inputs.now);

        let adds_members = matches!(plan.reason, Reason::ReplacingMember | Reason::Growing);
        if adds_members && is_open && !is_overdue {
            let message = format!("Closing the disruption budget for {}.", list(&self.status.members));
            return Plan::wait(plan.reason, message);
        }

        if self.status.progressed_at.is_none() {
            return plan;
        }
        Plan { recheck_after: plan.recheck_after.min(Some(WAITING)), ..plan }
    }

    /// Closes the disruption budget, unless the refill is stuck.
    pub(super) fn adjust_budget(&self, plan: &mut Plan<Call>, view: &ClusterView<'_>) {
        let is_closed = !self.status.stuck;
        let evicts_unready = if is_from_single_copy(self.growth) {
            // The new members may be unable to join without the first, and the open budget would then release none.
            !is_closed
        } else {
            // A single pod that is not ready stays evictable, as with the open budget: its node may be broken.
            is_closed && (0..view.pods_wanted()).filter(|ordinal| !view.is_ready(*ordinal)).count() <= 1
        };

        for child in &mut plan.apply {
            if let Object::PodDisruptionBudget(budget) = &mut child.object
                && let Some(spec) = &mut budget.spec
            {
                if is_closed {
                    spec.max_unavailable = NONE_UNAVAILABLE;
                }
                spec.unhealthy_pod_eviction_policy = evicts_unready.then(|| "AlwaysAllow".to_owned());
            }
        }
    }

    /// Adds the refill to the condition `FullyReplicated`.
    pub(super) fn explain(&self, replicated: &mut Observation) {
        let goal = self.goal();
        let left =
            self.status.copies_left.map(|left| format!(" Copies to go: {}.", counted(left.unsigned_abs())));
        let own = if self.status.stuck {
            format!(
                "No copy has arrived for 30 minutes, so evictions are allowed again. They can lose the last copy of a \
                 file until {goal}."
            )
        } else {
            format!("Evictions and restarts wait until {goal}.")
        };

        let own = own + &left.unwrap_or_default();
        if matches!(replicated.reason, Reason::AllCopiesStored | Reason::Rebalancing) {
            (replicated.status, replicated.reason) = (Status::False, Reason::CopiesMissing);
            replicated.message = own;
        } else {
            replicated.message = format!("{own} {}", replicated.message);
        }
        if self.status.stuck && matches!(replicated.reason, Reason::CopiesMissing | Reason::CopiesUnreachable)
        {
            replicated.reason = Reason::RefillStuck;
        }
    }
}

/// Any pod may then have the only copy of a file, also one that is not ready.
fn is_from_single_copy(growth: Option<Growth>) -> bool {
    growth.is_some_and(|growth| growth.from == 1)
}

/// The members that report another incarnation than the status has. One write replaces that and records the refill.
fn new_volumes(obj: &StorageCluster, view: &ClusterView<'_>) -> Vec<u16> {
    let recorded = obj.status.iter().flat_map(|status| &status.members);
    let replaced = recorded.filter_map(|member| {
        let now = view.peer(u16::try_from(member.ordinal).ok()?)?;
        (*member.incarnation.as_ref()? != now.incarnation.to_string()).then_some(now.ordinal)
    });
    replaced.collect()
}

/// Another incarnation has the member's place in the group. This also holds if the status was lost.
fn awaits_replacement(view: &ClusterView<'_>, ordinal: u16) -> bool {
    let configurations = view.groups.iter().filter_map(|group| group.configuration);
    let mut peers = configurations.flat_map(|now| now.voters.iter().chain(&now.learners));
    peers.any(|peer| peer.ordinal == ordinal && view.peer(ordinal).is_some_and(|now| now != *peer))
}

fn has_ended(view: &ClusterView<'_>, seen: &Observed, ordinal: u16) -> bool {
    let holds_nothing =
        layout::report(view).is_some_and(|(_, report)| !report.holders.contains_key(&ordinal));
    holds_nothing || (is_back(view, ordinal) && missing(view, seen, ordinal) == Some(0))
}

fn is_back(view: &ClusterView<'_>, ordinal: u16) -> bool {
    view.is_ready(ordinal) && matches!(membership(view, ordinal), Membership::Voter | Membership::Learner)
}

/// The copies that a member still has to fetch, if that is known.
fn missing(view: &ClusterView<'_>, seen: &Observed, ordinal: u16) -> Option<u64> {
    let member = view.serving(ordinal)?;
    let refill = seen.refills.get(&ordinal)?;
    if refill.incarnation == member.incarnation { refill.missing } else { None }
}

/// Only a new minimum is progress.
fn record_progress(status: &mut RefillStatus, left: Option<u64>, time_runs: bool, now: Timestamp) {
    let left = left.map(|left| i64::try_from(left).unwrap_or(i64::MAX));
    let has_advanced = match (left, status.copies_left) {
        (Some(left), Some(least)) => {
            left < least && has_passed(status.progressed_at.as_ref(), RECORD_INTERVAL, now)
        }
        (left, _) => left.is_some(),
    };
    if has_advanced {
        (status.copies_left, status.progressed_at, status.stuck) = (left, None, false);
    }

    if !status.stuck {
        let since = status.progressed_at.take().unwrap_or(Time(now));
        status.stuck = time_runs && has_passed(Some(&since), STUCK_AFTER, now);
        status.progressed_at = time_runs.then_some(since);
    }
}

fn has_passed(since: Option<&Time>, time: SignedDuration, now: Timestamp) -> bool {
    since.is_none_or(|since| now.duration_since(since.0) >= time)
}
