//! The server's ID, which must equal the one in its GTIDs.
//!
//! With `wsrep_gtid_mode`, a session gets the ID of the GTIDs at its first write, and the server's own again after a commit.
//! That ID is part of a temporary table's key. With two IDs, such tables would vanish in between, and statements would reach
//! the real tables that they hide. The ID follows from the history, and MariaDB accepts it only at a start.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use uuid::Uuid;

use super::config;
use super::sql::{Sql, SqlError, disconnect, within};

const TIMEOUT: Duration = Duration::from_mins(1);

/// `config`: the lines of my.cnf.
pub(crate) fn is_needed(config: &str) -> bool {
    config::is_on(config, "wsrep_gtid_mode")
}

pub(crate) fn argument(history: Uuid) -> String {
    format!("--server-id={}", of(history))
}

/// False if the group has begun another history while the server was starting.
pub(crate) async fn fits(sql: &Sql, history: Uuid) -> Result<bool, SqlError> {
    let mut connection = sql.connect().await?;
    let id = within(TIMEOUT, connection.query_first("SELECT @@GLOBAL.server_id")).await?;
    disconnect(connection).await;
    Ok(id == Some(of(history)))
}

/// As `prepare_gtid` in provider.c.
fn of(history: Uuid) -> u32 {
    let [first, second, third, fourth, ..] = history.into_bytes();
    u32::from_ne_bytes([first, second, third, fourth]) % i32::MAX.cast_unsigned() + 1
}
