//! Reads the server's counters, settings and sessions. No statement here opens a table or waits for replication.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, from_row_opt};

use crate::server::kept::KeptConnection;
use crate::server::sql::{LATE, SqlError, within};

/// The user's `wait_timeout` may be shorter than the pause between two samples.
const KEEP_OPEN: &str = "SET SESSION wait_timeout = 600";
const VALUES: [&str; 2] = [
    "SHOW GLOBAL STATUS WHERE Variable_name IN \
     ('Threads_connected', 'Prepared_stmt_count', 'Handler_write', 'Handler_update', 'Handler_delete', \
     'Innodb_row_lock_current_waits')",
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
     ('max_connections', 'max_prepared_stmt_count', 'read_only', 'tx_read_only', 'wsrep_reject_queries')",
];
/// The texts of statements stay in the server. A comment or `SET STATEMENT` may precede the first word of DDL.
const SESSIONS: &str = r"SELECT ID, USER, COMMAND, TIME, IFNULL(STATE, ''), DB, QUERY_ID,
    IFNULL(LEFT(INFO, 4000) RLIKE '(?i)\\b(ALTER|ANALYZE|CREATE|DROP|OPTIMIZE|RENAME|REPAIR|TRUNCATE)\\b', 0)
    FROM information_schema.PROCESSLIST WHERE ID <> CONNECTION_ID()";
/// Only the waits for a transaction that waits for no row itself. A young one is left out, so a hot row costs little.
const ROW_WAITS: &str = "SET STATEMENT time_zone = 'SYSTEM' FOR \
    SELECT DISTINCT waiter.trx_mysql_thread_id, holder.trx_mysql_thread_id, CAST(holder.trx_started AS CHAR) \
    FROM information_schema.INNODB_TRX holder \
    STRAIGHT_JOIN information_schema.INNODB_LOCK_WAITS ON blocking_trx_id = holder.trx_id \
    STRAIGHT_JOIN information_schema.INNODB_TRX waiter ON waiter.trx_id = requesting_trx_id \
    WHERE holder.trx_state <> 'LOCK WAIT' AND holder.trx_lock_structs > 0 \
    AND holder.trx_started < NOW() - INTERVAL 2 SECOND AND waiter.trx_state = 'LOCK WAIT'";
const TABLES_IN_USE: &str = "SHOW OPEN TABLES WHERE In_use > 0 AND `Database` NOT IN ('mysql', 'quartet')";

/// The user of the server's own threads.
pub(super) const SYSTEM_USER: &str = "system user";

#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Status variables and settings, by the server's names.
    pub(super) values: BTreeMap<String, String>,
    pub(super) sessions: Vec<ServerSession>,
    /// The databases of the tables that are locked or in use. Read only while a session waits for a lock.
    pub(super) databases_in_use: BTreeSet<String>,
    pub(super) row_waits: Vec<RowWait>,
}

/// A session that waits for a row, and the session whose transaction has locked it.
#[derive(Debug)]
pub(super) struct RowWait {
    pub(super) waiter: u64,
    pub(super) holder: u64,
    /// Tells the holder's transactions apart. InnoDB gives no ID to one that has only shared locks.
    pub(super) holder_began: String,
}

/// A row of the process list.
#[derive(Clone, Debug, Default)]
pub(super) struct ServerSession {
    pub(super) id: u64,
    pub(super) user: String,
    pub(super) command: String,
    /// Since its statement began, or since its last one ended.
    pub(super) seconds: i64,
    pub(super) state: String,
    pub(super) database: Option<String>,
    /// Differs for each statement of the server.
    pub(super) statement: u64,
    /// Its statement has a word of DDL.
    pub(super) may_be_ddl: bool,
}

impl Sample {
    pub(super) async fn read(kept: &mut KeptConnection) -> Result<Self, SqlError> {
        let mut connection = kept.take().await?;
        let sample = within(LATE, Self::query(&mut connection)).await?;
        kept.put_back(connection);
        Ok(sample)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.values.get(name)?.parse().ok()
    }

    async fn query(connection: &mut Conn) -> mysql_async::Result<Self> {
        let mut sample = Self::default();
        connection.query_drop(KEEP_OPEN).await?;
        for query in VALUES {
            sample.values.extend(connection.query::<(String, String), _>(query).await?);
        }

        for row in connection.query::<Row, _>(SESSIONS).await? {
            if let Ok((id, user, command, seconds, state, database, statement, may_be_ddl)) =
                from_row_opt(row)
            {
                sample.sessions.push(ServerSession {
                    id,
                    user,
                    command,
                    seconds,
                    state,
                    database,
                    statement,
                    may_be_ddl,
                });
            }
        }

        if sample.number("Innodb_row_lock_current_waits") != Some(0) {
            for row in connection.query::<Row, _>(ROW_WAITS).await? {
                if let Ok((waiter, holder, holder_began)) = from_row_opt(row) {
                    sample.row_waits.push(RowWait { waiter, holder, holder_began });
                }
            }
        }

        if sample.sessions.iter().any(ServerSession::may_wait_for_lock) {
            let tables: Vec<Row> = connection.query(TABLES_IN_USE).await?;
            sample.databases_in_use =
                tables.iter().filter_map(|table| table.get_opt::<String, _>(0)?.ok()).collect();
        }
        Ok(sample)
    }
}

impl ServerSession {
    /// The threads of an import's replica have the same user.
    pub(super) fn is_applier(&self) -> bool {
        self.user == SYSTEM_USER && !self.command.starts_with("Slave")
    }

    /// Appliers and DDL abort most sessions whose locks they need. The first two states are those in which they wait
    /// for the others. A client's DDL also has the first one while it waits for its turn, or for the other members.
    pub(super) fn may_wait_for_lock(&self) -> bool {
        matches!(self.state.as_str(), "Waiting to execute in isolation" | "Waiting for TOI DDL")
            || (self.state.starts_with("Waiting for") && self.state.ends_with("lock"))
    }
}
