//! Decides when the blobs of a group are written and read back, and when their packs are removed.

use std::sync::Arc;

use bytes::Bytes;

use super::api::EngineSettings;
use super::group::Group;
use super::outbox::Outbox;
use super::reads::Purpose;
use crate::blobs::pack::{PackFile, Slot};
use crate::blobs::{Blobs, Content, Pack};
use crate::store::{NewPacks, Record};
use crate::{GroupId, Pieces, StateMachine};

/// The packs of a group on this member's disk.
pub(super) struct Packs {
    group: GroupId,
    next_number: u64,
    all: Vec<Arc<PackFile>>,
    /// The packs that the snapshot on disk needs.
    saved: Vec<Arc<PackFile>>,
    saved_bytes: u64,
    is_reading_back: bool,
}

impl Packs {
    pub(super) fn new(group: GroupId, found: &[Pack]) -> Self {
        let all: Vec<_> = found.iter().map(|pack| Arc::clone(&pack.file)).collect();
        let next_number = all.last().map_or(0, |file| file.number.saturating_add(1));
        Self { group, next_number, all, saved: Vec::new(), saved_bytes: 0, is_reading_back: false }
    }

    /// Writes a pack with the next batch.
    pub(super) fn write(&mut self, slots: Vec<Slot>, data: Pieces, out: &mut Outbox) -> Pack {
        let pack = self.add(slots);
        out.records.push(Record::Pack { group: self.group, number: pack.file.number, data });
        pack
    }

    fn add(&mut self, slots: Vec<Slot>) -> Pack {
        let pack = Pack::new(self.group, self.next_number, slots);
        self.next_number += 1;
        self.all.push(Arc::clone(&pack.file));
        pack
    }

    /// A snapshot that needs these packs is on disk.
    pub(super) fn saved(&mut self, files: Vec<Arc<PackFile>>) {
        self.saved_bytes = files.iter().map(|file| u64::from(file.bytes)).sum();
        self.saved = files;
    }

    /// Removes the packs that no state, snapshot, read, transfer or backup refers to.
    pub(super) fn remove_unused(&mut self, out: &mut Outbox) {
        let unused = self.all.extract_if(.., |file| Arc::strong_count(file) == 1);
        out.records.extend(unused.map(|file| Record::RemovePack { group: file.group, number: file.number }));
    }
}

pub(super) fn files_of(machine: &impl StateMachine) -> Vec<Arc<PackFile>> {
    machine.blobs().into_iter().flat_map(Blobs::files).collect()
}

impl EngineSettings {
    /// A pack ends with the blob that gives it this size.
    pub(super) fn pack_bytes(&self) -> u64 {
        let share = self.state_bytes_max / u64::from(self.groups.max(1));
        (self.snapshot_after_bytes / 4).min(share / 8).clamp(64, 2 << 20)
    }
}

impl<S: StateMachine> Group<S> {
    /// All blobs, for a transfer or a backup.
    pub(super) fn pack_contents(&self) -> Vec<Content> {
        self.machine.blobs().map_or_default(|blobs| blobs.contents(self.settings.pack_bytes()))
    }

    /// Packs for the blobs in memory, to be written with an own snapshot.
    pub(super) fn new_packs(&mut self) -> (Vec<Pack>, NewPacks) {
        let Some(blobs) = self.machine.blobs() else { return Default::default() };
        let mut packs = Vec::new();
        let mut data = Vec::new();
        for (slots, bytes) in blobs.unwritten(self.settings.pack_bytes()) {
            let pack = self.packs.add(slots);
            data.push((pack.file.number, bytes));
            packs.push(pack);
        }
        (packs, NewPacks { data, replaced_bytes: self.packs.saved_bytes.saturating_sub(blobs.file_bytes()) })
    }

    /// Whether a snapshot would free more memory or disk space than it costs.
    pub(super) fn blobs_need_snapshot(&self) -> bool {
        self.machine.blobs().is_some_and(|blobs| {
            let cost = self.saved.snapshot_bytes + blobs.memory_bytes() + self.settings.pack_bytes() / 4;
            self.has_too_many_in_memory(blobs) || self.packs.saved_bytes > blobs.file_bytes() / 4 * 5 + cost
        })
    }

    fn has_too_many_in_memory(&self, blobs: &Blobs) -> bool {
        // A snapshot of an earlier version contains the blobs.
        let others = self.size().bytes().saturating_sub(blobs.memory_bytes() + blobs.disk_bytes());
        blobs.memory_bytes() > self.saved.snapshot_bytes.min(others).max(2 * self.settings.pack_bytes())
    }

    /// Removes unused packs, and reads back one that wastes space.
    pub(super) fn tidy_packs(&mut self, out: &mut Outbox) {
        self.packs.remove_unused(out);
        let blobs = self.machine.blobs().filter(|blobs| !self.has_too_many_in_memory(blobs));
        if !self.packs.is_reading_back
            && let Some(extent) = blobs.and_then(|blobs| blobs.sparse_pack(self.settings.pack_bytes() / 2))
        {
            self.packs.is_reading_back = true;
            out.read(vec![extent], Purpose::ReadBack(self.id));
        }
    }

    pub(super) fn read_back(&mut self, number: u64, pack: &Bytes, out: &mut Outbox) {
        self.packs.is_reading_back = false;
        if let Some(blobs) = self.machine.blobs_mut() {
            blobs.read_back(number, pack);
        }
        self.tidy_packs(out);
    }
}
