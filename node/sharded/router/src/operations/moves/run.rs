//! One epoch of a driver: its lease, its steps in the topology, and its connections.
//!
//! An earlier driver may only have been paused. So a connection is used only if the lease was valid after it got the name of
//! its epoch, and it first ends the connections of earlier epochs to its server.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use quartet_client::moves::{Generations, Phase, Progress, shard_id, shard_name};
use quartet_topology::client::TopologyError;
use quartet_topology::moves::{Claim, DRIVER_LEASE_MS, MoveCommand, Moves, Step};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::progress::Clock;
use super::{Generation, Mover};
use crate::schema::unprivileged::NAMES;
use crate::server::inputs::Inputs;
use crate::shards::RETRY_INTERVAL;
use crate::shards::connection::{QueryError, ServerConnection};

const LEASE: Duration = Duration::from_millis(DRIVER_LEASE_MS);
const RENEW_INTERVAL: Duration = Duration::from_millis(400);
/// A condition has at most 32 KiB.
const MESSAGE_BYTES_MAX: usize = 24_000;
/// The pause after an error of PostgreSQL that may come again. Each attempt stops DDL for a while.
const ERROR_PAUSE: Duration = Duration::from_mins(1);
pub(super) const SETTINGS: &str = "SET idle_in_transaction_session_timeout = 0; SET lock_timeout = 0; SET TimeZone = UTC; \
    SET bytea_output = hex; SET quote_all_identifiers = off";

/// Why the steps do not go on.
#[derive(Debug)]
pub(super) enum Stop {
    /// The next epoch continues.
    Interrupted(String),
    /// The old shards are released, and the move starts again after this time.
    Blocked(String, Duration),
    /// The old shards are released.
    Failed(String),
}

impl From<QueryError> for Stop {
    fn from(error: QueryError) -> Self {
        // Connections, conflicts, resources, locks, shutdowns, and a server that is no primary any more.
        let is_transient = ["08", "40", "53", "55P03", "55006", "57", "25006"]
            .iter()
            .any(|class| error.code().code().starts_with(class));
        let why = format!("PostgreSQL: {}.", error.describe());
        if is_transient { Self::Interrupted(why) } else { Self::error(why) }
    }
}

impl Stop {
    pub(super) fn error(why: String) -> Self {
        Self::Blocked(why, ERROR_PAUSE)
    }
}

pub(super) struct Run<'a> {
    pub(super) mover: &'a Mover,
    pub(super) clock: &'a Clock,
    pub(super) old: Generation,
    pub(super) new: Generation,
    pub(super) wanted: Generations,
    /// The state of the move when this epoch began.
    pub(super) found: Moves,
    lease: Mutex<Lease>,
}

struct Lease {
    /// Each renewal repeats it.
    step: Step,
    until: Instant,
}

impl<'a> Run<'a> {
    /// None if there is nothing to do, or another router does it.
    pub(super) async fn claim(mover: &'a Mover, clock: &'a Clock, after: u64) -> Option<Self> {
        let Inputs { settings, generations: wanted, access } = mover.inputs.borrow().clone();
        let known = mover.moves();
        if known.serving < wanted.generation {
            mover.client.drive(&access, &MoveCommand::Serves(wanted.generation)).await.ok();
            return None;
        }

        let next =
            wanted.next.as_ref().filter(|next| next.generation > known.generation || known.is_under_way())?;
        let router = mover.router.shared().id;
        let id = uuid::Uuid::new_v4().as_u64_pair().1;
        let claim = Claim { generation: next.generation, after: after.max(known.epoch), router, id };
        let until = Instant::now() + LEASE;
        let found = mover.client.drive(&access, &MoveCommand::Claim(claim)).await.ok()?;

        let step = Step { claim: id, progress: found.progress.clone(), held: found.held, ..Step::default() };
        let new = Generation::new(&mover.options, next.generation, next.settings(&settings).into());
        let old = Generation::new(&mover.options, wanted.generation, settings);
        let is_current = [wanted.generation, next.generation].contains(&found.serving);
        is_current.then(|| Self {
            mover,
            clock,
            old,
            new,
            wanted,
            found,
            lease: Mutex::new(Lease { step, until }),
        })
    }

    /// Returns when this epoch must end.
    pub(super) async fn keep(&self) {
        let views = async {
            let mut seen = self.mover.seen.subscribe();
            loop {
                let now = seen.borrow_and_update().clone();
                self.old.update(&now);
                self.new.update(&now);
                if seen.changed().await.is_err() {
                    return;
                }
            }
        };

        let lease = async {
            let mut was_broken = self.found.broken;
            while let Ok(moves) = self.renew().await {
                let has_just_broken = moves.broken && !was_broken;
                let phase = self.phase();
                if has_just_broken || ends_epoch(&self.wanted, &self.mover.inputs.borrow().generations, phase)
                {
                    return;
                }
                was_broken = moves.broken;
                sleep(RENEW_INTERVAL).await;
            }
        };

        tokio::select! {
            () = views => {}
            () = lease => {}
        }
    }

    fn lease(&self) -> MutexGuard<'_, Lease> {
        self.lease.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn phase(&self) -> Phase {
        self.lease().step.progress.phase
    }

    /// What the phase is waiting for.
    pub(super) fn message(&self) -> String {
        self.lease().step.progress.message.clone()
    }

    /// Changes the progress. The next renewal of the lease publishes it.
    pub(super) fn note(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.lease().step.progress);
    }

    pub(super) fn set_message(&self, message: String) {
        self.note(|progress| progress.message = shortened(message));
    }

    pub(super) async fn enter(&self, phase: Phase, message: String) -> Result<(), Stop> {
        if phase != self.phase() {
            tracing::info!(?phase, why = message, "moving to new shards");
        }

        // The phases before the copy are repeated after each interruption.
        if phase >= Phase::Copying || self.phase() == Phase::Blocked {
            self.clock.note_gain();
        } else {
            self.clock.note_work();
        }

        self.note(|progress| {
            // Bytes and lag belong to one copy.
            if phase <= Phase::Copying {
                *progress = Progress::default();
            }
            progress.phase = phase;
        });
        self.set_message(message);
        self.renew().await.map(drop)
    }

    /// Renews the lease. Returns what the topology knows now.
    pub(super) async fn renew(&self) -> Result<Moves, Stop> {
        self.publish(|_step| {}).await
    }

    /// After an error, the outcome is unknown, and only the next epoch may act.
    pub(super) async fn publish(&self, change: impl FnOnce(&mut Step)) -> Result<Moves, Stop> {
        change(&mut self.lease().step);
        loop {
            self.check_lease()?;
            self.lease().step.sequence += 1;
            let step = MoveCommand::Step(self.lease().step.clone());
            let until = Instant::now() + LEASE;

            let access = self.mover.inputs.borrow().access.clone();
            match self.mover.client.drive(&access, &step).await {
                Ok(moves) => {
                    let mut lease = self.lease();
                    lease.until = lease.until.max(until);
                    return Ok(moves);
                }
                Err(TopologyError::Refused { status: 409, message, .. }) => {
                    return Err(Stop::Interrupted(message));
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    fn check_lease(&self) -> Result<(), Stop> {
        let is_valid = Instant::now() < self.lease().until;
        is_valid.then_some(()).ok_or_else(|| Stop::Interrupted("The routers have no leader.".into()))
    }

    pub(super) fn application_name(&self) -> String {
        format!("quartet-move-{:020}", self.found.epoch)
    }

    pub(super) async fn connect(
        &self,
        side: &Generation,
        database: &str,
        shard: u16,
    ) -> Result<ServerConnection, Stop> {
        let absent = |error: QueryError| {
            Stop::Interrupted(format!("Waiting for {}: {}.", side.name(shard), error.describe()))
        };
        let mut instance = side.shards.admin(database, shard).await.map_err(absent)?.detach();
        let name = self.application_name();
        let settings = format!("SET application_name = '{name}'; {SETTINGS}; SET quartet.moving = on");
        instance.query(&settings).await?;
        self.check_lease()?;

        let end_earlier = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE (usename = current_user OR usename ~ {NAMES}) \
             AND application_name ~ '^quartet-move-' AND application_name < '{name}' COLLATE \"C\""
        );
        until_none(&mut instance, &end_earlier).await?;
        Ok(instance)
    }

    /// A connection to each primary, in the order of the shards.
    pub(super) async fn connect_all(
        &self,
        side: &Generation,
        database: &str,
    ) -> Result<Vec<ServerConnection>, Stop> {
        try_join_all((0..side.shards.count()).map(|shard| self.connect(side, database, shard))).await
    }
}

impl Generation {
    pub(super) fn name(&self, shard: u16) -> String {
        shard_name(shard_id(self.shards.generation, shard))
    }
}

/// Cuts a message to the size that a status can have.
pub(super) fn shortened(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES_MAX {
        message.replace_range(message.floor_char_boundary(MESSAGE_BYTES_MAX).., "…");
    }
    message
}

/// Repeats a statement until it returns no row.
pub(super) async fn until_none(instance: &mut ServerConnection, sql: &str) -> Result<(), QueryError> {
    let began = Instant::now();
    while !instance.query(sql).await?.is_empty() {
        sleep((began.elapsed() / 8).min(RENEW_INTERVAL)).await;
    }
    Ok(())
}

/// The first column of each last row.
pub(super) async fn on_all(instances: &mut [ServerConnection], sql: &str) -> Result<Vec<String>, QueryError> {
    try_join_all(instances.iter_mut().map(|instance| instance.value(sql))).await
}

/// The rows of a query with `N` columns.
pub(super) async fn rows<const N: usize>(
    instance: &mut ServerConnection,
    sql: &str,
) -> Result<Vec<[String; N]>, QueryError> {
    let wrong = |_| std::io::Error::other("a row has an unexpected number of columns").into();
    instance.query(sql).await?.into_iter().map(|row| row.try_into().map_err(wrong)).collect()
}

/// The rows of a query, by the names of its columns. In JSON, an `oid` is text and a `bigint` is a number.
pub(super) async fn typed_rows<T: DeserializeOwned>(
    instance: &mut ServerConnection,
    sql: &str,
) -> Result<Vec<T>, QueryError> {
    let found = instance.query(&as_json(sql)).await?.concat();
    found.iter().map(|row| from_json(row)).collect()
}

/// Like [`typed_rows`], for a query that returns one row.
pub(super) async fn typed_row<T: DeserializeOwned>(
    instance: &mut ServerConnection,
    sql: &str,
) -> Result<T, QueryError> {
    from_json(&instance.value(&as_json(sql)).await?)
}

pub(super) fn as_json(sql: &str) -> String {
    format!("SELECT to_json(result) FROM (\n{sql}\n) AS result")
}

pub(super) fn from_json<T: DeserializeOwned>(row: &str) -> Result<T, QueryError> {
    Ok(serde_json::from_str(row).map_err(std::io::Error::other)?)
}

/// The value of a query that returns one `boolean`.
pub(super) async fn is_true(instance: &mut ServerConnection, sql: &str) -> Result<bool, QueryError> {
    boolean(&instance.value(sql).await?)
}

/// Whether a query returns `wanted` on each instance. `NULL` is neither true nor false.
pub(super) async fn all_return(
    instances: &mut [ServerConnection],
    sql: &str,
    wanted: bool,
) -> Result<bool, QueryError> {
    Ok(on_all(instances, sql).await?.iter().all(|text| boolean(text).is_ok_and(|value| value == wanted)))
}

pub(super) fn boolean(text: &str) -> Result<bool, QueryError> {
    match text {
        "t" => Ok(true),
        "f" => Ok(false),
        _ => Err(std::io::Error::other(format!("{text:?} is not a boolean")).into()),
    }
}

pub(super) fn number<T: std::str::FromStr>(text: &str) -> Result<T, QueryError> {
    text.parse().map_err(|_| std::io::Error::other(format!("{text:?} is not a number")).into())
}

/// Whether the operator asks for something else now. Volumes grow during a move, and only a blocked one waits for that.
fn ends_epoch(before: &Generations, now: &Generations, phase: Phase) -> bool {
    let volume_bytes = if phase == Phase::Blocked { now.volume_bytes } else { before.volume_bytes };
    *before != Generations { volume_bytes, ..now.clone() }
}

#[cfg(test)]
mod tests {
    use super::{Generations, Phase, ends_epoch};

    #[test]
    fn a_grown_volume_interrupts_only_a_blocked_move() {
        let before = Generations { volume_bytes: Some(4), ..Generations::default() };
        let grown = Generations { volume_bytes: Some(5), ..Generations::default() };
        assert!(ends_epoch(&before, &grown, Phase::Blocked));
        assert!(!ends_epoch(&before, &grown, Phase::Copying));
        assert!(ends_epoch(&before, &Generations { canceled: true, ..grown }, Phase::Copying));
    }
}
