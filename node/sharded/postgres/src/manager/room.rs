//! Keeps the volume from filling up, and PostgreSQL able to start if it or its shared memory does.

use std::time::{Duration, Instant};

use quartet_topology::message::Role;
use tokio::sync::watch;

use super::Manager;
use crate::inputs::Inputs;
use crate::reporter::Status;
use crate::space::Pressure;
use crate::sql::{Local, SqlError};
use crate::{reserve, shared_memory, wal};

const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// There can be 20,000 files of WAL to count.
const SPARE_INTERVAL: Duration = Duration::from_secs(10);

/// Spares short statements, such as those of a commit, and those that wait or free space.
const CANCEL: &str = r"
    SELECT pg_cancel_backend(pid) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND state = 'active' AND backend_xid IS NOT NULL
      AND query_start < now() - interval '200 ms'
      AND wait_event_type IS DISTINCT FROM 'Lock' AND wait_event IS DISTINCT FROM 'SyncRep'
      AND query !~* '^\s*(commit|prepare)\M|\m(delete\s+from|truncate|drop|vacuum)\s'";

/// The function of the extension `pg_freespacemap`, without an object that users would see.
const FREE_SPACE_FUNCTION: &str = "
    SET lock_timeout = '1s';
    CREATE FUNCTION pg_temp.free_space(regclass, bigint) RETURNS int2
    AS '$libdir/pg_freespacemap', 'pg_freespace' LANGUAGE C STRICT";

/// Samples up to 200 pages of the largest tables. The rest of a page that was filled with rows does not count.
const REUSABLE: &str = "
    SELECT coalesce(sum(free::int8 * step) FILTER (WHERE free >= 2048), 0)::int8
    FROM (SELECT oid, pg_relation_size(oid) / 8192 AS pages FROM pg_class
          WHERE relkind IN ('r', 't', 'm') AND relpersistence <> 't' AND relpages > 0
            AND oid NOT IN (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation > 0)
          ORDER BY relpages DESC LIMIT 200) AS tables,
         LATERAL (SELECT pages / 200 + 1 AS step) AS steps,
         LATERAL (SELECT pg_temp.free_space(oid, page) AS free FROM generate_series(0, pages - 1, step) AS page) AS sample
    WHERE pages >= 128";

/// The space of the volume that is free or has WAL.
#[derive(Default)]
pub(super) struct Spare {
    pub(super) bytes: u64,
    measured: Option<Instant>,
}

impl Manager {
    pub(super) async fn check_space(&mut self, status: &Status) {
        let leads = status.probe.role == Role::Primary;
        let before = self.parts.volume.space();
        if before.pressure() == Pressure::Exhausted {
            if self.server.is_none() {
                self.parts.volume.make_room(&self.parts.children).await;
            } else {
                // First, or a single statement would use the reserve, too.
                if leads {
                    let cancel = async {
                        Ok::<_, SqlError>(
                            self.parts.local.connect("postgres").await?.batch_execute(CANCEL).await?,
                        )
                    };
                    let _ = tokio::time::timeout(CANCEL_TIMEOUT, cancel).await;
                }
                reserve::release(self.parts.volume.root());
            }
        } else if before.can_reserve()
            && let Err(error) = reserve::create(self.parts.volume.root(), before.sizes().reserve)
        {
            tracing::warn!(%error, "cannot reserve space on the volume");
        }
        self.space = self.parts.volume.space();
        self.measure_spare();

        // A standby cannot measure its tables, so it relies on the primary as long as it can.
        let full = if leads {
            self.space.is_full(*self.jobs.reusable.borrow(), self.full)
        } else {
            self.space.pressure() == Pressure::Exhausted
        };
        match (self.full, full) {
            (false, true) => tracing::warn!(free_bytes = self.space.free, "the volume is nearly full"),
            (true, false) => tracing::info!(free_bytes = self.space.free, "the volume has room again"),
            _ => {}
        }
        self.full = full;
    }

    pub(super) fn clear_shared_memory(&self) {
        if let Some(folder) = self.parts.shared_memory.as_ref().filter(|_| self.server.is_none())
            && let Err(error) = shared_memory::clear(folder)
        {
            tracing::warn!(%error, path = %folder.display(), "cannot delete leftover shared memory");
        }
    }

    fn measure_spare(&mut self) {
        if self.spare.measured.is_some_and(|at| at.elapsed() < SPARE_INTERVAL) {
            return;
        }

        // After an error, the last value stays: a lower one would give up WAL that a replica needs.
        if let Ok(wal_bytes) = wal::size(&self.parts.volume.pgdata()) {
            self.spare = Spare { bytes: self.space.free + wal_bytes, measured: Some(Instant::now()) };
        }
    }
}

/// Measures the free space inside of tables, in bytes. Runs on a primary until an error occurs.
pub(super) async fn measure_tables(
    local: Local,
    inputs: Inputs,
    reusable: watch::Sender<u64>,
) -> Result<(), SqlError> {
    let mut sessions = Vec::new();
    for database in &inputs.settings.databases {
        let session = local.connect(&database.name).await?;
        session.batch_execute(FREE_SPACE_FUNCTION).await?;
        sessions.push(session);
    }
    loop {
        let mut sum = 0;
        for session in &sessions {
            sum += session.query_one(REUSABLE, &[]).await?.try_get::<_, i64>(0)?.cast_unsigned();
        }
        reusable.send_replace(sum);
        tokio::time::sleep(MEASURE_INTERVAL).await;
    }
}
