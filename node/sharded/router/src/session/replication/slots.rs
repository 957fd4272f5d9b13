//! Refuses a change stream that would have a gap, and protects it if the shard keeps change streams.
//!
//! Consumers create a missing slot again, and PostgreSQL then skips the changes in between without an error. So the routers
//! keep a [`Record`] of each slot. The records are settings of a role on shard 0, which replicas, backups and moves copy.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::superuser::LOCK_KEY;
use quartet_client::database::Lsn;
use quartet_pgwire::{SqlError, SqlState};

use super::command::SlotCommand;
use super::record::{Keeper, Record, Slot};
use crate::shards::Shards;
use crate::shards::connection::{QueryError, Result, ServerConnection};
use crate::shards::topology::Target;

const ROLE: &str = "\"replication:slots\"";
/// The second key of an advisory lock.
const LOCK: i32 = -59;
/// The other slots of an instance are for replicas and moves.
const SLOTS_MAX: usize = 32;

/// A consumer's command for a slot.
pub(super) struct Request<'a> {
    pub(super) database: &'a str,
    pub(super) name: &'a str,
    pub(super) command: SlotCommand,
    /// The primary has answered all earlier commands of the connection.
    pub(super) is_idle: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Complete,
    /// The stream must start again when the shard keeps change streams, because an active slot cannot be altered.
    UntilKept,
    /// The stream would have a gap, so the command must not be sent.
    Refused,
}

/// Decides whether the command may be sent to the primary, and records it.
pub(super) async fn admit(
    shards: &Shards,
    primary: &mut ServerConnection,
    request: &Request<'_>,
) -> Result<Admission> {
    let slot = inspect(shards, &primary.target, request).await?;
    if slot.is_temporary || request.command == (SlotCommand::Create { temporary: true }) {
        return Ok(Admission::Complete);
    }

    let keeper = keeper(shards, &primary.target)?;
    let needs_protection =
        matches!(request.command, SlotCommand::Start(_)) && !is_for_one_table(request.name);
    let may_alter = keeper.is_some() && !slot.is_active;
    let mut protects = slot.is_failover;
    if needs_protection && may_alter && !protects && slot.exists && request.is_idle {
        protects = make_failover_slot(primary, request.name).await?;
    }

    let subject = format!("{} {} {}", primary.target.shard, request.database, request.name);
    let record =
        update(shards, &subject, |record| record.after(request.command, &slot, keeper, protects)).await?;
    if record.is_lost() {
        return Ok(Admission::Refused);
    }
    Ok(if needs_protection && !may_alter { Admission::UntilKept } else { Admission::Complete })
}

/// None unless the shard keeps change streams.
fn keeper(shards: &Shards, primary: &Target) -> Result<Option<Keeper>> {
    let (is_current, kept) = shards
        .topology
        .shard(primary.shard, |known| (known.term == primary.term && known.primary.is_some(), known.streams));
    if !is_current {
        return Err(super::primary_replaced().into());
    }
    Ok(kept.map(|kept| Keeper { incarnation: kept.writer, term: primary.term, since_term: kept.since_term }))
}

/// PostgreSQL gives such a name to the slot that a subscription needs only for the first copy of a table.
fn is_for_one_table(name: &str) -> bool {
    let subscription = name.strip_prefix("pg_").and_then(|rest| rest.split_once("_sync_"));
    subscription.is_some_and(|(oid, _)| oid.parse::<u32>().is_ok())
}

/// False if PostgreSQL refuses, as for an invalidated slot. The consumer's own command then shows whether it can continue.
async fn make_failover_slot(primary: &mut ServerConnection, name: &str) -> Result<bool> {
    match primary.query(&format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", escape_identifier(name))).await
    {
        Err(QueryError::Postgres(_)) => Ok(false),
        altered => altered.map(|_| true),
    }
}

/// Returns the new record. `subject` identifies the slot.
async fn update(shards: &Shards, subject: &str, change: impl FnOnce(&Record) -> Record) -> Result<Record> {
    let mut records = shards.admin("postgres", 0).await?;
    let lock =
        format!("BEGIN; SELECT md5({}), pg_advisory_xact_lock({LOCK_KEY}, {LOCK})", escape_literal(subject));
    let hash = records.value(&lock).await?;
    let keys = [format!("slot.n{hash}"), format!("protection.n{hash}")];

    let mut stored = [String::new(), String::new()];
    for (key, value) in keys.iter().zip(&mut stored) {
        let read = format!(
            "SELECT split_part(item, '=', 2) FROM pg_db_role_setting, unnest(setconfig) AS item \
             WHERE setrole = to_regrole('{ROLE}') AND starts_with(item, '{key}=')"
        );
        *value = records.value(&read).await?;
    }
    let [origin, protection] = &stored;
    let record = change(&Record { origin: origin.clone(), protection: protection.parse().ok() });

    let wanted = [record.origin.clone(), record.protection.map(|it| it.to_string()).unwrap_or_default()];
    for ((key, value), _) in keys.iter().zip(&wanted).zip(&stored).filter(|((_, new), old)| new != old) {
        let change = if value.is_empty() { format!("RESET {key}") } else { format!("SET {key} = '{value}'") };
        let create =
            format!("DO $$ BEGIN IF to_regrole('{ROLE}') IS NULL THEN CREATE ROLE {ROLE}; END IF; END $$");
        records.query(&format!("{create}; ALTER ROLE {ROLE} {change}")).await?;
    }
    records.query("COMMIT").await?;
    Ok(record)
}

pub(super) fn gap(name: &str) -> SqlError {
    let why = format!("replication slot \"{name}\" cannot continue without a gap");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, why).hint(
        "The slot was lost, for example in a failover, a move or a restore. \
         Reset the consumer's position, and take a new snapshot with another name for the slot.",
    )
}

async fn inspect(shards: &Shards, primary: &Target, request: &Request<'_>) -> Result<Slot> {
    let Request { database, name, command, .. } = *request;
    // PostgreSQL 15 lacks the columns that are read as JSON. The first timeline has no history file.
    let sql = format!(
        "SELECT system_identifier, timeline, pg_read_file('pg_wal/' || timeline || '.history', 0, 1 << 20, true), \
         pg_current_wal_lsn(), database, active, temporary, to_jsonb(slot) -> 'failover', to_jsonb(slot) -> 'synced', \
         coalesce(confirmed_flush_lsn, '0/0'), \
         (SELECT count(*) >= {SLOTS_MAX} FROM pg_replication_slots WHERE slot_name !~ '^quartet_') \
         FROM left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline, \
         pg_control_system() LEFT JOIN pg_replication_slots AS slot ON slot_name = {}",
        escape_literal(name)
    );
    let row = shards.at("postgres", primary).await?.query(&sql).await?.concat();
    let unreadable = || SqlError::new(SqlState::INTERNAL_ERROR, "cannot read the replication slots");
    let [
        system,
        timeline,
        history_file,
        end,
        its_database,
        active,
        temporary,
        failover,
        synced,
        confirmed,
        is_full,
    ] = <[String; 11]>::try_from(row).map_err(|_| unreadable())?;

    let exists = !active.is_empty();
    if exists && its_database != database {
        let why = format!("replication slot \"{name}\" was not created in this database");
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, why).into());
    }
    if !exists && is_full == "t" && matches!(command, SlotCommand::Create { .. }) {
        let why = format!("a shard has at most {SLOTS_MAX} replication slots; drop those that are not used");
        return Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, why).into());
    }

    Ok(Slot {
        history: format!("{system}-{timeline}"),
        earlier: history_file.lines().filter_map(|line| earlier_history(&system, line)).collect(),
        end: end.parse().map_err(|_| unreadable())?,
        exists,
        is_active: active == "t",
        is_temporary: temporary == "t",
        is_failover: failover == "true",
        is_copy: synced == "true",
        confirmed: confirmed.parse().map_err(|_| unreadable())?,
    })
}

/// A line of a history file has a timeline and its end.
fn earlier_history(system: &str, line: &str) -> Option<(String, Lsn)> {
    let mut words = line.split_whitespace();
    let timeline: u32 = words.next()?.parse().ok()?;
    Some((format!("{system}-{timeline:08X}"), words.next()?.parse().ok()?))
}
