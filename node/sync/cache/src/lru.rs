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

    /// Evicts entries until the rest fits. Evicts this entry too if it is too large.
    pub(crate) fn insert(&mut self, key: &str, entry: T, value_bytes: usize) {
        let bytes = key.len() + value_bytes + OVERHEAD_BYTES;
        let replaced = match self.entries.get_mut(key) {
            Some(known) => Some(std::mem::replace(known, (entry, bytes))),
            None => self.entries.put(key.to_owned(), (entry, bytes)),
        };
        self.bytes += bytes;
        self.bytes -= replaced.map_or(0, |(_, bytes)| bytes);
        self.limit(self.bytes_max);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        while self.bytes > self.bytes_max && self.pop_oldest().is_some() {}
    }

    /// The least recently used entry.
    pub(crate) fn oldest(&self) -> Option<&T> {
        self.entries.peek_lru().map(|(_, (entry, _))| entry)
    }

    pub(crate) fn pop_oldest(&mut self) -> Option<(String, T)> {
        let (key, (entry, bytes)) = self.entries.pop_lru()?;
        self.bytes -= bytes;
        Some((key, entry))
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<T> {
        let (entry, bytes) = self.entries.pop(key)?;
        self.bytes -= bytes;
        Some(entry)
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
        assert_eq!(lru.pop_oldest(), Some(("a".to_owned(), 2)));
        assert_eq!(lru.bytes, 1 + 5 + OVERHEAD_BYTES);
        assert_eq!(lru.remove("b"), Some(3));
        assert_eq!(lru.bytes, 0);
    }
}
