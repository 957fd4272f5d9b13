//! A manager's part in a move to new shards. A router does the rest.

use std::time::Duration;

use quartet_archive::moves::{DISMISS, DROP_SLOTS, IS_OPEN, THAW};
use quartet_client::moves::SHARD_IDS;

use crate::sql::{Local, Session, SqlError};

const INTERVAL: Duration = Duration::from_millis(500);

/// Whether the shard gets its first data from a move.
pub(crate) fn is_moved(shard: u32) -> bool {
    shard >= SHARD_IDS
}

/// Returns when no move may replace the shard's databases any more.
pub(crate) async fn until_open(local: &Local, shard: u32) {
    let mut session = None;
    while is_moved(shard) {
        let is_open = async {
            let open = local.reuse(session.take(), "postgres").await?;
            Ok::<bool, SqlError>(session.insert(open).query_one(IS_OPEN, &[]).await?.try_get(0)?)
        };
        if matches!(is_open.await, Ok(true)) {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Ends a move before its WAL fills the volume. PostgreSQL's own limit applies only at checkpoints, and decoding may need
/// as much space again. On a former primary, nobody would read the slots.
pub(crate) async fn limit_slots(session: &Session) -> Result<(), SqlError> {
    let sql = format!(
        "{DROP_SLOTS} AND CASE WHEN pg_is_in_recovery() THEN true \
         ELSE pg_current_wal_lsn() - restart_lsn > pg_size_bytes(current_setting('max_slot_wal_keep_size')) END"
    );
    // The second run drops the slots whose users the first has ended, before they return.
    for _ in 0..2 {
        if session.execute(&sql, &[]).await? == 0 {
            break;
        }
        tokio::time::sleep(INTERVAL / 10).await;
    }
    Ok(())
}

/// Removes what a move has left in data that was restored to a time during a move.
pub(crate) async fn thaw(local: &Local) -> Result<(), SqlError> {
    let list = "SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
    for row in local.connect("postgres").await?.query(list, &[]).await? {
        local.connect(row.try_get(0)?).await?.batch_execute(THAW).await?;
    }
    Ok(local.connect("postgres").await?.batch_execute(DISMISS).await?)
}
