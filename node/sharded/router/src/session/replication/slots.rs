//! Refuses a change stream that would have a gap.
//!
//! A slot exists only on the primary where it was created. Consumers create a missing slot again, and PostgreSQL then
//! skips the changes in between without an error. So the routers record the *history* of each slot (system identifier and
//! timeline) and its first position. The records are settings of a role on shard 0, which replicas, backups and moves copy.

use postgres_protocol::escape::escape_literal;
use quartet_archive::superuser::LOCK_KEY;
use quartet_client::database::Lsn;
use quartet_pgwire::{SqlError, SqlState};

use super::command::SlotCommand;
use crate::shards::Shards;
use crate::shards::connection::Result;
use crate::shards::topology::Target;

const ROLE: &str = "\"replication:slots\"";
/// The second key of an advisory lock.
const LOCK: i32 = -59;
/// The other slots of an instance are for replicas and moves.
const SLOTS_MAX: usize = 32;
/// The record of a slot that is refused on every history.
const LOST: &str = "lost 0/0";

/// What the primary knows about a slot.
struct Slot {
    history: String,
    /// The end of the WAL.
    end: Lsn,
    exists: bool,
    is_active: bool,
    is_temporary: bool,
}

/// Succeeds if the command may be sent to the primary.
pub(super) async fn admit(
    shards: &Shards,
    primary: &Target,
    database: &str,
    name: &str,
    command: SlotCommand,
) -> Result<()> {
    let slot = inspect(shards, primary, database, name, command).await?;
    if slot.is_temporary || command == (SlotCommand::Create { temporary: true }) {
        return Ok(());
    }
    let mut records = shards.admin("postgres", 0).await?;
    let subject = escape_literal(&format!("{} {database} {name}", primary.shard));
    let key = records
        .value(&format!(
            "BEGIN; SELECT 'slot.n' || md5({subject}), pg_advisory_xact_lock({LOCK_KEY}, {LOCK})"
        ))
        .await?;
    let read = format!(
        "SELECT split_part(item, '=', 2) FROM pg_db_role_setting, unnest(setconfig) AS item \
         WHERE setrole = to_regrole('{ROLE}') AND starts_with(item, '{key}=')"
    );
    let before = records.value(&read).await?;
    let after = next_record(&before, &slot, command);
    if after != before {
        let change = if after.is_empty() { format!("RESET {key}") } else { format!("SET {key} = '{after}'") };
        let create =
            format!("DO $$ BEGIN IF to_regrole('{ROLE}') IS NULL THEN CREATE ROLE {ROLE}; END IF; END $$");
        records.query(&format!("{create}; ALTER ROLE {ROLE} {change}")).await?;
    }
    records.query("COMMIT").await?;
    if after != LOST {
        return Ok(());
    }
    let why = format!("replication slot \"{name}\" cannot continue without a gap");
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, why)
        .hint(
            "The slot was lost, for example in a failover, a move or a restore. \
             Reset the consumer's position, and take a new snapshot with another name for the slot.",
        )
        .into())
}

/// A record is `HISTORY FIRST_POSITION`, or empty.
fn next_record(record: &str, slot: &Slot, command: SlotCommand) -> String {
    let (history, first) = record.split_once(' ').unwrap_or((&slot.history, "0/0"));
    let covers = |position| first.parse::<Lsn>().is_ok_and(|first| (first..=slot.end).contains(&position));
    match command {
        SlotCommand::Drop if !slot.is_active => String::new(),
        _ if history != slot.history => LOST.into(),
        SlotCommand::Create { .. } if !slot.exists => format!("{history} {}", slot.end),
        // PostgreSQL refuses these.
        _ if !slot.exists || slot.is_active => record.into(),
        // The refusal must last, because the WAL will reach a position of another history.
        SlotCommand::Start(position) if position != Lsn(0) && !covers(position) => LOST.into(),
        _ => format!("{history} {first}"),
    }
}

async fn inspect(
    shards: &Shards,
    primary: &Target,
    database: &str,
    name: &str,
    command: SlotCommand,
) -> Result<Slot> {
    let sql = format!(
        "SELECT system_identifier || '-' || left(pg_walfile_name(pg_current_wal_lsn()), 8), pg_current_wal_lsn(), \
         database, active, temporary, (SELECT count(*) >= {SLOTS_MAX} FROM pg_replication_slots WHERE slot_name !~ '^quartet_') \
         FROM pg_control_system() LEFT JOIN pg_replication_slots ON slot_name = {}",
        escape_literal(name)
    );
    let row = shards.at("postgres", primary).await?.query(&sql).await?.concat();
    let unreadable = || SqlError::new(SqlState::INTERNAL_ERROR, "cannot read the replication slots");
    let [history, end, its_database, active, temporary, is_full] =
        <[String; 6]>::try_from(row).map_err(|_| unreadable())?;
    let exists = !active.is_empty();
    if exists && its_database != database {
        let why = format!("replication slot \"{name}\" was not created in this database");
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, why).into());
    }
    if !exists && is_full == "t" && matches!(command, SlotCommand::Create { .. }) {
        let why = format!("a shard has at most {SLOTS_MAX} replication slots; drop those that are not used");
        return Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, why).into());
    }
    let end = end.parse().map_err(|_| unreadable())?;
    Ok(Slot { history, end, exists, is_active: active == "t", is_temporary: temporary == "t" })
}
