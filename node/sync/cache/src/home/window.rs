//! A part of the keys of one partition, sorted for a scan.
//!
//! A permanent index would slow down each new key, and double the memory of the names. A window exists only briefly.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

const LIFETIME: Duration = Duration::from_secs(10);

/// Has every key with a position in its range, and may have keys that no longer exist.
pub(super) struct Window {
    pub(super) positions: Range<u64>,
    pub(super) expires_at: Duration,
    position: fn(&str) -> u64,
    keys: BTreeSet<(u64, Box<str>)>,
}

impl Window {
    pub(super) fn new<'a>(
        now: Duration,
        keys: impl Iterator<Item = &'a str>,
        positions: Range<u64>,
        position: fn(&str) -> u64,
    ) -> Self {
        let keys = keys.map(|key| (position(key), key)).filter(|(at, _)| positions.contains(at));
        let keys = keys.map(|(at, key)| (at, Box::<str>::from(key))).collect();
        Self { positions, expires_at: now + LIFETIME, position, keys }
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn add(&mut self, key: &str) {
        let at = (self.position)(key);
        if self.positions.contains(&at) {
            self.keys.insert((at, key.into()));
        }
    }

    pub(super) fn keys_from(&self, from: u64) -> impl Iterator<Item = (u64, &str)> {
        self.keys.range((from, Box::<str>::default())..).map(|(at, key)| (*at, &**key))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

    use super::*;
    use crate::home::values::{Stored, Values};

    /// Some keys share a position.
    fn position(key: &str) -> u64 {
        xxh3_64(key.as_bytes()) % 256
    }

    fn stored(expires_at: Option<Duration>) -> Stored {
        Stored { value: Bytes::new(), structure: None, version: 0, expires_at, revision: 0, used_at_us: 0 }
    }

    #[test]
    fn a_window_has_the_stored_keys_of_its_range_through_all_changes() {
        let mut values = Values::default();
        values.limit(20_000);
        let mut compared = 0;
        for step in 0..20_000 {
            let random = |what: &str, below: u64| xxh3_64_with_seed(what.as_bytes(), step) % below;
            let now = Duration::from_millis(100 * step);
            let key = random("key", 400).to_string();
            let from = random("from", 256);
            match random("change", 2000) {
                0 => drop(values.take(0)),
                1..20 => values.sort_keys(now, 0, from..from + 64, position),
                20..200 => values.expire(now),
                200..500 => values.remove(0, &key),
                500..800 => values.put(0, &key, stored(Some(now + Duration::from_secs(random("ttl", 5))))),
                _ => values.put(0, &key, stored(None)),
            }

            let Some((sorted, end)) = values.sorted_keys(now, 0, from) else { continue };
            let all = values.keys(now, 0).map(|key| (position(key), key));
            let expected: BTreeSet<_> = all.filter(|(at, _)| (from..end).contains(at)).collect();
            assert!(sorted.eq(expected), "step {step}");
            compared += 1;
        }
        assert!(compared > 500, "{compared}");
        assert!(values.evictions > 0);

        values.expire(Duration::MAX);
        assert_eq!(values.next_expiry(), None);
    }
}
