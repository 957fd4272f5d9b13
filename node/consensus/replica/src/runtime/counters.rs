//! Counters for metrics.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quartet_raft::Body;

use crate::wire::PeerMessage;

/// Upper bounds of the histogram buckets in microseconds. One more bucket counts everything above.
pub const FSYNC_BUCKETS_US: [u64; 14] =
    [50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000, 5_000_000];

/// Updated by the driver and the writer thread.
#[derive(Debug, Default)]
pub(super) struct Counters(Mutex<Counted>);

/// Totals since the member started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    /// AppendEntries messages, including heartbeats and dropped messages.
    pub appends: u64,
    /// RequestVote messages, including dropped ones but not pre-votes.
    pub votes: u64,
    /// Messages that were not sent because the receiver was not connected or too slow.
    pub messages_dropped: u64,
    /// Batches written. Several batches can share one fsync.
    pub batches: u64,
    pub fsync: FsyncTimes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FsyncTimes {
    /// Syncs per bucket, not cumulative. Bounds: [`FSYNC_BUCKETS_US`].
    pub buckets: [u64; FSYNC_BUCKETS_US.len() + 1],
    pub sum: Duration,
    pub count: u64,
}

impl Counters {
    pub(super) fn sent(&self, message: &PeerMessage) {
        if let PeerMessage::Raft { message, .. } = message {
            match message.body {
                Body::Append { .. } => self.counted().appends += 1,
                Body::Vote { .. } => self.counted().votes += 1,
                _ => {}
            }
        }
    }

    pub(super) fn dropped(&self) {
        self.counted().messages_dropped += 1;
    }

    pub(super) fn synced(&self, batches: usize, took: Duration) {
        let bucket = FSYNC_BUCKETS_US.iter().position(|bound| took.as_micros() <= u128::from(*bound));
        let mut counted = self.counted();
        counted.batches += batches as u64;
        counted.fsync.buckets[bucket.unwrap_or(FSYNC_BUCKETS_US.len())] += 1;
        counted.fsync.sum += took;
        counted.fsync.count += 1;
    }

    pub(super) fn read(&self) -> Counted {
        self.counted().clone()
    }

    fn counted(&self) -> MutexGuard<'_, Counted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_fsync_is_counted_in_its_bucket() {
        let counters = Counters::default();
        for took_us in [50, 51, 6_000_000] {
            counters.synced(2, Duration::from_micros(took_us));
        }
        let counted = counters.read();
        assert_eq!(
            (counted.fsync.buckets[0], counted.fsync.buckets[1], counted.fsync.buckets[14]),
            (1, 1, 1)
        );
        assert_eq!((counted.fsync.count, counted.batches), (3, 6));
        assert_eq!(counted.fsync.sum, Duration::from_micros(6_000_101));
    }
}
