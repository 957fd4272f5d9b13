//! The time of the cluster, so that one wrong clock deletes nothing.
//!
//! An object or upload would expire early if its own time were too early, or if the time of the deletion were too late. So
//! both are the median of the members' clocks. In doubt, the first is the later time, and the second the earlier one.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use crate::names::now_ms;
use crate::naming::KnownNode;
use crate::storage::Storage;

/// A member uses its own clock if that is so near to the median, which is only as exact as a health check is fast.
const TOLERANCE_MS: u64 = 5000;

/// The time in ms that each other member has last reported, and when.
#[derive(Default)]
pub(crate) struct Readings(Mutex<BTreeMap<u16, (u64, Instant)>>);

impl Readings {
    pub(crate) fn record(&self, node: u16, time_ms: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, (time_ms, Instant::now()));
    }

    /// What the clocks of these members show now, as far as they are known.
    fn of(&self, nodes: &[KnownNode]) -> Vec<u64> {
        let readings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = nodes.iter().filter_map(|node| readings.get(&node.ordinal));
        known
            .map(|(time_ms, read)| time_ms.saturating_add(read.elapsed().as_millis().try_into().unwrap_or(0)))
            .collect()
    }
}

/// The time for a new file. Nothing expires by it, so it waits for no other member.
pub(crate) fn known_ms(storage: &Storage) -> u64 {
    corrected(now_ms(), storage.peers.readings.of(&storage.view.nodes()))
}

/// The time for a new object or upload. Sends requests only while no other clock is known.
pub(crate) async fn current_ms(storage: &Storage) -> u64 {
    let mut others = storage.peers.readings.of(&storage.view.nodes());
    if others.is_empty() {
        others = storage.peers.clocks().await;
    }
    corrected(now_ms(), others)
}

/// The time for a deletion: the latest that a majority of the members has reached. None if too few answer.
pub(crate) async fn agreed_ms(storage: &Storage) -> Option<u64> {
    let mut clocks = storage.peers.clocks().await;
    clocks.push(now_ms());
    reached_by_majority(clocks, storage.view.nodes().len())
}

fn corrected(own_ms: u64, mut clocks: Vec<u64>) -> u64 {
    clocks.push(own_ms);
    clocks.sort_unstable();

    let median = clocks[clocks.len() / 2];
    if median.abs_diff(own_ms) <= TOLERANCE_MS { own_ms } else { median }
}

fn reached_by_majority(mut clocks: Vec<u64>, members: usize) -> Option<u64> {
    clocks.sort_unstable();
    clocks.into_iter().nth_back(members / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_of_clocks_cannot_bring_an_expiry_forward() {
        assert_eq!(reached_by_majority(vec![9000, 10, 11], 3), Some(11));
        assert_eq!(reached_by_majority(vec![9000, 9000, 10], 4), Some(10));
        assert_eq!(reached_by_majority(vec![9000], 3), None);
        assert_eq!(reached_by_majority(vec![10], 1), Some(10));
    }

    #[test]
    fn one_wrong_clock_makes_nothing_older_whichever_members_answer() {
        const TRUE_MS: u64 = 1_000_000;
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let members = random.usize(2..8);
            let mut clocks = vec![TRUE_MS; members];
            clocks[random.usize(..members)] = random.u64(..2 * TRUE_MS);
            clocks.truncate(random.usize(2..=members));

            assert!(corrected(clocks[0], clocks[1..].to_vec()) + TOLERANCE_MS >= TRUE_MS, "{clocks:?}");
            assert!(reached_by_majority(clocks, members) <= Some(TRUE_MS));
        }
    }
}
