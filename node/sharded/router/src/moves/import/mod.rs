//! Fills a new database of one shard from a running PostgreSQL, by logical replication.
//!
//! The router that has an advisory lock on the primary drives the import, through that connection. The record of the import
//! is a setting of the database, so it is never newer or older than the data. Data is deleted only if the record says that
//! the database was empty, and has been read-only since.
//!
//! | file | |
//! |---|---|
//! | `mod` | the record, the order of the steps, and what follows a failure |
//! | `source`, `target` | access to the source and its watchdog; closing, emptying and opening our database |
//! | `prepare`, `follow`, `finish` | obstacles and the subscriptions; the copy and its progress; the end |
//! | `compare`, `changes` | the comparison of the rows; the log of those that it still needs |
//! | `names`, `schema`, `late` | the source's roles; its schema; rows that no subscription brings |
//! | `review` | carries over or names all else, by `carried`, `settings`, `objects` and `access` |

mod access;
mod carried;
mod changes;
mod compare;
mod finish;
mod follow;
mod late;
mod names;
mod objects;
mod prepare;
mod review;
mod schema;
mod settings;
mod source;
mod target;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::import::{Difference, Phase, Progress, Request};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::Mover;
use super::progress::Clock;
use super::run::{SETTINGS, Stop, number, rows, shortened, until_none};
use crate::instance::{Instance, QueryError};

const APPLICATION: &str = "quartet-import";
const LOCK: &str = "SELECT pg_try_advisory_lock(1903518066, -3)";
const RECORD: &str = "SELECT datname, substr(setting, 16) FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase, \
    unnest(setconfig) AS setting WHERE setrole = 0 AND setting ^@ 'quartet.import='";
const INTERVAL: Duration = Duration::from_secs(1);
const CHECK_PAUSE: Duration = Duration::from_secs(3);
/// Each copy is a load on the source.
const COPIES_MAX: u32 = 10;
const CANCELED: &str = "spec.import was removed before the import was done. The data may be incomplete, and stays read-only. \
    Create the resource again.";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The ID of the request.
    id: String,
    /// Never `Blocked` or `Comparing`.
    phase: Phase,
    /// Why the import has failed, and with which request. Another request starts it again.
    failure: String,
    failed_request: String,
    /// How many copies have begun, and why the last one had to.
    copies: u32,
    cause: String,
    /// Our timeline and two digests of the source's schema, from when the copy began.
    timeline: String,
    catalog: String,
    dump: String,
    /// More digests of the source, from when one of them has last changed.
    columns: String,
    files: String,
    /// The owner of each stream's tables.
    owners: Vec<String>,
    /// The source's senders during the comparisons so far.
    senders: String,
    /// The objects of the source's schema that our server has refused.
    refused: Vec<Difference>,
    /// What differed from the source at the end. Version 0.3.0 has written `notes` instead.
    differences: Option<Vec<Difference>>,
    notes: String,
    /// Statements that undo the changes for the subscription.
    undo: Vec<String>,
    bytes: u64,
}

/// The driver.
struct Import<'a> {
    mover: &'a Mover,
    clock: &'a Clock,
    request: Request,
    database: String,
    /// The superuser's connection to that database. It has the lock.
    admin: Instance,
    /// The system identifier of our server.
    system: String,
    record: Record,
}

impl Mover {
    /// The progress of the import. Until it has ended, only the router that drives it knows that.
    pub fn import(&self) -> Option<Progress> {
        self.import.borrow().clone()
    }

    /// Runs as long as the router.
    pub(super) async fn run_imports(self: Arc<Self>) {
        let mut requests = self.requests.clone();
        loop {
            let request = requests.borrow().import.clone();
            let clock = Clock::new();
            let work = async {
                loop {
                    match Box::pin(self.try_import(request.as_ref(), &clock)).await {
                        Ok(true) => std::future::pending().await,
                        Ok(false) => clock.note_gain(),
                        Err(Stop::Interrupted(why) | Stop::Blocked(why, _) | Stop::Failed(why)) => {
                            tracing::debug!(why, "cannot continue an import");
                            clock.note_interruption();
                            self.import.send_modify(|it| {
                                if let Some(it) = it.as_mut().filter(|it| it.phase > Phase::Failed) {
                                    (it.message, it.lag_ms) = (shortened(why), None);
                                }
                            });
                        }
                    }
                    sleep(INTERVAL).await;
                }
            };
            tokio::select! {
                () = work => {}
                Ok(_) = requests.wait_for(|it| it.import != request) => {}
            }
        }
    }

    /// Drives the import, unless another router does. True if nothing is left to do for this request.
    async fn try_import(&self, request: Option<&Request>, clock: &Clock) -> Result<bool, Stop> {
        let shared = self.router.shared();
        let admit_clients = || shared.awaits_import.store(false, Ordering::Relaxed);
        let stored = read_record(&mut *shared.shards.admin("postgres", 0).await?).await?;
        if stored.is_some() || request.is_none() {
            admit_clients();
        }
        let database = match (stored, request) {
            (None, None) => {
                self.import.send_replace(None);
                return Ok(true);
            }
            (Some((_, record)), _) if record.phase == Phase::Done => {
                super::switch::replicated(&mut *shared.shards.admin("postgres", 0).await?).await?;
                self.import_differences.send_replace(record.differences);
                self.show_import(Phase::Done, record.notes, record.bytes);
                return Ok(true);
            }
            (Some((database, _)), _) => database,
            (None, Some(Request { database, .. })) => {
                // This installs the schema `quartet`.
                shared.catalogs.get(database).await?;
                let obstacle =
                    target::obstacle(&mut *shared.shards.admin(database, 0).await?, shared.shards.count())
                        .await?;
                if let Some(why) = obstacle {
                    admit_clients();
                    self.show_import(Phase::Blocked, why, 0);
                    return Ok(false);
                }
                database.clone()
            }
        };
        let mut admin = shared.shards.admin(&database, 0).await?;
        if admin.value(LOCK).await? != "t" {
            self.import.send_replace(None);
            self.import_differences.send_replace(None);
            return Ok(false);
        }
        let mut import =
            Import::new(self, clock, admin.detach(), database, request.cloned().unwrap_or_default()).await?;
        admit_clients();
        let work = async {
            if request.is_some() { import.steps_with_progress().await } else { import.cancel().await }
        };
        tokio::select! {
            ended = Box::pin(work) => ended?,
            () = target::end_blockers(&shared.shards) => {}
        }
        Ok(true)
    }

    /// `bytes`: the size of the data, if all of it has arrived.
    fn show_import(&self, phase: Phase, message: String, bytes: u64) {
        if self.import().is_none_or(|it| it.phase != phase) {
            tracing::info!(?phase, why = message, "importing");
        }
        let message = shortened(message);
        self.import.send_replace(Some(Progress {
            phase,
            message,
            copied_bytes: bytes,
            total_bytes: bytes,
            ..Progress::default()
        }));
    }
}

/// The database that has an import, and its record.
async fn read_record(server: &mut Instance) -> Result<Option<(String, Record)>, QueryError> {
    let Some([database, text]) = rows(server, RECORD).await?.pop() else { return Ok(None) };
    Ok(Some((database, serde_json::from_str(&text).map_err(std::io::Error::other)?)))
}

impl<'a> Import<'a> {
    async fn new(
        mover: &'a Mover,
        clock: &'a Clock,
        mut admin: Instance,
        database: String,
        request: Request,
    ) -> Result<Self, Stop> {
        let end_earlier = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{APPLICATION}' AND usename ~ '^quartet( |$)'"
        );
        until_none(&mut admin, &end_earlier).await?;
        admin.query(&format!("SET application_name = '{APPLICATION}'; {SETTINGS}")).await?;
        let system = number::<i64>(&admin.value("SELECT system_identifier FROM pg_control_system()").await?)?;
        let (system, record) =
            (system.cast_unsigned().to_string(), Record { id: request.id.clone(), ..Record::default() });
        let mut import = Self { mover, clock, request, database, admin, system, record };
        match read_record(&mut import.admin).await? {
            Some((_, record)) => {
                if record.phase < Phase::Finishing {
                    import.admin.query(target::READ_ONLY).await?;
                }
                import.record = record;
            }
            None => import.make_read_only().await?,
        }
        Ok(import)
    }

    /// Fails the import if a phase stalls. In `Blocked`, it waits for the user.
    async fn steps_with_progress(&mut self) -> Result<(), Stop> {
        let (mover, clock) = (self.mover, self.clock);
        let shards = mover.router.shards();
        let sides = [&*shards];
        let is_due =
            || mover.import().is_some_and(|shown| (Phase::Checking..Phase::Finishing).contains(&shown.phase));
        loop {
            tokio::select! {
                biased;
                () = mover.until_stalled(clock, &sides, is_due) => {}
                ended = Box::pin(self.steps()) => return ended,
            }

            // The connection has the lock, so it must stay open. The canceled statement ends with an error.
            self.admin.cancel_statement().await;
            self.admin.skip_responses().await.ok();
            self.roll_back().await?;

            clock.note_gain();
            if (Phase::Checking..Phase::Finishing).contains(&self.record.phase) {
                let Progress { phase, message, .. } = mover.import().unwrap_or_default();
                self.fail(mover.gave_up(phase, &message)).await?;
            }
        }
    }

    async fn steps(&mut self) -> Result<(), Stop> {
        let is_other = self.record.id != self.request.id
            || (self.record.phase <= Phase::Failed && self.record.failed_request != self.request_text());
        if is_other && self.record.phase < Phase::Finishing {
            // The subscription of a copied volume must never connect.
            self.unsubscribe().await?;
            self.record = Record { id: self.request.id.clone(), ..Record::default() };
            self.enter(Phase::Checking).await?;
        }
        if self.record.phase == Phase::Finishing {
            self.mover.import_differences.send_replace(self.record.differences.clone());
            self.unsubscribe().await?;
        }
        if self.mover.import().is_none() {
            self.show(self.record.phase, self.record.failure.clone());
        }
        self.define_source().await?;
        while (Phase::Checking..Phase::Finishing).contains(&self.record.phase) {
            let (is_copying, began) = (self.record.phase >= Phase::Copying, Instant::now());
            let accepted = self.mover.import_accepted();
            match if is_copying { Box::pin(self.follow()).await } else { Box::pin(self.prepare()).await } {
                Ok(()) => {}
                Err(Stop::Failed(why)) => self.fail(why).await?,
                Err(Stop::Interrupted(why)) => {
                    // An error here means that our own server has failed.
                    self.admin.query("SELECT").await?;
                    self.show(if is_copying { self.record.phase } else { Phase::Blocked }, why);
                    sleep(CHECK_PAUSE).await;
                }
                Err(Stop::Blocked(why, pause)) => {
                    self.show(Phase::Blocked, why);
                    self.roll_back().await?;
                    let pause = pause.max(began.elapsed().min(Duration::from_mins(5)));
                    timeout(pause, self.mover.until_accepted_changes(&accepted)).await.ok();
                }
            }
        }
        if self.record.phase == Phase::Finishing {
            self.open().await?;
        }
        self.unsubscribe().await?;
        if self.record.id == self.request.id {
            self.clean_source().await?;
        }
        self.end().await
    }

    /// This form has no password.
    fn request_text(&self) -> String {
        format!("{:?}", self.request)
    }

    async fn fail(&mut self, why: String) -> Result<(), Stop> {
        self.record.failure = shortened(why);
        self.record.failed_request = self.request_text();
        self.enter(Phase::Failed).await
    }

    /// Ends an import that the spec no longer asks for.
    async fn cancel(&mut self) -> Result<(), Stop> {
        self.unsubscribe().await?;
        match self.record.phase {
            Phase::Done => {}
            Phase::Finishing => self.open().await?,
            _ => {
                (self.record.failure, self.record.failed_request) = (CANCELED.into(), String::new());
                self.enter(Phase::Canceled).await?;
            }
        }
        // After a restart of its pod, our server no longer knows the source. The watchdog then does this.
        self.clean_source().await.ok();
        self.end().await
    }

    async fn end(&mut self) -> Result<(), Stop> {
        if self.record.phase == Phase::Finishing {
            self.enter(Phase::Done).await?;
        }
        self.on_source("cat; rm -f import.pass move.dump", "").await?;
        if self.record.phase == Phase::Done {
            self.show(Phase::Done, self.record.notes.clone());
        }
        Ok(())
    }

    /// The copy cannot become equal to the source any more. Its data stays until the source passes the checks again.
    async fn start_again(&mut self, why: &str) -> Result<(), Stop> {
        if self.record.copies >= COPIES_MAX {
            return Err(Stop::Failed(format!(
                "The copy had to start {COPIES_MAX} times. The last cause: {why}."
            )));
        }
        tracing::warn!(why, "the import starts again");
        (self.record.cause, self.record.bytes) = (format!("The copy has started again, because {why}. "), 0);
        self.enter(Phase::Checking).await
    }

    /// Stores the record with this phase, and waits for the replicas.
    async fn enter(&mut self, phase: Phase) -> Result<(), Stop> {
        self.save(phase).await?;
        // The phases before the copy are repeated after each interruption.
        if phase >= Phase::Copying {
            self.clock.note_gain();
        }
        super::switch::replicated(&mut self.admin).await?;

        let message = match phase {
            Phase::Canceled | Phase::Failed => self.record.failure.clone(),
            Phase::Done => self.record.notes.clone(),
            _ => String::new(),
        };
        self.show(phase, message);
        Ok(())
    }

    async fn save(&mut self, phase: Phase) -> Result<(), QueryError> {
        let text = escape_literal(&serde_json::json!(Record { phase, ..self.record.clone() }).to_string());
        self.admin
            .query(&format!(
                "ALTER DATABASE {} SET quartet.import = {text}",
                escape_identifier(&self.database)
            ))
            .await?;
        self.record.phase = phase;
        Ok(())
    }

    fn show(&self, phase: Phase, message: String) {
        self.mover.show_import(phase, message, self.record.bytes);
    }
}
