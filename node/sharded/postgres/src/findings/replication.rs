//! Finds a replica that replays nothing, and on a primary, commits that no replica confirms.
//!
//! A replica that receives nothing needs no check: it is not ready, and its manager starts it again.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use quartet_findings::{Finding, FindingKind, Findings};
use tokio_postgres::Row;

use super::INTERVAL;
use super::unchanged::Unchanged;
use crate::sql::SqlError;

const REPLAY: &str = "replay";
const COMMITS: &str = "commits";
pub(super) const CHECKS: [&str; 2] = [REPLAY, COMMITS];

const STALLED_AFTER: Duration = Duration::from_mins(2);
const HELD_UP_AFTER: Duration = Duration::from_secs(30);
/// Positions that are remembered for one `applyDelay`. WAL is seen as due at most one such part of the delay too late.
const MARKS: u32 = 1024;

#[derive(Default)]
pub(super) struct Replay {
    /// The time that the checks have counted.
    now: Duration,
    /// When the replica had received these positions, the oldest first.
    received: VecDeque<(Duration, i64)>,
    /// The WAL before this position was received more than `applyDelay` ago.
    due: i64,
    replayed: Unchanged<i64>,
}

impl Replay {
    pub(super) fn check(
        &mut self,
        sample: &Row,
        is_replica: bool,
        delay: Duration,
        findings: &Findings,
    ) -> Result<(), SqlError> {
        let received: Option<i64> = sample.try_get("received")?;
        let positions = received.zip(sample.try_get::<_, Option<i64>>("replayed")?).filter(|_| is_replica);
        let has_stalled = self.has_stalled(positions, delay);

        let why = if sample.try_get("is_paused")? {
            ", because replay is paused"
        } else if sample.try_get("has_conflict")? {
            ", because replay waits for a query on this replica"
        } else {
            ""
        };
        let cause = format!("it has replayed none of its WAL for two minutes{why}");
        findings.set(REPLAY, has_stalled.then(|| Finding::new(FindingKind::ReplicaStalled, cause)));
        Ok(())
    }

    /// `positions`: the received and the replayed one, if the instance follows a primary.
    fn has_stalled(&mut self, positions: Option<(i64, i64)>, delay: Duration) -> bool {
        let Some((received, replayed)) = positions else {
            *self = Self::default();
            return false;
        };

        self.now += INTERVAL;
        if self.received.back().is_none_or(|(at, _)| *at + delay / MARKS <= self.now) {
            self.received.push_back((self.now, received));
        }
        while let Some(&(at, position)) = self.received.front()
            && at + delay <= self.now
        {
            self.due = position;
            self.received.pop_front();
        }

        self.replayed.observe((replayed < self.due).then_some(replayed)) >= STALLED_AFTER
    }
}

/// The start of the oldest commit that waits, with a position of the replicas.
type Wait = (SystemTime, Option<i64>);

#[derive(Default)]
pub(super) struct Commits {
    for_flush: Unchanged<Wait>,
    /// With `synchronous_commit = remote_apply`.
    for_replay: Unchanged<Wait>,
}

impl Commits {
    pub(super) fn check(
        &mut self,
        sample: &Row,
        delay: Duration,
        findings: &Findings,
    ) -> Result<(), SqlError> {
        let oldest: Option<SystemTime> = sample.try_get("oldest_commit")?;
        let is_flushed: bool = sample.try_get("is_flushed")?;
        let flushed: Option<i64> = sample.try_get("replicas_flushed")?;
        let replayed: Option<i64> = sample.try_get("replicas_replayed")?;

        let for_flush = self.for_flush.observe(oldest.filter(|_| !is_flushed).map(|start| (start, flushed)));
        let for_replay = self.for_replay.observe(oldest.map(|start| (start, replayed)));
        let is_held_up = for_flush >= HELD_UP_AFTER || for_replay >= HELD_UP_AFTER + delay;

        let pods: Option<&str> = sample.try_get("replicas")?;
        let pods = pods.unwrap_or("a replica");
        let finding =
            Finding::new(FindingKind::ReplicationHeldUp, format!("commits wait for {pods} to confirm them"))
                .with_remedy("Delete the pod of that replica, so that it starts again.");
        findings.set(COMMITS, is_held_up.then_some(finding));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAYS: [i64; 4] = [0, 2, 600, 86_400];

    /// The first second with a finding. `positions` gives the received and the replayed position of each second.
    fn stalls_at(delay: i64, positions: impl Fn(i64) -> Option<(i64, i64)>) -> Option<i64> {
        let mut replay = Replay::default();
        let mut seconds = (0..4 * delay + 3600).step_by(INTERVAL.as_secs().try_into().unwrap());
        seconds.find(|second| {
            assert!(replay.received.len() <= MARKS as usize + 1);
            replay.has_stalled(positions(*second), Duration::from_secs(delay.cast_unsigned()))
        })
    }

    #[test]
    fn a_replica_that_is_idle_slow_delayed_or_without_a_primary_has_not_stalled() {
        for delay in DELAYS {
            assert_eq!(stalls_at(delay, |_| Some((5, 5))), None, "idle");
            assert_eq!(stalls_at(delay, |second| Some((second, second / 100))), None, "slow");
            assert_eq!(stalls_at(delay, |second| Some((second, (second - delay).max(0)))), None, "delayed");
            assert_eq!(stalls_at(delay, |second| (second % 90 > 0).then_some((second, 0))), None);

            let written = |second: i64| second.max(0) / 1000;
            let rare_writes = stalls_at(delay, |second| Some((written(second), written(second - delay))));
            assert_eq!(rare_writes, None);
        }
    }

    #[test]
    fn a_replica_has_stalled_two_minutes_after_its_next_wal_is_due() {
        for delay in DELAYS {
            let stop = delay + 300;
            let busy = stalls_at(delay, |second| Some((second, (second.min(stop) - delay).max(0))));
            let one_write = stalls_at(delay, |second| Some((i64::from(second >= 300), 0)));

            for found in [busy, one_write] {
                let late = found.unwrap() - (stop + 120);
                assert!((0..10 + delay / 500).contains(&late), "{late} s late with a delay of {delay} s");
            }
        }
    }
}
