//! What the status says about objects that are missing in the archive of WAL or of the binary log.

use jiff::Timestamp;
use quartet_client::backup::holes::{Hole, Holes};
use quartet_crds::common::BackupStatus;

use super::time;

/// The earliest hole after the newest backup. Only a new backup makes later times restorable.
pub(super) fn current<'a>(reports: &[&'a Holes], status: &BackupStatus) -> Option<&'a Hole> {
    let newest = status.backups.first()?;
    let holes = reports.iter().flat_map(|report| report.after.range(newest.name.clone()..));
    holes.map(|(_, hole)| hole).min_by_key(|hole| hole.until)
}

/// Sets the last restorable time of each backup that a hole follows.
pub(super) fn mark_backups(reports: &[&Holes], status: &mut BackupStatus) {
    for backup in &mut status.backups {
        if let Some(hole) = reports.iter().find_map(|report| report.after.get(&backup.name)) {
            backup.restorable_until = Some(time(hole.until));
        }
    }
}

/// `until`: the end of the archive, if a member reports it. `may_have_hole`: the last status had a problem, and no member
/// has checked the archive since.
pub(super) fn set_restorable_until(
    status: &mut BackupStatus,
    until: Option<Timestamp>,
    hole: Option<&Hole>,
    may_have_hole: bool,
) {
    let last = status.restorable_until.as_ref().map(|last| last.0);
    let last_proven = if may_have_hole { last } else { None };
    let limits = [until.or(last), hole.map(|hole| hole.until), last_proven];
    let until = limits.into_iter().flatten().min();

    // Right after a new backup, the newest point can still lie behind the hole.
    let before_hole = until.and_then(|until| status.lost_period(until)).map(|period| period.start);
    status.restorable_until = before_hole.or(until).map(time);
}

/// `failure`: what else is wrong, such as the error of the backup that should pass the hole.
pub(super) fn message(Hole { object, until }: &Hole, failure: Option<&str>) -> String {
    let failure = failure.map_or_default(|failure| format!(" {failure}"));
    format!("{object} is missing in the archive. Times after {} need a new backup.{failure}", time(*until).0)
}

/// Warnings for the holes before the newest backup. No backup can repair those.
pub(super) fn events(reports: &[&Holes], status: &BackupStatus) -> Vec<(bool, &'static str, String)> {
    let mut events = Vec::new();
    for (next, backup) in status.backups.iter().zip(status.backups.iter().skip(1)) {
        for Hole { object, until } in reports.iter().filter_map(|report| report.after.get(&backup.name)) {
            let (from, to) = (time(*until).0, next.completed_at.0);
            let note = format!(
                "{object} is missing in the archive. Times between {from} and {to} cannot be restored."
            );
            events.push((true, "ArchiveIncomplete", note));
        }
    }
    events
}
