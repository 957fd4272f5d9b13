//! Watches the copy, and compares both sides when the source is no longer written.
//!
//! The source's writers are never stopped. A comparison counts only if nothing was written from before it until after it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures::future::join;
use postgres_protocol::escape::escape_literal;
use quartet_client::import::{Phase, Progress};
use tokio::time::{sleep, timeout};

use super::prepare::TIMELINE;
use super::source::SourceState;
use super::{APPLICATION, INTERVAL, Import};
use crate::guard;
use crate::moves::database::Table;
use crate::moves::run::{Stop, number, readers, rows, until_none};
use crate::moves::streams::BYTES;
use crate::moves::subscriptions::Errors;
use crate::moves::{unlogged, user_code};

const SCHEMA_CHANGED: &str = "the source's schema has changed";
/// The source must be without writes for this long before the comparison begins.
const QUIET: Duration = Duration::from_secs(2);
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
const POSITIONS_MAX: usize = 100_000;
/// The subscription has applied all commits before this position of the source.
const RECEIVED: &str =
    "SELECT coalesce(max(received_lsn - '0/0'), 0) FROM pg_stat_subscription WHERE relid IS NULL";
/// The source's position of the last commit that has changed rows.
const APPLIED: &str = "SELECT max(remote_lsn) FROM pg_replication_origin_status";
/// The commit makes the source flush its WAL beyond this position, and send it.
const END_OF_WAL: &str = "SELECT pg_current_wal_insert_lsn() - '0/0' WHERE txid_current() > 0";
/// Transactions that have changed rows or definitions, and are still open or prepared.
const WRITERS: &str = "SELECT DISTINCT coalesce('user ' || usename || ' (process ' || pid || ')', 'a prepared transaction') \
    FROM pg_locks LEFT JOIN pg_stat_activity USING (pid) WHERE mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
    AND (pid IS NULL OR usename IS NOT NULL) AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
    AND relation IN (SELECT oid FROM ({RELATIONS}) AS own) LIMIT 5";
/// A note for the status. A restart of the source ends the watchdog, but keeps the slots.
const UNLIMITED_WAL: &str = "SELECT 'Set max_slot_wal_keep_size on the source, in case it restarts while this database is down. ' \
    FROM pg_settings WHERE name = 'max_slot_wal_keep_size' AND setting = '-1'";
const SEQUENCES: &str = "SELECT name FROM ({RELATIONS}) AS own WHERE relkind = 'S' AND relnamespace <> 'quartet'::regnamespace ORDER BY oid";

/// Two of these are equal if the source was not written between them.
#[derive(PartialEq)]
struct Writes {
    applied: String,
    /// The name, `last_value` and `is_called`.
    sequences: Vec<[String; 3]>,
    unlogged: Vec<[String; 2]>,
}

impl Import<'_> {
    /// Returns when the record has left the phases `Copying` and `Following`.
    pub(super) async fn follow(&mut self) -> Result<(), Stop> {
        // The source may have discarded changes that only the former primary had.
        if self.admin.value(TIMELINE).await? != self.record.timeline {
            return self.start_again("the shard has another primary").await;
        }
        let (mut errors, mut positions, mut kept_from) = (Errors::default(), VecDeque::new(), None);
        let (advice, mut next_attempt) = (self.list(UNLIMITED_WAL).await?.concat(), Instant::now());
        let mut lost_slots = Vec::new();
        let mut waiting = String::from(if self.request.finish {
            "Checking that the source is no longer written."
        } else {
            "Stop the source's writers, and set spec.import.finish."
        });
        while (Phase::Copying..Phase::Finishing).contains(&self.record.phase) {
            let (asked, source) = (Instant::now(), self.source_state().await?);
            // The first round replaces the watchdog, because the limit may have changed.
            let needs_watchdog = !source.is_watched || kept_from.is_none();
            kept_from = source.kept_from.or(kept_from);
            let wal_bytes = kept_from.map(|from| source.position.saturating_sub(from));
            if let Some(why) = self.cause_to_start_again(&source, wal_bytes)? {
                return self.start_again(why).await;
            }
            // A healthy table is without its slot for a moment, so only the second round counts.
            let lost_before = std::mem::replace(&mut lost_slots, self.lost_table_slots().await?);
            if lost_slots.iter().any(|slot| lost_before.contains(slot)) {
                return self.start_again("the source no longer has the slot of a table").await;
            }
            if needs_watchdog {
                self.start_watchdog("").await?;
            }
            let (tables, has_failed) = errors.check(&mut self.admin, &self.database).await?;
            let missing = if tables.is_empty() { tables } else { format!("Not copied yet: {tables}.") };
            if has_failed {
                return Err(Stop::Failed(format!(
                    "The rows cannot be received or stored. The log of the primary says why. {missing}"
                )));
            }
            let copied_bytes = number(&self.admin.value(BYTES).await?)?;
            if missing.is_empty() && self.record.phase == Phase::Copying {
                // The first read of a new page writes it to the WAL again. Otherwise the comparison would do that.
                self.admin.query("VACUUM (INDEX_CLEANUP off, TRUNCATE off)").await?;
                user_code::analyze(&mut self.admin).await?;
                self.refresh_views().await?;
                self.save(Phase::Following).await?;
            }
            let (received, is_copied) = (number(&self.admin.value(RECEIVED).await?)?, missing.is_empty());
            positions.extend((positions.len() < POSITIONS_MAX).then_some((source.position, asked)));
            positions.retain(|(position, _)| *position > received);
            let lag = positions.front().map_or(0, |(_, at)| at.elapsed().as_millis());
            self.record.bytes = if is_copied { copied_bytes } else { 0 };
            self.mover.import.send_replace(Some(Progress {
                phase: self.record.phase,
                message: format!(
                    "{} {}{}{advice}",
                    if is_copied { &waiting } else { &missing },
                    self.record.cause,
                    self.record.notes
                ),
                copied_bytes,
                total_bytes: if is_copied { copied_bytes } else { source.bytes.max(copied_bytes) },
                lag_ms: u64::try_from(lag).ok().filter(|_| is_copied),
                source_wal_bytes: wal_bytes,
            }));
            if is_copied && self.request.finish && Instant::now() >= next_attempt {
                let began = Instant::now();
                waiting = Box::pin(self.try_to_finish()).await?.unwrap_or_default();
                // A comparison in vain was a load on the source.
                next_attempt = Instant::now() + began.elapsed().saturating_sub(QUIET);
            } else {
                sleep(INTERVAL).await;
            }
        }
        Ok(())
    }

    /// The slots that copied tables need to catch up, and that the source does not have.
    ///
    /// PostgreSQL drops such a slot before it commits that the table has caught up. After a crash in between, it
    /// asks for the slot for ever, and counts no error.
    async fn lost_table_slots(&mut self) -> Result<Vec<String>, Stop> {
        let needed = format!(
            "SELECT format('pg_%s_sync_%s_{}', srsubid, srrelid) FROM pg_subscription_rel WHERE srsubstate = 'f'",
            self.system
        );
        let mut slots = self.admin.query(&needed).await?.concat();
        if !slots.is_empty() {
            let existing = self.list("SELECT slot_name FROM pg_replication_slots").await?;
            slots.retain(|slot| !existing.contains(slot));
        }
        Ok(slots)
    }

    /// Fails if another copy would end in the same way.
    fn cause_to_start_again(
        &self,
        source: &SourceState,
        wal_bytes: Option<u64>,
    ) -> Result<Option<&'static str>, Stop> {
        let limit = self.request.max_source_wal_bytes;
        if wal_bytes > Some(limit) {
            return Err(Stop::Failed(format!(
                "The source had to keep more than {} MiB of WAL. Increase spec.import.maxSourceWal, or import when there are fewer writes.",
                limit >> 20
            )));
        }
        if self.mover.router.shards().topology.shard(0, |it| it.primary.as_ref().is_some_and(|it| it.full)) {
            return Err(Stop::Failed("The volume is nearly full. Increase spec.storage.size.".into()));
        }
        let changed = (source.catalog != self.record.catalog).then_some(SCHEMA_CHANGED);
        Ok(changed.or((!source.is_published).then_some("the source no longer has the slot")))
    }

    /// Returns what it has to wait for. None if the record has another phase now.
    async fn try_to_finish(&mut self) -> Result<Option<String>, Stop> {
        let snapshot = guard::snapshot(&mut self.admin).await?;
        let tables: Vec<_> = snapshot
            .relations
            .iter()
            .filter(|it| it.table && !it.partitioned)
            .map(|it| Table::new(it, None))
            .collect();
        let names = self.admin.query(unlogged::TABLES).await?.concat();
        let small: Vec<_> = tables.iter().filter(|it| names.contains(&it.path)).collect();
        let before = match self.writes(&small).await? {
            Ok(writes) => writes,
            Err(why) => return Ok(Some(why)),
        };
        sleep(QUIET).await;
        let still_written = || Some("The source is still being written. Stop its writers.".to_owned());
        if self.writes(&small).await?.as_ref() != Ok(&before) {
            return Ok(still_written());
        }
        // For example, there may be a large object by now.
        if let Some(why) = self.list(&crate::moves::check::replication_obstacles()).await?.pop() {
            return Ok(Some(why));
        }
        self.show(Phase::Comparing, String::new());
        let mut writer =
            unlogged::writer(&self.mover.router.shards(), &mut self.admin, &self.database).await?;
        for table in &small {
            unlogged::replace(&mut writer, table, &self.list(&unlogged::select(table, "")).await?).await?;
        }
        let different = self.compare(&tables).await?;
        self.refresh_views().await?;
        if self.dump().await? != self.record.dump || self.source_state().await?.catalog != self.record.catalog
        {
            return self.start_again(SCHEMA_CHANGED).await.map(|()| None);
        }
        if self.writes(&small).await?.as_ref() != Ok(&before) {
            return Ok(still_written());
        }
        if !different.is_empty() {
            return Err(Stop::Failed(format!(
                "These tables differ from the source: {}.",
                different.join(", ")
            )));
        }
        for values in before.sequences {
            let values = values.map(|it| escape_literal(&it)).join(", ");
            self.admin.query(&format!("SET LOCAL synchronous_commit = off; SELECT setval({values})")).await?;
        }
        self.enter(Phase::Finishing).await.map(|()| None)
    }

    /// Waits until the source's commits so far have arrived. The inner error says why more are to come.
    async fn writes(&mut self, unlogged: &[&Table]) -> Result<Result<Writes, String>, Stop> {
        let mut writers = self.list(&self.sql(&format!("{WRITERS}; {END_OF_WAL}"))).await?;
        let end: u64 = number(&writers.pop().unwrap_or_default())?;
        if !writers.is_empty() {
            return Ok(Err(format!(
                "The source is still being written by {}. Stop its writers.",
                writers.join(", ")
            )));
        }
        let behind = format!("SELECT WHERE ({RECEIVED}) <= {end}");
        if timeout(ARRIVAL_TIMEOUT, until_none(&mut self.admin, &behind)).await.ok().transpose()?.is_none() {
            return Ok(Err("Waiting for the source's last writes to arrive.".into()));
        }
        let read =
            |name: &String| format!("SELECT {}, last_value, is_called FROM {name}", escape_literal(name));
        let names = self.sql(SEQUENCES);
        let sequences: Vec<_> = self.admin.query(&names).await?.concat().iter().map(read).collect();
        let digests: Vec<_> = unlogged.iter().map(|it| it.digest()).collect();
        Ok(Ok(Writes {
            sequences: self.ask(&sequences.join(";")).await?,
            unlogged: self.ask(&digests.join(";")).await?,
            applied: self.admin.value(APPLIED).await?,
        }))
    }

    /// Describes the tables whose rows differ. Both sides read at the same time.
    async fn compare(&mut self, tables: &[Table]) -> Result<Vec<String>, Stop> {
        let is_utf8 = self.list("SHOW server_encoding").await? == ["UTF8"];
        let convert = |text| if is_utf8 { text } else { format!("md5(convert_to({text}, 'UTF8'))") };
        let queries: Vec<_> = tables.iter().map(|table| table.digest_of(convert)).collect();
        let mut reader =
            readers(&self.mover.router.shards(), "move reader", &self.database, APPLICATION).await?.remove(0);
        let ours = async {
            let mut digests = Vec::new();
            for query in &queries {
                digests
                    .extend(rows::<2>(&mut reader, &format!("SET LOCAL lc_monetary = 'C'; {query}")).await?);
            }
            Ok::<_, Stop>(digests)
        };
        let (theirs, ours) = join(self.ask::<2>(&queries.join(";\n")), ours).await;
        let (theirs, ours) = (theirs?, ours?);
        if [theirs.len(), ours.len()] != [tables.len(); 2] {
            return Err(Stop::Interrupted("Not all tables were compared.".into()));
        }
        let different =
            tables.iter().zip(theirs.iter().zip(&ours)).filter(|(_, (theirs, ours))| theirs != ours);
        Ok(different
            .map(|(table, (theirs, ours))| {
                format!("{} ({} rows there, {} here)", table.path, theirs[0], ours[0])
            })
            .collect())
    }

    async fn refresh_views(&mut self) -> Result<(), Stop> {
        let views = self.list(user_code::FILLED_VIEWS).await?;
        Ok(user_code::refresh(&mut self.admin, &views).await?)
    }
}
