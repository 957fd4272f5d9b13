//! The record behind `DataDamaged`. It is a file, because a restart resets the server's counters, and repairs nothing.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quartet_supervise::state;
use serde::{Deserialize, Serialize};

use crate::{Finding, FindingKind, Findings, locked};

/// The place of damage that the server has not located. It is shown only while no other place is known.
pub const UNKNOWN_PLACE: &str = "a table";

const FILE: &str = "damage.json";
const PLACES_MAX: usize = 5;

impl Findings {
    /// Keeps the record of damage in `folder` from now on, and reads what an earlier run has left there. Blocks.
    ///
    /// A record that cannot be read is reported as damage, because it may have been about some.
    pub fn keep_damage_in(&self, folder: &Path) {
        let path = folder.join(FILE);
        let record = read(&path).unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot read {}", path.display());
            Record { places: BTreeSet::from([format!("the manager's file {FILE}")]), ..Record::default() }
        });

        *locked(&self.0.damage.record) = Some(record);
        *locked(&self.0.damage.file) = Some(RecordFile { path, is_outdated: false });
    }

    /// Records damage in `place`, such as "the database app". It is reported even if the record cannot be stored. Blocks.
    pub fn damage_found(&self, place: &str) {
        let stored = self.0.damage.change(|record| {
            if record.places.len() < PLACES_MAX && record.places.insert(place.to_owned()) {
                tracing::warn!(reason = FindingKind::DataDamaged.as_str(), "found damaged data in {place}");
            }
        });
        log_failure(stored);
    }

    /// Clears the record, after a full copy has replaced all data. Blocks.
    pub fn data_replaced(&self) {
        log_failure(self.0.damage.change(|record| record.places.clear()));
    }

    /// Repeats a write of the record that has failed. Blocks.
    pub(crate) fn store_damage(&self) {
        log_failure(self.0.damage.change(|_| {}));
    }

    /// Clears the record, unless it has already been cleared with this value. Blocks.
    pub(crate) fn damage_repaired(&self, value: &str) -> io::Result<()> {
        self.0.damage.change(|record| {
            if record.repaired != value {
                *record = Record { repaired: value.to_owned(), ..Record::default() };
            }
        })
    }
}

#[derive(Default)]
pub(crate) struct Damage {
    /// Its lock is held while the file is written. Reports do not take it, so they are answered while the volume hangs.
    file: Mutex<Option<RecordFile>>,
    record: Mutex<Option<Record>>,
}

struct RecordFile {
    path: PathBuf,
    /// The record has changed since the last write that succeeded.
    is_outdated: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    places: BTreeSet<String>,
    /// The last value of the annotation `quartet.dev/damage-repaired`.
    repaired: String,
}

impl Damage {
    pub(crate) fn finding(&self) -> Option<Finding> {
        let mut places = Vec::from_iter(locked(&self.record).as_ref()?.places.clone());
        if places.len() > 1 {
            places.retain(|place| place != UNKNOWN_PLACE);
        }

        let cause = format!("the server has found damaged data in {}", places.join(" and "));
        (!places.is_empty()).then(|| Finding::new(FindingKind::DataDamaged, cause))
    }

    pub(crate) fn repaired(&self) -> Option<String> {
        locked(&self.record).as_ref().map(|record| record.repaired.clone())
    }

    fn change(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let mut file = locked(&self.file);
        let before = locked(&self.record).clone().unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after == before && !file.as_ref().is_some_and(|file| file.is_outdated) {
            return Ok(());
        }

        let text = serde_json::to_vec(&after)?;
        *locked(&self.record) = Some(after);
        let Some(file) = file.as_mut() else { return Ok(()) };
        let written = state::write(&file.path, &text);
        file.is_outdated = written.is_err();
        written
    }
}

fn read(path: &Path) -> io::Result<Record> {
    state::read(path)?.map_or_else(|| Ok(Record::default()), |text| Ok(serde_json::from_slice(&text)?))
}

fn log_failure(stored: io::Result<()>) {
    if let Err(error) = stored {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot store the record of damaged data");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(folder: &Path) -> Findings {
        let findings = Findings::default();
        findings.keep_damage_in(folder);
        findings
    }

    fn is_damaged(findings: &Findings) -> bool {
        findings.report().find(FindingKind::DataDamaged).is_some()
    }

    #[test]
    fn damage_outlasts_a_restart_and_each_value_of_the_annotation_clears_it_once() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        started(folder).damage_found("the database app");
        assert!(is_damaged(&started(folder)));

        started(folder).damage_repaired("1").unwrap();
        assert_eq!(started(folder).report().repaired.as_deref(), Some("1"));
        assert!(!is_damaged(&started(folder)));

        started(folder).damage_found("the database app");
        started(folder).damage_repaired("1").unwrap();
        assert!(is_damaged(&started(folder)));

        started(folder).data_replaced();
        assert!(!is_damaged(&started(folder)));
    }

    #[tokio::test]
    async fn the_probe_stores_a_record_whose_write_has_failed() {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path().join("manager");
        let findings = started(&folder);
        std::fs::write(&folder, "").unwrap();
        findings.damage_found("the database app");

        std::fs::remove_file(&folder).unwrap();
        std::fs::create_dir(&folder).unwrap();
        assert!(is_damaged(&findings) && !is_damaged(&started(&folder)));
        findings.probe_once(folder.join("probe")).await;
        assert!(is_damaged(&started(&folder)));
    }

    #[test]
    fn an_unreadable_record_is_not_an_empty_one() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), "{").unwrap();

        assert!(is_damaged(&started(folder.path())));
    }
}
