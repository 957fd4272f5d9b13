//! Members of Raft groups, for all kinds that use Raft: how a cluster is created, repaired, restarted and scaled.
//!
//! A kind provides the desired members ([`Desired`]) and what its status has recorded of them ([`Recorded`]). The next
//! step depends only on these and on the members' reports, so it does not matter where an earlier operator stopped.
//! Raft itself runs in the members.

mod command;
mod demote;
mod desired;
mod drain;
mod found;
mod health;
mod join;
mod lost;
mod members;
mod recover;
mod rejoin;
mod restart;
mod shrink;
pub mod status;
mod view;

#[cfg(test)]
pub(crate) mod fixture;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use quartet_client::{
    admin::{GroupRole, MemberClient, MemberReport, MemberState},
    cache::DURABLE_KEYS_FULL,
    recovery::CLUSTER_FILE,
};
use quartet_crds::{conditions::Reason, raft::Operation};
use uuid::Uuid;

pub use command::{Call, Command, call, is_disruptive};
pub use desired::Desired;
pub use recover::Recovery;
pub use view::{ClusterView, Group};

use crate::{
    children::{Set, pod::restore_labels, secrets},
    failure::Failure,
    kube::Context,
    members::{hibernate, observe, pods::is_ready, rollout, volumes},
    plan::{Child, IDLE, WAITING, close},
    progress::Steps,
};

pub type Plan = crate::plan::Plan<Call>;
pub type Observed = crate::members::Observed<MemberReport>;

impl Observed {
    /// The member reports that its volume is empty.
    pub fn is_empty(&self, ordinal: u16) -> bool {
        self.report(ordinal).is_some_and(|report| report.state == MemberState::Empty)
    }

    pub fn incarnation(&self, ordinal: u16) -> Option<Uuid> {
        self.report(ordinal).map(|report| report.incarnation)
    }

    /// A member that is not ready may be receiving snapshots, or restoring a backup.
    pub(crate) fn add_progress(&self, steps: &mut Steps) {
        for (ordinal, report) in &self.reports {
            if report.state != MemberState::Blocked && !self.members.pods.get(ordinal).is_some_and(is_ready) {
                steps.add_volume(&ordinal.to_string(), report.disk_total_bytes, report.disk_free_bytes);
            }
        }
    }

    /// The ready member that leads the fewest groups, so that a backup delays the fewest requests.
    pub fn backup_taker(&self) -> Option<u16> {
        let serves = |report: &&MemberReport| {
            report.state == MemberState::Serving
                && (report.message.is_none() || durable_keys_warning(report).is_some())
                && !report.draining
                && self.members.pods.get(&report.ordinal).is_some_and(is_ready)
        };
        let led =
            |report: &&MemberReport| report.groups.iter().filter(|it| it.role == GroupRole::Leader).count();
        self.reports.values().filter(serves).min_by_key(led).map(|report| report.ordinal)
    }
}

/// `replicas`, `recorded`: the number of members in the spec and in the status.
pub async fn observe(ctx: &Context, set: &Set, replicas: i32, recorded: usize) -> Result<Observed, Failure> {
    let report = |member: MemberClient| async move { member.report().await };
    observe::observe(ctx, set, replicas, recorded, report, |report| report.ordinal).await
}

/// What the resource's status has recorded of its members.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recorded {
    pub created_at: Option<Time>,
    /// The ID of the members' cluster.
    pub cluster: Option<Uuid>,
    pub operation: Option<Operation>,
    /// The highest ordinal plus one.
    pub members: u16,
    pub conditions: Vec<Condition>,
    /// None for kinds without `recovery.bootstrapFrom`.
    pub recovery: Option<Recovery>,
}

impl Recorded {
    pub fn new(
        resource: &ObjectMeta,
        cluster: Option<String>,
        operation: Option<Operation>,
        ordinals: impl Iterator<Item = i32>,
        conditions: Vec<Condition>,
    ) -> Self {
        Self {
            created_at: resource.creation_timestamp.clone(),
            // An unreadable ID is that of no member. Without an ID, an empty cluster would be created.
            cluster: cluster.map(|id| id.parse().unwrap_or(Uuid::nil())),
            operation,
            members: ordinals.filter_map(|ordinal| u16::try_from(ordinal + 1).ok()).max().unwrap_or(0),
            conditions,
            recovery: None,
        }
    }
}

/// The number of voters that a decision needs.
pub fn quorum(voters: u16) -> u16 {
    voters / 2 + 1
}

/// The first step that applies is taken. Steps that protect data come first.
const STEPS: [fn(&ClusterView<'_>) -> Option<Plan>; 16] = [
    restart::replace_dead,
    restart::replace_unavailable,
    |view| view.desired.common.hibernated.then(|| hibernate::step(&view.seen.members)),
    found::step,
    recover::step,
    lost::step,
    shrink::remove_volumes,
    members::reset,
    join::replace,
    shrink::step,
    join::grow,
    rejoin::step,
    demote::step,
    restart::roll,
    |view| rollout::wait_for_controller(&view.seen.members),
    settle,
];

/// Waits until all members are healthy, and then closes the open operation.
fn settle(view: &ClusterView<'_>) -> Option<Plan> {
    if !view.all_led() {
        let message = format!("Waiting for a leader of {}.", view.leaderless());
        return Some(Plan::wait(Reason::LeaderMissing, message).after(WAITING));
    }
    if !view.is_settled() {
        return Some(Plan::wait(Reason::MembershipChanging, "A membership change is in progress."));
    }
    let unhealthy = view.unhealthy();
    if !unhealthy.is_empty() {
        let message = format!("Waiting for {} to become healthy.", view.names(&unhealthy));
        return Some(Plan::wait(Reason::MembersUnready, message).after(WAITING));
    }
    if view.operation().is_some() {
        return Some(Plan::wait(Reason::Settled, "The last operation is complete.").recording(Some(close())));
    }
    volumes::resizing(&view.seen.members, view.desired.members)
}

pub fn step(view: &ClusterView<'_>) -> Plan {
    recover::offer(view, STEPS.iter().find_map(|step| step(view)).unwrap_or_else(Plan::settled))
}

/// The plan of a kind that has only these members: the next step and all children.
pub fn plan(view: &ClusterView<'_>) -> Plan {
    let mut plan = step(view).backing_off(&view.recorded.conditions, view.inputs.now, IDLE);
    children(view, &mut plan);
    plan
}

/// Adds all children to a plan, and the deletion of those that the spec no longer needs.
pub fn children<Call>(view: &ClusterView<'_>, plan: &mut crate::plan::Plan<Call>) {
    let (desired, members, inputs) = (view.desired, &view.seen.members, view.inputs);
    let (set, pods) = (&desired.set, view.pods_wanted());
    let mut admin = secrets::admin(&set.parent, members.secret.as_ref(), &inputs.secret);
    if let Some(cluster) = view.recorded.cluster.filter(|_| view.is_recovered()) {
        admin
            .data
            .get_or_insert_default()
            .insert(CLUSTER_FILE.to_owned(), secrets::text(&cluster.to_string()));
    }
    plan.apply.extend([
        Child::new(desired.config_map()),
        Child::new(admin),
        Child::new(desired.members_service()),
        Child::new(desired.clients_service()),
        Child::new(desired.network_policy(&inputs.settings.namespace)),
    ]);
    plan.budget(desired.disruption_budget(pods.max(desired.pods())), members.disruption_budget.as_ref());
    let kept = volumes::retained(members, view.recorded.cluster.is_some(), view.recorded.created_at.as_ref());
    desired.template().apply(plan, members, pods, &kept);
    plan.apply.extend(restore_labels(set, members));
}

/// The member's message, if it is the warning about the room for durable keys. Members mark it only by its text.
pub(crate) fn durable_keys_warning(report: &MemberReport) -> Option<&str> {
    report.message.as_deref().filter(|message| message.starts_with(DURABLE_KEYS_FULL))
}
