//! A client that writes numbered items one after the other, and remembers those that were acknowledged.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::join_all;
use jiff::Timestamp;
use quartet_client::ClientError;
use tokio::time::MissedTickBehavior;

use crate::subject::{Kind, Subject};
use crate::witness::Application;

const PACE: Duration = Duration::from_millis(100);
/// Without an acknowledgment for this long, the system counts as unavailable.
const OUTAGE_MAX: Duration = Duration::from_mins(2);
/// For a write to a connection that was lost without notice.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(20);
/// Acknowledged writes after the end was requested.
const LAST_WRITES: usize = 70;
/// Concurrent writes of [`Writes::fill`].
const AT_ONCE: i64 = 20;

/// `T`: what an acknowledgment says.
pub(super) struct Writes<T> {
    resource: String,
    application: Application,
    next: i64,
    outage_max: Duration,
    pub(super) acknowledged: BTreeMap<i64, T>,
}

impl<T> Writes<T> {
    pub(super) fn new(resource: &Subject<impl Kind>) -> Self {
        Self {
            resource: resource.title(),
            application: resource.application(),
            next: 1,
            outage_max: OUTAGE_MAX,
            acknowledged: BTreeMap::new(),
        }
    }

    pub(super) fn with_outage_max(self, outage_max: Duration) -> Self {
        Self { outage_max, ..self }
    }

    /// Writes as fast as it can until so many writes are acknowledged.
    pub(super) async fn fill(&mut self, count: usize, write: impl AsyncFn(i64) -> Result<T>) -> Result<()> {
        let mut last = Instant::now();
        while self.acknowledged.len() < count {
            let numbers = self.next..self.next + AT_ONCE;
            self.next = numbers.end;

            let answers = join_all(numbers.clone().map(|number| write(number))).await;
            for (number, answer) in numbers.zip(answers) {
                match answer {
                    Ok(answer) => {
                        self.acknowledged.insert(number, answer);
                        last = Instant::now();
                    }
                    Err(error) => {
                        ensure!(last.elapsed() < OUTAGE_MAX, "{} is not filled: {error:#}", self.resource);
                    }
                }
            }
        }
        Ok(())
    }

    /// Writes until `ending` is set, and then some more. A write that fails is not repeated.
    pub(super) async fn run(
        &mut self,
        ending: &Cell<bool>,
        mut write: impl AsyncFnMut(i64) -> Result<T>,
    ) -> Result<()> {
        let mut ticks = tokio::time::interval(PACE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last, mut left) = (Instant::now(), LAST_WRITES);
        // Its end shows where to look in the logs of the members.
        let mut longest_pause = (Duration::ZERO, Timestamp::now());
        let (before, mut errors) = (self.acknowledged.len(), BTreeMap::<String, usize>::new());
        while left > 0 {
            ticks.tick().await;
            let number = self.next;
            self.next += 1;
            let attempt = self.application.attempt(write(number), Result::is_ok);
            let written = tokio::time::timeout(ATTEMPT_DEADLINE, attempt).await;
            match written.unwrap_or_else(|late| Err(late.into())) {
                Ok(answer) => {
                    self.acknowledged.insert(number, answer);
                    longest_pause = longest_pause.max((last.elapsed(), Timestamp::now()));
                    last = Instant::now();
                    left -= usize::from(ending.get());
                }
                Err(error) => {
                    let is_locked_out =
                        matches!(error.downcast_ref(), Some(ClientError::Refused { status: 401, .. }));
                    ensure!(!is_locked_out, "{} has locked its client out: {error:#}", self.resource);
                    ensure!(
                        last.elapsed() < self.outage_max,
                        "{} accepts no writes: {error:#}",
                        self.resource
                    );
                    *errors.entry(error.root_cause().to_string()).or_default() += 1;
                }
            }
        }
        let count = self.acknowledged.len() - before;
        let (pause, end) = longest_pause;
        println!(
            "    {}: {count} writes, longest pause {pause:.1?} until {end:.1}, errors: {errors:?}",
            self.resource
        );
        Ok(())
    }
}
