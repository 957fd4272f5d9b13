//! Who uses the room for durable keys, so that a flood of one family of keys does not stop the others.

use std::collections::BTreeMap;

use super::{counted_bytes, prefix};
use crate::purpose::{Family, LOCK_BYTES_MAX, is_large_data};

/// A family is *rare* below this: about a hundred keys in a partition.
const RARE_BYTES: u64 = 32 << 10;
/// With more families of cached values, their names are so varied that being rare says nothing.
const CACHE_FAMILIES_MAX: u64 = 64;

/// Follows from the keys, and is no part of the replicated rules.
#[derive(Debug, Default, PartialEq)]
pub struct Usage {
    /// Bytes by the hash of a prefix, and by whether the values are large.
    prefixes: BTreeMap<(u64, bool), u64>,
    families: BTreeMap<Family, u64>,
    /// How many of them resemble a cache.
    cache_families: u64,
    pub bytes: u64,
    /// The size of keys that cannot be locks.
    pub large_data_bytes: u64,
    /// The size of keys that resemble locks, and of the first keys of each other family.
    pub preferred_bytes: u64,
    /// The size of only the first keys of those other families.
    pub rare_bytes: u64,
}

impl Usage {
    /// By how many eighths of the limit this key may exceed it: 0 to 4.
    pub fn rank(&self, name: &str, value: &[u8]) -> u64 {
        let Some(family) = Family::of(name, value) else { return 0 };
        let is_rare = self.families.get(&family).is_none_or(|bytes| *bytes < RARE_BYTES);
        match (is_rare, family.resembles_lock) {
            (false, false) => 0,
            // Django's `add` with random values or names.
            _ if family.resembles_cache && (!is_rare || self.cache_families > CACHE_FAMILIES_MAX) => 1,
            (false, true) => 2,
            (true, false) => 3,
            (true, true) => 4,
        }
    }

    /// The size of all keys, except those with the prefix of this one and a value that is as small or large.
    pub fn bytes_of_others(&self, name: &str, value: &[u8]) -> u64 {
        self.bytes.saturating_sub(self.prefixes.get(&group(name, value)).copied().unwrap_or(0))
    }

    /// `change` adds the size of the key to a sum, or subtracts it. See [`crate::operation::Slot::judged_value`].
    pub(super) fn count(
        &mut self,
        name: &str,
        value: &[u8],
        value_bytes: usize,
        change: fn(u64, u64) -> u64,
    ) {
        let bytes = counted_bytes(name, value_bytes);
        self.bytes = change(self.bytes, bytes);
        let group = group(name, value);
        let of_group = change(self.prefixes.remove(&group).unwrap_or(0), bytes);
        self.prefixes.extend((of_group > 0).then_some((group, of_group)));
        if is_large_data(name, value) {
            self.large_data_bytes = change(self.large_data_bytes, bytes);
        }
        let Some(family) = Family::of(name, value) else { return };
        let before = self.families.remove(&family).unwrap_or(0);
        let after = change(before, bytes);
        self.families.extend((after > 0).then_some((family, after)));
        if family.resembles_cache && (before == 0 || after == 0) {
            self.cache_families = change(self.cache_families, 1);
        }
        if family.resembles_lock {
            self.preferred_bytes = change(self.preferred_bytes, bytes);
        } else {
            let rare = before.min(RARE_BYTES).abs_diff(after.min(RARE_BYTES));
            self.preferred_bytes = change(self.preferred_bytes, rare);
            self.rare_bytes = change(self.rare_bytes, rare);
        }
    }
}

fn group(name: &str, value: &[u8]) -> (u64, bool) {
    (prefix::hash(name), value.len() > LOCK_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::size;

    const TOKEN: &[u8] = b"5f1c0a7e9b3d11f0a1b20242ac110002";

    #[test]
    fn no_flood_of_added_values_takes_the_room_of_locks() {
        let (flag, token) = (b"\x80\x05\x88.".to_vec(), [b"\x80\x05\x8c ", TOKEN, b"\x94."].concat());
        for value in [&flag[..], &token, b"17"] {
            for prefix in [":1:seen:", ":1:"] {
                let mut usage = Usage::default();
                let mut put = |name: &str, value: &[u8]| {
                    let fits = usage.bytes + size(name, value) <= (8 + usage.rank(name, value)) << 17;
                    fits.then(|| usage.count(name, value, value.len(), u64::saturating_add)).is_some()
                };
                let word = |at: u32| at.to_string().bytes().map(|it| char::from(it + 60)).collect::<String>();
                let added = (0..9000).filter(|at| put(&format!("{prefix}{}", word(*at)), value)).count();
                assert!((3000..9000).contains(&added), "{added}");
                assert!((0..300).all(|at| put(&format!("order:{at}"), TOKEN)), "{prefix} {value:?}");
                assert!(put("cron", b"1") && put(":1:import-lock", &flag), "{prefix} {value:?}");
            }
        }
    }
}
