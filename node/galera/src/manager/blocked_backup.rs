//! Ends a backup or a full copy that has paused the server and then waits for a lock, which would stop the member's writes
//! for good.
//!
//! `BACKUP STAGE BLOCK_DDL` first pauses replication, and then waits for all sessions that hold a lock for DDL. But
//! `LOCK TABLES … WRITE`, `CREATE TABLE … SELECT` and `CREATE VIEW` take that lock before they replicate, and so wait for
//! the end of the pause. MariaDB does not see this deadlock, and a statement that waits for Galera cannot be killed.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::error::chain;
use crate::server::sql::{LATE, Sql, SqlError, disconnect, within};

/// Most pauses end before the first check. The second check must find the same statement.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const BLOCKED: &str = "SELECT ID, QUERY_ID FROM information_schema.PROCESSLIST \
    WHERE INFO LIKE 'BACKUP STAGE BLOCK%' AND STATE = 'Waiting for backup lock'";

#[derive(Default)]
pub(super) struct BlockedBackup {
    checking: Option<AbortHandle>,
}

impl BlockedBackup {
    /// Checks for as long as the server is paused.
    pub(super) fn watch(&mut self, is_paused: bool, sql: &Sql) {
        if let Some(checking) = self.checking.take_if(|checking| !is_paused || checking.is_finished()) {
            checking.abort();
        }
        if is_paused && self.checking.is_none() {
            let sql = sql.clone();
            let checking = tokio::spawn(async move {
                if let Err(error) = end_if_blocked(&sql).await {
                    tracing::warn!(error = chain(&error), "cannot check whether a backup waits for a lock");
                }
            });
            self.checking = Some(checking.abort_handle());
        }
    }
}

async fn end_if_blocked(sql: &Sql) -> Result<(), SqlError> {
    sleep(CHECK_INTERVAL).await;
    let Some(statement @ (session, _)) = find(sql).await? else { return Ok(()) };

    sleep(CHECK_INTERVAL).await;
    if find(sql).await? == Some(statement) {
        tracing::warn!(
            "ending a backup or full copy, because it blocks all writes while it waits for a session's lock"
        );
        sql.kill_connection(session).await?;
    }
    Ok(())
}

/// The IDs of the waiting session and of its statement.
async fn find(sql: &Sql) -> Result<Option<(u32, u64)>, SqlError> {
    let mut connection = sql.connect().await?;
    let found = within(LATE, connection.query_first(BLOCKED)).await;
    disconnect(connection).await;
    found
}
