//! Prepares a planned switchover while the primary serves.
//!
//! Nobody can write during the checkpoint of the primary's shutdown, nor while its successor replays WAL. So most of both
//! is done before the instance reports that it is leaving. This only saves time: no guarantee depends on it.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use quartet_client::database::Mode;
use quartet_client::replay::{ReplaySample, ReplayWait};
use quartet_client::streams::SlotsReport;
use quartet_topology::message::{Duty, Id, Role};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Manager;
use crate::decide::Step;
use crate::reporter::Status;
use crate::sql::{Local, Session, SqlError};
use crate::streams::COPY_WAIT_MAX;

/// Half of the pod's grace period. The rest is for the shutdown.
const BEFORE_STOP_MAX: Duration = Duration::from_mins(5);
/// A checkpointer that hangs must not prevent a switchover.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_mins(5);
/// Few pages change in this time.
const SHORT_ROUND: Duration = Duration::from_secs(1);
/// Longer than commits wait for a standby that has failed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const POSITIONS: &str = "
    SELECT application_name, (pg_current_wal_flush_lsn() - '0/0')::int8, (replay_lsn - '0/0')::int8
    FROM pg_stat_replication WHERE replay_lsn IS NOT NULL";
/// Has the same value for as long as a commit waits for a standby, or the WAL cannot be written. Otherwise NULL.
const WAITING_COMMIT: &str = "
    SELECT min(CASE wait_event WHEN 'SyncRep' THEN backend_xid::text ELSE pg_current_wal_flush_lsn()::text END)
    FROM pg_stat_activity WHERE lower(wait_event) IN ('syncrep', 'walwrite', 'walsync')";

/// The state of the operator's request that another instance becomes the primary.
pub(super) enum DrainState {
    NotRequested,
    Preparing(JoinSet<()>),
    Leaving,
}

impl Manager {
    pub(super) fn follow_drain(&mut self, status: &Status) {
        let until = *self.parts.drain_until.borrow();
        let is_requested = until != self.drained && until.is_some_and(|until| Instant::now() < until);
        match &mut self.drain {
            _ if !is_requested => self.drain = DrainState::NotRequested,
            _ if !serves(status) => self.drain = DrainState::Leaving,
            DrainState::NotRequested => {
                self.drain = DrainState::Preparing(JoinSet::from_iter([self.preparation()]));
            }
            DrainState::Preparing(job) => {
                if job.try_join_next().is_some() {
                    self.drain = DrainState::Leaving;
                }
            }
            DrainState::Leaving => {}
        }
    }

    /// Runs after the first stop signal. An `async` primary does not wait: its host may be about to shut down, and only a
    /// clean stop sends its last writes.
    pub(super) async fn prepare_stop(&mut self) {
        let is_sync = self.parts.inputs.borrow().settings.mode == Mode::Sync;
        let was_interrupted = self.running_step.is_some_and(|step| step != Step::Wait);
        if !is_sync || was_interrupted || !serves(&self.parts.status.borrow()) {
            return;
        }

        let preparation = timeout(BEFORE_STOP_MAX, self.preparation());
        let mut stops = self.parts.stops.clone();
        tokio::select! {
            _ = preparation => {}
            _ = stops.wait_for(|stops| *stops > 1) => {}
            never = self.run_steps() => match never {},
        }
    }

    /// Ends early if the primary cannot commit, because waiting then only makes the outage longer.
    fn preparation(&self) -> impl Future<Output = ()> + Send + use<> {
        let local = self.parts.local.clone();
        let mut status = self.parts.status.clone();
        let slots = self.parts.slots.clone();
        let apply_delay_ms = self.parts.inputs.borrow().settings.apply_delay_ms;
        async move {
            let steps = async {
                wait_for_copies(slots).await;
                prepare(&local, apply_delay_ms).await
            };
            tracing::info!("preparing a switchover: waiting for a checkpoint and the replicas' replay");
            let outcome = tokio::select! {
                done = steps => done.map(|()| "done"),
                blocked = until_commits_block(&local) => blocked.map(|()| "commits are blocked"),
                _ = status.wait_for(|status| !serves(status)) => Ok("the primary no longer serves"),
            };
            let outcome = outcome.map_or_else(|error| error.text(), str::to_owned);
            tracing::info!(outcome, "the preparation has ended");
        }
    }
}

/// A server without a lease is not probed, so it has no role.
fn serves(status: &Status) -> bool {
    status.assignment.duty() == Duty::Lead && status.probe.role == Role::Primary
}

/// The change streams whose slots a replica lacks would end with the switchover. Without a report, there may be some.
async fn wait_for_copies(mut slots: watch::Receiver<Option<SlotsReport>>) {
    let is_over =
        |report: &Option<SlotsReport>| report.as_ref().is_some_and(|report| !report.delays_switchover);
    if is_over(&slots.borrow()) {
        return;
    }

    tracing::info!("waiting for the replicas to copy the slots of change streams");
    let _ = timeout(COPY_WAIT_MAX, slots.wait_for(is_over)).await;
}

async fn prepare(local: &Local, apply_delay_ms: u64) -> Result<(), SqlError> {
    let session = local.connect("postgres").await?;
    let mut replicas_keep_up = true;

    // Each checkpoint writes what has changed during the last round. It also flushes the WAL, which may otherwise end in
    // a partial record that no replica can replay.
    let mut last_round = Duration::MAX;
    loop {
        let started = Instant::now();
        timeout(CHECKPOINT_TIMEOUT, session.checkpoint()).await.map_err(|_| SqlError::Timeout)??;
        if replicas_keep_up {
            replicas_keep_up = wait_for_replay(&session, apply_delay_ms).await?;
        }

        let round = started.elapsed();
        if round < SHORT_ROUND || round > last_round / 2 {
            return Ok(());
        }
        last_round = round;
    }
}

/// False if the replicas do not catch up.
async fn wait_for_replay(session: &Session, apply_delay_ms: u64) -> Result<bool, SqlError> {
    let Some(first) = sample(session).await? else { return Ok(true) };
    let mut wait = ReplayWait::new(first);
    while let Some(now) = sample(session).await? {
        // Even a small lag can take long, as when a query on the replica blocks its replay.
        let advances = apply_delay_ms > 0 || now.replayed >= first.written;
        if advances && wait.is_near(now, apply_delay_ms) {
            break;
        }
        if wait.has_stalled(now) {
            tracing::warn!("the lag of a replica's replay does not shrink, no longer waiting for it");
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

/// None if no replica is connected.
async fn sample(session: &Session) -> Result<Option<ReplaySample>, SqlError> {
    let mut samples = Vec::new();
    for row in session.query(POSITIONS, &[]).await? {
        // Other clients, such as change streams, cannot become the primary.
        if row.try_get::<_, &str>(0)?.parse::<Id>().is_ok() {
            let position = |column: usize| row.try_get(column).map(i64::cast_unsigned);
            samples.push(ReplaySample {
                at: Timestamp::now(),
                written: position(1)?,
                replayed: position(2)?,
            });
        }
    }
    Ok(samples.into_iter().min_by_key(|sample| sample.replayed))
}

async fn until_commits_block(local: &Local) -> Result<(), SqlError> {
    let session = local.connect("postgres").await?;
    let mut last: Option<String> = None;
    let mut since = Instant::now();
    loop {
        let waiting: Option<String> = session.query_one(WAITING_COMMIT, &[]).await?.try_get(0)?;
        if waiting.is_none() || waiting != last {
            last = waiting;
            since = Instant::now();
        } else if since.elapsed() > COMMIT_TIMEOUT {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
