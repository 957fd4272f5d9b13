//! Keeps the results of queries on a replication connection from getting ahead of the replicas.
//!
//! PostgreSQL holds back only the stream. But a subscription also reads the list of published tables and their first copy,
//! and would keep what a failover then loses.

use std::time::Duration;

use crate::shards::Shards;
use crate::shards::connection::Result;
use crate::shards::topology::Target;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Returns when the replicas that streams wait for have all WAL that the primary has now. Without `keepChangeStreams`,
/// there are none.
pub(super) async fn until_caught_up(shards: &Shards, primary: &Target) -> Result<()> {
    if shards.topology.shard(primary.shard, |known| known.streams.is_none()) {
        return Ok(());
    }

    let value = async |sql: &str| shards.at("postgres", primary).await?.value(sql).await;
    let flushed = value("SELECT pg_current_wal_flush_lsn()").await?;
    // Each poll reads the setting again, because a replica leaves it when it can no longer be elected.
    let count_behind = format!(
        "SELECT count(*) FROM string_to_table(current_setting('synchronized_standby_slots'), ',') AS feed \
         WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = feed AND restart_lsn >= '{flushed}')"
    );

    let mut interval = POLL_INTERVAL_MIN;
    while value(&count_behind).await? != "0" {
        if !shards.topology.confirm(primary).await {
            return Err(super::primary_replaced().into());
        }
        tokio::time::sleep(interval).await;
        interval = POLL_INTERVAL_MAX.min(2 * interval);
    }
    Ok(())
}
