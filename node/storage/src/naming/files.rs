//! The records of all files, with their index by name, their totals, and the keys that changed last.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use prost::Message;
use uuid::Uuid;

use super::file::{File, is_object_block};
use super::message;
use super::node_set::{NodeSet, ORDINALS_MAX};
use super::table::{Record, Table};

/// A reader that is further behind must read all files again.
const CHANGES_MAX: usize = 1 << 16;

impl Record for message::File {
    const TAG: u32 = 3;

    fn key(&self) -> &[u8] {
        &self.key
    }
}

#[derive(Clone, PartialEq, Message)]
struct Name {
    /// See [`position`].
    #[prost(bytes = "vec", tag = "1")]
    position: Vec<u8>,
}

impl Record for Name {
    const TAG: u32 = 1;

    fn key(&self) -> &[u8] {
        &self.position
    }
}

/// Sorts by name, which contains no NUL, and then by key.
pub(super) fn position(name: &str, key: Uuid) -> Vec<u8> {
    [name.as_bytes(), &[0], key.as_bytes()].concat()
}

#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) records: Table<message::File>,
    /// The names of the files, without the blocks of objects.
    names: Table<Name>,
    pub(super) totals: Totals,
    pub(super) changes: Changes,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) size_bytes: u64,
    pub(super) under_replicated: u64,
    /// Files without a copy.
    pub(super) lost: BTreeSet<Uuid>,
    /// Copies by member.
    pub(super) held: [u64; ORDINALS_MAX as usize],
    /// Files by the members that have them, and by the number of copies that they should have.
    by_holders: BTreeMap<(u64, u32), u64>,
}

impl Default for Totals {
    fn default() -> Self {
        Self {
            size_bytes: 0,
            under_replicated: 0,
            lost: BTreeSet::new(),
            held: [0; _],
            by_holders: BTreeMap::new(),
        }
    }
}

impl Totals {
    /// The files that have too few copies on the other members.
    pub(super) fn short_without(&self, nodes: NodeSet) -> u64 {
        let short =
            self.by_holders.iter().filter(|((held, copies), _)| (held & !nodes.0).count_ones() < *copies);
        short.map(|(_, files)| files).sum()
    }

    /// Whether a file that is not lost has fewer copies.
    pub(super) fn any_has_fewer(&self, copies: u32) -> bool {
        self.by_holders.keys().any(|(held, _)| (1..copies).contains(&held.count_ones()))
    }

    fn count(&mut self, file: &File, is_added: bool) {
        let change = |total: &mut u64, by: u64| *total = if is_added { *total + by } else { *total - by };
        change(&mut self.size_bytes, file.size_bytes);
        change(&mut self.under_replicated, (file.held.count() < file.copies).into());
        file.held.iter().for_each(|node| change(&mut self.held[usize::from(node)], 1));

        let holders = (file.held.0, file.copies);
        let alike = self.by_holders.entry(holders).or_default();
        change(alike, 1);
        if *alike == 0 {
            self.by_holders.remove(&holders);
        }

        if file.held.count() == 0 && is_added {
            self.lost.insert(file.key);
        } else {
            self.lost.remove(&file.key);
        }
    }
}

/// Not part of a snapshot, so members may know changes of different age.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The log index that is being applied, or was applied last.
    pub(super) index: u64,
    /// All changes after this index are known.
    known_after: Option<u64>,
    keys: VecDeque<(u64, Uuid)>,
}

impl Changes {
    pub(super) fn advance(&mut self, index: u64) {
        self.known_after.get_or_insert(index.saturating_sub(1));
        self.index = index;
    }

    pub(super) fn add(&mut self, key: Uuid) {
        if self.known_after.is_none() || self.keys.back() == Some(&(self.index, key)) {
            return;
        }
        if self.keys.len() == CHANGES_MAX {
            self.known_after = self.keys.pop_front().map(|(index, _)| index);
        }
        self.keys.push_back((self.index, key));
    }

    /// About `limit` keys, and the index up to which they are complete. None if some changes are no longer known.
    pub(super) fn after(&self, mut index: u64, limit: usize) -> Option<(BTreeSet<Uuid>, u64)> {
        self.known_after.filter(|known| (*known..=self.index).contains(&index))?;
        let mut keys = BTreeSet::new();
        for (at, key) in self.keys.range(self.keys.partition_point(|(at, _)| *at <= index)..) {
            if keys.len() >= limit && *at > index {
                return Some((keys, index));
            }
            index = *at;
            keys.insert(*key);
            // One command has changed more files than fit into an answer.
            if keys.len() > 4 * limit {
                return None;
            }
        }
        Some((keys, self.index))
    }
}

impl Files {
    pub(super) fn get(&self, key: Uuid) -> Option<File> {
        self.records.get(key.as_bytes()).and_then(File::read)
    }

    /// The files after this key, which may be empty.
    pub(super) fn after<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = File> {
        self.records.from(Bound::Excluded(key)).filter_map(|entry| File::read(entry.decode()))
    }

    /// The names and keys from a [`position`] on.
    pub(super) fn by_name<'a>(&'a self, from: Bound<&'a [u8]>) -> impl Iterator<Item = (&'a [u8], Uuid)> {
        self.names.from(from).filter_map(|entry| {
            let (name, key) = entry.key.split_last_chunk()?;
            Some((name.split_last()?.1, Uuid::from_bytes(*key)))
        })
    }

    /// Files that are not blocks of objects.
    pub(super) fn named(&self) -> usize {
        self.names.len()
    }

    /// The memory of the index by name.
    pub(super) fn name_bytes(&self) -> usize {
        self.names.bytes()
    }

    /// The key must be new.
    pub(super) fn insert(&mut self, file: &File) {
        if !is_object_block(file.key) {
            self.names.insert(&Name { position: position(&file.name, file.key) });
        }
        self.write(file);
    }

    /// `file` has the key and the name of `before`.
    pub(super) fn replace(&mut self, before: &File, file: &File) {
        if before != file {
            self.totals.count(before, false);
            self.write(file);
        }
    }

    pub(super) fn remove(&mut self, key: Uuid) -> Option<File> {
        let file = self.records.remove(key.as_bytes()).and_then(File::read)?;
        self.names.remove(&position(&file.name, key));
        self.totals.count(&file, false);
        self.changes.add(key);
        Some(file)
    }

    fn write(&mut self, file: &File) {
        self.records.insert(&file.message());
        self.totals.count(file, true);
        self.changes.add(file.key);
    }
}
