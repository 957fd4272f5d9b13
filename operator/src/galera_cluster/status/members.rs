//! Builds the list of members and the highest known position, and limits how often they are written.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::galera::{self, MemberReport, Position};
use quartet_crds::common::volume_used_percent;
use quartet_crds::conditions::{self, Reason, Type};
use quartet_crds::galera_cluster::{GaleraClusterStatus, MemberState, MemberStatus};

use super::super::plan::ClusterView;
use crate::status::oldest;

/// After this time, the position that a server reported is on its disk.
const ON_DISK_SECONDS: i64 = 5;
/// Minimum interval between writes of positions, which change all the time on a busy cluster.
const WRITE_INTERVAL_SECONDS: i64 = 10;

/// `replicas`: from the current spec, even if it is not accepted.
pub(super) fn fill(
    after: &mut GaleraClusterStatus,
    before: &GaleraClusterStatus,
    view: &ClusterView<'_>,
    replicas: i32,
) {
    // A hibernated cluster keeps its list of members: their number is needed to start it again.
    let hibernated = view.valid.spec.common.hibernated && !before.members.is_empty();
    let members = if hibernated { view.recorded_members() } else { view.pods_wanted() };
    after.members = (0..members).map(|ordinal| member_status(view, before, ordinal)).collect();
    let ready = (0..members).filter(|ordinal| view.is_synced(*ordinal)).count();
    after.ready_replicas = i32::try_from(ready).unwrap_or(i32::MAX);
    after.member_summary = Some(format!("{}/{replicas}", after.ready_replicas));
    after.primary = view.writer().map(|ordinal| view.name(ordinal));
    let versions = view.seen.reports().filter_map(|report| Some(report.server.as_ref()?.version.clone()));
    after.version = oldest(versions).or_else(|| before.version.clone());
    after.highest_seqno = highest(view, before);
    after.positions_at = Some(Time(view.inputs.now));
    // A member that responds may join from now on, so it counts again. Managers see this only after the status was
    // written.
    after.stepped_over.retain(|one| view.is_unreachable(one.ordinal));
}

/// The highest seqno of the recorded history that is certainly on a disk. A server reports transactions a moment before
/// they are on its disk. A crash in this moment must not look like data loss. So a reported position counts only if the
/// server is still running some seconds later.
fn highest(view: &ClusterView<'_>, before: &GaleraClusterStatus) -> Option<i64> {
    let cluster = view.cluster?;
    let now = |report: &MemberReport| {
        let position = report.position.filter(|position| position.cluster == cluster)?;
        i64::try_from(position.seqno).ok()
    };
    // Data that Galera marked as inconsistent is not part of the history.
    let counts =
        |report: &&MemberReport| report.server.is_none() && report.state != galera::MemberState::Unusable;
    let recovered = view.seen.reports().filter(counts).filter_map(now);
    let written = before.positions_at.as_ref().map_or(i64::MAX, |at| at.0.as_second());
    let is_old = view.inputs.now.as_second() >= written.saturating_add(ON_DISK_SECONDS);
    let confirmed = before.members.iter().filter(|_| is_old).filter_map(|member| {
        let report = view.seen.report(u16::try_from(member.ordinal).ok()?)?;
        let reported = member.seqno.filter(|_| member.uuid == before.cluster)?;
        (ClusterView::in_primary(report) && now(report)? >= reported).then_some(reported)
    });
    recovered.chain(confirmed).chain(before.highest_seqno).max()
}

fn member_status(view: &ClusterView<'_>, before: &GaleraClusterStatus, ordinal: u16) -> MemberStatus {
    let last = before.members.iter().find(|member| member.ordinal == i32::from(ordinal));
    let host = view.pod(ordinal).and_then(|pod| pod.spec.as_ref()?.node_name.clone());
    match (view.seen.report(ordinal), last) {
        (Some(report), last) => {
            let holds_ours = report.position.is_some_and(|position| Some(position.cluster) == view.cluster);
            let now = view.claim_uid(ordinal).filter(|_| holds_ours).map(str::to_owned);
            // Data of the previous history is known not to be needed.
            let before = |position: Position| {
                view.begun_from().is_some_and(|begun| begun.position.cluster == position.cluster)
            };
            let is_before = report.position.is_some_and(before);
            let claim = now.or_else(|| last?.claim.clone().filter(|_| !is_before));
            let written = last.and_then(|last| last.volume_used_percent);
            let volume_used_percent =
                volume_used_percent(report.disk_free_bytes, report.disk_total_bytes, written);
            let last_failure = last.and_then(|last| last.last_failure.clone());
            MemberStatus { host, claim, volume_used_percent, last_failure, ..from_report(view, report) }
        }
        // It may still have the data that it reported last.
        (None, Some(last)) => MemberStatus {
            state: MemberState::Unreachable,
            wsrep_local_state_comment: None,
            wsrep_ready: false,
            cluster_size: None,
            flow_control_paused: None,
            message: None,
            host,
            ..last.clone()
        },
        (None, None) => MemberStatus {
            name: view.name(ordinal),
            ordinal: i32::from(ordinal),
            state: MemberState::Unreachable,
            incarnation: None,
            claim: None,
            uuid: None,
            seqno: None,
            position: None,
            wsrep_local_state_comment: None,
            wsrep_ready: false,
            cluster_size: None,
            flow_control_paused: None,
            volume_used_percent: None,
            last_seen: None,
            host,
            version: None,
            message: None,
            last_failure: None,
        },
    }
}

fn from_report(view: &ClusterView<'_>, report: &MemberReport) -> MemberStatus {
    let server = report.server.as_ref();
    MemberStatus {
        name: view.name(report.ordinal),
        ordinal: i32::from(report.ordinal),
        state: state(report.state),
        incarnation: Some(report.incarnation.to_string()),
        claim: None,
        uuid: report.position.map(|position| position.cluster.to_string()),
        seqno: report.position.and_then(|position| i64::try_from(position.seqno).ok()),
        position: report.position.map(|position| position.to_string()),
        wsrep_local_state_comment: server.map(|server| server.local_state_comment.clone()),
        wsrep_ready: server.is_some_and(|server| server.ready),
        cluster_size: server.and_then(|server| i32::try_from(server.cluster_size).ok()),
        // Rounded to hundredths.
        flow_control_paused: server.map(|server| (server.flow_control.paused * 100.0).round() / 100.0),
        volume_used_percent: None,
        last_seen: Some(Time(view.inputs.now)),
        host: None,
        version: server.map(|server| server.version.clone()),
        message: report.message.clone(),
        last_failure: None,
    }
}

fn state(state: galera::MemberState) -> MemberState {
    match state {
        galera::MemberState::Empty => MemberState::Empty,
        galera::MemberState::Examining => MemberState::Examining,
        galera::MemberState::Waiting => MemberState::Waiting,
        galera::MemberState::Unusable => MemberState::Unusable,
        galera::MemberState::Initialising => MemberState::Initialising,
        galera::MemberState::Joining => MemberState::Joining,
        galera::MemberState::Synced => MemberState::Synced,
        galera::MemberState::Donor => MemberState::Donor,
        galera::MemberState::NonPrimary => MemberState::NonPrimary,
        galera::MemberState::Stopping => MemberState::Stopping,
        galera::MemberState::Failed => MemberState::Failed,
    }
}

/// Keeps the previous positions and times if nothing else has changed: for ten seconds if positions change, and without
/// limit if they do not. So the status of an idle cluster is not written.
pub(super) fn limit_writes(
    mut after: GaleraClusterStatus,
    before: &GaleraClusterStatus,
    now: Timestamp,
) -> GaleraClusterStatus {
    let without_volatile = |status: &GaleraClusterStatus, positions: bool| {
        let mut status = status.clone();
        // The last status also has what the control loop has added to its conditions, such as findings.
        status.conditions.clear();
        status.positions_at = None;
        for member in &mut status.members {
            member.last_seen = None;
            if !positions {
                (member.seqno, member.position, member.flow_control_paused) = (None, None, None);
            }
        }
        if !positions {
            status.highest_seqno = None;
        }
        status
    };
    let written = before.positions_at.as_ref().map_or(0, |at| at.0.as_second());
    let recently = now.as_second() < written.saturating_add(WRITE_INTERVAL_SECONDS);
    // Without a Primary component, positions decide which member may bootstrap, so they are written at once.
    // So are the pauses that have just made the cluster Degraded.
    let decisive = after.primary.is_none() || (is_held_up(&after) && !is_held_up(before));
    let same = without_volatile(&after, true) == without_volatile(before, true)
        || (recently && !decisive && without_volatile(&after, false) == without_volatile(before, false));
    if same {
        after.positions_at.clone_from(&before.positions_at);
        after.highest_seqno = before.highest_seqno;
        after.members.clone_from(&before.members);
    }
    after
}

fn is_held_up(status: &GaleraClusterStatus) -> bool {
    let degraded = conditions::find(&status.conditions, Type::Degraded);
    degraded.is_some_and(|degraded| degraded.reason == Reason::ReplicationHeldUp.as_str())
}
