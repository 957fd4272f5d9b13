//! Runs DDL again if it deadlocks with transactions that use the shards in another order.
//!
//! The DDL has locked a table on shard 0, and waits for a transaction on shard 1. That transaction then needs the table on
//! shard 0. `background/deadlock.rs` interrupts the DDL, which takes these steps:
//!
//! 1. It asks all routers to *hold* the database's new transactions. Beside busy clients, it would otherwise meet the next
//!    such transaction each time.
//! 2. It returns to a savepoint, which releases its locks. The running transactions can now end.
//! 3. It locks the tables that it had on shard 0 on all shards, with short waits. This ends the hold.
//! 4. It runs again. If the hold has ended without the locks, it waits for them as usual.

use std::time::{Duration, Instant};

use quartet_pgwire::{SqlError, SqlState};

use super::ddl::Rollout;
use crate::control::holds::Hold;
use crate::control::interrupts::Interrupt;
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::Requester;
use crate::shards::connection::{QueryError, Result, value_on_each};
use crate::shards::router_messages::Message;

const SAVEPOINT: &str = "quartet_definition";
/// The hold doubles with each deadlock, because the transactions may be longer than it.
const HOLD_FIRST: Duration = Duration::from_secs(1);
const HOLD_MAX: Duration = Duration::from_secs(8);
const SHORT_WAIT_MS: u32 = 50;

/// The transaction's locks that keep others from reading or writing, as rows for VALUES.
const OWN_LOCKS: &str = "SELECT pg_catalog.string_agg(pg_catalog.format('(%s::pg_catalog.oid, %L)', relation, mode), ', ') \
    FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND relation >= 16384 \
    AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')";
const BLOCKS_OTHERS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks \
    WHERE NOT granted AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(pid)))";

/// Returns the command tag.
pub(super) async fn run_with_retries(requester: &mut Requester<'_>, rollout: &Rollout<'_>) -> Result<String> {
    let connections = rollout.connections;
    requester.queue_on_each(connections, &format!("SAVEPOINT {SAVEPOINT}"))?;

    let mut retry =
        Retry { requester, connections, began: Instant::now(), first_deadlock: None, is_holding: false };
    let done = retry.run(rollout).await;
    retry.end_hold().await;

    let tag = done?;
    requester.queue_on_each(connections, &format!("RELEASE {SAVEPOINT}"))?;
    Ok(tag)
}

struct Retry<'a, 'b> {
    requester: &'a mut Requester<'b>,
    connections: &'a [ConnectionKey],
    began: Instant,
    first_deadlock: Option<Instant>,
    is_holding: bool,
}

impl Retry<'_, '_> {
    async fn run(&mut self, rollout: &Rollout<'_>) -> Result<String> {
        let handle = self.requester.context.handle.clone();
        let mut hold = HOLD_FIRST;
        let mut can_retry = true;
        loop {
            let mark = self.requester.client.mark();
            handle.activity().can_retry = can_retry;
            let done = rollout.run(self.requester).await;
            handle.activity().can_retry = false;

            let is_deadlock = can_retry && handle.interrupts.take_deadlock();
            let interrupted = [SqlState::QUERY_CANCELED, SqlState::T_R_DEADLOCK_DETECTED];
            if !is_deadlock || !done.as_ref().is_err_and(|error| interrupted.contains(&error.code())) {
                return done;
            }

            // The next attempt sends the same notices.
            self.requester.client.withdraw(mark);
            self.set_hold(hold).await;
            let locks = self.release_locks().await?;
            let lock_timeout = self.check_timeouts().await?;

            // Then the deadlock may come from the locks of earlier statements, and would only come back.
            let blocks_others =
                value_on_each(&mut self.requester.instances(self.connections), BLOCKS_OTHERS).await?;
            can_retry = !blocks_others.contains(&"t".into());

            if locks.is_empty() {
                // It has not got past shard 0. The running transactions get some time to end.
                tokio::time::timeout(hold / 4, handle.interrupts.raised()).await.ok();
            } else {
                self.collect_locks(&locks, lock_timeout, hold).await?;
            }
            hold = HOLD_MAX.min(2 * hold);
        }
    }

    /// Returns the statements that lock the same tables again. They are empty if shard 0 had not finished.
    async fn release_locks(&mut self) -> Result<String> {
        self.restart_deadlock_timer();
        let locks = match self.requester.instance(self.connections[0])?.value(OWN_LOCKS).await {
            Err(error) if error.code() == SqlState::IN_FAILED_SQL_TRANSACTION => String::new(),
            locks => locks?,
        };

        match self.requester.roll_back_to(SAVEPOINT, self.connections).await {
            // It was interrupted before the savepoint.
            Err(QueryError::Postgres(_)) => return Err(Interrupt::Deadlock.error().into()),
            undone => undone?,
        }
        if locks.is_empty() {
            return Ok(locks);
        }
        // Only now do the tables have the names that the other shards know.
        self.requester.instance(self.connections[0])?.value(&statements_for(&locks)).await
    }

    /// The shards apply the client's timeouts to each attempt, and this applies them to all together. Returns `lock_timeout`.
    async fn check_timeouts(&mut self) -> Result<Duration> {
        let waited = self.first_deadlock.get_or_insert_with(Instant::now).elapsed();
        let statement_timeout = self.timeout("statement_timeout").await?;
        let lock_timeout = self.timeout("lock_timeout").await?;

        if !statement_timeout.is_zero() && self.began.elapsed() >= statement_timeout {
            return Err(SqlError::new(
                SqlState::QUERY_CANCELED,
                "canceling statement due to statement timeout",
            )
            .into());
        }
        if !lock_timeout.is_zero() && waited >= lock_timeout {
            return Err(SqlError::new(
                SqlState::LOCK_NOT_AVAILABLE,
                "canceling statement due to lock timeout",
            )
            .into());
        }
        Ok(lock_timeout)
    }

    async fn timeout(&mut self, name: &str) -> Result<Duration> {
        let sql = format!("SELECT setting FROM pg_catalog.pg_settings WHERE name = '{name}'");
        let setting = self.requester.instance(self.connections[0])?.value(&sql).await?;
        Ok(Duration::from_millis(setting.parse().map_err(std::io::Error::other)?))
    }

    /// Ends with the locks on all shards or on none.
    async fn collect_locks(&mut self, locks: &str, lock_timeout: Duration, hold: Duration) -> Result<()> {
        let own_ms = lock_timeout.as_millis();
        let sql =
            format!("SET LOCAL lock_timeout = {SHORT_WAIT_MS}; {locks}; SET LOCAL lock_timeout = {own_ms}");

        let began = Instant::now();
        while began.elapsed() < hold {
            let locked = self.run_in_order(&sql).await;
            self.restart_deadlock_timer();
            self.requester.context.handle.interrupts.check()?;

            let error = match locked {
                Ok(()) => break,
                Err(error @ QueryError::Postgres(_)) => error,
                Err(error) => return Err(error),
            };
            self.requester.roll_back_to(SAVEPOINT, self.connections).await?;
            // For example, a table was dropped. The statement itself gives the right error.
            if error.code() != SqlState::LOCK_NOT_AVAILABLE {
                break;
            }
        }
        self.end_hold().await;
        Ok(())
    }

    async fn run_in_order(&mut self, sql: &str) -> Result<()> {
        for connection in self.connections {
            self.requester.instance(*connection)?.query(sql).await?;
        }
        Ok(())
    }

    /// Short waits end by themselves, so they must not add up to a deadlock.
    fn restart_deadlock_timer(&mut self) {
        self.requester.context.handle.activity().begin_message();
    }

    async fn end_hold(&mut self) {
        if self.is_holding {
            self.set_hold(Duration::ZERO).await;
        }
    }

    async fn set_hold(&mut self, duration: Duration) {
        self.is_holding = !duration.is_zero();
        let context = self.requester.context;
        let hold = Hold { database: context.database.clone(), session: context.handle.key.0, duration };
        context.router.shards.broadcast(&Message::Hold(hold)).await;
    }
}

/// `locks`: the result of [`OWN_LOCKS`]. It leaves out what the user cannot lock, such as a table that a foreign key refers to.
fn statements_for(locks: &str) -> String {
    let mode = r"pg_catalog.regexp_replace(pg_catalog.left(mode, -4), '(.)([A-Z])', '\1 \2', 'g')";
    let lock = format!("pg_catalog.format('LOCK ONLY %s IN %s MODE', relation::pg_catalog.regclass, {mode})");
    format!(
        "SELECT pg_catalog.string_agg({lock}, '; ' ORDER BY relation, mode) \
         FROM (VALUES {locks}) AS locks (relation, mode) JOIN pg_catalog.pg_class ON oid = relation \
         WHERE relkind IN ('r', 'p') AND relpersistence <> 't' \
         AND pg_catalog.has_table_privilege(relation, 'UPDATE, DELETE, TRUNCATE')"
    )
}
