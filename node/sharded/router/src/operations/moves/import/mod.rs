//! Fills a new database of one shard from a running PostgreSQL, by logical replication.
//!
//! The router that has an advisory lock on the primary drives the import, through that connection. The record of the import
//! is a setting of the database, so it is never newer or older than the data. Data is deleted only if the record says that
//! the database was empty, and has been read-only since.
//!
//! | phase in the record | the driver | after an interruption |
//! |---|---|---|
//! | `Checking` | looks for obstacles on the source | repeats it |
//! | `Preparing` | empties our database, copies the schema and the rights, and subscribes | checks again |
//! | `Copying` | waits for the rows, and compares the large tables | continues |
//! | `Following` | compares rows that change. After `finish`, it waits until the source is quiet, and compares the rest | continues |
//! | `Finishing` | lets clients write, and cleans up the source. There is no way back | repeats it |
//!
//! Before `Finishing`, a change that the subscriptions cannot follow leads back to `Checking`.
//!
//! | file | |
//! |---|---|
//! | `mod` | the record, and which router drives |
//! | `driver` | the order of the steps, and what follows a failure |
//! | `source`, `target` | access to the source and its watchdog; closing, emptying and opening our database |
//! | `prepare`, `follow`, `finish` | obstacles and the subscriptions; the copy and its progress; the end |
//! | `event_triggers`, `failure` | an obstacle to reading the source; the cause of a subscription's errors |
//! | `compare`, `changes` | the comparison of the rows; the log of those that it still needs |
//! | `names`, `schema`, `late` | the source's roles; its schema; rows that no subscription brings |
//! | `review` | carries over or names all else, by `definitions`, `carried`, `settings`, `objects`, `keyless` and `access` |

mod access;
mod carried;
mod changes;
mod compare;
mod definitions;
mod driver;
mod event_triggers;
mod failure;
mod finish;
mod follow;
mod keyless;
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
use std::time::Duration;

use quartet_archive::superuser::LOCK_KEY;
use quartet_client::import::{Difference, Phase, Progress, Request};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::Mover;
use super::progress::Clock;
use super::run::{Stop, is_true, rows, shortened};
use crate::shards::connection::{QueryError, ServerConnection};

const APPLICATION: &str = "quartet-import";
const LOCK: i32 = -3;
const RECORD: &str = "SELECT datname, substr(setting, 16) FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase, \
    unnest(setconfig) AS setting WHERE setrole = 0 AND setting ^@ 'quartet.import='";
const INTERVAL: Duration = Duration::from_secs(1);
const CHECK_PAUSE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The ID of the request.
    id: String,
    /// The stored phase is never `Blocked` or `Comparing`.
    phase: Phase,
    /// Why the import has failed, and with which request. Another request starts it again.
    failure: String,
    failed_request: String,

    /// How many copies have begun, and why the last one had to.
    copies: u32,
    cause: String,
    /// The number of the last copy that has reached `Following`.
    complete_copy: u32,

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

    /// The source's barriers before the first copy.
    barriers: Vec<access::Barrier>,
    /// The objects of the source's schema that our server has refused.
    refused: Vec<Difference>,
    /// The materialized views that our version of PostgreSQL computes differently.
    changed_views: Vec<String>,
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
    admin: ServerConnection,
    /// The system identifier of our server.
    system: String,
    record: Record,
    /// What the user must know while the source's tables are published. Each message of that time ends with it.
    advice: String,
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
                            self.show_interruption(why);
                        }
                    }
                    sleep(INTERVAL).await;
                }
            };

            tokio::select! {
                () = work => {}
                Ok(_) = requests.wait_for(|now| now.import != request) => {}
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
        if !is_true(&mut admin, &format!("SELECT pg_try_advisory_lock({LOCK_KEY}, {LOCK})")).await? {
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

    /// An import that has failed keeps the message with its cause.
    fn show_interruption(&self, why: String) {
        self.import.send_modify(|shown| {
            if let Some(progress) = shown.as_mut().filter(|progress| !has_stopped(progress.phase)) {
                progress.message = shortened(why);
                progress.lag_ms = None;
            }
        });
    }

    /// `bytes`: the size of the data, if all of it has arrived.
    fn show_import(&self, phase: Phase, message: String, bytes: u64) {
        if self.import().is_none_or(|shown| shown.phase != phase) {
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

/// Whether only another request starts the import again.
fn has_stopped(phase: Phase) -> bool {
    matches!(phase, Phase::Canceled | Phase::Failed)
}

/// The database that has an import, and its record.
async fn read_record(server: &mut ServerConnection) -> Result<Option<(String, Record)>, QueryError> {
    let Some([database, text]) = rows(server, RECORD).await?.pop() else { return Ok(None) };
    Ok(Some((database, serde_json::from_str(&text).map_err(std::io::Error::other)?)))
}
