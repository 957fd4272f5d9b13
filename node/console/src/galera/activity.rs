//! Reads the sizes of tables and the running queries of one member.
//!
//! Both need the privilege PROCESS, which members of an earlier release do not grant.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::failure;
use crate::api::Failure;
use crate::statistics::{QUERY_CHARS, ROWS, RunningQuery, TableSize};

/// MariaDB's error for a missing privilege.
const ACCESS_DENIED: u16 = 1227;
/// A file is named `DATABASE/TABLE#P#PARTITION`, in the character set `filename`, where `@002e` is a dot. The full-text
/// indexes of a database are added up as `FTS`.
const SIZES: &str = "SELECT COALESCE(CONVERT(CONVERT(BINARY file USING filename) USING utf8mb4), file), bytes FROM ( \
    SELECT REPLACE(REGEXP_REPLACE(name, '(?-i)#.*|(?<=/FTS)_[0-9a-f]{16}_.*', ''), '/', '@002e') AS file, \
    CAST(SUM(file_size) AS UNSIGNED) AS bytes FROM information_schema.innodb_sys_tablespaces \
    WHERE name RLIKE '^(?!mysql/|quartet/).*/[^#]' GROUP BY BINARY file) AS files";

/// Without the privilege, the list of processes would be empty without an error. So the sizes are read first.
pub(super) async fn read(
    conn: &mut Conn,
    member: &str,
) -> Result<(Vec<TableSize>, Vec<RunningQuery>), Failure> {
    let sizes = conn.query_map(SIZES, |(table, bytes)| TableSize { table, shard: None, bytes }).await;
    let sizes = sizes.map_err(|error| match error {
        mysql_async::Error::Server(error) if error.code == ACCESS_DENIED => {
            Failure::Unavailable("The console lacks the privilege PROCESS. Update the members' image.".into())
        }
        other => failure(other),
    })?;
    let select = format!(
        "SELECT CAST(id AS CHAR), user, COALESCE(state, ''), GREATEST(time, 0), LEFT(info, {QUERY_CHARS}) \
         FROM information_schema.processlist WHERE info IS NOT NULL \
         AND user NOT IN ('root', 'mysql', 'system user', 'quartet-console') ORDER BY time DESC LIMIT {ROWS}"
    );
    let query = |(id, user, state, seconds, text): (_, _, _, _, Vec<u8>)| {
        let text = String::from_utf8_lossy(&text).into_owned();
        RunningQuery { server: member.to_owned(), id, user, state, seconds, text }
    };
    Ok((sizes, conn.query_map(select, query).await.map_err(failure)?))
}
