//! Refuses a change stream that would have a gap, and protects it if the shard keeps change streams.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{SqlError, SqlState};
use quartet_topology::slots::{self, Keeper, Slot, SlotCommand};

use crate::session::Shared;
use crate::shards::Shards;
use crate::shards::connection::{QueryError, Result, ServerConnection};
use crate::shards::topology::Target;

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
    router: &Shared,
    primary: &mut ServerConnection,
    request: &Request<'_>,
) -> Result<Admission> {
    let shards = &router.shards;
    let (incarnation, keeper) = current(shards, &primary.target)?;
    let slot = inspect(shards, &primary.target, incarnation, request).await?;
    if slot.is_temporary || request.command == (SlotCommand::Create { temporary: true }) {
        return Ok(Admission::Complete);
    }

    let needs_protection = matches!(request.command, SlotCommand::Start(_));
    let may_alter = keeper.is_some() && !slot.is_active;
    let mut protects = slot.is_failover;
    if needs_protection && may_alter && !protects && slot.exists && request.is_idle {
        protects = make_failover_slot(primary, request.name).await?;
    }

    let key = slots::key(primary.target.shard.into(), request.database, request.name);
    let record = router
        .slot_records
        .update(shards, &key, |record| record.after(request.command, &slot, keeper, protects))
        .await?;
    if record.is_lost() {
        return Ok(Admission::Refused);
    }
    Ok(if needs_protection && !may_alter { Admission::UntilKept } else { Admission::Complete })
}

/// The incarnation of the primary, and whether it keeps change streams.
fn current(shards: &Shards, primary: &Target) -> Result<(u64, Option<Keeper>)> {
    let found = shards.topology.shard(primary.shard, |known| {
        let is_current = known.term == primary.term && known.primary.is_some();
        is_current.then_some((known.writer, known.streams))
    });
    found.ok_or_else(|| super::primary_replaced().into())
}

/// False if PostgreSQL refuses, as for an invalidated slot. The consumer's own command then shows whether it can continue.
async fn make_failover_slot(primary: &mut ServerConnection, name: &str) -> Result<bool> {
    match primary.query(&format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", escape_identifier(name))).await
    {
        Err(QueryError::Postgres(_)) => Ok(false),
        altered => altered.map(|_| true),
    }
}

pub(super) fn gap(name: &str) -> SqlError {
    let why = format!("replication slot \"{name}\" cannot continue without a gap");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, why).hint(
        "The slot was lost, for example in a failover, a move or a restore. \
         Reset the consumer's position, and take a new snapshot with another name for the slot.",
    )
}

async fn inspect(shards: &Shards, primary: &Target, incarnation: u64, request: &Request<'_>) -> Result<Slot> {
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
        incarnation,
        history: format!("{system}-{timeline}"),
        earlier: slots::earlier_histories(&system, &history_file),
        end: end.parse().map_err(|_| unreadable())?,
        exists,
        is_active: active == "t",
        is_temporary: temporary == "t",
        is_failover: failover == "true",
        is_copy: synced == "true",
        confirmed: confirmed.parse().map_err(|_| unreadable())?,
    })
}
