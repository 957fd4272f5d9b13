//! Takes the relations that go around row security from `readOnly` and `readWrite`, after a commit of DDL.
//!
//! Each command does that in its own transaction (`levels.sql`). But it sees neither an open transaction, nor what was
//! committed after its snapshot. One may enable row security while the other creates a view, and both commit. The check
//! after the later commit sees both.

use std::time::Duration;

use tokio::time::timeout;

use crate::shards::Shards;

/// The client waits for the check, and a `REVOKE` may wait for another open transaction.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Where it fails, the shard's manager closes them in its next round. The commit cannot be taken back.
pub(crate) async fn close_detours(shards: &Shards, database: &str) {
    let primaries = (0..shards.count()).filter_map(|shard| shards.topology.primary(shard));
    let checks = primaries.map(async |primary| {
        let check =
            async { shards.at(database, &primary).await?.query("SELECT quartet.close_detours()").await };
        let error = match timeout(WAIT_MAX, check).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.describe(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(database, shard = primary.shard, %error, "cannot check row security after DDL");
    });
    futures::future::join_all(checks.collect::<Vec<_>>()).await;
}
