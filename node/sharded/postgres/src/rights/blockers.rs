//! Ends users' sessions that hold up Quartet with its own locks. PostgreSQL has no privilege that prevents those.

use std::time::Duration;

use quartet_archive::superuser::LOCK_KEY;

use super::connect;
use crate::sql::{Local, SqlError};

/// About this long, a user who cannot write can hold up the commits of others.
const INTERVAL: Duration = Duration::from_millis(250);

/// The databases in which a session has waited for a while, for a user who is no owner there.
const WITH_WAITS: &str = "WITH blockers AS MATERIALIZED (\
    SELECT unnest(pg_blocking_pids(pid)) AS pid FROM pg_locks WHERE waitstart < now() - interval '100 ms') \
    SELECT DISTINCT datname::text FROM blockers JOIN pg_stat_activity USING (pid) \
    WHERE NOT has_database_privilege(usesysid, datid, 'CREATE')";
/// Routers only try some of their advisory locks, so nobody would wait.
const END_HOLDERS_OF_KEYS: &str = "WITH holders AS MATERIALIZED (\
    SELECT DISTINCT pid, usename, datname FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE locktype = 'advisory' AND classid = $1 AND objsubid = 2 AND usename <> current_user) \
    SELECT usename::text, datname::text FROM holders WHERE pg_terminate_backend(pid)";

/// Runs on a primary.
pub(crate) async fn end_blockers(local: Local) -> Result<(), SqlError> {
    let server = local.connect("postgres").await?;
    let end_holders = server.prepare(END_HOLDERS_OF_KEYS).await?;
    let with_waits = server.prepare(WITH_WAITS).await?;
    loop {
        tokio::time::sleep(INTERVAL).await;
        for ended in server.query(&end_holders, &[&LOCK_KEY]).await? {
            report(ended.try_get(0)?, ended.try_get(1)?);
        }

        for row in server.query(&with_waits, &[]).await? {
            // Only the database itself knows which tables are ours.
            let database: &str = row.try_get(0)?;
            for ended in connect(&local, database).await?.query(include_str!("blockers.sql"), &[]).await? {
                report(ended.try_get(0)?, database);
            }
        }
    }
}

fn report(user: &str, database: &str) {
    tracing::warn!(user, database, "ended a session that held a lock of Quartet");
}
