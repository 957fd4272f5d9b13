//! Finds clients that send nothing, while other clients wait for their locks or their places in the pool.
//!
//! Only the router can tell: on one shard, a session also looks idle while it works on another. A session that runs a
//! statement is never reported, however long that takes, because a migration looks the same.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_findings::{Finding, FindingKind};

use crate::control::interrupts::{CancelKey, Handle, Sessions};
use crate::shards::Shards;
use crate::shards::findings::Reporter;
use crate::shards::pool::Pool;

const INTERVAL: Duration = Duration::from_secs(3);
const IDLE_FOR: Duration = Duration::from_secs(40);
/// How long a wait for the pool counts after it has timed out.
const TIMEOUT_COUNTS_FOR: Duration = Duration::from_secs(75);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The processes for which clients wait. Applications wait for advisory locks on purpose, for example to elect a leader.
const BLOCKERS: &str = "SELECT DISTINCT unnest(pg_blocking_pids(pid)), datname FROM pg_stat_activity \
    WHERE wait_event_type = 'Lock' AND wait_event <> 'advisory' AND backend_type = 'client backend' AND usename <> current_user";

/// Runs as long as the router.
pub(crate) async fn watch(shards: &Shards, sessions: &Sessions, pool: &Pool, reporter: &Reporter) {
    let mut timeouts = pool.timeouts();
    let mut last_timeout: Option<Instant> = None;
    // It is reported until it goes on or ends, also if those who wait for it give up.
    let mut blocker: Option<(CancelKey, Finding)> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let idle = sessions.idle_for(IDLE_FOR);

        let earlier_timeouts = std::mem::replace(&mut timeouts, pool.timeouts());
        if timeouts != earlier_timeouts {
            last_timeout = Some(Instant::now());
        }
        let is_refusing = last_timeout.is_some_and(|at| at.elapsed() < TIMEOUT_COUNTS_FOR);
        let is_held = is_refusing && 2 * idle.len() >= pool.size();
        reporter.findings().set("pool", is_held.then(|| pool_held(pool.size())));

        blocker.take_if(|(known, _)| !idle.iter().any(|session| session.key == *known));
        if blocker.is_none() {
            blocker = find_blocker(shards, &idle).await;
        }
        reporter.findings().set("locks", blocker.as_ref().map(|(_, finding)| finding.clone()));
    }
}

/// Asks only the shards on which one of these sessions has a connection.
async fn find_blocker(shards: &Shards, idle: &[Arc<Handle>]) -> Option<(CancelKey, Finding)> {
    let on_shard = async |shard: u16| {
        idle.iter().find(|session| session.activity().backends.iter().any(|(own, _)| *own == shard))?;
        let target = shards.topology.primary(shard)?;
        let rows = async { shards.at("postgres", &target).await?.query(BLOCKERS).await };
        let rows = tokio::time::timeout(QUERY_TIMEOUT, rows).await.ok()?.ok()?;

        rows.iter().find_map(|row| {
            let [process, database] = &row[..] else { return None };
            let process = (shard, process.parse().ok()?);
            let session = idle.iter().find(|session| session.activity().backends.contains(&process))?;
            Some((session.key, lock_held(shard, database, &session.user)))
        })
    };
    futures::future::join_all((0..shards.count()).map(on_shard)).await.into_iter().flatten().next()
}

fn pool_held(size: usize) -> Finding {
    let cause = format!(
        "idle sessions hold half or more of the {size} places in its pool, and other clients get none"
    );
    Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(
        "End the idle sessions that quartet.activity shows, and set spec.parameters.idle_in_transaction_session_timeout \
         against forgotten transactions. spec.parameters.max_connections raises the limit.",
    )
}

fn lock_held(shard: u16, database: &str, user: &str) -> Finding {
    let cause = format!(
        "statements in the database {database} on shard {shard} wait for a lock that an idle transaction of the user {user} holds"
    );
    Finding::new(FindingKind::RequestsFailing, cause).with_remedy(
        "End that session, which quartet.activity shows in blocked_by, and set \
         spec.parameters.idle_in_transaction_session_timeout against forgotten transactions.",
    )
}
