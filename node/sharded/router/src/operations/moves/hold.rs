//! Holds the sessions of all routers between two transactions.
//!
//! A router has a shared advisory lock for the next hold, and gives it up when its sessions are idle. So the driver need
//! not know the routers. This only spares clients errors: the fence stops a router that has missed the hold.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_archive::superuser::LOCK_KEY;
use quartet_client::moves::Phase;
use quartet_pgwire::SqlState;
use quartet_topology::Seen;
use tokio::time::{sleep, timeout};

use super::Mover;
use super::database::Database;
use super::run::{Run, Stop, is_true};
use super::waiting::open_transactions;
use crate::shards::connection::{QueryError, ServerConnection};

const INTERVAL: Duration = Duration::from_millis(500);
/// If the driver fails during a hold, sessions wait this much longer for the next one to end it.
const TAKEOVER: Duration = Duration::from_secs(10);
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The first hold gives open transactions this long to end. The time doubles whenever it is too short.
const DRAIN_FIRST: Duration = Duration::from_millis(400);

/// A connection that has the shared lock of one hold. The number of the hold is its second key.
struct HoldLock {
    hold: u32,
    connection: ServerConnection,
}

impl Mover {
    /// Runs as long as the router.
    pub(super) async fn hold_sessions(self: Arc<Self>) {
        let mut seen = self.seen.subscribe();
        let pause = self.router.shared().pause.clone();
        let mut lock = None;
        let mut last_hold = None;
        let mut failed_at = None;
        loop {
            let moves = self.moves();
            let is_new_hold = moves.held && last_hold != Some(moves.holds);
            if is_new_hold {
                last_hold = Some(moves.holds);
                let mut closed = None;
                let close = async {
                    closed = Some(pause.begin().await);
                    self.lock_after(moves.holds, &mut lock).await;
                    std::future::pending::<()>().await;
                };

                let has_ended = |now: &Seen| !now.moves.held || now.moves.holds != moves.holds;
                tokio::select! {
                    () = close => {}
                    _ = timeout(self.max_pause() + TAKEOVER, seen.wait_for(has_ended)) => {}
                }

                failed_at = closed.is_none().then(Instant::now);
                drop(closed);
                continue;
            }

            // Another hold would stop clients in vain while the same transaction is open.
            failed_at =
                failed_at.filter(|at| moves.may_hold() && self.router.shared().sessions.any_from_before(*at));
            if failed_at.is_none() {
                self.lock_after(moves.holds, &mut lock).await;
            }
            let _ = timeout(INTERVAL, seen.wait_for(|now| now.moves.holds != moves.holds)).await;
        }
    }

    /// Takes the lock of the next hold, and gives up the one that it had.
    async fn lock_after(&self, hold: u32, lock: &mut Option<HoldLock>) {
        let earlier = lock.take().and_then(|mut earlier| earlier.connection.is_open().then_some(earlier));
        let shards = self.router.shards();
        let next = hold + 1;

        let take = async {
            let HoldLock { hold: had, mut connection } = match earlier {
                Some(earlier) => earlier,
                None => HoldLock { hold: 0, connection: shards.admin("postgres", 0).await?.detach() },
            };
            let sql = format!(
                "SELECT pg_try_advisory_lock_shared({LOCK_KEY}, {next}); \
                 SELECT pg_advisory_unlock_shared({LOCK_KEY}, {had}) WHERE {had} > 0"
            );
            if had != next {
                connection.query(&sql).await?;
            }
            Ok::<_, QueryError>(HoldLock { hold: next, connection })
        };

        if self.moves().progress.phase == Phase::Preparing || self.moves().may_hold() {
            *lock = timeout(LOCK_TIMEOUT, take).await.ok().and_then(Result::ok);
        }
    }
}

impl Run<'_> {
    /// Waits until no router runs a transaction, and the new shards have all writes. Returns when the hold began. The
    /// caller ends it.
    pub(super) async fn hold(&self, databases: &mut [Database]) -> Result<Instant, Stop> {
        let mut servers = self.connect_all(&self.old, "postgres").await?;
        let mut limit = DRAIN_FIRST;
        let mut first_attempt = None;
        loop {
            self.catch_up(databases).await?;
            let since = *first_attempt.get_or_insert_with(Instant::now);

            let last_hold_is_free =
                format!("SELECT pg_try_advisory_xact_lock({LOCK_KEY}, {})", self.mover.moves().holds);
            let mut sessions = open_transactions(&mut servers, limit, "true").await?;
            let mut rest = INTERVAL;
            if sessions.is_none() && is_true(&mut servers[0], &last_hold_is_free).await? {
                let began = Instant::now();
                if self.try_hold(&mut servers[0], databases, limit).await? {
                    return Ok(began);
                }
                sessions = open_transactions(&mut servers, limit / 2, "true").await?;
                rest = 3 * limit;
                self.publish(|step| step.held = false).await?;
            }

            let why = match sessions {
                Some(sessions) if limit >= self.drain_max() => self.too_long(&sessions),
                Some(sessions) => format!("Waiting for open transactions: {sessions}."),
                None => "Waiting for open transactions to end, and for their writes to arrive.".into(),
            };
            self.wait_or_give_up(since, why)?;

            sleep(rest).await;
            limit = self.drain_max().min(2 * limit);
        }
    }

    /// Begins a hold. False if open transactions take longer than `limit`, or their writes arrive late.
    async fn try_hold(
        &self,
        lock: &mut ServerConnection,
        databases: &mut [Database],
        limit: Duration,
    ) -> Result<bool, Stop> {
        let hold = self.publish(|step| step.held = true).await?.holds;
        let began = Instant::now();
        let sql = format!(
            "SET LOCAL lock_timeout = {}; SELECT pg_advisory_xact_lock({LOCK_KEY}, {hold})",
            limit.as_millis()
        );

        match lock.query(&sql).await {
            Ok(_) => {
                Ok(super::catch_up::flush(databases, (limit * 9 / 8).saturating_sub(began.elapsed())).await?)
            }
            Err(error) if error.code() == SqlState::LOCK_NOT_AVAILABLE => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
