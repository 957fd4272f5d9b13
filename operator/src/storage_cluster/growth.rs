//! More copies of each file, as when one member becomes three. New members are ready long before they have these copies,
//! so this is a [refill](super::refill) too. It lasts while `status.copies` is below the number of the spec.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quartet_client::storage::admin::StorageReport;
use quartet_crds::storage_cluster::StorageCluster;

use super::{Observed, layout};
use crate::{names, raft::ClusterView};

#[derive(Clone, Copy)]
pub(super) struct Growth {
    pub(super) from: u16,
    pub(super) to: u16,
    /// The copies that are still to make, if that is known.
    pub(super) missing: Option<u64>,
    /// Members learn the number when they start. So one must restart before the copies are made, and the others after.
    pub(super) needs_restart: bool,
}

/// The next `status.copies`, and the growth while that is less than `wanted`.
pub(super) fn next(
    obj: &StorageCluster,
    wanted: u16,
    view: &ClusterView<'_>,
    seen: &Observed,
) -> (Option<u16>, Option<Growth>) {
    let report = layout::report(view).map(|(_, report)| report).filter(|report| report.upgraded);
    let recorded = obj.status.as_ref().and_then(|status| u16::try_from(status.copies?).ok());
    let Some(copies) = recorded.or(report.map(|report| initial_copies(report, wanted))) else {
        return (None, None);
    };
    if copies >= wanted {
        return (Some(wanted), None);
    }

    let is_reached = seen.reached_copies >= Some(wanted.into());
    let missing = if is_reached { Some(0) } else { report.map(|report| missing(report, wanted)) };
    // An upload through such a pod may have begun with the old number, and would be confirmed with it.
    let outdated = pods_with_old_settings(view);
    if missing == Some(0) && outdated == 0 && (0..view.desired.members).all(|ordinal| view.is_ready(ordinal))
    {
        return (Some(wanted), None);
    }

    let needs_restart = missing == Some(0) || outdated == view.seen.members.pods.len();
    (Some(copies), Some(Growth { from: copies, to: wanted, missing, needs_restart }))
}

pub(super) fn pods_with_old_settings(view: &ClusterView<'_>) -> usize {
    let current = view.desired.settings_hash();
    let is_old = |pod: &&Pod| pod.annotations().get(names::SETTINGS_HASH) != Some(&current);
    view.seen.members.pods.values().filter(is_old).count()
}

/// For a status without the number: the resource is new, perhaps on the volumes of a smaller one, or the operator is.
/// Uploads leave at least a majority of the copies.
fn initial_copies(report: &StorageReport, wanted: u16) -> u16 {
    if shortfall(report, wanted / 2 + 1) == 0 { wanted } else { 1 }
}

/// This also counts what uploads have left queued.
fn missing(report: &StorageReport, wanted: u16) -> u64 {
    let short_files = report.under_replicated.saturating_sub(report.lost);
    shortfall(report, wanted).max(short_files).max(report.rebalancing.into())
}

/// How far all stored copies together are from so many for each file that is not lost.
fn shortfall(report: &StorageReport, copies: u16) -> u64 {
    let needed = report.files.saturating_sub(report.lost) * u64::from(copies);
    needed.saturating_sub(report.holders.values().sum())
}
