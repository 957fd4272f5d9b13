//! The status of `spec.import`, for both databases.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::import::{Phase, Progress};
use quartet_crds::{
    common::ImportStatus,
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
    }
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
