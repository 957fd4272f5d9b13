//! A client that writes numbered items one after the other, and remembers those that were acknowledged.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::MissedTickBehavior;

const PACE: Duration = Duration::from_millis(100);
/// Without an acknowledgment for this long, the system counts as unavailable.
const OUTAGE_MAX: Duration = Duration::from_mins(2);
/// For a write to a connection that was lost without notice.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(20);
/// Acknowledged writes after the end was requested.
const LAST_WRITES: usize = 70;

/// `T`: what an acknowledgment says.
pub(super) struct Writes<T> {
    kind: &'static str,
    next: i64,
    pub(super) acknowledged: BTreeMap<i64, T>,
}

impl<T> Writes<T> {
    pub(super) fn new(kind: &'static str) -> Self {
        Self { kind, next: 1, acknowledged: BTreeMap::new() }
    }

    /// Writes until `ending` is set, and then some more. A write that fails is not repeated.
    pub(super) async fn run(
        &mut self,
        ending: &Cell<bool>,
        mut write: impl AsyncFnMut(i64) -> Result<T>,
    ) -> Result<()> {
        let mut ticks = tokio::time::interval(PACE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last, mut longest, mut left) = (Instant::now(), Duration::ZERO, LAST_WRITES);
        let (before, mut errors) = (self.acknowledged.len(), BTreeMap::<String, usize>::new());
        while left > 0 {
            ticks.tick().await;
            let number = self.next;
            self.next += 1;
            let written = tokio::time::timeout(ATTEMPT_DEADLINE, write(number)).await;
            match written.unwrap_or_else(|late| Err(late.into())) {
                Ok(answer) => {
                    self.acknowledged.insert(number, answer);
                    (longest, last) = (longest.max(last.elapsed()), Instant::now());
                    left -= usize::from(ending.get());
                }
                Err(error) => {
                    ensure!(last.elapsed() < OUTAGE_MAX, "{} accepts no writes: {error:#}", self.kind);
                    *errors.entry(error.root_cause().to_string()).or_default() += 1;
                }
            }
        }
        let count = self.acknowledged.len() - before;
        println!("    {}: {count} writes, longest pause {longest:.1?}, errors: {errors:?}", self.kind);
        Ok(())
    }
}
