//! The values of all partitions that this member leads, under one size limit.
//!
//! Each partition has its own order of use, which a handover keeps. Of their oldest values, the one with the earliest
//! use is evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::window::Window;
use crate::job::{IsDeclared, IsDurable};
use crate::lru::Lru;
use crate::micros;
use crate::structure::Structure;

#[derive(Default)]
pub(super) struct Values {
    partitions: BTreeMap<u32, Lru<Stored>>,
    bytes_max: usize,
    expiring: BTreeSet<(Duration, String)>,
    /// The window of each partition that is being scanned.
    windows: BTreeMap<u32, Window>,
    pub(super) is_durable: Option<IsDurable>,
    pub(super) is_declared: Option<IsDeclared>,
    pub(super) evictions: u64,
    /// The evicted keys whose lines are not recalled yet, each with its partition.
    pub(super) evicted: Vec<(u32, String)>,
    /// The size of a directory up to which shared leases cover new lines.
    pub(super) covered_max: usize,
}

pub(super) struct Stored {
    pub(super) value: Bytes,
    pub(super) structure: Option<Structure>,
    pub(super) version: u64,
    pub(super) expires_at: Option<Duration>,
    /// See [`crate::job::Value`].
    pub(super) revision: u64,
    pub(super) used_at_us: i64,
}

impl Values {
    pub(super) fn is_durable(&self, partition: u32, key: &str) -> bool {
        self.is_durable.as_ref().is_some_and(|is_durable| is_durable(partition, key))
    }

    pub(super) fn is_declared(&self, key: &str) -> bool {
        self.is_declared.as_ref().is_some_and(|is_declared| is_declared(key))
    }

    /// Whether a plain write of the key stays out of the log.
    pub(super) fn is_evictable(&self, partition: u32, key: &str) -> bool {
        !self.is_durable(partition, key) && !self.is_declared(key)
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.values().map(Lru::len).sum()
    }

    pub(super) fn bytes(&self) -> usize {
        self.partitions.values().map(Lru::bytes).sum()
    }

    pub(super) fn keys(&self, now: Duration, partition: u32) -> impl Iterator<Item = &str> {
        let all = self.partitions.get(&partition).into_iter().flat_map(Lru::iter);
        all.filter(move |(_, stored)| stored.is_alive(now)).map(|(key, _)| key)
    }

    pub(super) fn sort_keys(
        &mut self,
        now: Duration,
        partition: u32,
        positions: Range<u64>,
        position: fn(&str) -> u64,
    ) {
        self.windows.remove(&partition);
        let keys = self.partitions.get(&partition).into_iter().flat_map(Lru::iter).map(|(key, _)| key);
        self.windows.insert(partition, Window::new(now, keys, positions, position));
    }

    pub(super) fn sorted_keys(
        &self,
        now: Duration,
        partition: u32,
        from: u64,
    ) -> Option<(impl Iterator<Item = (u64, &str)>, u64)> {
        let window = self.windows.get(&partition).filter(|window| window.positions.contains(&from))?;
        let values = self.partitions.get(&partition);
        let is_stored = move |key: &str| {
            values.and_then(|values| values.peek(key)).is_some_and(|stored| stored.is_alive(now))
        };
        Some((window.keys_from(from).filter(move |(_, key)| is_stored(key)), window.positions.end))
    }

    pub(super) fn partition_of(&self, key: &str) -> Option<u32> {
        self.partitions.iter().find(|(_, values)| values.peek(key).is_some()).map(|(partition, _)| *partition)
    }

    pub(super) fn peek(&self, key: &str) -> Option<&Stored> {
        self.partitions.values().find_map(|values| values.peek(key))
    }

    /// Marks the value as used.
    pub(super) fn get(&mut self, now: Duration, partition: u32, key: &str) -> Option<&Stored> {
        let stored = self.partitions.get_mut(&partition)?.get_mut(key)?;
        stored.used_at_us = micros(now);
        Some(&*stored).filter(|stored| stored.is_alive(now))
    }

    /// No other value of the partition may have a later use.
    pub(super) fn put(&mut self, partition: u32, key: &str, stored: Stored) {
        let values = self.partitions.entry(partition).or_insert_with(|| Lru::new(usize::MAX));
        if let Some(at) = values.peek(key).and_then(|before| before.expires_at) {
            self.expiring.remove(&(at, key.to_owned()));
        }
        if let Some(at) = stored.expires_at {
            self.expiring.insert((at, key.to_owned()));
        }
        let bytes = stored.bytes();
        values.insert(key, stored, bytes);

        if let Some(window) = self.windows.get_mut(&partition) {
            window.add(key);
            // No limit counts its memory, and it keeps the keys that were removed.
            if window.len() > values.len() / 2 {
                self.windows.remove(&partition);
            }
        }
        self.limit(self.bytes_max);
    }

    pub(super) fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        let first_use = |values: &Lru<Stored>| values.oldest().map_or(i64::MAX, |it| it.used_at_us);
        while self.bytes() > bytes_max
            && let Some((&partition, values)) =
                self.partitions.iter_mut().min_by_key(|(_, values)| first_use(values))
            && let Some((key, stored)) = values.pop_oldest()
        {
            self.evictions += 1;
            self.cancel_expiry(&key, &stored);
            self.evicted.push((partition, key));
        }
    }

    pub(super) fn remove(&mut self, partition: u32, key: &str) {
        if let Some(stored) = self.partitions.get_mut(&partition).and_then(|values| values.remove(key)) {
            self.cancel_expiry(key, &stored);
        }
    }

    /// Removes the values of a partition, and returns them with the least recently used first.
    pub(super) fn take(&mut self, partition: u32) -> Vec<(String, Stored)> {
        self.windows.remove(&partition);
        let mut values = self.partitions.remove(&partition);
        let values = std::iter::from_fn(|| values.as_mut()?.pop_oldest());
        values.inspect(|(key, stored)| self.cancel_expiry(key, stored)).collect()
    }

    pub(super) fn next_expiry(&self) -> Option<Duration> {
        let windows = self.windows.values().map(|window| window.expires_at);
        windows.chain(self.expiring.first().map(|(at, _)| *at)).min()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.windows.retain(|_, window| now < window.expires_at);
        while self.expiring.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, key)) = self.expiring.pop_first()
        {
            self.partitions.values_mut().find_map(|values| values.remove(&key));
        }
    }

    fn cancel_expiry(&mut self, key: &str, stored: &Stored) {
        if let Some(at) = stored.expires_at {
            self.expiring.remove(&(at, key.to_owned()));
        }
    }
}

impl Stored {
    pub(super) fn bytes(&self) -> usize {
        self.value.len() + self.structure.as_ref().map_or(0, Structure::memory_bytes)
    }

    pub(super) fn is_alive(&self, now: Duration) -> bool {
        self.expires_at.is_none_or(|at| now < at)
    }
}
