//! Reads the sizes of tables and the running queries of one member.
//!
//! Both need the privilege PROCESS, which members of an earlier release do not grant.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{close, connect, failure};
use crate::api::Failure;
use crate::fleet::Galera;
use crate::statistics::{QUERY_CHARS, RunningQuery, TableSize};

/// MariaDB's error for a missing privilege.
const ACCESS_DENIED: u16 = 1227;
/// The users of the server, its manager and the console.
const OWN_USERS: [&str; 4] = ["root", "mysql", "system user", "quartet-console"];
/// A file is named `DATABASE/TABLE#P#PARTITION`, in the character set `filename`, where `@002e` is a dot. The full-text
/// indexes of a database are added up as `FTS`.
const SIZES: &str = "SELECT COALESCE(CONVERT(CONVERT(BINARY file USING filename) USING utf8mb4), file), bytes FROM ( \
    SELECT REPLACE(REGEXP_REPLACE(name, '(?-i)#.*|(?<=/FTS)_[0-9a-f]{16}_.*', ''), '/', '@002e') AS file, \
    CAST(SUM(file_size) AS UNSIGNED) AS bytes FROM information_schema.innodb_sys_tablespaces \
    WHERE name RLIKE '^(?!mysql/|quartet/).*/[^#]' GROUP BY BINARY file) AS files";
/// Each session that waits for a row, with the holders that wait for no row themselves.
const ROW_WAITS: &str = "SELECT DISTINCT waiter.trx_mysql_thread_id, holder.trx_mysql_thread_id \
    FROM information_schema.INNODB_TRX waiter \
    STRAIGHT_JOIN information_schema.INNODB_LOCK_WAITS ON requesting_trx_id = waiter.trx_id \
    STRAIGHT_JOIN information_schema.INNODB_TRX holder ON holder.trx_id = blocking_trx_id \
    WHERE waiter.trx_state = 'LOCK WAIT' AND holder.trx_state <> 'LOCK WAIT' AND holder.trx_lock_structs > 0 LIMIT 10000";

pub(super) async fn tables(galera: &Galera) -> Result<Vec<TableSize>, Failure> {
    let mut conn = connect(galera).await?;
    let sizes = conn.query_map(SIZES, |(table, bytes)| TableSize { table, shard: None, bytes }).await;
    close(conn);
    sizes.map_err(without_privilege)
}

/// The sessions that run a query or have a transaction.
pub(super) async fn sessions(conn: &mut Conn, member: &str) -> Result<Vec<RunningQuery>, Failure> {
    // Without the privilege, the list of processes would be empty without an error. So the waits are read first.
    let waits: Vec<(u64, u64)> = conn.query(ROW_WAITS).await.map_err(without_privilege)?;
    let select = format!(
        "SET STATEMENT time_zone = 'SYSTEM' FOR \
         SELECT id, user, IF(info IS NULL, 'idle in transaction', COALESCE(state, '')), GREATEST(time, 0), \
         GREATEST(TIMESTAMPDIFF(SECOND, trx_started, NOW()), 0), COALESCE(LEFT(info, {QUERY_CHARS}), '') \
         FROM information_schema.processlist LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = id \
         WHERE info IS NOT NULL OR trx_started IS NOT NULL"
    );
    let session = |(id, user, state, seconds, transaction_seconds, text): (u64, String, _, _, _, Vec<u8>)| {
        let holders = waits.iter().filter(|(waiter, _)| *waiter == id);
        RunningQuery {
            server: member.to_owned(),
            id: id.to_string(),
            is_work: !OWN_USERS.contains(&user.as_str()),
            user,
            state,
            seconds,
            transaction_seconds,
            blocked_by: holders.map(|(_, holder)| holder.to_string()).collect(),
            text: String::from_utf8_lossy(&text).into_owned(),
        }
    };
    conn.query_map(select, session).await.map_err(failure)
}

fn without_privilege(error: mysql_async::Error) -> Failure {
    match error {
        mysql_async::Error::Server(error) if error.code == ACCESS_DENIED => {
            Failure::Unavailable("The console lacks the privilege PROCESS. Update the members' image.".into())
        }
        other => failure(other),
    }
}
