//! The status of `spec.import`, for both databases.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::import::{Accepted, Difference, Phase, Progress};
use quartet_crds::{
    common::{Import, ImportDifference, ImportStatus},
    conditions::{Observation, Reason, Type},
};

/// The last status stays while no member reports, and for ever after the import is done.
pub fn status(before: Option<&ImportStatus>, progress: Option<&Progress>, now: Timestamp) -> ImportStatus {
    if let Some(before) = before.filter(|it| it.completed_at.is_some() || progress.is_none()) {
        return ImportStatus { lag_ms: None, ..before.clone() };
    }
    let progress = progress.cloned().unwrap_or_default();
    ImportStatus {
        phase: format!("{:?}", progress.phase),
        copied_bytes: progress.copied_bytes.cast_signed(),
        total_bytes: progress.total_bytes.cast_signed(),
        lag_ms: progress.lag_ms.map(u64::cast_signed),
        source_wal_bytes: progress.source_wal_bytes.map(u64::cast_signed),
        summary: progress.to_string(),
        completed_at: Timestamp::from_second(now.as_second())
            .ok()
            .filter(|_| progress.phase == Phase::Done)
            .map(Time),
        differences: before.map_or_default(|before| before.differences.clone()),
    }
}

/// Like [`status`]. The last list of differences stays until a member reports another.
pub(crate) fn status_with_differences(
    before: Option<&ImportStatus>,
    progress: Option<&Progress>,
    reported: Option<&[Difference]>,
    now: Timestamp,
) -> ImportStatus {
    let mut status = status(before, progress, now);
    let was_done = before.is_some_and(|before| before.completed_at.is_some());
    if let Some(reported) = reported.filter(|_| !was_done) {
        let entry = |Difference { name, message, blocking, .. }| ImportDifference { name, message, blocking };
        status.differences = reported.iter().cloned().map(entry).collect();
    }
    status
}

/// Like [`condition`]. The message also names the differences, and what `import.accept` lacks or has in vain.
pub(crate) fn condition_with_differences(
    status: &ImportStatus,
    progress: Option<&Progress>,
    import: Option<&Import>,
) -> Observation {
    let difference = |entry: &ImportDifference| {
        let (kind, object) = entry.name.split_once('/').unwrap_or_default();
        Difference::new(kind, object, &entry.message, entry.blocking)
    };
    let listed: Vec<_> = status.differences.iter().map(difference).collect();
    let has_compared =
        !listed.is_empty() || !["Blocked", "Checking", "Preparing"].contains(&status.phase.as_str());
    let accepted: Accepted = import.into_iter().filter(|_| has_compared).flat_map(|it| &it.accept).collect();

    let mut condition = condition(status, progress);
    let named = accepted.describe(&listed, status.completed_at.is_some());
    if !named.is_empty() {
        condition.message = format!("{} {named}", condition.message);
    }
    condition
}

/// The condition `Importing`.
pub fn condition(status: &ImportStatus, progress: Option<&Progress>) -> Observation {
    let (reason, start) = match status.phase.as_str() {
        "Done" => return Observation::new(Type::Importing, false, Reason::Imported, "The import is done."),
        "Blocked" => (Reason::ImportBlocked, "The import cannot start yet.".to_owned()),
        "Failed" => (Reason::ImportBlocked, "The import has failed.".to_owned()),
        "Canceled" => (Reason::ImportBlocked, "The import is canceled.".to_owned()),
        _ => (Reason::Importing, format!("Importing: {}.", status.summary)),
    };
    let more = progress.map_or("Waiting for a member to report on it.", |it| &it.message);
    Observation::new(
        Type::Importing,
        reason == Reason::Importing,
        reason,
        format!("{start} {more}").trim_end(),
    )
}
