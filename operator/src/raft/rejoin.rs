//! Members with data from before a recovery. They serve no clients, and join as new members after a reset.
//!
//! A reset keeps the blocks of a StorageCluster, which may be the last copies of files.

use quartet_client::admin::MemberReport;
use quartet_crds::conditions::Reason;

use super::{ClusterView, Plan, members, recover::last_entries};
use crate::{
    names,
    plan::{IDLE, list},
};

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    let former: Vec<_> = view.seen.reports.values().filter(|report| view.is_former(report)).collect();
    if former.is_empty() || !view.all_committed() {
        return None;
    }
    if let Some(report) = former.iter().find(|it| has_nothing_newer(view, it) || is_given_up(view, it)) {
        let message =
            format!("{} has a log from before the recovery. Replacing it.", view.name(report.ordinal));
        return Some(members::command(view, view.peer(report.ordinal)?, message));
    }
    let pods: Vec<_> = former.iter().map(|it| names::member(&view.desired.set.name, it.ordinal)).collect();
    let message = format!(
        "The volumes of {} are from before the recovery, and may have changes that it has lost. They serve no \
         clients. To give up these changes, run: kubectl annotate pod {} --overwrite {}={}",
        list(&pods),
        pods.join(" "),
        names::REJOIN,
        view.recorded.cluster?
    );
    Some(Plan::wait(Reason::ForeignMember, message).after(IDLE))
}

/// The recovery began with logs that are at least as up to date, and so had all committed entries of this member.
fn has_nothing_newer(view: &ClusterView<'_>, report: &MemberReport) -> bool {
    let last = view.recorded.recovery.as_ref().and_then(|recovery| recovery.last.as_ref());
    let own = last_entries(report);
    last.is_some_and(|last| {
        last.cluster_id.parse().is_ok_and(|id| Some(id) == view.recorded.cluster)
            && last.former_cluster_id.parse().is_ok_and(|id| Some(id) == report.cluster)
            && own.len() == last.last_entries.len()
            && own.iter().zip(&last.last_entries).all(|(own, kept)| own <= kept)
    })
}

/// The annotation names the new cluster, so that it does not count for a later recovery.
fn is_given_up(view: &ClusterView<'_>, report: &MemberReport) -> bool {
    let value =
        view.pod(report.ordinal).and_then(|pod| pod.metadata.annotations.as_ref()?.get(names::REJOIN));
    value.is_some_and(|value| value.trim().parse().is_ok_and(|id| Some(id) == view.recorded.cluster))
}
