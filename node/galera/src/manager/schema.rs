//! Decides when databases and users are applied, and when `initSql` runs.

use std::path::Path;
use std::time::{Duration, Instant};

use quartet_client::additions::Additions;
use quartet_client::galera::{Privileges, SchemaReport, passwords};
use quartet_supervise::files;

use super::message::LastError;
use super::{Event, Manager};
use crate::error::chain;
use crate::schema;
use crate::server::table_names::TableNames;

const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Applied settings are checked again after this time: a user may have changed them in MariaDB.
const RECHECK_AFTER: Duration = Duration::from_mins(5);
/// New settings are checked again earlier: another member may have applied older ones at the same time.
const FIRST_RECHECK_AFTER: Duration = Duration::from_secs(30);
/// A dropped database fails all its clients, and is cheap to find.
const CHECK_DATABASES_AFTER: Duration = Duration::from_secs(20);

/// The parts run independently: users do not have to wait until `initSql` has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    DatabasesAndUsers,
    InitSql,
    /// Changes nothing. If a database has been dropped, the other parts run again.
    CheckDatabases,
}

#[derive(Debug, Default)]
pub(super) struct Schema {
    objects: Progress,
    init_sql: Progress,
    database_check: Progress,
    /// This member is the one that applies the schema.
    pub(super) applied_here: bool,
}

#[derive(Clone, Copy, Debug)]
struct Applied {
    hash: [u8; 32],
    at: Instant,
    valid_for: Duration,
}

#[derive(Debug, Default)]
struct Progress {
    applied: Option<Applied>,
    report: Option<SchemaReport>,
    running: bool,
    not_before: Option<Instant>,
}

impl Progress {
    fn is_current(&self, now: Instant, hash: [u8; 32]) -> bool {
        self.applied.is_some_and(|applied| applied.hash == hash && now - applied.at < applied.valid_for)
    }

    fn has_applied(&self, hash: [u8; 32]) -> bool {
        self.applied.is_some_and(|applied| applied.hash == hash)
    }

    fn is_due(&self, now: Instant, hash: [u8; 32]) -> bool {
        !self.running && !self.is_current(now, hash) && self.not_before.is_none_or(|at| now >= at)
    }
}

impl Schema {
    /// The part that must run now. Databases must exist before `initSql` runs.
    fn due(&self, now: Instant, hash: Option<[u8; 32]>) -> Option<Part> {
        let hash = hash?;
        if self.objects.is_due(now, hash) {
            return Some(Part::DatabasesAndUsers);
        }
        if !self.objects.is_current(now, hash) {
            return None;
        }
        if self.init_sql.is_due(now, hash) {
            return Some(Part::InitSql);
        }

        let has_aged = self.objects.applied.is_some_and(|applied| now - applied.at >= CHECK_DATABASES_AFTER);
        (has_aged && self.database_check.is_due(now, hash)).then_some(Part::CheckDatabases)
    }

    pub(super) fn is_due(&self, now: Instant, hash: Option<[u8; 32]>) -> bool {
        self.due(now, hash).is_some()
    }

    fn progress(&mut self, part: Part) -> &mut Progress {
        match part {
            Part::DatabasesAndUsers => &mut self.objects,
            Part::InitSql => &mut self.init_sql,
            Part::CheckDatabases => &mut self.database_check,
        }
    }

    pub(super) fn applied(
        &mut self,
        now: Instant,
        part: Part,
        hash: [u8; 32],
        result: Result<SchemaReport, String>,
    ) {
        let progress = self.progress(part);
        progress.running = false;
        match result {
            Ok(report) if part == Part::CheckDatabases => {
                progress.applied = Some(Applied { hash, at: now, valid_for: CHECK_DATABASES_AFTER });
                self.databases_checked(&report);
            }
            Ok(report) => {
                if !report.faults.is_empty() {
                    tracing::warn!(faults = ?report.faults, "the server rejected statements for databases or users");
                }
                let valid_for = if progress.has_applied(hash) { RECHECK_AFTER } else { FIRST_RECHECK_AFTER };
                progress.applied = Some(Applied { hash, at: now, valid_for });
                progress.report = Some(report);
            }
            Err(error) => {
                tracing::warn!(?part, error, "cannot apply databases and users, retrying");
                progress.not_before = Some(now + RETRY_AFTER);
            }
        }
    }

    /// A database that the server has refused to create was not dropped.
    fn databases_checked(&mut self, missing: &SchemaReport) {
        let refused = self.objects.report.as_ref().map_or(&[][..], |report| &report.faults);
        let was_refused = |field: &str| refused.iter().any(|fault| fault.field == field);
        if missing.faults.iter().all(|fault| was_refused(&fault.field)) {
            return;
        }

        for applied in self.objects.applied.iter_mut().chain(&mut self.init_sql.applied) {
            applied.valid_for = Duration::ZERO;
        }
    }

    pub(super) fn runs_init_sql(&self) -> bool {
        self.init_sql.running
    }

    /// None if another member applies the schema, or until both parts have finished with the same settings.
    pub(super) fn report(&self) -> Option<SchemaReport> {
        let (objects, init_sql) = (self.objects.report.as_ref()?, self.init_sql.report.as_ref()?);
        let faults = || objects.faults.iter().chain(&init_sql.faults).cloned().collect();
        (self.applied_here && objects.settings == init_sql.settings)
            .then(|| SchemaReport { settings: objects.settings.clone(), faults: faults() })
    }

    pub(super) fn reset(&mut self) {
        let forgotten = |progress: &Progress| Progress { running: progress.running, ..Progress::default() };
        *self = Self {
            objects: forgotten(&self.objects),
            init_sql: forgotten(&self.init_sql),
            database_check: forgotten(&self.database_check),
            applied_here: false,
        };
    }
}

impl Manager {
    pub(super) fn apply_schema(&mut self, now: Instant) {
        let Some(running) = self.state.running() else { return };
        let (sql, mut inputs) = (running.sql.clone(), self.inputs.borrow().clone());
        let Some(hash) = inputs.schema_hash() else { return };
        let Some(part) = self.schema.due(now, Some(hash)) else { return };
        let names = match self.volume.table_names() {
            Ok(names) => names,
            Err(error) => {
                self.last_error = Some(LastError::Other(chain(&error)));
                return;
            }
        };
        names.convert_settings(&mut inputs.settings);
        let (run, folder) = (self.run, self.options.passwords.clone());
        let journal = self.options.backups.journal().clone();
        let is_repeated = self.schema.objects.has_applied(hash);
        let on_created = move |databases| {
            if is_repeated {
                journal.record_recreation(databases);
            }
        };
        self.schema.progress(part).running = true;
        // Publish this before the claim is stored: other members that find the claim check this member's report.
        self.publish();
        self.spawn_step(async move {
            let result = match part {
                Part::DatabasesAndUsers => match read_rights(&folder, &inputs.settings.schema, names) {
                    Ok((privileges, additions)) => {
                        schema::make(&sql, &inputs, privileges, &additions, on_created).await
                    }
                    Err(error) => return Event::SchemaApplied(part, hash, Err(error)),
                },
                Part::InitSql => schema::fill(&sql, run, &inputs).await,
                Part::CheckDatabases => schema::check_databases(&sql, &inputs.settings).await,
            };
            Event::SchemaApplied(part, hash, result.map_err(|error| chain(&error)))
        });
    }
}

/// Fails if the Secret has changed since the settings with this `schema` were read. Its rights may be for other levels then.
fn read_rights(
    folder: &Path,
    schema: &str,
    names: TableNames,
) -> Result<(Option<Privileges>, Additions), String> {
    let privileges =
        files::optional(files::json(&folder.join(Privileges::FILE))).map_err(|error| chain(&error))?;
    let mut additions = Additions::read(folder).map_err(|error| chain(&error))?;
    if files::text(&folder.join(passwords::SCHEMA)).map_err(|error| chain(&error))? != schema {
        return Err("the settings of users have changed".to_owned());
    }

    for rights in additions.extra_rights_mut() {
        names.convert(rights.also_databases.iter_mut());
    }
    Ok((privileges.map(|privileges| names.convert_privileges(privileges)), additions))
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::SchemaFault;

    use super::*;

    const OLD: [u8; 32] = [1; 32];
    const NEW: [u8; 32] = [2; 32];

    fn report(settings: &str, faults: &[&str]) -> SchemaReport {
        let fault = |field: &&str| SchemaFault {
            field: (*field).to_owned(),
            statement: String::new(),
            error: String::new(),
        };
        SchemaReport { settings: settings.to_owned(), faults: faults.iter().map(fault).collect() }
    }

    fn due(schema: &Schema, now: Instant, hash: [u8; 32]) -> Option<Part> {
        schema.due(now, Some(hash))
    }

    #[test]
    fn users_are_applied_while_init_sql_is_running() {
        let (mut schema, now) = (Schema { applied_here: true, ..Schema::default() }, Instant::now());
        assert_eq!(due(&schema, now, OLD), Some(Part::DatabasesAndUsers));
        schema.objects.running = true;
        assert_eq!(due(&schema, now, OLD), None, "the databases do not exist yet");
        schema.applied(now, Part::DatabasesAndUsers, OLD, Ok(report("old", &[])));
        assert_eq!(due(&schema, now, OLD), Some(Part::InitSql));
        schema.init_sql.running = true;
        assert_eq!((due(&schema, now, OLD), schema.runs_init_sql()), (None, true));
        // A password changes.
        assert_eq!(due(&schema, now, NEW), Some(Part::DatabasesAndUsers));
        schema.applied(now, Part::DatabasesAndUsers, NEW, Ok(report("new", &["users"])));
        assert_eq!((due(&schema, now, NEW), schema.report()), (None, None));
        schema.applied(now, Part::InitSql, OLD, Ok(report("old", &[])));
        assert_eq!((due(&schema, now, NEW), schema.report()), (Some(Part::InitSql), None));
        schema.applied(now, Part::InitSql, NEW, Ok(report("new", &["initSql"])));
        assert_eq!(schema.report(), Some(report("new", &["users", "initSql"])));
    }

    #[test]
    fn a_failed_part_is_retried_after_a_delay_and_blocks_nothing_else() {
        let (mut schema, now) = (Schema::default(), Instant::now());
        schema.applied(now, Part::DatabasesAndUsers, OLD, Ok(report("old", &[])));
        schema.applied(now, Part::InitSql, OLD, Err("another member is running it".into()));
        assert_eq!((due(&schema, now, OLD), due(&schema, now, NEW)), (None, Some(Part::DatabasesAndUsers)));
        assert_eq!(due(&schema, now + RETRY_AFTER, OLD), Some(Part::InitSql));
    }

    #[test]
    fn a_missing_database_repeats_both_parts_unless_the_server_has_refused_it() {
        let (mut schema, mut now) = (Schema::default(), Instant::now());
        for part in [Part::DatabasesAndUsers, Part::InitSql].repeat(2) {
            schema.applied(now, part, OLD, Ok(report("", &["refused"])));
        }

        for missing in [&[][..], &["refused"], &["refused", "dropped"]] {
            assert_eq!(due(&schema, now, OLD), None);
            now += CHECK_DATABASES_AFTER;
            assert_eq!(due(&schema, now, OLD), Some(Part::CheckDatabases));
            schema.applied(now, Part::CheckDatabases, OLD, Ok(report("", missing)));
        }
        for part in [Part::DatabasesAndUsers, Part::InitSql] {
            assert_eq!(due(&schema, now, OLD), Some(part));
            schema.applied(now, part, OLD, Ok(report("", &[])));
        }
    }

    #[test]
    fn new_settings_are_checked_again_soon_and_then_rarely() {
        let (mut schema, mut now) = (Schema::default(), Instant::now());
        for hash in [OLD, NEW, OLD] {
            for valid_for in [FIRST_RECHECK_AFTER, RECHECK_AFTER, RECHECK_AFTER] {
                assert_eq!(due(&schema, now, hash), Some(Part::DatabasesAndUsers));
                schema.applied(now, Part::DatabasesAndUsers, hash, Ok(report("", &[])));
                schema.applied(now, Part::InitSql, hash, Ok(report("", &[])));
                let just_before = now + valid_for.saturating_sub(RETRY_AFTER);
                assert_eq!(due(&schema, just_before, hash), Some(Part::CheckDatabases));
                now += valid_for;
            }
        }
        assert_eq!(schema.due(now, None), None, "settings and passwords do not match yet");
    }
}
