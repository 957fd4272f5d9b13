//! `recovery.bootstrapFrom`: continues a cluster without a quorum from one member.
//!
//! The operation and the new cluster ID are recorded first. The ID replaces `status.clusterId` when the member reports
//! it. A position contains `status.clusterId`, so it never fits again. The other members are then added like new ones.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::{
    admin::{GroupReport, MemberReport, MemberState, Peer},
    recovery::{Generation, Recover, successor, supersedes},
};
use quartet_crds::{
    conditions::Reason,
    raft::{BootstrapFrom, LastEntry, Operation, OperationKind, RecoveryStatus},
};
use serde_json::json;
use uuid::Uuid;

use super::{
    Call, ClusterView, Command, Plan,
    found::record_cluster,
    members::{member, recorded},
    view::majority,
};
use crate::{
    members::rollout,
    names,
    plan::{Record, open},
};

#[derive(Clone, Debug, PartialEq)]
pub struct Recovery {
    pub asked: Option<BootstrapFrom>,
    pub last: Option<RecoveryStatus>,
    /// What the loss of changes means for this kind's data.
    pub losses: &'static str,
}

impl Recovery {
    /// The last recovery, if it is the one that the spec asks for.
    fn started(&self) -> Option<&RecoveryStatus> {
        let asked = self.asked.as_ref()?;
        self.last.as_ref().filter(|last| last.member == asked.member && last.position == asked.position)
    }
}

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    let (cluster, recovery) = (view.recorded.cluster?, view.recorded.recovery.as_ref()?);
    // Also without an open operation: the command may have arrived after that was cancelled.
    let reported = view.seen.reports.values().filter_map(|report| report.cluster);
    if let Some(newer) = reported.filter(|it| supersedes(*it, cluster)).max_by_key(|it| Generation::of(*it)) {
        let message = format!("The cluster was recovered, and has the ID {newer} now.");
        return Some(Plan::wait(Reason::Bootstrapping, message).recording(Some(record_cluster(newer))));
    }
    let chosen = recovery.asked.as_ref().and_then(|asked| {
        let fits = |it: &&MemberReport| {
            name(view, it) == asked.member && position(view, it).as_ref() == Some(&asked.position)
        };
        view.seen.reports.values().find(fits)
    });
    if let Some(report) = chosen {
        return update_pods(view)
            .or_else(|| resume(view, recovery, report))
            .or_else(|| begin(view, recovery, report));
    }
    let (_, operation) = view.operation_of(OperationKind::Recover)?;
    let is_silent =
        operation.members.iter().filter_map(recorded).any(|(it, _)| view.seen.report(it).is_none());
    if let Some(started) = recovery.started().filter(|_| is_silent) {
        let message =
            format!("Waiting for {} to continue the cluster. It checks its data first.", started.member);
        return Some(Plan::wait(Reason::Bootstrapping, message));
    }
    // A silent member may have begun, so its ID stays recorded.
    let status =
        if is_silent { json!({"operation": null}) } else { json!({"operation": null, "recovery": null}) };
    let cancelled = Plan::wait(Reason::Bootstrapping, "The recovery was cancelled.");
    Some(cancelled.recording(Some(Record { status, operation: None })))
}

/// An earlier version cannot recover, and a rolling update would wait for a quorum.
fn update_pods(view: &ClusterView<'_>) -> Option<Plan> {
    let members = &view.seen.members;
    let (ordinal, pod) =
        rollout::outdated(members).into_iter().find(|(it, _)| view.seen.report(*it).is_some())?;
    let message = format!("Updating {} before the recovery.", view.name(ordinal));
    Some(Plan::wait(Reason::Bootstrapping, message).deleting(rollout::restart(pod)))
}

fn resume(view: &ClusterView<'_>, recovery: &Recovery, report: &MemberReport) -> Option<Plan> {
    let (id, operation) = view.operation_of(OperationKind::Recover)?;
    let started =
        recovery.started().filter(|_| operation.members == [member(report.ordinal, report.incarnation)])?;
    Some(command(view, report, id, started.cluster_id.parse().ok()?, &started.message))
}

fn begin(view: &ClusterView<'_>, recovery: &Recovery, report: &MemberReport) -> Option<Plan> {
    let (current, now, name) = (view.recorded.cluster?, view.inputs.now, name(view, report));
    // The member of an unfinished attempt may come back with its ID.
    let attempted = recovery.last.as_ref().and_then(|last| last.cluster_id.parse().ok());
    let newest = attempted.filter(|it| supersedes(*it, current)).unwrap_or(current);
    let cluster = successor(newest, now.as_millisecond().try_into().ok()?);
    let status = RecoveryStatus {
        message: format!("Changes that {name} had not received are lost: {}", recovery.losses),
        member: name,
        position: position(view, report)?,
        started_at: Time(now),
        former_cluster_id: report.cluster?.to_string(),
        cluster_id: cluster.to_string(),
        last_entries: last_entries(report),
    };
    let operation = Operation::new(OperationKind::Recover, vec![member(report.ordinal, report.incarnation)]);
    let other = view.recorded.operation.as_ref().filter(|other| other.kind != OperationKind::Recover);
    let (id, mut record) = open(other, operation, view.inputs.ids[0], now);
    record.as_mut()?.status["recovery"] = json!(status);
    Some(command(view, report, id, cluster, &status.message).recording(record))
}

fn command(
    view: &ClusterView<'_>,
    report: &MemberReport,
    operation: Uuid,
    cluster: Uuid,
    losses: &str,
) -> Plan {
    let &MemberReport { ordinal, incarnation, .. } = report;
    let (member, last_indexes) = (view.address(Peer { ordinal, incarnation }), last_indexes(view, report));
    let command = Command::Recover(Recover { operation, cluster, member, last_indexes });
    Plan::wait(Reason::Bootstrapping, format!("Continuing from {}. {losses}", name(view, report)))
        .calling(vec![Call { ordinal, command }])
}

/// Adds to a plan that waits for a quorum how to continue without one.
pub(super) fn offer(view: &ClusterView<'_>, plan: Plan) -> Plan {
    let waits = !plan.has_steps() && plan.reason != Reason::Bootstrapping;
    let Some(recovery) = view.recorded.recovery.as_ref().filter(|_| waits) else { return plan };
    let survivors =
        view.seen.reports.values().rev().filter_map(|report| Some((report, position(view, report)?)));
    let progress = |report: &MemberReport| {
        let sums = |(terms, indexes), it: &GroupReport| (terms + it.term, indexes + it.last_index);
        (report.cluster.map(Generation::of), report.groups.iter().fold((0_u64, 0_u64), sums))
    };
    let Some((newest, position)) = survivors.max_by_key(|(report, _)| progress(report)) else { return plan };
    let (name, mut sentences) = (name(view, newest), vec![plan.message]);
    sentences.push(format!(
        "If the other members' data is lost for good, set spec.recovery.bootstrapFrom to {{member: {name}, position: \
         \"{position}\"}}. Changes that {name} has not received will be lost: {}",
        recovery.losses
    ));
    let silent: Vec<u16> = (0..view.members_wanted()).filter(|it| view.seen.report(*it).is_none()).collect();
    if !silent.is_empty() {
        sentences.push(format!("First make sure that {} cannot serve clients.", view.names(&silent)));
    }
    if recovery.asked.is_some() {
        sentences
            .push("The field's current value has no effect: it matches no entry of status.members.".into());
    }
    Plan { message: sentences.join(" "), ..plan }
}

/// None unless the cluster can continue from this member, and only in that way.
pub(super) fn position(view: &ClusterView<'_>, report: &MemberReport) -> Option<String> {
    let has_data = report.state == MemberState::Serving
        && !view.is_foreign(report)
        && report.groups.len() == view.groups.len()
        && report.groups.iter().all(|group| group.last_index > 0);
    let cluster = view
        .recorded
        .cluster
        .filter(|_| has_data && !view.desired.common.hibernated && lacks_quorum(view))?;
    Some(format!("{cluster}:{}", last_indexes(view, report).iter().map(|(_, last)| last).sum::<u64>()))
}

/// In some group, the voters that answer are too few to elect a leader.
fn lacks_quorum(view: &ClusterView<'_>) -> bool {
    let answers =
        |peer: &&Peer| view.serving(peer.ordinal).is_some_and(|it| it.incarnation == peer.incarnation);
    let are_few = |voters: &[Peer]| voters.iter().filter(answers).count() < majority(voters);
    view.groups.iter().filter(|group| group.leader.is_none()).any(|group| {
        group
            .configuration
            .is_none_or(|now| are_few(&now.voters) || (!now.outgoing.is_empty() && are_few(&now.outgoing)))
    })
}

/// The last indexes of the groups without a leader. The other logs still grow.
fn last_indexes(view: &ClusterView<'_>, report: &MemberReport) -> Vec<(u16, u64)> {
    let leaderless = view.groups.iter().zip(&report.groups).filter(|(group, _)| group.leader.is_none());
    leaderless.map(|(_, own)| (own.group, own.last_index)).collect()
}

pub(super) fn last_entries(report: &MemberReport) -> Vec<LastEntry> {
    let groups = report.groups.iter();
    groups.map(|it| LastEntry { term: it.term.cast_signed(), index: it.last_index.cast_signed() }).collect()
}

fn name(view: &ClusterView<'_>, report: &MemberReport) -> String {
    names::member(&view.desired.set.name, report.ordinal)
}
