//! Stores each [`Record`] of a slot twice, so that only the loss of both copies loses it.
//!
//! One copy is in the settings of a role on shard 0. Backups and moves take it along, and it outlasts the routers' volumes.
//! The other is in the topology, and outlasts a failover in which shard 0 loses its last writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use quartet_archive::superuser::LOCK_KEY;
use quartet_pgwire::{SqlError, SqlState};
use quartet_topology::client::{Access, TopologyClient, TopologyError};
use quartet_topology::slots::{Entry, RECORDS_MAX, Record};
use tokio::sync::watch;

use super::Shards;
use super::connection::{QueryError, Result, ServerConnection};

const ROLE: &str = "\"replication:slots\"";
/// The second key of an advisory lock.
const LOCK: i32 = -59;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Records by their keys.
type Records = BTreeMap<String, Record>;

#[derive(Default)]
pub(crate) struct SlotRecords {
    /// Empty in a router that has only a view of the shards.
    topology: OnceLock<(TopologyClient, watch::Receiver<Access>)>,
}

impl SlotRecords {
    pub(crate) fn copy_to(&self, client: TopologyClient, access: watch::Receiver<Access>) {
        self.topology.get_or_init(|| (client, access));
    }

    /// Changes the newer copy, stores the result in both places, and returns it.
    pub(crate) async fn update(
        &self,
        shards: &Shards,
        key: &str,
        change: impl FnOnce(&Record) -> Record,
    ) -> Result<Record> {
        let mut shard = shards.admin("postgres", 0).await?;
        shard.query(&format!("BEGIN; SELECT pg_advisory_xact_lock({LOCK_KEY}, {LOCK})")).await?;
        let in_role = read_role(&mut shard, key).await?.remove(key).unwrap_or_default();
        let found = self.read_topology(&[key.to_owned()]).await?;
        let in_topology = found.map(|mut records| records.remove(key).unwrap_or_default());

        let record = next(&in_role, in_topology.as_ref().unwrap_or(&in_role), change);
        if in_topology.is_some_and(|copy| copy != record) {
            self.write_topology(Entry { key: key.to_owned(), record: record.clone() }).await?;
        }
        write_role(&mut shard, key, &in_role, &for_role(&record)).await?;
        shard.query("COMMIT").await?;
        Ok(record)
    }

    /// Repairs the copies once in each term of shard 0, because a failover and the loss of the topology both begin a term.
    /// Runs until the task is aborted. `is_restoring`: shard 0 cannot be written yet, as in a standby.
    pub(crate) async fn maintain(&self, shards: &Shards, is_restoring: &AtomicBool) {
        let mut repaired_in = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let term = shards.topology.primary(0).map(|primary| primary.term);
            if term.is_none() || term == repaired_in || is_restoring.load(Ordering::Relaxed) {
                continue;
            }

            match self.repair(shards).await {
                Ok(true) => repaired_in = term,
                Ok(false) => {}
                Err(error) => tracing::debug!(?error, "cannot compare the records of replication slots"),
            }
        }
    }

    /// Repairs each copy that is missing or old. False while the topology keeps no records, as during an upgrade.
    async fn repair(&self, shards: &Shards) -> Result<bool> {
        let Some(in_topology) = self.read_topology(&[]).await? else { return Ok(false) };
        let in_role = read_role(&mut *shards.admin("postgres", 0).await?, "").await?;

        // More would displace records that were used more recently.
        let existing = in_topology.values().filter(|record| !record.origin.is_empty()).count();
        let missing = in_role.keys().filter(|key| !in_topology.contains_key(*key));
        let keys: BTreeSet<_> =
            missing.take(RECORDS_MAX.saturating_sub(existing)).chain(in_topology.keys()).collect();

        for key in keys {
            let expected = in_topology.get(key).map_or_default(for_role);
            if in_role.get(key).cloned().unwrap_or_default() != expected {
                self.update(shards, key, Record::clone).await?;
            }
        }
        Ok(true)
    }

    async fn read_topology(&self, keys: &[String]) -> Result<Option<Records>> {
        let Some((client, access)) = self.topology.get() else { return Ok(None) };
        let access = access.borrow().clone();
        client.slots(&access, keys).await.map_err(|error| unavailable(&error))
    }

    async fn write_topology(&self, entry: Entry) -> Result<()> {
        let Some((client, access)) = self.topology.get() else { return Ok(()) };
        let access = access.borrow().clone();
        client.write_slot(&access, &entry).await.map_err(|error| unavailable(&error))
    }
}

/// The record that follows both copies. The role wins a tie, because routers of 0.7.0 have changed it without a new serial.
fn next(in_role: &Record, in_topology: &Record, change: impl FnOnce(&Record) -> Record) -> Record {
    // Such a router also gives no serial to a slot that it creates under the name of a dropped one.
    let is_created_again = in_role.serial == 0 && !in_role.origin.is_empty() && in_topology.origin.is_empty();
    let newest = if in_topology.serial > in_role.serial && !is_created_again { in_topology } else { in_role };
    let has_rival = in_topology.serial >= newest.serial && in_topology != newest;

    let mut record = change(newest);
    if record != *newest || has_rival {
        record.serial = in_role.serial.max(in_topology.serial) + 1;
    }
    record
}

/// Only the topology remembers a dropped slot, because only it limits the number of records.
fn for_role(record: &Record) -> Record {
    if record.origin.is_empty() { Record::default() } else { record.clone() }
}

/// A record has one setting for each field, named `FIELD.nKEY`. An empty `key` reads all records.
async fn read_role(shard: &mut ServerConnection, key: &str) -> Result<Records> {
    let read = format!(
        "SELECT part[1], part[2], part[3] \
         FROM pg_db_role_setting, unnest(setconfig) AS item, regexp_match(item, '^([a-z]+)[.]n([0-9a-f]+)=(.*)$') AS part \
         WHERE setrole = to_regrole('{ROLE}') AND starts_with(part[2], '{key}')"
    );

    let mut records = Records::new();
    for row in shard.query(&read).await? {
        let Ok([field, key, value]) = <[String; 3]>::try_from(row) else { continue };
        let record = records.entry(key).or_default();
        match field.as_str() {
            "slot" => record.origin = value,
            "protection" => record.protection = value,
            "writer" => record.writer = value,
            "serial" => record.serial = value.parse().unwrap_or_default(),
            _ => {}
        }
    }
    Ok(records)
}

async fn write_role(shard: &mut ServerConnection, key: &str, stored: &Record, wanted: &Record) -> Result<()> {
    if stored == wanted {
        return Ok(());
    }

    let serial = if wanted.serial == 0 { String::new() } else { wanted.serial.to_string() };
    let fields = [
        ("slot", &wanted.origin),
        ("protection", &wanted.protection),
        ("writer", &wanted.writer),
        ("serial", &serial),
    ];
    let mut statements =
        vec![format!("DO $$ BEGIN IF to_regrole('{ROLE}') IS NULL THEN CREATE ROLE {ROLE}; END IF; END $$")];
    for (field, value) in fields {
        let setting = format!("{field}.n{key}");
        statements.push(if value.is_empty() {
            format!("ALTER ROLE {ROLE} RESET {setting}")
        } else {
            format!("ALTER ROLE {ROLE} SET {setting} = {}", escape_literal(value))
        });
    }
    shard.query(&statements.join("; ")).await.map(drop)
}

fn unavailable(error: &TopologyError) -> QueryError {
    let why = format!("cannot reach the record of the replication slot: {error}");
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, why).hint("The command was not sent. Try again.").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(serial: u64, origin: &str) -> Record {
        Record { serial, origin: origin.into(), ..Record::default() }
    }

    #[test]
    fn the_newer_copy_wins_and_the_role_wins_a_tie() {
        for (why, in_role, in_topology, expected) in [
            ("equal", record(2, "a"), record(2, "a"), record(2, "a")),
            ("shard 0 has lost a write", record(1, "a"), record(2, "b"), record(2, "b")),
            ("shard 0 has lost a drop", record(1, "a"), record(2, ""), record(2, "")),
            ("the routers have lost their state", record(2, "a"), record(0, ""), record(2, "a")),
            ("0.7.0 has created it", record(0, "a"), record(0, ""), record(1, "a")),
            ("0.7.0 has created it again", record(0, "b"), record(2, ""), record(3, "b")),
            ("0.7.0 has dropped it", record(2, ""), record(2, "a"), record(3, "")),
            ("0.7.0 has changed it", record(2, "b"), record(2, "a"), record(3, "b")),
        ] {
            assert_eq!(next(&in_role, &in_topology, Record::clone), expected, "{why}");
        }
        assert_eq!(next(&record(2, "a"), &record(2, "a"), |_| record(2, "b")), record(3, "b"));
    }
}
