//! Cancellations that arrive before the request that they cancel.
//!
//! A member sends a waiting request (for a lock or a message) and later its cancellation. After a change of leader or
//! connection they may arrive in the opposite order. The client is gone, so a request that started waiting after its
//! cancellation would receive a lease that no client uses until it expires. A cancellation that finds no waiting
//! request is therefore remembered for as long as the request may still arrive.

use std::collections::{BTreeMap, BTreeSet};

use quartet_raft::LogTime;

/// Longer than any message of a member can be delayed.
const LIFETIME_MS: u64 = 60_000;
/// The oldest are removed first. This may cause an unused lease, but is safe.
const REMEMBERED_MAX: usize = 4096;

/// Keyed by request ID. Part of a state machine's replicated state.
#[derive(Debug, Default)]
pub struct EarlyEnds {
    by_request: BTreeMap<Vec<u8>, LogTime>,
    due: BTreeSet<(LogTime, Vec<u8>)>,
}

impl EarlyEnds {
    pub fn remember(&mut self, now: LogTime, request: &[u8]) {
        // Several requests may have no ID.
        if !request.is_empty() {
            self.insert(LogTime(now.0.saturating_add(LIFETIME_MS)), request.to_vec());
        }
        self.remove_expired(now);
    }

    /// Whether this request was already cancelled. Forgets the cancellation.
    pub fn take(&mut self, now: LogTime, request: &[u8]) -> bool {
        self.remove_expired(now);
        let Some((request, until)) = self.by_request.remove_entry(request) else { return false };
        self.due.remove(&(until, request));
        true
    }

    pub fn insert(&mut self, until: LogTime, request: Vec<u8>) {
        if let Some(before) = self.by_request.insert(request.clone(), until) {
            self.due.remove(&(before, request.clone()));
        }
        self.due.insert((until, request));
    }

    /// The entries, in order of expiry.
    pub fn iter(&self) -> impl Iterator<Item = &(LogTime, Vec<u8>)> {
        self.due.iter()
    }

    fn remove_expired(&mut self, now: LogTime) {
        while let Some((until, request)) = self.due.first()
            && (*until <= now || self.due.len() > REMEMBERED_MAX)
        {
            self.by_request.remove(request);
            self.due.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancellation_applies_once_and_expires() {
        let mut ends = EarlyEnds::default();
        ends.remember(LogTime(0), b"a");
        ends.remember(LogTime(5), b"a");
        ends.remember(LogTime(5), b"");
        assert!(!ends.take(LogTime(6), b"") && !ends.take(LogTime(6), b"b"));
        assert!(ends.take(LogTime(LIFETIME_MS + 4), b"a"));
        assert!(!ends.take(LogTime(LIFETIME_MS + 4), b"a"));
        ends.remember(LogTime(10), b"a");
        assert!(!ends.take(LogTime(LIFETIME_MS + 10), b"a"));
        assert_eq!((ends.by_request.len(), ends.due.len()), (0, 0));
    }

    #[test]
    fn the_number_of_cancellations_is_limited() {
        let mut ends = EarlyEnds::default();
        for number in 0..2 * REMEMBERED_MAX as u64 {
            ends.remember(LogTime(number), &number.to_le_bytes());
            assert!(ends.by_request.len() <= REMEMBERED_MAX && ends.due.len() == ends.by_request.len());
        }
        let now = LogTime(2 * REMEMBERED_MAX as u64);
        assert!(!ends.take(now, &0_u64.to_le_bytes()) && ends.take(now, &(now.0 - 1).to_le_bytes()));
    }
}
