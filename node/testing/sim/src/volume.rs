//! What remains after a crash of a member: quartet-replica's store on a disk in memory.

use bytes::Bytes;
use quartet_replica::disk::{Disk, MemoryDisk};
use quartet_replica::engine::Read;
use quartet_replica::store::{Batch, Opened, Store, StoreSettings, Written};

use crate::rng::Rng;

pub(crate) struct Volume {
    pub(crate) disk: MemoryDisk,
    settings: StoreSettings,
    store: Option<Store<MemoryDisk>>,
}

const CAPACITY_BYTES: u64 = 1 << 30;

impl Volume {
    pub(crate) fn new(settings: StoreSettings) -> Self {
        Self { disk: MemoryDisk::new(CAPACITY_BYTES), settings, store: None }
    }

    fn store(&mut self) -> Result<&mut Store<MemoryDisk>, String> {
        self.store.as_mut().ok_or_else(|| "the volume is not open".to_owned())
    }

    pub(crate) fn open(&mut self) -> Result<Opened, String> {
        let (store, opened) =
            Store::open(self.disk.clone(), self.settings.clone()).map_err(|error| error.to_string())?;
        self.store = Some(store);
        Ok(opened)
    }

    pub(crate) fn write(&mut self, batch: &Batch) -> Result<Written, String> {
        self.store()?.write(batch).map_err(|error| error.to_string())
    }

    pub(crate) fn read(&mut self, read: &Read) -> Result<Vec<Bytes>, String> {
        self.store()?.read(&read.extents).map_err(|error| error.to_string())
    }

    pub(crate) fn sync(&mut self) -> Result<(), String> {
        let store = self.store()?;
        // In the same order as the runtime: first the log, then the next part of a snapshot.
        store.sync().and_then(|()| store.write_on()).map(|_| ()).map_err(|error| error.to_string())
    }

    /// Power failure: unsynced writes are lost, kept or torn.
    pub(crate) fn crash(&mut self, rng: &mut Rng) {
        self.store = None;
        self.disk.crash(rng.next());
    }

    /// Ends the process without a power failure: unsynced writes can still be read.
    pub(crate) fn close(&mut self) {
        self.store = None;
    }

    /// Sets the free space in bytes. None: plenty.
    pub(crate) fn set_free_bytes(&mut self, free: Option<u64>) {
        if let (Ok(total), Ok(before)) = (self.disk.total_bytes(), self.disk.free_bytes()) {
            self.disk.set_capacity(free.map_or(CAPACITY_BYTES, |free| total - before + free));
        }
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        self.disk.free_bytes().is_ok_and(|free| free < self.settings.reserve_bytes)
    }

    /// Flips a stored bit. Returns its position, or None if the disk is empty.
    pub(crate) fn flip_bit(&mut self, rng: &mut Rng) -> Option<String> {
        let names = self.disk.list().ok()?;
        let name = rng.pick(&names)?.clone();
        // Ignore the part of the file that was never written.
        let end = self.disk.file_bytes(&name)?.iter().rposition(|byte| *byte != 0)? as u64;
        let (offset, bit) = (rng.below(end + 1), rng.below(8));
        self.disk.flip(&name, offset, u8::try_from(bit).ok()?).then(|| format!("{name} at {offset}"))
    }

    /// Deletes everything, as a reset does.
    pub(crate) fn wipe(&mut self) -> Result<(), String> {
        self.store = None;
        Store::wipe(&self.disk).map_err(|error| error.to_string())
    }
}
