//! Turns the server's failed checksums into `DataDamaged`.
//!
//! The server's counters outlast a clean restart, and begin at zero after a crash or a reset. So a failure is recognized
//! by its time, and the times that have been reported are kept in a file. Damage that was repaired is then not reported again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quartet_findings::Findings;

use crate::sql::{Session, SqlError};
use crate::volume::{read_state, write_state};

const FILE: &str = "checksums.json";
/// The row of the objects that all databases share has no name.
const FAILURES: &str = "SELECT datid, datname::text, checksum_last_failure FROM pg_stat_database \
    WHERE checksum_last_failure IS NOT NULL";

/// The time of the last failure, by the OID of its database.
type LastFailures = BTreeMap<u32, SystemTime>;

pub(super) struct Checksums {
    path: PathBuf,
    reported: LastFailures,
}

impl Checksums {
    /// If the file cannot be read, all failures that the server remembers are reported again.
    pub(super) fn open(folder: &Path) -> Self {
        let path = folder.join(FILE);
        let reported = read_state(&path).inspect_err(|error| tracing::warn!("{error}")).unwrap_or_default();
        Self { path, reported }
    }

    pub(super) async fn check(&mut self, session: &Session, findings: &Findings) -> Result<(), SqlError> {
        let mut failures = LastFailures::new();
        let mut places = Vec::new();
        for row in session.query(FAILURES, &[]).await? {
            let database = row.try_get("datid")?;
            let time = row.try_get("checksum_last_failure")?;
            failures.insert(database, time);
            if self.reported.get(&database) != Some(&time) {
                places.push(match row.try_get::<_, Option<&str>>("datname")? {
                    Some(name) => format!("the database {name}"),
                    None => "the catalogs that all databases share".to_owned(),
                });
            }
        }
        if failures == self.reported {
            return Ok(());
        }

        self.reported.clone_from(&failures);
        let findings = findings.clone();
        let path = self.path.clone();
        let record = move || {
            // The damage comes first, so that a crash in between loses none.
            for place in &places {
                findings.damage_found(place);
            }
            write_state(&path, &failures)
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(record).await {
            tracing::warn!("{error}");
        }
        Ok(())
    }
}
