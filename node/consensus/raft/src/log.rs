//! The log in memory, and the configurations in it. Terms never decrease along the log, so it can be searched by term.

use std::collections::VecDeque;

use crate::types::{Configuration, Entry, Index, LogTime, Payload, Position, SnapshotMeta};

pub(crate) struct Log {
    snapshot: SnapshotMeta,
    /// Position before the first entry. It can be earlier than `snapshot.last`, because some entries are kept for slow
    /// followers.
    base: Position,
    entries: VecDeque<Entry>,
    /// The configuration of the snapshot, then those of later entries. Never empty.
    configurations: Vec<(Index, Configuration)>,
}

impl Log {
    pub(crate) fn new(snapshot: SnapshotMeta) -> Self {
        Self {
            base: snapshot.last,
            configurations: vec![(snapshot.configuration_index, snapshot.configuration.clone())],
            entries: VecDeque::new(),
            snapshot,
        }
    }

    pub(crate) fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    pub(crate) fn first_index(&self) -> Index {
        self.base.index.next()
    }

    pub(crate) fn last(&self) -> Position {
        self.entries.back().map_or(self.base, Entry::position)
    }

    pub(crate) fn last_time(&self) -> LogTime {
        self.entries.back().map_or(self.snapshot.time, |entry| entry.time)
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        &self.latest_configuration().1
    }

    pub(crate) fn configuration_index(&self) -> Index {
        self.latest_configuration().0
    }

    /// The configuration before the current one, if an entry after the snapshot set the current one.
    pub(crate) fn previous_configuration(&self) -> Option<&Configuration> {
        self.configurations.iter().rev().nth(1).map(|(_, configuration)| configuration)
    }

    fn latest_configuration(&self) -> &(Index, Configuration) {
        &self.configurations[self.configurations.len() - 1]
    }

    /// The configuration at `index`, which must not be before the snapshot.
    fn configuration_at(&self, index: Index) -> &(Index, Configuration) {
        let after = self.configurations.partition_point(|(set, _)| *set <= index);
        &self.configurations[after.saturating_sub(1)]
    }

    /// Describes a snapshot of the state at `index`, if the log still has that entry.
    pub(crate) fn meta_at(&self, index: Index) -> Option<SnapshotMeta> {
        if index == self.snapshot.last.index {
            return Some(self.snapshot.clone());
        }
        let entry = self.entry(index).filter(|_| index > self.snapshot.last.index)?;
        let (configuration_index, configuration) = self.configuration_at(index).clone();
        Some(SnapshotMeta { last: entry.position(), time: entry.time, configuration, configuration_index })
    }

    fn offset(&self, index: Index) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.base.index.0 + 1)?).ok()
    }

    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    /// The position at `index`, if its term is known.
    pub(crate) fn position(&self, index: Index) -> Option<Position> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.entry(index).map(Entry::position)
    }

    pub(crate) fn contains(&self, position: Position) -> bool {
        self.position(position.index) == Some(position)
    }

    /// The last index where this log may match another log that ends at `limit`: the last entry not after `limit` in
    /// index or term. Before `base` if the logs cannot match here.
    pub(crate) fn last_possible_match(&self, limit: Position) -> Index {
        if limit.index < self.base.index {
            return limit.index;
        }
        if self.base.term > limit.term {
            return Index(self.base.index.0.saturating_sub(1));
        }
        let by_term = self.entries.partition_point(|entry| entry.term <= limit.term) as u64;
        limit.index.min(Index(self.base.index.0 + by_term))
    }

    /// Entries from `from` on, up to `bytes_max` but at least one.
    pub(crate) fn slice(&self, from: Index, bytes_max: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let mut slice = Vec::new();
        for entry in self.from(from) {
            bytes += entry.size_bytes();
            if bytes > bytes_max && !slice.is_empty() {
                break;
            }
            slice.push(entry.clone());
        }
        slice
    }

    /// Entries after `after` up to and including `to`.
    pub(crate) fn between(&self, after: Index, to: Index) -> impl Iterator<Item = &Entry> {
        self.from(after.next()).take_while(move |entry| entry.index <= to)
    }

    /// Number of entries, counted back from `index`, that fit into `bytes_max`.
    pub(crate) fn count_within(&self, index: Index, bytes_max: usize) -> u64 {
        let end = self.offset(index.next()).unwrap_or(0).min(self.entries.len());
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.size_bytes();
            bytes <= bytes_max
        };
        self.entries.range(..end).rev().take_while(fits).count() as u64
    }

    fn from(&self, from: Index) -> impl Iterator<Item = &Entry> {
        let start = self.offset(from).unwrap_or(0).min(self.entries.len());
        self.entries.range(start..)
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        debug_assert_eq!(entry.index, self.last().index.next(), "the log must not have gaps");
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configurations.push((entry.index, configuration.clone()));
        }
        self.entries.push_back(entry);
    }

    /// Removes the entries from `from` on and their configurations. `from` must be after the snapshot.
    pub(crate) fn truncate(&mut self, from: Index) {
        debug_assert!(from > self.snapshot.last.index, "committed entries must not be removed");
        self.entries.truncate(self.offset(from).unwrap_or(0));
        self.configurations.retain(|(set, _)| *set < from);
    }

    /// Sets a newer snapshot and removes the entries that it covers, except for the last `keep`.
    pub(crate) fn compact(&mut self, meta: SnapshotMeta, keep: u64) {
        let cut = Index(meta.last.index.0.saturating_sub(keep));
        while let Some(entry) = self.entries.front().filter(|entry| entry.index <= cut) {
            self.base = entry.position();
            self.entries.pop_front();
        }
        self.set_snapshot(meta);
    }

    /// Replaces the log up to `meta.last`. Later entries are removed only if the log does not contain `meta.last`: this
    /// member may have acknowledged them to a leader.
    pub(crate) fn restore(&mut self, meta: SnapshotMeta) {
        if self.contains(meta.last) {
            self.compact(meta, 0);
        } else {
            *self = Self::new(meta);
        }
    }

    fn set_snapshot(&mut self, meta: SnapshotMeta) {
        self.configurations.retain(|(set, _)| *set > meta.last.index);
        self.configurations.insert(0, (meta.configuration_index, meta.configuration.clone()));
        self.snapshot = meta;
    }
}
