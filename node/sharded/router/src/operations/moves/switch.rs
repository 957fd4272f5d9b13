//! Fences the old shards, switches, and opens the new ones.
//!
//! The fence is a connection limit of 0. It is removed only on proof that there was no switch and can be none.

use std::time::{Duration, Instant};

use futures::future::{join_all, try_join, try_join_all};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::moves::{DISMISS, IS_OPEN, OPEN};
use quartet_client::moves::{Phase, shard_id};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::database::Database;
use super::run::{Run, Stop, all_return, number, on_all, typed_row, until_none};
use super::schema::GLOBALS;
use crate::shards::connection::{QueryError, ServerConnection};

/// The statements that remove the fence. A database that is being created stays closed.
const UNFENCE: &str = "SELECT format('ALTER DATABASE %I CONNECTION LIMIT -1', datname) FROM pg_database \
    WHERE datconnlimit = 0 AND datname !~ ' ' AND NOT EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS setting \
    WHERE setdatabase = pg_database.oid AND setting ~ '^quartet[.]new=')";

/// Queries that return no row when all clients have ended. They are in the order of a client's steps: it logs in, it works, and it leaves a prepared transaction.
const END_CLIENTS: [&str; 3] = [
    "SELECT FROM pg_locks JOIN pg_database ON oid = objid WHERE classid = 'pg_database'::regclass AND datname = current_database()",
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND usename <> current_user \
     AND NOT (backend_type = 'walsender' AND usename ~ '^quartet move ') AND usename !~ '^quartet move reader '",
    "SELECT FROM pg_prepared_xacts WHERE database = current_database()",
];

/// For each sequence, a query that returns the statement that copies its value.
const SEQUENCES: &str = "SELECT format('SELECT format(''SELECT setval(%%L, %%L, %%L)'', %L, last_value, is_called) FROM %1$s', \
    oid::regclass) FROM pg_class WHERE relkind = 'S' AND relpersistence <> 't' AND relnamespace <> 'quartet'::regnamespace";

const APPLY_DELAY: &str = "SELECT setting FROM pg_settings WHERE name = 'recovery_min_apply_delay'";
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(400);

enum Fence {
    Gone,
    /// The new shards have recorded a switch.
    Stays,
}

/// How far a replica must be with the WAL.
#[derive(Clone, Copy)]
enum Reached {
    Flushed,
    Replayed,
}

/// How far the replicas that stream are.
#[derive(Deserialize)]
struct Replicas {
    count: usize,
    arrived: usize,
    /// A value that changes while a replica that has not arrived advances.
    positions: Option<String>,
}

impl Run<'_> {
    /// Returns when the topology has recorded the switch.
    pub(super) async fn switch(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let mut servers = self.connect_all(&self.new, "postgres").await?;
        let mut first = self.connect(&self.old, "postgres", 0).await?;

        // A replica with a delay must not show tables that are half copied.
        self.set_message("Waiting for the new replicas.".into());
        self.until_replicated(&mut servers, Reached::Replayed).await?;

        let generation = self.new.shards.generation;
        let max_pause = self.mover.max_pause();
        let too_slow = format!(
            "The switch took longer than spec.moves.maxPause ({max_pause:?}). If this repeats, increase it."
        );
        let earlier = self.mover.slow_switch.borrow().filter(|(slow, _)| *slow == generation);
        if let Some((_, since)) = earlier {
            self.wait_or_give_up(since, too_slow.clone())?;
            sleep(2 * max_pause).await;
        }

        let mut copiers = try_join_all(databases.iter_mut().map(|database| self.copier(database))).await?;
        let began = self.hold(databases).await?;
        let last_steps = async {
            try_join_all(databases.iter_mut().map(fence)).await?;
            if super::database::names(&mut first).await?.len() != databases.len() {
                return Err(changed());
            }
            try_join_all(
                copiers.iter_mut().zip(&*databases).map(|(copier, database)| copier.copy(&database.unlogged)),
            )
            .await?;
            while !super::catch_up::flush(databases, max_pause).await? {}
            Ok(self.until_replicated(&mut servers, Reached::Flushed).await?)
        };
        timeout(max_pause.saturating_sub(began.elapsed()), last_steps).await.map_err(|_| {
            self.mover.slow_switch.send_replace(earlier.or(Some((generation, began))));
            Stop::Interrupted(too_slow)
        })??;

        self.enter(Phase::Switched, String::new()).await?;
        // Clients are waiting, so this uses the connections that are open.
        self.open(&mut servers).await.map_err(|_| Stop::Interrupted("Waiting for the new shards.".into()))?;
        tracing::info!(took_ms = began.elapsed().as_millis(), "switched to the new shards");
        Ok(())
    }

    /// Opens the new shards after the switch, and removes what the move has added to them.
    pub(super) async fn finish(&self) -> Result<(), Stop> {
        let mut servers = self.connect_all(&self.new, "postgres").await?;
        self.open(&mut servers).await?;
        for server in &mut servers {
            self.unsubscribe(server).await?;
            super::bulk::reset(server).await?;
        }

        self.lift_freeze(&self.new, &mut servers).await?;
        for server in &mut servers {
            self.thaw(&self.new, server).await?;
            server.query(DISMISS).await?;
            replicated(server).await?;
        }
        self.enter(Phase::Done, String::new()).await
    }

    /// The new shards record the switch before they serve, because the routers may lose their volumes.
    async fn open(&self, servers: &mut [ServerConnection]) -> Result<(), Stop> {
        on_all(servers, OPEN).await?;
        try_join_all(servers.iter_mut().map(replicated)).await?;
        self.enter(Phase::Finishing, String::new()).await
    }

    /// Lets clients use the old shards again, unless the new ones show that there was a switch.
    pub(super) async fn reopen(&self) -> Result<(), Stop> {
        let unfence = |shard| async move {
            let mut server = self.connect(&self.old, "postgres", shard).await?;
            let statements = server.query(UNFENCE).await?.concat();
            if statements.is_empty() {
                return Ok(Fence::Gone);
            }

            // In any other phase, the topology does not know of this fence.
            let is_known = self.renew().await?.progress.phase == Phase::Switching;
            if !is_known
                && !all_return(&mut self.connect_all(&self.new, "postgres").await?, IS_OPEN, false).await?
            {
                return Ok(Fence::Stays);
            }

            server.query(&statements.join(";")).await?;
            replicated(&mut server).await?;
            Ok::<_, Stop>(Fence::Gone)
        };

        let outcomes = join_all((0..self.old.shards.count()).map(unfence)).await;
        if outcomes.iter().any(|outcome| matches!(outcome, Ok(Fence::Stays))) {
            self.publish(|step| step.was_switched = true).await?;
            return self.enter(Phase::Switched, String::new()).await;
        }

        self.publish(|step| step.held = false).await?;
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
    }

    /// The number of replicas that a new shard should have.
    pub(super) fn replicas(&self, shard: u16) -> usize {
        let seen = self.mover.seen.borrow();
        let known = seen.overview.shards.get(&shard_id(self.new.shards.generation, shard));
        let last_heard =
            known.into_iter().flat_map(|shard| &shard.instances).min_by_key(|instance| instance.heard_ms_ago);
        last_heard.map_or(0, |instance| instance.report.instances.saturating_sub(1) as usize)
    }

    async fn until_replicated(
        &self,
        servers: &mut [ServerConnection],
        reached: Reached,
    ) -> Result<(), QueryError> {
        let waits = servers.iter_mut().map(|server| {
            let count = self.replicas(server.target.shard);
            wait_for_replicas(server, reached, count, || self.clock.note_work())
        });
        try_join_all(waits).await.map(drop)
    }
}

fn changed() -> Stop {
    Stop::Blocked("A role, a database or a large object has changed. Starting again.".into(), Duration::ZERO)
}

/// Afterwards the database cannot change, and the new shards have its sequences and the rows of its extensions.
async fn fence(Database { name, old, new, .. }: &mut Database) -> Result<(), Stop> {
    on_all(old, &format!("ALTER DATABASE {} CONNECTION LIMIT 0", escape_identifier(name))).await?;
    for sql in END_CLIENTS {
        try_join_all(old.iter_mut().map(|old| until_none(old, sql))).await?;
    }

    let is_same = format!(
        "SELECT (shard > 0 OR globals = ({GLOBALS})) AND NOT EXISTS (SELECT FROM pg_largeobject_metadata) FROM quartet.move_marks"
    );
    if !all_return(old, &is_same, true).await? {
        return Err(changed());
    }

    super::extensions::copy(&mut old[0], new).await?;
    let read = old[0].query(SEQUENCES).await?.concat().join(";");
    let copy = old[0].query(&read).await?.concat().join(";");
    try_join(on_all(new, &copy), try_join_all(old.iter_mut().map(replicated))).await?;
    Ok(())
}

/// Waits until all commits so far are on the disks of the server, and of all replicas that stream.
pub(super) async fn replicated(server: &mut ServerConnection) -> Result<(), QueryError> {
    wait_for_replicas(server, Reached::Flushed, 0, || {}).await
}

/// Waits until all replicas that stream have reached the commits so far, and they are at least `count`.
async fn wait_for_replicas(
    server: &mut ServerConnection,
    reached: Reached,
    count: usize,
    on_progress: impl Fn(),
) -> Result<(), QueryError> {
    // Subscriptions commit without waiting for the disk.
    server
        .query("SET LOCAL synchronous_commit = local; SELECT pg_logical_emit_message(true, 'quartet', '')")
        .await?;
    let end = escape_literal(&server.value("SELECT pg_current_wal_flush_lsn()").await?);

    let (column, delay_ms) = match reached {
        Reached::Flushed => ("flush_lsn", 0),
        Reached::Replayed => ("replay_lsn", number(&server.value(APPLY_DELAY).await?)?),
    };
    let state = format!(
        "SELECT count(*), count(*) FILTER (WHERE {column} >= {end}) AS arrived, \
         sum({column} - '0/0') FILTER (WHERE {column} < {end})::text AS positions \
         FROM pg_stat_replication WHERE application_name ~ '^quartet_[0-9]' AND state = 'streaming'"
    );

    let began = Instant::now();
    let mut positions = None;
    loop {
        let replicas: Replicas = typed_row(server, &state).await?;
        if replicas.arrived >= replicas.count.max(count) {
            return Ok(());
        }

        if replicas.positions != positions || began.elapsed() < Duration::from_millis(delay_ms) {
            on_progress();
        }
        positions = replicas.positions;
        sleep((began.elapsed() / 8).min(POLL_INTERVAL_MAX)).await;
    }
}
