//! The logical replication of a move: each new shard subscribes to its rows on each old one.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::moves::{DISMISS, DROP_SLOTS};
use tokio::time::{sleep, timeout};

use super::Generation;
use super::database::Database;
use super::run::{Run, Stop, number, on_all, rows, until_none};
use crate::instance::{Instance, QueryError};
use crate::unprivileged;

/// The indexes that can identify a row.
pub(super) const KEYS: &str = "SELECT * FROM pg_index WHERE indisunique AND indimmediate AND indisvalid AND indpred IS NULL \
    AND indexprs IS NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey) \
    AND (NOT attnotnull OR attgenerated <> ''))";

/// The new shards have caught up if a mark arrives within this time.
const LAG_MAX: Duration = Duration::from_millis(300);
/// The move fails if a subscription has errors for this long, with no longer pause than [`CALM`].
const TROUBLE_MAX: Duration = Duration::from_secs(30);
const CALM: Duration = Duration::from_secs(5);
/// Or if it has this many, which may each have repeated the copy of a large table.
const ERRORS_MAX: u64 = 20;

/// The tables that are not copied yet, the errors so far, and whether a subscription has no connection.
const STATE: &str = "WITH own AS (SELECT pg_subscription.oid FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid \
    WHERE datname = current_database()) \
    SELECT (SELECT left(string_agg(DISTINCT srrelid::regclass::text, ', '), 200) FROM pg_subscription_rel WHERE srsubstate <> 'r'), \
    (SELECT sum(apply_error_count + sync_error_count) FROM pg_stat_subscription_stats WHERE subid IN (TABLE own)), \
    EXISTS (TABLE own EXCEPT SELECT subid FROM pg_stat_subscription WHERE relid IS NULL AND received_lsn IS NOT NULL)";
const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots \
    WHERE slot_name ~ '^quartet_move_' AND database = current_database() AND wal_status <> 'lost'";
const BYTES: &str = "SELECT greatest(pg_database_size(current_database()) - pg_database_size('postgres'), 0)";

impl Run<'_> {
    pub(super) async fn subscribe(&self, databases: &mut [Database]) -> Result<(), Stop> {
        for (at, Database { name, old, new, tables }) in databases.iter_mut().enumerate() {
            try_join_all(old.iter_mut().map(|old| self.publish_tables(old, tables))).await?;
            try_join_all(new.iter_mut().map(|new| self.find_by_keys(new))).await?;
            self.say("Creating the subscriptions. That waits for open transactions.".into());
            let mut sources = Vec::new();
            for old in old {
                let sender = create_role(old, "move sender", "REPLICATION", &[]).await?;
                sources.push([old.target.address.clone(), sender]);
            }
            try_join_all(new.iter_mut().map(|new| subscribe(new, at, name, &sources))).await?;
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
            let mut undo = format!("DROP TRIGGER quartet_move ON {path}");
            // An update that brings a row into another filter needs all its values.
            let needs_all = |it: &&[String; 4]| is_source && (table.is_sharded() || it[2] == "f");
            if let Some([_, before, ..]) = identities.iter().find(|it| it[0] == *path).filter(needs_all) {
                change = format!("ALTER TABLE {path} REPLICA IDENTITY FULL; {change}");
                undo = format!("ALTER TABLE {path} REPLICA IDENTITY {before}; {undo}");
            }
            self.change(old, [path, &change, &undo]).await?;
        }
        for shard in 0..self.new.shards.count() {
            let own = tables
                .iter()
                .filter(|table| table.comes_from(old))
                .filter_map(|table| table.publication(shard));
            let own = own.chain(["quartet.move_marks".into()]).collect::<Vec<_>>().join(", ");
            let create = format!(
                "CREATE PUBLICATION quartet_move_{shard} FOR TABLE {own} WITH (publish = 'insert, update, delete')"
            );
            self.change(old, ["the tables", &create, &format!("DROP PUBLICATION quartet_move_{shard}")])
                .await?;
        }
        Ok(())
    }

    /// Otherwise each change of a table without a primary key would read the whole table.
    async fn find_by_keys(&self, new: &mut Instance) -> Result<(), Stop> {
        for [path, before, is_identified, key] in identities(new).await? {
            if is_identified == "f" && !key.is_empty() {
                let [change, undo] =
                    [key, before].map(|it| format!("ALTER TABLE {path} REPLICA IDENTITY {it}"));
                self.change(new, [&path, &change, &undo]).await?;
            }
        }
        Ok(())
    }

    /// Returns when all tables are copied, and the lag is short.
    pub(super) async fn catch_up(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let (was_full, mut errors) = (full_shard(&self.old).is_some(), std::collections::HashMap::new());
        let mut trouble = None::<(Instant, Instant)>;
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
                    let [tables, count, is_down] = rows(new, STATE).await?.pop().unwrap_or_default();
                    let (shard, count) = (self.new.name(new.target.shard), number::<u64>(&count)?);
                    let (first, last) = errors.entry((name.clone(), shard.clone())).or_insert((count, count));
                    if !tables.is_empty() {
                        (is_copied, message) = (false, format!("Not copied yet in {name}: {tables}. "));
                    }
                    if std::mem::replace(last, count) < count || is_down == "t" {
                        let since = trouble.filter(|(_, last)| last.elapsed() < CALM).map(|(since, _)| since);
                        trouble = Some((since.unwrap_or_else(Instant::now), Instant::now()));
                        if since.map_or(count > *first + ERRORS_MAX, |since| since.elapsed() > TROUBLE_MAX) {
                            return Err(Stop::Failed(format!(
                                "{message}{shard} cannot receive or store rows of the database {name}. The log of its primary says why."
                            )));
                        }
                    }
                }
            }
            self.measure(databases, is_copied).await?;
            if self.phase() == quartet_client::moves::Phase::Copying {
                self.say(message.trim_end().to_owned());
            }
            // Marks also wake the subscriptions, which then start to copy the next table.
            if flush(databases, LAG_MAX).await? && is_copied {
                return Ok(());
            }
            sleep(LAG_MAX / 3).await;
        }
    }

    async fn measure(&self, databases: &mut [Database], is_copied: bool) -> Result<(), QueryError> {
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
        Ok(())
    }

    /// For all databases of a new shard. It does not need the old shards.
    pub(super) async fn unsubscribe(&self, server: &mut Instance) -> Result<(), Stop> {
        let list = "SELECT datname, subname FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid \
            WHERE subname ~ '^quartet_move_[0-9_]+$'";
        for [database, name] in rows(server, list).await? {
            let mut new = self.connect(&self.new, &database, server.target.shard).await?;
            // With tables that are not copied yet, DROP would connect to the old shard.
            let detach = format!(
                "ALTER SUBSCRIPTION {name} DISABLE; ALTER SUBSCRIPTION {name} SET (slot_name = NONE); \
                 ALTER SUBSCRIPTION {name} CONNECTION 'host=/nonexistent'"
            );
            new.query(&detach).await?;
            new.query(&format!("DROP SUBSCRIPTION {name}")).await?;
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
        timeout(CALM, futures::future::join_all(running.map(stop))).await.ok();
        for mut server in self.connect_all(&self.old, "postgres").await? {
            until_none(&mut server, DROP_SLOTS).await?;
            self.thaw(&self.old, &mut server).await?;
            server.query(DISMISS).await?;
            super::switch::replicated(&mut server, "flush_lsn", 0).await?;
        }
        Ok(())
    }
}

/// In microseconds of Unix time.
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

/// The major version.
pub(super) async fn version(instance: &mut Instance) -> Result<u32, QueryError> {
    Ok(number::<u32>(&instance.value("SHOW server_version_num").await?)? / 10_000)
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

/// An unprivileged role for one end of a stream. Its settings override what is meant for applications and for replicas.
async fn create_role(
    instance: &mut Instance,
    job: &str,
    attribute: &str,
    more: &[String],
) -> Result<String, QueryError> {
    let roles = [&unprivileged::owners(instance).await?[..], &["pg_read_all_data".into()], more].concat();
    let name = unprivileged::create_role(instance, job, &format!("BYPASSRLS {attribute}"), &roles).await?;
    let settings = "role=none statement_timeout=0 lock_timeout=0 idle_in_transaction_session_timeout=0 idle_session_timeout=0 \
        default_transaction_read_only=off xmloption=content array_nulls=on wal_sender_timeout=60000 tcp_user_timeout=0";
    let newer = (version(instance).await? >= 17).then_some("transaction_timeout=0");
    let settings = settings.split(' ').chain(newer).chain(["default_transaction_isolation='read committed'"]);
    let role = escape_identifier(&name);
    instance
        .query(&settings.map(|it| format!("ALTER ROLE {role} SET {it}")).collect::<Vec<_>>().join(";"))
        .await?;
    Ok(name)
}

/// The string with which a server or its programs connect to an instance.
pub(super) async fn connection(
    from: &mut Instance,
    [address, user, database, application]: [&str; 4],
) -> Result<String, QueryError> {
    // It has the files of the password and the certificates. Later values replace earlier ones.
    let own = from.value("SHOW primary_conninfo").await?;
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let [host, port, user, database] = [host.trim_matches(['[', ']']), port, user, database]
        .map(|text| format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'")));
    Ok(format!("{own} host={host} port={port} user={user} dbname={database} application_name={application}"))
}

/// `at`: the number of the database. `sources`: the address and the user for each old primary.
async fn subscribe(
    new: &mut Instance,
    at: usize,
    database: &str,
    sources: &[[String; 2]],
) -> Result<(), QueryError> {
    // Workers need no password.
    let owner =
        create_role(new, "move receiver", "VALID UNTIL 'epoch'", &["pg_write_all_data".into()]).await?;
    let (role, shard) = (escape_identifier(&owner), new.target.shard);
    let newer =
        if version(new).await? >= 16 { ", run_as_owner = true, password_required = false" } else { "" };
    for (source, [address, user]) in sources.iter().enumerate() {
        let connection = connection(new, [address, user, database, "quartet-subscription"]).await?;
        let name = format!("quartet_move_{at}_{source}_{shard}");
        let create = format!(
            "CREATE SUBSCRIPTION {name} CONNECTION {} PUBLICATION quartet_move_{shard} WITH (enabled = false, streaming = off{newer})",
            escape_literal(&connection)
        );
        new.query(&create).await?;
        let enable = format!(
            "ALTER ROLE {role} SUPERUSER; ALTER SUBSCRIPTION {name} OWNER TO {role}; ALTER ROLE {role} NOSUPERUSER; \
             ALTER SUBSCRIPTION {name} ENABLE"
        );
        new.query(&enable).await?;
    }
    Ok(())
}
