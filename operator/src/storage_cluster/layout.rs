//! Which members hold copies. The operator tells the leader their number and zones, and the members move the copies.
//!
//! `raft` removes members as soon as fewer are desired. So those that may still hold copies stay desired, and are repaired
//! and restarted like all others.

use quartet_client::storage::admin::{Arrange, StorageReport, VOTERS_MAX};
use quartet_crds::raft::OperationKind;

use super::{Call, Observed};
use crate::raft::{ClusterView, Desired};

/// The leader and its report. None without a quorum.
pub(super) fn report<'a>(view: &ClusterView<'a>) -> Option<(u16, &'a StorageReport)> {
    let (leader, _) = view.groups.first()?.leader?;
    Some((leader, view.serving(leader)?.storage.as_ref()?))
}

/// The members that are needed now. `spec`: a view with the members of the spec. None is removed during its `hold`.
pub(super) fn needed(spec: &ClusterView<'_>) -> Desired {
    let wanted = spec.desired.members;
    let report = report(spec).map(|(_, report)| report).filter(|report| report.upgraded);
    let now = spec.groups.first().and_then(|group| group.configuration);
    let voters = now.iter().flat_map(|now| &now.voters).map(|peer| peer.ordinal + 1).max().unwrap_or(0);
    let learners = now.iter().flat_map(|now| &now.learners).map(|peer| peer.ordinal + 1).max().unwrap_or(0);
    let is_emptied = report.is_some_and(|report| {
        report.members == Some(wanted) && report.holders.range(wanted..).next().is_none()
    });
    let members = if is_emptied && spec.hold.is_none() { wanted } else { wanted.max(voters).max(learners) };

    // In volumes of 0.1.0, all members vote. They keep their votes until the log has reached the level with learners.
    let voters = match report {
        _ if members == 4 => 3,
        Some(_) => VOTERS_MAX,
        None => VOTERS_MAX.max(voters),
    };
    Desired { members, voters: voters.min(members), ..spec.desired.clone() }
}

/// The command for the leader, if its number of members or its zones are outdated.
pub(super) fn arrange(view: &ClusterView<'_>, wanted: u16, seen: &Observed) -> Option<Call> {
    let (leader, report) = report(view).filter(|(_, report)| report.upgraded)?;
    // The volumes in this record are deleted when their members have left the group. They must get no copies.
    let shrink = view.operation_of(OperationKind::Shrink);
    if shrink.is_some_and(|(_, shrink)| shrink.to < Some(i32::from(wanted))) {
        return None;
    }
    let moved = seen.zones.range(..wanted).filter(|(ordinal, zone)| report.zones.get(ordinal) != Some(zone));
    let command = Arrange {
        cluster: view.recorded.cluster?,
        expected_layout: report.layout,
        members: wanted,
        zones: moved.map(|(ordinal, zone)| (*ordinal, zone.clone())).collect(),
    };
    (report.members != Some(wanted) || !command.zones.is_empty()).then_some(Call::Arrange { leader, command })
}
