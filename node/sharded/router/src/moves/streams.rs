//! The logical replication of a move: each new shard subscribes to its rows on each old one.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use postgres_protocol::escape::escape_literal;
use quartet_archive::moves::{DISMISS, DROP_SLOTS};
use tokio::time::{sleep, timeout};

use super::Generation;
use super::database::Database;
use super::run::{Run, Stop, number, on_all, rows, until_none};
use super::subscriptions::{self, Errors};
use super::waiting::{BLOCKS_SLOT, open_transactions};
use crate::instance::{Instance, QueryError};

/// The indexes that can identify a row.
pub(super) const KEYS: &str = "SELECT * FROM pg_index WHERE indisunique AND indimmediate AND indisvalid AND indpred IS NULL \
    AND indexprs IS NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey) \
    AND (NOT attnotnull OR attgenerated <> ''))";

/// The new shards have caught up if a mark arrives within this time.
const LAG_MAX: Duration = Duration::from_millis(300);
/// How long the release of the old shards waits for the new ones.
const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots \
    WHERE slot_name ~ '^quartet_move_' AND database = current_database() AND wal_status <> 'lost'";
pub(super) const BYTES: &str =
    "SELECT greatest(pg_database_size(current_database()) - pg_database_size('postgres'), 0)";

impl Run<'_> {
    pub(super) async fn subscribe(&self, databases: &mut [Database]) -> Result<(), Stop> {
        for (at, Database { name, old, new, tables, .. }) in databases.iter_mut().enumerate() {
            let mut sources = Vec::new();
            // One shard at a time, because a transaction that waits behind one lock may hold up another.
            for old in &mut *old {
                self.publish_tables(old, tables).await?;
                let sender = subscriptions::create_role(old, "move sender", "REPLICATION", &[]).await?;
                sources.push([service(&old.target.address), sender]);
            }
            try_join_all(new.iter_mut().map(|new| self.prepare_tables(new))).await?;
            self.say("Creating the subscriptions.".into());
            let (mut created, mut since) = (
                Box::pin(try_join_all(new.iter_mut().map(|new| subscribe(new, at, name, &sources)))),
                Instant::now(),
            );
            while timeout(LAG_MAX, &mut created).await.ok().transpose()?.is_none() {
                self.waits_for_slot(old, &mut since).await?;
            }
        }
        Ok(())
    }

    /// Whether the creation of a slot waits for open transactions. `since`: when it last did not.
    async fn waits_for_slot(&self, old: &mut [Instance], since: &mut Instant) -> Result<bool, Stop> {
        let sessions = open_transactions(old, LAG_MAX, BLOCKS_SLOT).await?;
        match &sessions {
            Some(sessions) => {
                self.wait_or_give_up(*since, format!("Waiting for open transactions: {sessions}."))?;
            }
            None => *since = Instant::now(),
        }
        Ok(sessions.is_some())
    }

    /// Tells the new primaries where the old ones are. A copy of the volumes has subscriptions for other addresses.
    pub(super) async fn define_sources(&self) -> Result<(), Stop> {
        let (mut names, mut sections) = (Vec::new(), Vec::new());
        for old in self.connect_all(&self.old, "postgres").await? {
            let name = service(&old.target.address);
            let (host, port) = name.rsplit_once(':').unwrap_or_default();
            sections.push(format!("[{name}]\nhost={host}\nport={port}\n"));
            names.push(escape_literal(&format!("service={name}")));
        }
        let foreign = format!(
            "SELECT FROM pg_subscription WHERE subname ~ '^quartet_move_' AND split_part(subconninfo, ' ', 1) NOT IN ({})",
            names.join(", ")
        );
        for mut new in self.connect_all(&self.new, "postgres").await? {
            if !new.query(&foreign).await?.is_empty() {
                return Err(Stop::Blocked(
                    "The old shards have other addresses. Starting again.".into(),
                    Duration::ZERO,
                ));
            }
            subscriptions::define_services(&mut new, &sections.concat()).await?;
        }
        Ok(())
    }

    async fn publish_tables(
        &self,
        old: &mut Instance,
        tables: &[super::database::Table],
    ) -> Result<(), Stop> {
        let identities = identities(old).await?;
        for table in tables {
            let (path, is_source) = (&table.path, table.comes_from(old));
            // Publications without TRUNCATE, because it would also remove the rows of other old shards.
            let events = if is_source || table.was_distributed { "TRUNCATE" } else { "INSERT OR UPDATE" };
            let mut change = format!(
                "CREATE TRIGGER quartet_move BEFORE {events} ON {path} EXECUTE FUNCTION quartet.frozen_rows()"
            );
            let mut identity = "";
            // An update that brings a row into another filter needs all its values.
            let needs_all = |it: &&[String; 4]| is_source && (table.is_sharded() || it[2] == "f");
            if let Some([_, before, ..]) = identities.iter().find(|it| it[0] == *path).filter(needs_all) {
                change = format!("ALTER TABLE {path} REPLICA IDENTITY FULL; {change}");
                identity = before;
            }
            let undo = release(old, path, identity).await?;
            self.change(old, [path, &change, &undo]).await?;
        }
        for shard in 0..self.new.shards.count() {
            let own = tables
                .iter()
                .filter(|table| table.comes_from(old))
                .filter_map(|table| Some(format!("ONLY {}{}", table.path, table.filter(shard)?)));
            let own = own.chain(["quartet.move_marks".into()]).collect::<Vec<_>>().join(", ");
            let create = format!(
                "CREATE PUBLICATION quartet_move_{shard} FOR TABLE {own} WITH (publish = 'insert, update, delete')"
            );
            self.change(old, ["the tables", &create, &format!("DROP PUBLICATION quartet_move_{shard}")])
                .await?;
        }
        Ok(())
    }

    async fn prepare_tables(&self, new: &mut Instance) -> Result<(), Stop> {
        for [path, before, key] in unused_keys(new).await? {
            let undo = release(new, &path, &before).await?;
            self.change(new, [&path, &format!("ALTER TABLE {path} REPLICA IDENTITY {key}"), &undo]).await?;
        }
        for [function, change, undo] in super::user_code::search_paths(new).await? {
            self.change(new, [&function, &change, &undo]).await?;
        }
        Ok(())
    }

    /// Returns when all tables are copied, and the lag is short.
    pub(super) async fn catch_up(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let (was_full, mut errors) = (full_shard(&self.old).is_some(), Errors::default());
        let (mut unblocked_at, mut gained_at, mut lag_range) = (Instant::now(), Instant::now(), (0, 0));
        loop {
            if let Some(shard) = full_shard(&self.old).filter(|_| !was_full).or_else(|| full_shard(&self.new))
            {
                return Err(Stop::Failed(format!(
                    "The volume of {shard} is nearly full. Increase spec.storage.size."
                )));
            }
            let (mut is_copied, mut message) = (true, String::new());
            for Database { name, old, new, .. } in &mut *databases {
                if let Some((shard, _)) =
                    (0..).zip(on_all(old, SLOTS).await?).find(|(_, it)| *it != new.len().to_string())
                {
                    return Err(Stop::Failed(format!(
                        "{} had no room for the changes that were not copied yet. Increase spec.storage.size, or move \
                         when there are fewer writes.",
                        self.old.name(shard)
                    )));
                }
                for new in new {
                    let (tables, has_failed) = errors.check(new, name).await?;
                    if !tables.is_empty() {
                        (is_copied, message) = (false, format!("Not copied yet in {name}: {tables}. "));
                    }
                    if has_failed {
                        return Err(Stop::Failed(format!(
                            "{message}{} cannot receive or store rows of the database {name}. The log of its primary says why.",
                            self.new.name(new.target.shard)
                        )));
                    }
                }
            }
            let lag = self.measure(databases, is_copied).await?;
            // The new shards gain whenever the lag is a tenth below its lowest value since its peak.
            if lag > lag_range.1 {
                lag_range = (lag, lag);
            }
            if !is_copied || lag < lag_range.0 / 10 * 9 {
                (gained_at, lag_range.0) = (Instant::now(), lag);
            } else if gained_at.elapsed() > LAG_MAX {
                self.wait_or_give_up(
                    gained_at,
                    "Waiting for the new shards to catch up with the writes.".into(),
                )?;
            }
            if !is_copied && !self.waits_for_slot(&mut databases[0].old, &mut unblocked_at).await? {
                self.say(message.trim_end().to_owned());
            }
            // Marks also wake the subscriptions, which then start to copy the next table.
            if flush(databases, LAG_MAX).await? && is_copied {
                return Ok(());
            }
            sleep(LAG_MAX / 3).await;
        }
    }

    /// Notes the bytes and the lag. Returns the lag in milliseconds.
    async fn measure(&self, databases: &mut [Database], is_copied: bool) -> Result<u64, QueryError> {
        let (mut total, mut copied, mut lag) = (0, 0, 0);
        for Database { old, new, .. } in databases {
            total += numbers(old, BYTES).await?.iter().sum::<u64>();
            copied += numbers(new, BYTES).await?.iter().sum::<u64>();
            let (sent, arrived) = (numbers(old, MARK).await?, numbers(new, MARK).await?);
            lag = lag.max(sent[0].saturating_sub(arrived.into_iter().min().unwrap_or(0)) / 1000);
        }
        let total = if is_copied { copied } else { total.max(copied) };
        self.note(|it| {
            (it.copied_bytes, it.total_bytes, it.lag_ms) = (copied, total, is_copied.then_some(lag));
        });
        Ok(lag)
    }

    /// Drops the subscriptions in all databases of a new shard. This does not need the old shards.
    pub(super) async fn unsubscribe(&self, server: &mut Instance) -> Result<(), Stop> {
        let list = "SELECT datname, subname FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid \
            WHERE subname ~ '^quartet_move_[0-9_]+$'";
        for [database, name] in rows(server, list).await? {
            subscriptions::remove(&mut self.connect(&self.new, &database, server.target.shard).await?, &name)
                .await?;
        }
        server.query(DISMISS).await?;
        Ok(())
    }

    /// Leaves the old shards as they were before the move. The new ones may be down, or not exist.
    pub(super) async fn release_old(&self) -> Result<(), Stop> {
        let running =
            (0..self.new.shards.count()).filter(|shard| self.new.shards.topology.primary(*shard).is_some());
        let stop = |shard| async move {
            self.unsubscribe(&mut self.connect(&self.new, "postgres", shard).await?).await
        };
        timeout(UNSUBSCRIBE_TIMEOUT, futures::future::join_all(running.map(stop))).await.ok();
        for mut server in self.connect_all(&self.old, "postgres").await? {
            until_none(&mut server, DROP_SLOTS).await?;
            self.thaw(&self.old, &mut server).await?;
            server.query(DISMISS).await?;
            super::switch::replicated(&mut server, "flush_lsn", 0).await?;
        }
        Ok(())
    }
}

/// The oldest mark, in microseconds of Unix time.
const MARK: &str = "SELECT coalesce(min(sent), 0) FROM quartet.move_marks";

/// Whether all commits so far arrive on the new shards within this time. It says nothing about tables that are being copied.
pub(super) async fn flush(databases: &mut [Database], within: Duration) -> Result<bool, QueryError> {
    let (sent, deadline) = (jiff::Timestamp::now().as_microsecond(), Instant::now() + within);
    let flushes = databases.iter_mut().map(|Database { old, new, .. }| async move {
        on_all(
            old,
            &format!("SET LOCAL synchronous_commit = local; UPDATE quartet.move_marks SET sent = {sent}"),
        )
        .await?;
        let has_all = format!("SELECT count(*) = {} FROM quartet.move_marks WHERE sent = {sent}", old.len());
        while on_all(new, &has_all).await?.iter().any(|it| it != "t") {
            if Instant::now() > deadline {
                return Ok(false);
            }
            sleep(Duration::from_millis(5)).await;
        }
        Ok::<_, QueryError>(true)
    });
    Ok(!try_join_all(flushes).await?.contains(&false))
}

async fn numbers(side: &mut [Instance], sql: &str) -> Result<Vec<u64>, QueryError> {
    on_all(side, sql).await?.iter().map(|it| number(it)).collect()
}

fn full_shard(side: &Generation) -> Option<String> {
    let is_full =
        |shard: &u16| side.shards.topology.shard(*shard, |it| it.primary.as_ref().is_some_and(|it| it.full));
    (0..side.shards.count()).find(is_full).map(|shard| side.name(shard))
}

/// For each table: its name, its replica identity, whether that is a key, and an identity that would be one.
async fn identities(instance: &mut Instance) -> Result<Vec<[String; 4]>, QueryError> {
    let sql = format!(
        "WITH keys AS NOT MATERIALIZED ({KEYS}) SELECT t.oid::regclass, CASE relreplident WHEN 'd' THEN 'DEFAULT' WHEN 'f' THEN 'FULL' \
         ELSE coalesce((SELECT format('USING INDEX %I', relname) FROM pg_index JOIN pg_class ON oid = indexrelid \
         WHERE indrelid = t.oid AND indisreplident), 'NOTHING') END, \
         EXISTS (SELECT FROM keys WHERE indrelid = t.oid AND (indisreplident OR indisprimary AND relreplident = 'd')), \
         (SELECT format('USING INDEX %I', relname) FROM keys JOIN pg_class ON oid = indexrelid WHERE indrelid = t.oid LIMIT 1) \
         FROM pg_class AS t WHERE t.oid >= 16384 AND relkind = 'r'"
    );
    rows(instance, &sql).await
}

/// Tables with a key that is not their replica identity: the name, the identity, and one that uses the key. Without it, a
/// subscription reads the whole table for each change.
pub(super) async fn unused_keys(instance: &mut Instance) -> Result<Vec<[String; 3]>, QueryError> {
    let unused = identities(instance).await?.into_iter().filter(|it| it[2] == "f" && !it[3].is_empty());
    Ok(unused.map(|[path, before, _, key]| [path, before, key]).collect())
}

/// The statement that undoes the changes of a table. `identity` is empty if its replica identity stays.
async fn release(instance: &mut Instance, path: &str, identity: &str) -> Result<String, QueryError> {
    let oid = instance.value(&format!("SELECT {}::regclass::oid", escape_literal(path))).await?;
    Ok(format!("SELECT quartet.release('{oid}', {})", escape_literal(identity)))
}

/// The name of an old primary in the file of services: `HOST:PORT` without brackets.
pub(super) fn service(address: &str) -> String {
    address.replace(['[', ']'], "")
}

/// The connection string with which a server or its programs log in to an instance, without host and port.
pub(super) async fn login(from: &mut Instance, user: &str, database: &str) -> Result<String, QueryError> {
    // This setting names the files of the password and the certificates. Later values replace earlier ones.
    let own = from
        .value("SELECT substring(current_setting('primary_conninfo') FROM ' (user=.*) application_name=')")
        .await?;
    let [user, database] =
        [user, database].map(|text| format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'")));
    Ok(format!("{own} user={user} dbname={database}"))
}

/// `at`: the number of the database. `sources`: the service and the user for each old primary.
async fn subscribe(
    new: &mut Instance,
    at: usize,
    database: &str,
    sources: &[[String; 2]],
) -> Result<(), QueryError> {
    let (shard, mut all) = (new.target.shard, Vec::new());
    for (source, [service, user]) in sources.iter().enumerate() {
        let login = login(new, user, database).await?;
        all.push([
            format!("quartet_move_{at}_{source}_{shard}"),
            format!("service={service} {login} application_name=quartet-subscription"),
        ]);
    }
    subscriptions::create(new, &format!("quartet_move_{shard}"), &all).await
}
