//! Steps that wait for clients: how long they may pause them, which sessions they wait for, and when they give up.

use std::time::{Duration, Instant};

use super::Mover;
use super::run::{Run, Stop};
use crate::shards::connection::{QueryError, ServerConnection};

const MAX_PAUSE: Duration = Duration::from_secs(5);

/// Selects the sessions that keep a replication slot from being created.
pub(super) const BLOCKS_SLOT: &str =
    "pid IN (SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE backend_type = 'walsender')";

impl Mover {
    /// `moves.maxPause`.
    pub(super) fn max_pause(&self) -> Duration {
        self.requests.borrow().moves.max_pause_ms.map_or(MAX_PAUSE, Duration::from_millis)
    }
}

impl Run<'_> {
    /// The part of a pause in which open transactions must end. The rest is for the step itself.
    pub(super) fn drain_max(&self) -> Duration {
        self.mover.max_pause() * 4 / 5
    }

    /// Reports why attempts have failed `since` the first. They may look like progress, so this has a limit of its own.
    pub(super) fn wait_or_give_up(&self, since: Instant, why: String) -> Result<(), Stop> {
        if since.elapsed() > self.mover.give_up_after() {
            return Err(Stop::Failed(self.mover.gave_up(self.phase(), &why)));
        }
        self.set_message(why);
        Ok(())
    }

    /// The message for transactions that no pause is long enough for.
    pub(super) fn too_long(&self, sessions: &str) -> String {
        format!(
            "Waiting for transactions that are too long for spec.moves.maxPause ({:?}): {sessions}. End them, or increase it.",
            self.mover.max_pause()
        )
    }
}

/// Names some clients whose transactions have been open for this long. `condition` is for `pg_stat_activity`.
pub(super) async fn open_transactions(
    servers: &mut [ServerConnection],
    age: Duration,
    condition: &str,
) -> Result<Option<String>, QueryError> {
    let sql = format!(
        "(SELECT format('user %s (%s)', usename, concat_ws(', ', nullif(application_name, ''), 'process ' || pid)) \
         FROM pg_stat_activity WHERE backend_type = 'client backend' AND usename <> current_user \
         AND xact_start < now() - interval '{0} ms' AND {condition} ORDER BY xact_start LIMIT 5) \
         UNION ALL SELECT DISTINCT 'a commit' FROM pg_prepared_xacts, (SELECT 0 AS pid) AS prepared_process \
         WHERE prepared < now() - interval '{0} ms' AND {condition}",
        age.as_millis()
    );
    for server in servers {
        let found = server.query(&sql).await?.concat();
        if !found.is_empty() {
            return Ok(Some(format!("{} on shard {}", found.join(", "), server.target.shard)));
        }
    }
    Ok(None)
}
