//! Lets a client wait until the extensions of the spec are back, after it has dropped them.
//!
//! A tool that has emptied a database runs its migrations at once, and these need the extensions on all shards. Only the
//! managers create them. The router asks them to look now, and waits for that.

use std::time::Duration;

use futures::future::join_all;
use quartet_archive::superuser::{EXTENSIONS_CHANNEL, NOW_US};

use crate::session::context::Context;
use crate::shards::connection::Result;
use crate::shards::{RETRY_INTERVAL, Shards};

const WAIT_MAX: Duration = Duration::from_secs(30);

/// Outside of a transaction, because the managers see only what has committed. For the same reason, it cannot fail.
pub(super) async fn wait(context: &Context) {
    let shards = &context.router.shards;
    let checks = join_all((0..shards.count()).map(|shard| check(shards, shard)).collect::<Vec<_>>());
    let checks = tokio::select! {
        checks = tokio::time::timeout(WAIT_MAX, checks) => checks,
        _ = context.handle.interrupts.raised() => return,
    };

    let Ok(checks) = checks else {
        tracing::warn!(database = %context.database, "timed out waiting for dropped extensions");
        return;
    };
    if checks.iter().any(|has_checked| !matches!(has_checked, Ok(false))) {
        context.router.catalogs.announce_change(&context.database).await;
    }
}

/// Returns when the shard's manager has made a check that began after this call. False if it makes none: the spec has
/// no extensions, or the manager is of an earlier version.
async fn check(shards: &Shards, shard: u16) -> Result<bool> {
    let ask = format!("SET LOCAL synchronous_commit = off; NOTIFY {EXTENSIONS_CHANNEL}; SELECT {NOW_US}");
    let asked_us: Option<i64> = shards.admin("postgres", shard).await?.value(&ask).await?.parse().ok();

    let last_check = format!(
        "SELECT split_part(application_name, ' ', 2) FROM pg_stat_activity \
         WHERE usename = current_user AND starts_with(application_name, '{EXTENSIONS_CHANNEL} ')"
    );
    loop {
        // The connection is free for others in between.
        let began_us: Option<i64> =
            shards.admin("postgres", shard).await?.value(&last_check).await?.parse().ok();
        if began_us.is_none() || began_us >= asked_us {
            return Ok(began_us.is_some());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
