//! Lets replicas and other consumers follow the binary log, on any member.
//!
//! `server/provider.c` gives a transaction the same GTID on all members. This module makes sure that a member refuses a
//! GTID from before its oldest log.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::galera::Privileges;

use crate::Options;
use crate::backup::archive::logs::{self, Stem};
use crate::server::sql::{Sql, SqlError, disconnect, kill_where, within};

/// The default of `binlog_expire_logs_seconds`.
pub(crate) const RETENTION: Duration = Duration::from_hours(7 * 24);
/// The interval of restore points if the log is not turned on for backups. Without a bucket, none are made.
pub(crate) const POINT_INTERVAL: Duration = Duration::from_secs(5);
/// DDL holds up all commits.
const TIMEOUT: Duration = Duration::from_mins(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn are_on(options: &Options) -> bool {
    options.server_config.contains(Privileges::REPLICATION_CONFIG)
}

/// None if this member writes no logs.
pub(crate) fn stem(options: &Options) -> Option<Stem> {
    options.restore_point_interval.map(|_| Stem(are_on(options).then_some(options.ordinal)))
}

/// Runs before a member serves. MariaDB takes a log that names no earlier GTID for the start of the history, and would
/// let a consumer skip silently to it. So new logs are replaced by one that names the GTID before it.
pub(crate) async fn mark_start(sql: &Sql, options: &Options) -> Result<(), SqlError> {
    let Some(stem) = stem(options).filter(|_| are_on(options)) else { return Ok(()) };
    let mut connection = sql.connect().await?;
    let marking = async {
        loop {
            match replace_new_logs(&mut connection, stem).await {
                Err(Error::Server(error)) => {
                    tracing::warn!(%error, "cannot prepare the binary log, retrying");
                }
                done => return done,
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    };
    within(TIMEOUT, marking).await?;
    disconnect(connection).await;
    Ok(())
}

pub(crate) async fn disconnect_consumers(sql: &Sql) -> Result<(), SqlError> {
    sql.execute(TIMEOUT, &kill_where("COMMAND = 'Binlog Dump'")).await
}

async fn replace_new_logs(connection: &mut Conn, stem: Stem) -> Result<(), Error> {
    let oldest = names(connection).await?.into_iter().next().unwrap_or_default();
    let start: Option<Option<String>> =
        connection.exec_first("SELECT BINLOG_GTID_POS(?, 4)", (&oldest,)).await?;
    let is_continued = logs::parse(&oldest).is_some_and(|(found, file)| found == stem && file > 1);
    if is_continued && start.flatten().is_some_and(|start| !start.is_empty()) {
        return Ok(());
    }
    connection.query_drop("DROP VIEW IF EXISTS quartet.nothing").await?;
    rotate(connection, "").await?;
    // Consumers would have to know all domains that the server has found in its data.
    let state = "SELECT @@gtid_binlog_pos, SUBSTRING_INDEX(@@last_gtid, '-', 1)";
    let (all, own): (String, String) = connection.query_first(state).await?.unwrap_or_default();
    for (domain, _) in all.split(',').filter_map(|gtid| gtid.split_once('-')).collect::<Vec<_>>() {
        if domain != own {
            rotate(connection, &format!("DELETE_DOMAIN_ID = ({domain})")).await?;
        }
    }
    Ok(())
}

/// Starts a new log, and removes all others. The server keeps them until InnoDB has flushed their transactions.
async fn rotate(connection: &mut Conn, option: &str) -> Result<(), Error> {
    connection.query_drop(format!("FLUSH LOCAL BINARY LOGS {option}")).await?;
    while let [_, .., newest] = names(connection).await?.as_slice() {
        tokio::time::sleep(POLL_INTERVAL).await;
        connection.query_drop(format!("PURGE BINARY LOGS TO '{newest}'")).await?;
    }
    Ok(())
}

async fn names(connection: &mut Conn) -> Result<Vec<String>, Error> {
    connection.query_map("SHOW BINARY LOGS", |(name, _): (String, u64)| name).await
}
