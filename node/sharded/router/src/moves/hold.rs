//! Holds the sessions of all routers between two transactions.
//!
//! A router has a shared advisory lock for the next hold, and gives it up when its sessions are idle. So the driver need
//! not know the routers. This only spares clients errors: the fence stops a router that has missed the hold.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::moves::Phase;
use quartet_pgwire::SqlState;
use quartet_topology::Seen;
use tokio::time::{sleep, timeout};

use super::Mover;
use super::database::Database;
use super::run::{Run, Stop};
use crate::instance::{Instance, QueryError};

/// The first key of the lock. The second is the number of the hold.
const LOCK: u32 = 0x7175_6172;
const INTERVAL: Duration = Duration::from_millis(500);
/// A driver may fail during a hold.
const HOLD_MAX: Duration = Duration::from_secs(15);
/// For open transactions to end and to arrive. It grows with each hold in which they do not.
const DRAIN_FIRST: Duration = Duration::from_millis(400);
const DRAIN_STEP: Duration = Duration::from_millis(100);
const DRAIN_MAX: Duration = Duration::from_secs(5);

impl Mover {
    /// Runs as long as the router.
    pub(super) async fn hold_sessions(self: Arc<Self>) {
        let (mut seen, pause) = (self.seen.subscribe(), self.router.shared().pause.clone());
        let (mut lock, mut last, mut failed_at) = (None, None, None);
        loop {
            let moves = self.moves();
            let mut closed = None;
            if moves.held && last.replace(moves.holds) != Some(moves.holds) {
                let close = async {
                    closed = Some(pause.begin().await);
                    self.lock_after(moves.holds, &mut lock).await;
                    std::future::pending::<()>().await;
                };
                let has_ended = |it: &Seen| !it.moves.held || it.moves.holds != moves.holds;
                tokio::select! {
                    () = close => {}
                    _ = timeout(HOLD_MAX, seen.wait_for(has_ended)) => {}
                }
                failed_at = closed.is_none().then(Instant::now);
            } else {
                // Another hold would stop clients in vain while the same transaction is open.
                failed_at = failed_at
                    .filter(|at| moves.may_hold() && self.router.shared().sessions.any_from_before(*at));
                if failed_at.is_none() {
                    self.lock_after(moves.holds, &mut lock).await;
                }
                let _ = timeout(INTERVAL, seen.wait_for(|it| it.moves.holds != moves.holds)).await;
            }
            drop(closed);
        }
    }

    /// Takes the lock of the next hold, and gives up the one that it had.
    async fn lock_after(&self, hold: u32, lock: &mut Option<(u32, Instance)>) {
        let had = lock.take().and_then(|(had, mut it)| it.is_open().then_some((had, it)));
        let (shards, next) = (self.router.shards(), hold + 1);
        let take = async {
            let (had, mut instance) = match had {
                Some(had) => had,
                None => (0, shards.admin("postgres", 0).await?.detach()),
            };
            let sql = format!(
                "SELECT pg_try_advisory_lock_shared({LOCK}, {next}); \
                 SELECT pg_advisory_unlock_shared({LOCK}, {had}) WHERE {had} > 0"
            );
            if had != next {
                instance.query(&sql).await?;
            }
            Ok::<_, QueryError>((next, instance))
        };
        if self.moves().progress.phase == Phase::Preparing || self.moves().may_hold() {
            *lock = timeout(DRAIN_MAX, take).await.ok().and_then(Result::ok);
        }
    }
}

impl Run<'_> {
    /// Returns when no router runs a transaction, and the new shards have all writes. The caller ends the hold.
    pub(super) async fn hold(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let (mut lock, mut limit) = (self.connect(&self.old, "postgres", 0).await?, DRAIN_FIRST);
        loop {
            self.catch_up(databases).await?;
            let last = format!("SELECT pg_try_advisory_xact_lock({LOCK}, {})", self.mover.moves().holds);
            let mut must_wait = lock.value(&last).await? != "t";
            if must_wait {
                self.say("Waiting for the end of a long transaction.".into());
            }
            if let Some(database) = databases.first_mut() {
                must_wait |= self.reports_transaction(&mut database.old, limit + INTERVAL).await?;
            }
            if must_wait {
                sleep(INTERVAL).await;
                continue;
            }
            let (hold, began) = (self.publish(|step| step.held = true).await?.holds, Instant::now());
            let sql = format!(
                "SET LOCAL lock_timeout = {}; SELECT pg_advisory_xact_lock({LOCK}, {hold})",
                limit.as_millis()
            );
            let is_ready = match lock.query(&sql).await {
                Ok(_) => {
                    super::streams::flush(databases, limit.saturating_sub(began.elapsed()) + limit / 2)
                        .await?
                }
                Err(error) if error.code() == SqlState::LOCK_NOT_AVAILABLE => false,
                Err(error) => return Err(error.into()),
            };
            if is_ready {
                return Ok(());
            }
            self.say(format!("Open transactions took longer than {limit:?}. Trying again."));
            self.publish(|step| step.held = false).await?;
            sleep(3 * limit).await;
            limit = DRAIN_MAX.min(limit + DRAIN_STEP);
        }
    }

    /// Whether a client's transaction in any database has been open for this long. The status then names it.
    pub(super) async fn reports_transaction(
        &self,
        servers: &mut [Instance],
        age: Duration,
    ) -> Result<bool, Stop> {
        let sql = format!(
            "SELECT format('a transaction of the user %s (%s)', usename, concat_ws(', ', nullif(application_name, ''), \
             'process ' || pid)) FROM pg_stat_activity WHERE backend_type = 'client backend' AND usename <> current_user \
             AND xact_start < now() - interval '{0} ms' \
             UNION ALL SELECT 'a commit' FROM pg_prepared_xacts WHERE prepared < now() - interval '{0} ms'",
            age.as_millis()
        );
        for server in servers {
            let found = server.value(&sql).await?;
            if !found.is_empty() {
                self.say(format!("Waiting for the end of {found} on shard {}.", server.target.shard));
                return Ok(true);
            }
        }
        Ok(false)
    }
}
