//! A model of a volume's content, to verify recovery.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quartet_raft::{Entry, HardState, Index, Position, Recovered, SnapshotMeta, Term};
use quartet_replica::GroupId;
use quartet_replica::store::{Opened, Record};

#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeModel {
    pub(crate) groups: BTreeMap<GroupId, GroupModel>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupModel {
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) data: Bytes,
    /// The entries after the snapshot, without gaps.
    pub(crate) entries: Vec<Entry>,
    /// The latest snapshot that the member took of its own state. The store writes it some time after the log.
    own: Option<(SnapshotMeta, Bytes)>,
    /// Own snapshots for which the volume had no room. The log must still have their entries.
    pub(crate) skipped: BTreeSet<Index>,
}

impl VolumeModel {
    pub(crate) fn from_opened(opened: &Opened) -> Self {
        let groups = opened.groups.iter().map(|(id, group)| {
            let Recovered { hard_state, snapshot, entries } = group.recovered.clone();
            (
                *id,
                GroupModel {
                    hard_state,
                    snapshot,
                    data: group.snapshot.clone(),
                    entries,
                    ..GroupModel::default()
                },
            )
        });
        Self { groups: groups.collect() }
    }

    pub(crate) fn apply(&mut self, record: &Record) {
        match record {
            Record::HardState { group, state } => self.groups.entry(*group).or_default().hard_state = *state,
            Record::Entries { group, entries } => self.groups.entry(*group).or_default().append(entries),
            Record::Snapshot { group, meta, data } => {
                self.groups.entry(*group).or_default().restore(meta, data.clone().joined());
            }
            Record::Pack { .. } | Record::RemovePack { .. } => {}
            Record::OwnSnapshot { group, meta, data, .. } => {
                let group = self.groups.entry(*group).or_default();
                // A member takes its next snapshot only after the previous one, or a later one, is on its disk,
                // or was skipped.
                let own = group.own.replace((meta.clone(), data.clone().joined()));
                if let Some((last, data)) = own.filter(|(own, _)| own.last.index > group.snapshot.last.index)
                    && !group.skipped.contains(&last.last.index)
                {
                    group.restore(&last, data);
                }
            }
        }
    }
}

impl GroupModel {
    pub(crate) fn last(&self) -> Position {
        self.entries.last().map_or(self.snapshot.last, Entry::position)
    }

    fn offset(&self, index: Index) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.snapshot.last.index.0 + 1)?).ok()
    }

    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.snapshot.last.index {
            return Some(self.snapshot.last.term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        if let Some(offset) = self.offset(first.index) {
            self.entries.truncate(offset);
        }
        self.entries.extend_from_slice(entries);
    }

    fn restore(&mut self, meta: &SnapshotMeta, data: Bytes) {
        if self.term_at(meta.last.index) == Some(meta.last.term) {
            let offset = self.offset(meta.last.index.next()).unwrap_or(0);
            self.entries.drain(..offset.min(self.entries.len()));
        } else {
            self.entries.clear();
        }
        self.snapshot = meta.clone();
        self.data = data;
    }
}
