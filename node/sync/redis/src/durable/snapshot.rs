//! The snapshot of a [`Table`].
//!
//! Snapshots are taken on the thread of Raft. So each key is encoded when it is written, and keeps its value inside that
//! *record*. A snapshot shares the records.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;

use super::{Kept, Table};

#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(uint64, tag = "1")]
    epoch: u64,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(btree_map = "string, message", tag = "3")]
    entries: BTreeMap<String, Entry>,
    #[prost(bool, tag = "4")]
    has_had_list: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, optional, tag = "3")]
    expires_at: Option<u64>,
    #[prost(bool, tag = "4")]
    is_durable_until_ttl: bool,
}

impl Table {
    pub fn restored(Snapshot { epoch, revision, entries, has_had_list }: Snapshot) -> Self {
        let mut table = Self { epoch, revision, has_had_list, ..Self::default() };
        for (name, Entry { value, revision, expires_at, is_durable_until_ttl }) in entries {
            table
                .insert(&name, Kept { value, revision, expires_at, is_durable_until_ttl, ..Kept::default() });
        }
        table
    }

    pub fn snapshot(&self) -> Snapshot {
        let entries =
            self.keys.entries().iter().map(|(name, kept)| (name.to_owned(), kept.entry())).collect();
        Snapshot { epoch: self.epoch, revision: self.revision, entries, has_had_list: self.has_had_list }
    }

    /// The encoding of [`Self::snapshot`], in pieces. Only large collections are copied.
    pub fn encoded_snapshot(&self) -> Vec<Bytes> {
        let head = Snapshot { epoch: self.epoch, revision: self.revision, ..Snapshot::default() };
        let mut pieces = vec![Bytes::from(head.encode_to_vec())];

        let entries = self.keys.entries();
        let records = entries
            .iter()
            .map(|(name, kept)| if kept.large.is_some() { kept.encode(name) } else { kept.record.clone() });
        pieces.extend(records);
        if self.has_had_list {
            pieces.push(Snapshot { has_had_list: true, ..Snapshot::default() }.encode_to_vec().into());
        }
        pieces
    }
}

impl Kept {
    /// Copies the value into the record. So it keeps no entry of the log and no snapshot in memory.
    pub(super) fn build_record(&mut self, name: &str) {
        if self.large.is_some() {
            return;
        }
        self.record = self.encode(name);

        let after_value = self.entry_with(Bytes::new());
        let end = self.record.len() - after_value.encoded_len();
        self.value = self.record.slice(end - self.value.len()..end);
    }

    /// Protobuf omits the numbers that are 0, and encodes a map as one field for each entry.
    fn encode(&self, name: &str) -> Bytes {
        let entries = BTreeMap::from([(name.to_owned(), self.entry())]);
        Snapshot { entries, ..Snapshot::default() }.encode_to_vec().into()
    }

    fn entry(&self) -> Entry {
        self.entry_with(self.stored_value())
    }

    fn entry_with(&self, value: Bytes) -> Entry {
        let Self { revision, expires_at, is_durable_until_ttl, .. } = *self;
        Entry { value, revision, expires_at, is_durable_until_ttl }
    }
}
