//! Makes the copy of a move faster: it fills several tables at once, and builds their secondary indexes afterwards.
//!
//! The indexes exist from the start, but are marked as not ready, so PostgreSQL neither fills nor uses them. That state is in
//! the catalog, where the next driver finds it.

use super::publications::KEYS;
use super::roles::RELATIONS;
use super::run::typed_rows;
use super::schema::Change;
use super::user_code::{self, Command};
use crate::shards::Shards;
use crate::shards::connection::{QueryError, ServerConnection};

const TABLES_AT_ONCE_MAX: usize = 4;
const SYNC_WORKERS: &str = "max_sync_workers_per_subscription";

/// Constraints need their indexes. A table without a key may need any, to find the rows that change.
///
/// The undo is for a driver of version 0.3.0, which switches without building them. `REINDEX` runs as the table's owner.
const POSTPONE: &str = "SELECT indexrelid::regclass AS subject, \
    format('UPDATE pg_index SET indisready = false, indisvalid = false WHERE indexrelid = %s', indexrelid) AS apply, \
    format('DO $$ BEGIN IF (SELECT NOT indisvalid FROM pg_index WHERE indexrelid = %1$s) THEN \
    EXECUTE ''REINDEX INDEX '' || %1$s::regclass; END IF; END $$', indexrelid) AS undo \
    FROM pg_index JOIN ({RELATIONS}) AS tables ON tables.oid = indrelid WHERE relkind = 'r' AND relpersistence = 'p' \
    AND indisvalid AND NOT indisunique AND NOT indisexclusion AND indrelid IN (SELECT indrelid FROM ({KEYS}) AS keys)";
const POSTPONED: &str = "SELECT owner, 'REINDEX INDEX ' || indexrelid::regclass AS sql \
    FROM pg_index JOIN ({RELATIONS}) AS tables ON tables.oid = indrelid WHERE NOT indisready AND relkind = 'r' ORDER BY indrelid";

/// The changes that keep the secondary indexes of a new shard empty.
pub(super) async fn postpone(new: &mut ServerConnection) -> Result<Vec<Change>, QueryError> {
    typed_rows(new, &POSTPONE.replace("{RELATIONS}", RELATIONS).replace("{KEYS}", KEYS)).await
}

/// Builds the indexes that are not ready. The subscription of a table waits meanwhile.
pub(super) async fn build(shards: &Shards, new: &mut ServerConnection) -> Result<(), QueryError> {
    let commands: Vec<Command> = typed_rows(new, &POSTPONED.replace("{RELATIONS}", RELATIONS)).await?;
    user_code::run_as_owners(shards, new, commands).await
}

/// `spare`: the streams that each subscription can have beside its own.
pub(super) async fn copy_tables_at_once(new: &mut ServerConnection, spare: usize) -> Result<(), QueryError> {
    configure(new, &format!("SET {SYNC_WORKERS} = {}", spare.clamp(1, TABLES_AT_ONCE_MAX))).await
}

/// Undoes [`copy_tables_at_once`].
pub(super) async fn reset(new: &mut ServerConnection) -> Result<(), QueryError> {
    configure(new, &format!("RESET {SYNC_WORKERS}")).await
}

async fn configure(server: &mut ServerConnection, change: &str) -> Result<(), QueryError> {
    server.query(&format!("ALTER SYSTEM {change}")).await?;
    server.query("SELECT pg_reload_conf()").await.map(drop)
}
