//! Ends each phase of a move or an import that makes no progress for `moves.giveUpAfter`.
//!
//! Steps need no timeouts of their own: [`Mover::until_stalled`] runs beside them. There are two kinds of progress.
//!
//! | | examples | after an interruption |
//! |---|---|---|
//! | *work* | a statement of a step has ended, or uses the processor | it is done again |
//! | *gain* | rows are copied; a later phase begins | it stays |
//!
//! A phase has stalled if no work is done, or if interruptions keep coming without a gain between them.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::Mover;
use crate::shards::Shards;

const GIVE_UP_AFTER: Duration = Duration::from_mins(30);
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(5);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);
/// `moves.giveUpAfter` is at least a second.
const TICK: Duration = Duration::from_millis(200);

/// A text for each session that works for a step. It changes with each statement, and with the processor time that Linux
/// reports for a statement that does not wait.
const SESSIONS: &str = "SELECT concat_ws(' ', pid, query_start, CASE WHEN coalesce(wait_event_type, '') NOT IN ('Lock', 'Timeout', 'Client') \
    THEN substring(pg_read_file(format('/proc/%s/stat', pid), 0, 1000, true) FROM '[)](?: [^ ]+){11} ([0-9]+ [0-9]+)') END) \
    FROM pg_stat_activity WHERE usename ~ '^quartet move ' AND (backend_type IN ('client backend', 'parallel worker') OR query ^@ 'COPY ') \
    OR usename = current_user AND application_name ~ '^quartet-move-' AND client_port = -1";

/// The progress that one router has seen as the driver.
pub(super) struct Clock(Mutex<Times>);

struct Times {
    work: Instant,
    /// The first and the last interruption since the last gain.
    interruptions: Option<(Instant, Instant)>,
}

impl Clock {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Times { work: Instant::now(), interruptions: None }))
    }

    pub(super) fn note_work(&self) {
        self.times().work = Instant::now();
    }

    pub(super) fn note_gain(&self) {
        *self.times() = Times { work: Instant::now(), interruptions: None };
    }

    pub(super) fn note_interruption(&self) {
        let now = Instant::now();
        self.times().interruptions.get_or_insert((now, now)).1 = now;
    }

    /// Counts a step as work while it runs. It must be one that ends by itself if it has to wait.
    pub(super) async fn during<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        loop {
            self.note_work();
            if let Ok(outcome) = timeout(TICK, &mut step).await {
                return outcome;
            }
        }
    }

    /// Stops the clock for a step that says nothing about the progress of the phase.
    pub(super) async fn beside<T>(&self, step: impl Future<Output = T>) -> T {
        let idle = self.times().work.elapsed();
        let outcome = self.during(step).await;
        self.times().work = Instant::now().checked_sub(idle).unwrap_or_else(Instant::now);
        outcome
    }

    fn has_stalled(&self, limit: Duration) -> bool {
        let times = self.times();
        times.work.elapsed() > limit || times.interruptions.is_some_and(|(first, last)| last - first > limit)
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Mover {
    /// `moves.giveUpAfter`.
    pub(super) fn give_up_after(&self) -> Duration {
        self.requests.borrow().moves.give_up_after_ms.map_or(GIVE_UP_AFTER, Duration::from_millis)
    }

    /// The message of a phase that has stalled. `why`: what it has been waiting for.
    pub(super) fn gave_up(&self, phase: impl std::fmt::Debug, why: &str) -> String {
        let limit = self.give_up_after();
        format!("Gave up after {limit:?} without progress in {phase:?} (spec.moves.giveUpAfter). {why}")
    }

    /// Returns when the phase has stalled. `sides`: where its sessions run. `is_due`: whether progress is expected now.
    pub(super) async fn until_stalled(&self, clock: &Clock, sides: &[&Shards], is_due: impl Fn() -> bool) {
        let mut before = HashSet::new();
        loop {
            if !is_due() {
                clock.note_gain();
            } else if clock.has_stalled(self.give_up_after()) {
                return;
            }
            sleep(SAMPLE_INTERVAL_MAX.min(self.give_up_after() / 5)).await;

            let now = sessions(sides).await;
            if !now.is_subset(&before) {
                clock.note_work();
            }
            before = now;
        }
    }
}

/// The [`SESSIONS`] of all primaries. One that does not answer shows no work.
async fn sessions(sides: &[&Shards]) -> HashSet<String> {
    let mut samples = Vec::new();
    for shards in sides {
        for shard in (0..shards.count()).filter(|shard| shards.topology.primary(*shard).is_some()) {
            let sample = async move { shards.admin("postgres", shard).await?.query(SESSIONS).await };
            samples.push(timeout(SAMPLE_TIMEOUT, sample));
        }
    }
    let answers = join_all(samples).await.into_iter().filter_map(|answer| answer.ok()?.ok());
    answers.flat_map(|rows| rows.concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gain_makes_up_for_interruptions() {
        let clock = Clock::new();
        let limit = Duration::from_mins(30);
        let first = Instant::now();

        clock.times().interruptions = Some((first, first + limit / 2));
        assert!(!clock.has_stalled(limit));

        clock.times().interruptions = Some((first, first + 2 * limit));
        clock.note_work();
        assert!(clock.has_stalled(limit));

        clock.note_gain();
        assert!(!clock.has_stalled(limit));
    }
}
