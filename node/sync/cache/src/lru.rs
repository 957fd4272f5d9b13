//! A map with a size limit in bytes. The least recently used entries are evicted first.

use lru::LruCache;

/// Approximate size of an entry without key and value.
pub(crate) const OVERHEAD_BYTES: usize = 128;

pub(crate) struct Lru<T> {
    entries: LruCache<String, (T, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl<T> Lru<T> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: LruCache::unbounded(), bytes: 0, bytes_max }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Marks the entry as used.
    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut T> {
        self.entries.get_mut(key).map(|(entry, _)| entry)
    }

    pub(crate) fn peek(&self, key: &str) -> Option<&T> {
        self.entries.peek(key).map(|(entry, _)| entry)
    }

    pub(crate) fn peek_mut(&mut self, key: &str) -> Option<&mut T> {
        self.entries.peek_mut(key).map(|(entry, _)| entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        self.entries.iter().map(|(key, (entry, _))| (key.as_str(), entry))
    }

    /// Evicts entries until the rest fits. Evicts this entry too if it is too large. Returns what it has evicted.
    pub(crate) fn insert(&mut self, key: &str, entry: T, value_bytes: usize) -> Vec<(String, T)> {
        let bytes = key.len() + value_bytes + OVERHEAD_BYTES;
        let replaced = match self.entries.get_mut(key) {
            Some(known) => Some(std::mem::replace(known, (entry, bytes))),
            None => self.entries.put(key.to_owned(), (entry, bytes)),
        };
        self.bytes += bytes;
        self.bytes -= replaced.map_or(0, |(_, bytes)| bytes);
        self.limit(self.bytes_max)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns what it has evicted.
    pub(crate) fn limit(&mut self, bytes_max: usize) -> Vec<(String, T)> {
        self.bytes_max = bytes_max;
        let mut evicted = Vec::new();
        while self.bytes > self.bytes_max
            && let Some((key, (entry, bytes))) = self.entries.pop_lru()
        {
            self.bytes -= bytes;
            evicted.push((key, entry));
        }
        evicted
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<T> {
        let (entry, bytes) = self.entries.pop(key)?;
        self.bytes -= bytes;
        Some(entry)
    }

    /// Removes entries, and returns them with the least recently used first.
    pub(crate) fn extract(&mut self, goes: impl Fn(&T) -> bool) -> Vec<(String, T)> {
        let gone = self.entries.iter().rev().filter(|(_, (entry, _))| goes(entry));
        let gone: Vec<String> = gone.map(|(key, _)| key.clone()).collect();
        gone.into_iter().filter_map(|key| self.remove(&key).map(|entry| (key, entry))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let mut lru = Lru::new(3 * (1 + 10 + OVERHEAD_BYTES));
        for key in ["a", "b", "c"] {
            lru.insert(key, key, 10);
        }
        assert!(lru.get_mut("a").is_some());
        lru.insert("d", "d", 10);
        assert_eq!(["a", "b", "c", "d"].map(|key| lru.peek(key).is_some()), [true, false, true, true]);
        lru.insert("d", "larger", 500);
        assert_eq!((lru.len(), lru.bytes), (0, 0), "the entry is too large");
    }

    #[test]
    fn the_size_is_that_of_the_current_entries() {
        let mut lru = Lru::new(10_000);
        lru.insert("a", 1, 10);
        lru.insert("a", 2, 20);
        assert_eq!(lru.bytes, 1 + 20 + OVERHEAD_BYTES);
        lru.insert("b", 3, 5);
        assert_eq!(lru.extract(|entry| *entry == 2), [("a".to_owned(), 2)]);
        assert_eq!(lru.bytes, 1 + 5 + OVERHEAD_BYTES);
        assert_eq!(lru.remove("b"), Some(3));
        assert_eq!(lru.bytes, 0);
    }
}
