//! Byte strings of a state machine that need not stay in memory, such as the bodies of messages.
//!
//! A new blob is in memory and in the log. The next snapshot writes it to a *pack*, a file that never changes, and has
//! only its key. Each member has its own packs. A pack that is small or partly unused is read back into memory, so that
//! the next snapshot replaces it. Nothing here does IO: the engine asks for it.

pub(crate) mod pack;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::{CorruptSnapshot, Pieces};
pub use pack::{Content, Extent, Pack};
use pack::{HEAD_BYTES, PackFile, Slot};

/// Memory of a blob that is not on disk, in addition to its bytes.
const OVERHEAD_BYTES: u64 = 96;

/// Blobs by their keys. A new key must be above all earlier ones, and the same on all members.
#[derive(Debug, Default)]
pub struct Blobs {
    memory: BTreeMap<u64, Bytes>,
    /// The size of the blobs in memory, with their overhead.
    memory_bytes: u64,
    disk: BTreeMap<u64, Place>,
    /// The size of the blobs on disk, without their heads.
    disk_bytes: u64,
    packs: BTreeMap<u64, Used>,
    /// Size of the files of `packs`.
    file_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    pack: u64,
    offset: u32,
    bytes: u32,
}

/// The place of an expected blob until its pack is found.
const NOWHERE: Place = Place { pack: u64::MAX, offset: 0, bytes: 0 };

#[derive(Debug)]
struct Used {
    file: Arc<PackFile>,
    bytes: u64,
    blobs: u64,
}

/// An answer, or how to make it from blobs on disk.
pub enum Reply {
    Ready(Bytes),
    AfterReading(Vec<Extent>, Finish),
}

pub struct Finish(Box<dyn FnOnce(Vec<Bytes>) -> Bytes + Send>);

impl Finish {
    /// `read`: the bytes of the extents.
    pub(crate) fn run(self, read: Vec<Bytes>) -> Bytes {
        self.0(read.into_iter().map(|bytes| bytes.slice(HEAD_BYTES..)).collect())
    }
}

impl fmt::Debug for Finish {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Finish")
    }
}

impl Blobs {
    pub fn insert(&mut self, key: u64, blob: Bytes) {
        self.remove(key);
        self.memory_bytes += OVERHEAD_BYTES + blob.len() as u64;
        self.memory.insert(key, blob);
    }

    /// For [`crate::StateMachine::restore`]: the snapshot refers to this blob. The engine then finds it.
    pub fn expect(&mut self, key: u64) {
        self.disk.insert(key, NOWHERE);
    }

    pub fn remove(&mut self, key: u64) {
        if let Some(blob) = self.memory.remove(&key) {
            self.memory_bytes -= OVERHEAD_BYTES + blob.len() as u64;
        } else if let Some(place) = self.disk.remove(&key)
            && let Some(used) = self.packs.get_mut(&place.pack)
        {
            self.disk_bytes -= u64::from(place.bytes) - HEAD_BYTES as u64;
            used.bytes -= u64::from(place.bytes);
            used.blobs -= 1;
            if used.bytes == 0 {
                self.file_bytes -= u64::from(used.file.bytes);
                self.packs.remove(&place.pack);
            }
        }
    }

    pub fn in_memory(&self, key: u64) -> Option<&Bytes> {
        self.memory.get(&key)
    }

    pub fn on_disk(&self, key: u64) -> Option<Extent> {
        let Place { pack, offset, bytes } = *self.disk.get(&key)?;
        Some(Extent { file: Arc::clone(&self.packs.get(&pack)?.file), slot: Slot { key, offset, bytes } })
    }

    pub fn has_any_on_disk(&self) -> bool {
        !self.disk.is_empty()
    }

    /// The memory that blobs use in addition to their bytes.
    pub fn overhead_bytes(&self) -> u64 {
        self.memory.len() as u64 * OVERHEAD_BYTES
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    pub(crate) fn last_key(&self) -> Option<u64> {
        self.memory.keys().next_back().max(self.disk.keys().next_back()).copied()
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = Arc<PackFile>> {
        self.packs.values().map(|used| Arc::clone(&used.file))
    }

    /// The blobs in memory, as packs.
    pub(crate) fn unwritten(&self, pack_bytes: u64) -> impl Iterator<Item = (Vec<Slot>, Pieces)> {
        let mut blobs = self.memory.iter();
        std::iter::from_fn(move || pack::fill(&mut blobs, pack_bytes))
    }

    /// All blobs, and some that were removed, in order of the packs' last keys.
    pub(crate) fn contents(&self, pack_bytes: u64) -> Vec<Content> {
        let on_disk = self.files().map(|file| Content::Disk(Extent::whole(&file)));
        let in_memory = self.unwritten(pack_bytes).map(|(slots, data)| Content::Memory { slots, data });
        let mut contents: Vec<Content> = on_disk.chain(in_memory).collect();
        contents.sort_by_key(Content::last_key);
        contents
    }

    /// Frees the memory of the blobs in these packs.
    pub(crate) fn written(&mut self, packs: &[Pack]) {
        for Pack { file, slots } in packs {
            for slot in slots {
                if self.memory.contains_key(&slot.key) {
                    self.remove(slot.key);
                    self.place(file, *slot);
                }
            }
        }
    }

    /// Finds the expected blobs in these packs, oldest first, or else among `earlier` ones. A newer pack wins, because
    /// an old one may be of another cluster, whose restore was interrupted.
    pub(crate) fn find(&mut self, packs: &[Pack], earlier: Option<&Self>) -> Result<(), CorruptSnapshot> {
        for Pack { file, slots } in packs.iter().rev() {
            for slot in slots {
                if self.disk.get(&slot.key) == Some(&NOWHERE) {
                    self.place(file, *slot);
                }
            }
        }
        let missing = self.disk.iter().filter(|(_, place)| **place == NOWHERE).map(|(key, _)| *key);
        for key in missing.collect::<Vec<_>>() {
            if let Some(Extent { file, slot }) = earlier.and_then(|earlier| earlier.on_disk(key)) {
                self.place(&file, slot);
            } else {
                let blob = earlier.and_then(|earlier| earlier.in_memory(key));
                let blob = blob.ok_or_else(|| CorruptSnapshot(format!("no pack has its blob {key}")))?;
                self.insert(key, blob.clone());
            }
        }
        Ok(())
    }

    /// A pack whose blobs need less memory than this, or of which a quarter is unused. With more unused bytes, the volume
    /// of a member that catches up would have no room for its old and its new packs.
    pub(crate) fn sparse_pack(&self, memory_bytes: u64) -> Option<Extent> {
        // Counted as in memory. Otherwise tiny blobs would be read back, be too many, and be written again without end.
        let is_small =
            |used: &Used| used.bytes + used.blobs * (OVERHEAD_BYTES - HEAD_BYTES as u64) < memory_bytes;
        let is_sparse = |used: &&Used| is_small(used) || used.bytes < u64::from(used.file.bytes) / 4 * 3;
        self.packs.values().find(is_sparse).map(|used| Extent::whole(&used.file))
    }

    /// Moves the blobs of a pack, which was read and checked, to memory.
    pub(crate) fn read_back(&mut self, number: u64, pack: &[u8]) {
        for Slot { key, offset, bytes } in pack::parse(pack).unwrap_or_default() {
            if self.disk.get(&key) == Some(&Place { pack: number, offset, bytes }) {
                let blob = &pack[offset as usize + HEAD_BYTES..(offset + bytes) as usize];
                self.insert(key, Bytes::copy_from_slice(blob));
            }
        }
    }

    fn place(&mut self, file: &Arc<PackFile>, Slot { key, offset, bytes }: Slot) {
        let used = self.packs.entry(file.number).or_insert_with(|| {
            self.file_bytes += u64::from(file.bytes);
            Used { file: Arc::clone(file), bytes: 0, blobs: 0 }
        });
        used.bytes += u64::from(bytes);
        used.blobs += 1;
        self.disk_bytes += u64::from(bytes) - HEAD_BYTES as u64;
        self.disk.insert(key, Place { pack: file.number, offset, bytes });
    }
}

impl Reply {
    /// `finish` gets the blobs in the order of `extents`, which are from [`Blobs::on_disk`].
    pub fn after_reading(
        extents: Vec<Extent>,
        finish: impl FnOnce(Vec<Bytes>) -> Bytes + Send + 'static,
    ) -> Self {
        Self::AfterReading(extents, Finish(Box::new(finish)))
    }
}
