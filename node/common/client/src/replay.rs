//! How long a planned switchover of a shard waits for its replicas. The operator and the primary follow the same rule.
//!
//! A replica is promoted only after it has replayed all its WAL, and nobody can write meanwhile.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// Replaying this takes a fraction of a second.
const SMALL_BYTES: u64 = 16 << 20;
/// The position of a replica can be this much older than the primary's.
const REPORT_DELAY_MS: u64 = 1000;
const STALLED_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// The operator stores each change.
const RECORD_INTERVAL: SignedDuration = SignedDuration::from_secs(5);

/// Positions in the WAL at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaySample {
    pub at: Timestamp,
    /// What the primary has written.
    pub written: u64,
    /// What the slowest replica has replayed. The topology chooses the successor only when the primary has stopped.
    pub replayed: u64,
}

/// Keeps the sample with the least lag so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayWait(ReplaySample);

impl ReplaySample {
    fn lag_bytes(self) -> u64 {
        self.written.saturating_sub(self.replayed)
    }
}

impl ReplayWait {
    pub fn new(first: ReplaySample) -> Self {
        Self(first)
    }

    /// Whether the lag is small, apart from what the primary writes during `applyDelay` at its current rate.
    pub fn is_near(&self, now: ReplaySample, apply_delay_ms: u64) -> bool {
        let elapsed_ms = u64::try_from(now.at.duration_since(self.0.at).as_millis()).unwrap_or(0);
        let bytes_per_ms = now.written.saturating_sub(self.0.written) / elapsed_ms.max(REPORT_DELAY_MS);
        let expected = bytes_per_ms.saturating_mul(apply_delay_ms.saturating_add(REPORT_DELAY_MS));
        now.lag_bytes().saturating_sub(expected) <= SMALL_BYTES
    }

    /// Records the sample. True if the lag has not shrunk for a minute, so that waiting longer does not help.
    pub fn has_stalled(&mut self, now: ReplaySample) -> bool {
        if now.lag_bytes() < self.0.lag_bytes() && now.at.duration_since(self.0.at) >= RECORD_INTERVAL {
            self.0 = now;
        }
        now.at.duration_since(self.0.at) >= STALLED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the wait ends. The primary writes 5 MiB/s, and `lag` gives the MiB at each second.
    fn end(apply_delay_ms: u64, lag: impl Fn(u64) -> u64) -> u64 {
        let sample = |second: u64| {
            let written = (10_000 + 5 * second) << 20;
            let at = Timestamp::from_second(second.cast_signed()).unwrap();
            ReplaySample { at, written, replayed: written - (lag(second) << 20) }
        };
        let mut wait = ReplayWait::new(sample(0));
        let ends =
            |second: &u64| wait.is_near(sample(*second), apply_delay_ms) || wait.has_stalled(sample(*second));
        (0..1000).find(ends).unwrap()
    }

    #[test]
    fn the_wait_lasts_until_the_lag_is_small_or_has_not_shrunk_for_a_minute() {
        assert_eq!(end(0, |_| 16), 0);
        assert_eq!(end(0, |second| 6000 - 10 * second), 598);
        assert_eq!(end(0, |second| 6000 - 10 * second.min(100)), 160);
        assert_eq!(end(0, |second| 100 + 5 * second), 60);
    }

    #[test]
    fn the_lag_that_a_delay_causes_is_not_awaited() {
        assert_eq!(end(600_000, |_| 3000), 1);
        assert_eq!(end(600_000, |second| 6000 - 10 * second), 298);
    }
}
