//! Counts the writes of keys, so that two reads can tell that a key has not changed between them.
//!
//! Versions cannot tell that, because a missing key has none. Keys share the counters, so these need no memory for each key.

use xxhash_rust::xxh3::xxh3_64;

/// With fewer, writes of other keys would often fail a transaction that watches a missing key.
const COUNTERS: u16 = u16::MAX;

pub(super) struct ChangeCounts(Vec<u32>);

impl ChangeCounts {
    pub(super) fn new() -> Self {
        Self(vec![0; COUNTERS.into()])
    }

    pub(super) fn of(&self, key: &str) -> u32 {
        self.0[position(key)]
    }

    pub(super) fn increment(&mut self, key: &str) {
        let count = &mut self.0[position(key)];
        *count = count.wrapping_add(1);
    }
}

fn position(key: &str) -> usize {
    usize::try_from(xxh3_64(key.as_bytes()) % u64::from(COUNTERS)).unwrap_or(0)
}
