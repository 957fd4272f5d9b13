//! Ends a deadlock of appliers, which would stop the writes of all members for good.
//!
//! Galera applies two transactions at once if their keys do not overlap. But if a change of a row has waited for the
//! lock on the row's former parent, MariaDB does not send that parent's key. A later `DELETE` of the parent can then
//! overtake the change, and lock the row while it waits for its own turn to commit. Appliers cannot be aborted. So the
//! server is restarted, and catches up with one applier, because the same two transactions could meet again.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use quartet_client::galera::Position;
use uuid::Uuid;

use super::running_server::RunningServer;
use super::{Event, Manager};
use crate::error::chain;
use crate::server::sql::{LATE, Sql, SqlError, disconnect, within};

/// An applier that is committing looks like one that waits for its turn, so this must be longer than a slow sync.
const STANDSTILL: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const ONE_APPLIER: &str = "--wsrep-slave-threads=1";
/// The threads of an import's replica have the same user. A server that is not Synced answers only queries of these tables.
const APPLIERS: &str = "SELECT trx_id, STATE <=> 'Waiting for certification', @@wsrep_slave_threads \
    FROM information_schema.INNODB_TRX JOIN information_schema.PROCESSLIST ON ID = trx_mysql_thread_id \
    WHERE USER = 'system user' AND COMMAND NOT LIKE 'Slave%'";
const WAITS: &str = "SELECT requesting_trx_id, blocking_trx_id FROM information_schema.INNODB_LOCK_WAITS";

#[derive(Debug, Default)]
pub(super) struct Deadlock {
    /// The server's last position, and since when it has been there while something waited for a row.
    standstill: Option<(Option<Position>, Instant)>,
    is_asking: bool,
    /// Kept until a later server has caught up.
    found: Option<Found>,
}

#[derive(Clone, Copy, Debug)]
struct Found {
    run: Uuid,
    /// The number of appliers to return to.
    appliers: u32,
}

/// The open transaction of an applier.
#[derive(Clone, Copy)]
struct Applier {
    transaction: u64,
    waits_to_commit: bool,
}

#[derive(Clone, Copy)]
struct LockWait {
    waiter: u64,
    holder: u64,
}

impl Deadlock {
    /// After a deadlock, the next server must catch up with one applier.
    pub(super) fn server_argument(&self) -> Option<String> {
        self.found.map(|_| ONE_APPLIER.to_owned())
    }

    pub(super) fn was_found_in(&self, run: Uuid) -> bool {
        self.found.is_some_and(|found| found.run == run)
    }

    fn is_suspected(&mut self, now: Instant, running: &RunningServer) -> bool {
        let position = running.last_position();
        let unchanged = self.standstill.filter(|(before, _)| *before == position);
        self.standstill = running.has_row_lock_waits().then(|| unchanged.unwrap_or((position, now)));
        self.standstill.is_some_and(|(_, since)| now - since >= STANDSTILL)
    }
}

impl Manager {
    /// Looks for a deadlock, or returns to the usual number of appliers after one.
    pub(super) fn watch_appliers(&mut self, now: Instant) {
        let running = self.state.running().filter(|running| running.stop_requested.is_none());
        let Some(running) = running.filter(|_| !self.deadlock.is_asking) else { return };

        if let Some(found) = self.deadlock.found {
            if running.is_start_complete() {
                self.deadlock.is_asking = true;
                let sql = running.sql.clone();
                self.spawn_step(async move {
                    let set = set_appliers(&sql, found.appliers).await;
                    if set.is_err() {
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                    Event::AppliersRestored(set)
                });
            }
        } else if self.deadlock.is_suspected(now, running) {
            self.deadlock.is_asking = true;
            let sql = running.sql.clone();
            let run = self.run;
            let position = running.last_position();
            self.spawn_step(async move { Event::AppliersChecked(run, position, find(&sql).await) });
        }
    }

    /// `found`: the server's number of appliers, if they are deadlocked.
    pub(super) fn appliers_checked(
        &mut self,
        run: Uuid,
        position: Option<Position>,
        found: Result<Option<u32>, SqlError>,
    ) {
        self.deadlock.is_asking = false;
        self.deadlock.standstill = None;
        let running = self.state.running().filter(|_| run == self.run);
        let stands_still = running.is_some_and(|running| running.last_position() == position);

        match found {
            Ok(Some(appliers)) if stands_still => {
                tracing::error!("the appliers wait for each other; restarting the server");
                self.record_failure("MariaDB's appliers were deadlocked, so it was restarted");
                self.deadlock.found = Some(Found { run, appliers });
                // Unlike a kill, this leaves the group, which then keeps its majority.
                self.stop_server(Instant::now());
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(error = chain(&error), "cannot check the appliers for a deadlock"),
        }
    }

    pub(super) fn appliers_restored(&mut self, result: Result<(), SqlError>) {
        self.deadlock.is_asking = false;
        match result {
            Ok(()) => self.deadlock = Deadlock::default(),
            Err(error) => tracing::warn!(error = chain(&error), "cannot start further appliers"),
        }
    }
}

/// The server's number of appliers, if they are deadlocked.
async fn find(sql: &Sql) -> Result<Option<u32>, SqlError> {
    let mut connection = sql.connect().await?;
    let reading = async {
        let appliers: Vec<(u64, bool, u32)> = connection.query(APPLIERS).await?;
        let waits = connection.query_map(WAITS, |(waiter, holder)| LockWait { waiter, holder }).await?;
        Ok((appliers, waits))
    };
    let read = within(LATE, reading).await;
    disconnect(connection).await;

    let (rows, waits) = read?;
    let appliers: Vec<_> = rows
        .iter()
        .map(|&(transaction, waits_to_commit, _)| Applier { transaction, waits_to_commit })
        .collect();
    Ok(rows.first().map(|(_, _, count)| *count).filter(|_| is_deadlock(&appliers, &waits)))
}

/// At least one applier waits for a lock, and none works or waits for anyone but other appliers.
fn is_deadlock(appliers: &[Applier], waits: &[LockWait]) -> bool {
    let is_applier = |transaction| appliers.iter().any(|applier| applier.transaction == transaction);
    let waits: Vec<_> = waits.iter().filter(|wait| is_applier(wait.waiter)).collect();
    let is_waiting = |applier: &Applier| {
        applier.waits_to_commit || waits.iter().any(|wait| wait.waiter == applier.transaction)
    };

    !waits.is_empty() && waits.iter().all(|wait| is_applier(wait.holder)) && appliers.iter().all(is_waiting)
}

async fn set_appliers(sql: &Sql, count: u32) -> Result<(), SqlError> {
    let mut connection = sql.connect().await?;
    let set = within(LATE, connection.query_drop(format!("SET GLOBAL wsrep_slave_threads = {count}"))).await;
    disconnect(connection).await;
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_appliers_that_all_wait_for_each_other_are_deadlocked() {
        const CLIENT: u64 = 9;
        let applier = |transaction, waits_to_commit| Applier { transaction, waits_to_commit };
        let wait = |waiter, holder| LockWait { waiter, holder };
        let two = [applier(1, false), applier(2, true)];
        let three = [applier(1, false), applier(2, true), applier(3, false)];

        assert!(is_deadlock(&two, &[wait(1, 2)]));
        assert!(is_deadlock(&three, &[wait(1, 2), wait(3, 1), wait(CLIENT, 2)]));
        assert!(!is_deadlock(&three, &[wait(1, 2)]), "the third one works, and may be the earliest");
        assert!(!is_deadlock(&three, &[wait(1, 2), wait(3, CLIENT)]), "the client is being rolled back");
        assert!(!is_deadlock(&two[1..], &[wait(CLIENT, 2)]), "it commits slowly");
    }
}
