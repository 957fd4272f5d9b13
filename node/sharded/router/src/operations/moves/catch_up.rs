//! Waits until the new shards have all rows, and measures how far they are behind.
//!
//! Each stream carries a *mark*, a row of `quartet.move_marks`. When a new value of it has arrived, so have all earlier
//! commits of that stream.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use quartet_client::moves::Phase;
use tokio::time::sleep;

use super::Generation;
use super::database::Database;
use super::run::{Run, Stop, all_return, number, on_all, rows};
use super::supervisor::{LOST_SLOT, Supervisor, Verdict, end_abandoned};
use crate::shards::connection::{QueryError, ServerConnection};

/// The new shards have caught up if a mark arrives within this time.
const LAG_MAX: Duration = Duration::from_millis(300);
/// A shorter lag is not worth a message.
const LAG_REPORTED_MS: u64 = 2000;

pub(super) const BYTES: &str =
    "SELECT greatest(pg_database_size(current_database()) - pg_database_size('postgres'), 0)";
/// The oldest mark, in microseconds of Unix time.
const MARK: &str = "SELECT coalesce(min(sent), 0) FROM quartet.move_marks";
const STREAMS: &str = "SELECT count(*) FROM quartet.move_marks";
const SLOTS: &str =
    "SELECT slot_name FROM pg_replication_slots WHERE database = current_database() AND wal_status <> 'lost'";
const SENDERS: &str = "SELECT slot_name, pid FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid \
    WHERE database = current_database() AND usename ^@ 'quartet move sender '";

/// Tells a lag that shrinks from one that only varies.
#[derive(Default)]
struct Lag {
    peak_ms: u64,
    /// The lag at the last gain since the peak.
    low_ms: u64,
}

impl Lag {
    fn has_shrunk(&mut self, lag_ms: u64) -> bool {
        if lag_ms > self.peak_ms {
            *self = Self { peak_ms: lag_ms, low_ms: lag_ms };
        }

        let step_ms = (self.low_ms / 10).clamp(500, 10_000);
        let has_shrunk = lag_ms + step_ms <= self.low_ms;
        if has_shrunk {
            self.low_ms = lag_ms;
        }
        has_shrunk
    }
}

impl Run<'_> {
    /// Returns when all tables are copied, and the lag is short.
    pub(super) async fn catch_up(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let was_full = full_shard(&self.old).is_some();
        let mut supervisor = Supervisor::new(self.clock);
        let mut lag = Lag::default();
        loop {
            let full = full_shard(&self.old).filter(|_| !was_full).or_else(|| full_shard(&self.new));
            if let Some(shard) = full {
                return Err(Stop::Failed(format!(
                    "The volume of {shard} is nearly full. Increase spec.storage.size."
                )));
            }

            let mut is_copying = false;
            let mut missing = None;
            for database in &mut *databases {
                for (verdict, message) in self.supervise(&mut supervisor, database).await? {
                    is_copying |= verdict == Verdict::Copying;
                    missing = Some(message);
                }
            }

            let lag_ms = self.measure(databases, missing.is_none()).await?;
            if !is_copying && lag.has_shrunk(lag_ms) {
                self.clock.note_gain();
            }

            if let Some(missing) = &missing {
                let waiting = super::streams::wait_for_slot(&mut databases[0].old).await?;
                self.set_message(waiting.unwrap_or_else(|| missing.clone()));
            } else if lag_ms > LAG_REPORTED_MS {
                self.set_message("Waiting for the new shards to catch up with the writes.".into());
            }

            // Marks also wake the subscriptions, which then start to copy the next table.
            if flush(databases, LAG_MAX).await? && missing.is_none() {
                return Ok(());
            }
            sleep(LAG_MAX / 3).await;
        }
    }

    /// Returns the verdict and a message for each new shard that is not ready.
    async fn supervise(
        &self,
        supervisor: &mut Supervisor<'_>,
        Database { name, old, new, .. }: &mut Database,
    ) -> Result<Vec<(Verdict, String)>, Stop> {
        let mut slots = Vec::new();
        let mut senders = Vec::new();
        for old in &mut *old {
            let own = old.query(SLOTS).await?.concat();
            let wanted = new.len() * number::<usize>(&old.value(STREAMS).await?)?;
            if own.iter().filter(|slot| slot.starts_with("quartet_move_")).count() != wanted {
                return Err(Stop::Failed(format!(
                    "{} had no room for the changes that were not copied yet. Increase spec.storage.size, or move when \
                     there are fewer writes.",
                    self.old.name(old.target.shard)
                )));
            }
            slots.extend(own);
            senders.push(rows::<2>(old, SENDERS).await?);
        }

        let mut unready = Vec::new();
        let mut used_slots = Vec::new();
        for new in new {
            let finding = supervisor.check(new, name, &slots).await?;
            used_slots.extend(finding.used_slots);
            let missing = match finding.tables.as_str() {
                "" => String::new(),
                tables => format!("Not copied yet in {name}: {tables}."),
            };

            match finding.verdict {
                Verdict::Ready => {}
                Verdict::Copying | Verdict::Joining => unready.push((finding.verdict, missing)),
                Verdict::LostSlot => {
                    let why = format!("The copy starts again, because {LOST_SLOT}.");
                    self.enter(Phase::Checking, why.clone()).await?;
                    return Err(Stop::Interrupted(why));
                }
                Verdict::Failed => {
                    return Err(Stop::Failed(format!(
                        "{} cannot receive or store rows of the database {name}. The log of its primary says why. {missing}",
                        self.new.name(new.target.shard)
                    )));
                }
            }
        }

        for (old, senders) in old.iter_mut().zip(senders) {
            if let Some(statement) = end_abandoned(&senders, &used_slots) {
                old.query(&statement).await?;
            }
        }
        Ok(unready)
    }

    /// Notes the bytes and the lag. Returns the lag in milliseconds.
    async fn measure(&self, databases: &mut [Database], is_copied: bool) -> Result<u64, QueryError> {
        let mut total = 0;
        let mut copied = 0;
        let mut lag_ms = 0;
        for Database { old, new, .. } in databases {
            total += numbers(old, BYTES).await?.iter().sum::<u64>();
            copied += numbers(new, BYTES).await?.iter().sum::<u64>();

            let sent = numbers(old, MARK).await?[0];
            let arrived = numbers(new, MARK).await?.into_iter().min().unwrap_or(0);
            lag_ms = lag_ms.max(sent.saturating_sub(arrived) / 1000);
        }

        self.note(|progress| {
            progress.copied_bytes = copied;
            progress.total_bytes = if is_copied { copied } else { total.max(copied) };
            progress.lag_ms = is_copied.then_some(lag_ms);
        });
        Ok(lag_ms)
    }
}

/// Whether all commits so far arrive on the new shards within this time. It says nothing about tables that are being copied.
pub(super) async fn flush(databases: &mut [Database], within: Duration) -> Result<bool, QueryError> {
    let sent = jiff::Timestamp::now().as_microsecond();
    let deadline = Instant::now() + within;
    let flushes = databases.iter_mut().map(|Database { old, new, .. }| async move {
        let mark = format!(
            "SET LOCAL synchronous_commit = local; UPDATE quartet.move_marks SET sent = {sent}; {STREAMS}"
        );
        let marks: u64 = numbers(old, &mark).await?.iter().sum();

        // Users' code in a subscription can add rows, but not change one.
        let has_all =
            format!("SELECT count(*) = {marks} AND bool_and(sent = {sent}) FROM quartet.move_marks");
        while !all_return(new, &has_all, true).await? {
            if Instant::now() > deadline {
                return Ok(false);
            }
            sleep(Duration::from_millis(5)).await;
        }
        Ok::<_, QueryError>(true)
    });
    Ok(!try_join_all(flushes).await?.contains(&false))
}

async fn numbers(side: &mut [ServerConnection], sql: &str) -> Result<Vec<u64>, QueryError> {
    on_all(side, sql).await?.iter().map(|text| number(text)).collect()
}

fn full_shard(side: &Generation) -> Option<String> {
    let is_full = |shard: &u16| {
        side.shards.topology.shard(*shard, |known| known.primary.as_ref().is_some_and(|primary| primary.full))
    };
    (0..side.shards.count()).find(is_full).map(|shard| side.name(shard))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_lag_may_shrink_slowly_and_one_that_varies_does_not() {
        let gains = |values_ms: Vec<u64>| {
            let mut lag = Lag::default();
            values_ms.into_iter().filter(|value| lag.has_shrunk(*value)).count()
        };
        assert_eq!(gains((0..=60).map(|second| 36_000_000 - 1000 * second).collect()), 6);
        assert_eq!(gains([9000, 7000].repeat(50)), 1);
        assert_eq!(gains((0..100).map(|second| 1000 * second).collect()), 0);
    }
}
