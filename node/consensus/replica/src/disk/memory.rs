//! A simulated disk for tests. After a crash, unsynced data is kept, lost or torn by sectors, depending on a seed.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::{Disk, DiskFile};

const SECTOR_BYTES: usize = 512;

/// Clones share the same disk, so a test can keep one while a store uses another.
#[derive(Clone, Debug)]
pub struct MemoryDisk(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when the disk stops hanging.
    resumed: Condvar,
}

#[derive(Debug)]
pub struct MemoryFile {
    disk: MemoryDisk,
    inode: usize,
    /// A crash makes open files unusable.
    generation: u64,
}

#[derive(Debug, Default)]
struct State {
    capacity_bytes: u64,
    generation: u64,
    /// Cleared only by `wipe`, because open files may outlive their names.
    inodes: Vec<Inode>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    unsynced_names: Vec<NameChange>,
    sync_fails: bool,
    hangs: bool,
    /// Number of operations until all operations fail.
    operations_left: Option<u64>,
}

#[derive(Debug, Default)]
struct Inode {
    data: Vec<u8>,
    /// Old content of sectors written since the last sync.
    unsynced: BTreeMap<usize, Vec<u8>>,
    /// Old content of sectors whose sync failed. The page cache shows the new data and treats it as clean, so a later
    /// sync does not write it.
    failed_sync: BTreeMap<usize, Vec<u8>>,
    /// Not synced since its creation. A crash may keep its name but lose its size.
    size_unsynced: bool,
}

#[derive(Clone, Debug)]
enum NameChange {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
}

impl MemoryDisk {
    pub fn new(capacity_bytes: u64) -> Self {
        let disk = Self(Arc::default());
        disk.set_capacity(capacity_bytes);
        disk
    }

    /// Simulates a power failure. Open files become unusable. Unsynced data is kept, lost or torn.
    pub fn crash(&self, seed: u64) {
        let mut random = Random::new(seed);
        let mut state = self.state();
        state.generation += 1;
        state.operations_left = None;
        state.sync_fails = false;
        state.crash_names(&mut random);
        for inode in &mut state.inodes {
            inode.crash(&mut random);
        }
    }

    /// Removes everything, as on a new volume.
    pub fn wipe(&self) {
        let mut state = self.state();
        *state = State {
            capacity_bytes: state.capacity_bytes,
            generation: state.generation + 1,
            ..State::default()
        };
    }

    /// Flips one stored bit. Returns false if the byte does not exist.
    pub fn flip(&self, name: &str, offset: u64, bit: u8) -> bool {
        let mut state = self.state();
        let Some(inode) = state.names.get(name).copied() else { return false };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let Some(byte) = state.inodes[inode].data.get_mut(offset) else { return false };
        *byte ^= 1 << (bit % 8);
        true
    }

    /// Makes the next sync fail. Its data is never written.
    pub fn fail_sync(&self) {
        self.state().sync_fails = true;
    }

    /// While the disk hangs, no sync returns.
    pub fn hang(&self, hangs: bool) {
        self.state().hangs = hangs;
        self.0.resumed.notify_all();
    }

    pub fn set_capacity(&self, bytes: u64) {
        self.state().capacity_bytes = bytes;
    }

    /// After this many more writing operations, all of them fail until `crash`.
    pub fn stop_after(&self, operations: u64) {
        self.state().operations_left = Some(operations);
    }

    pub fn file_bytes(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(name).map(|inode| state.inodes[*inode].data.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_when_responsive(&self) -> MutexGuard<'_, State> {
        let state = self.0.resumed.wait_while(self.state(), |state| state.hangs);
        state.unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, inode: usize, generation: u64) -> MemoryFile {
        MemoryFile { disk: self.clone(), inode, generation }
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<MemoryFile> {
        let state = self.state();
        let inode = *state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.file(inode, state.generation))
    }

    fn create(&self, name: &str, size_bytes: u64) -> io::Result<MemoryFile> {
        let mut state = self.state();
        state.count_operation()?;
        if state.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.check_space(size_bytes)?;
        let size = usize::try_from(size_bytes).map_err(|_| io::ErrorKind::StorageFull)?;
        let inode = state.inodes.len();
        state.inodes.push(Inode { data: vec![0; size], size_unsynced: true, ..Inode::default() });
        state.names.insert(name.to_owned(), inode);
        state.unsynced_names.push(NameChange::Create(name.to_owned(), inode));
        Ok(self.file(inode, state.generation))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.count_operation()?;
        let change = NameChange::Rename(from.to_owned(), to.to_owned());
        if !change.apply(&mut state.names) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.unsynced_names.push(change);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.count_operation()?;
        let change = NameChange::Remove(name.to_owned());
        if !change.apply(&mut state.names) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.unsynced_names.push(change);
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        let mut state = self.lock_when_responsive();
        state.count_operation()?;
        if std::mem::take(&mut state.sync_fails) {
            return Err(io::Error::other("injected fault: cannot sync the directory"));
        }
        state.durable_names = state.names.clone();
        state.unsynced_names.clear();
        state.drop_unnamed();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.state();
        Ok(state.capacity_bytes.saturating_sub(state.used_bytes()))
    }

    fn total_bytes(&self) -> io::Result<u64> {
        Ok(self.state().capacity_bytes)
    }
}

impl DiskFile for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.check_open(self.disk.state())?.inodes[self.inode].data.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let state = self.check_open(self.disk.state())?;
        let start = usize::try_from(offset).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let end = start.checked_add(into.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        into.copy_from_slice(
            state.inodes[self.inode].data.get(start..end).ok_or(io::ErrorKind::UnexpectedEof)?,
        );
        Ok(())
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut state = self.check_open(self.disk.state())?;
        state.count_operation()?;
        let start = usize::try_from(offset).map_err(|_| io::ErrorKind::StorageFull)?;
        let end = start + data.len();
        let grows = end.saturating_sub(state.inodes[self.inode].data.len());
        state.check_space(grows as u64)?;
        state.inodes[self.inode].write(start, data);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut state = self.check_open(self.disk.lock_when_responsive())?;
        state.count_operation()?;
        let fails = std::mem::take(&mut state.sync_fails);
        let inode = &mut state.inodes[self.inode];
        let unsynced = std::mem::take(&mut inode.unsynced);
        if fails {
            for (sector, old) in unsynced {
                inode.failed_sync.entry(sector).or_insert(old);
            }
            return Err(io::Error::other("injected fault: cannot sync the file"));
        }
        inode.size_unsynced = false;
        Ok(())
    }
}

impl MemoryFile {
    fn check_open<'a>(&self, state: MutexGuard<'a, State>) -> io::Result<MutexGuard<'a, State>> {
        if state.generation != self.generation {
            return Err(io::Error::other("the disk crashed after the file was opened"));
        }
        Ok(state)
    }
}

impl State {
    fn count_operation(&mut self) -> io::Result<()> {
        match &mut self.operations_left {
            Some(0) => Err(io::Error::other("injected fault: power failure")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn used_bytes(&self) -> u64 {
        self.names.values().map(|inode| self.inodes[*inode].data.len() as u64).sum()
    }

    fn check_space(&self, bytes: u64) -> io::Result<()> {
        if bytes > 0 && self.used_bytes() + bytes > self.capacity_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Keeps either the first changes in order, like a journal, or any subset.
    fn crash_names(&mut self, random: &mut Random) {
        let changes = std::mem::take(&mut self.unsynced_names);
        let in_order = random.chance(2);
        let end = random.below(changes.len() + 1);
        for (at, change) in changes.iter().enumerate() {
            if if in_order { at < end } else { random.chance(2) } {
                change.apply(&mut self.durable_names);
            }
        }
        self.names = self.durable_names.clone();
        self.drop_unnamed();
    }

    fn drop_unnamed(&mut self) {
        let named: Vec<usize> = self.names.values().chain(self.durable_names.values()).copied().collect();
        for (at, inode) in self.inodes.iter_mut().enumerate() {
            if !named.contains(&at) {
                *inode = Inode::default();
            }
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) -> bool {
        match self {
            Self::Create(name, inode) => {
                names.insert(name.clone(), *inode);
                true
            }
            Self::Rename(from, to) => match names.remove(from) {
                Some(inode) => {
                    names.insert(to.clone(), inode);
                    true
                }
                None => false,
            },
            Self::Remove(name) => names.remove(name).is_some(),
        }
    }
}

impl Inode {
    fn write(&mut self, start: usize, data: &[u8]) {
        let end = start + data.len();
        if data.is_empty() {
            return;
        }
        if self.data.len() < end {
            self.data.resize(end, 0);
        }
        for sector in start / SECTOR_BYTES..=(end - 1) / SECTOR_BYTES {
            if self.unsynced.contains_key(&sector) {
                continue;
            }
            let old = self.failed_sync.remove(&sector).unwrap_or_else(|| {
                let from = sector * SECTOR_BYTES;
                self.data[from..self.data.len().min(from + SECTOR_BYTES)].to_vec()
            });
            self.unsynced.insert(sector, old);
        }
        self.data[start..end].copy_from_slice(data);
    }

    fn crash(&mut self, random: &mut Random) {
        if std::mem::take(&mut self.size_unsynced) && random.chance(4) {
            *self = Self::default();
            return;
        }
        let mut uncertain = std::mem::take(&mut self.unsynced);
        for (sector, old) in std::mem::take(&mut self.failed_sync) {
            uncertain.entry(sector).or_insert(old);
        }
        let sectors = uncertain.len();
        let fate = random.below(4);
        let end = random.below(sectors + 1);
        for (at, (sector, old)) in uncertain.into_iter().enumerate() {
            let kept = match fate {
                0 => false,
                1 => true,
                2 => at < end,
                _ => random.chance(2),
            };
            if !kept {
                let from = sector * SECTOR_BYTES;
                self.data[from..from + old.len()].copy_from_slice(&old);
            }
        }
    }
}

/// The choices of a crash.
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound.max(1) as u64).unwrap_or(0)
    }

    fn chance(&mut self, one_in: usize) -> bool {
        self.below(one_in) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> MemoryDisk {
        MemoryDisk::new(1 << 20)
    }

    #[test]
    fn unsynced_data_is_kept_lost_or_torn() {
        let (mut kept, mut lost, mut torn) = (0, 0, 0);
        for seed in 0..200 {
            let disk = disk();
            let mut file = disk.create("a", 4096).unwrap();
            disk.sync_names().unwrap();
            file.write_at(0, &[7; 4096]).unwrap();
            disk.crash(seed);
            let bytes = disk.file_bytes("a").unwrap();
            match (bytes.contains(&7), bytes.contains(&0)) {
                (false, _) => lost += 1,
                (true, false) => kept += 1,
                (true, true) => torn += 1,
            }
        }
        assert!(kept > 20 && lost > 20 && torn > 20, "{kept} {lost} {torn}");
    }

    #[test]
    fn a_file_that_was_never_synced_may_lose_its_size() {
        let mut lost = 0;
        for seed in 0..100 {
            let disk = disk();
            disk.create("a", 4096).unwrap();
            disk.create("b", 4096).unwrap().sync().unwrap();
            disk.sync_names().unwrap();
            disk.crash(seed);
            lost += usize::from(disk.file_bytes("a").unwrap().is_empty());
            assert_eq!(disk.file_bytes("b").unwrap().len(), 4096);
        }
        assert!((5..60).contains(&lost), "{lost}");
    }

    #[test]
    fn unsynced_renames_are_atomic() {
        let mut renamed = 0;
        for seed in 0..100 {
            let disk = disk();
            disk.create("a", 1).unwrap();
            disk.sync_names().unwrap();
            disk.rename("a", "b").unwrap();
            disk.crash(seed);
            let names = disk.list().unwrap();
            assert!(names == ["a"] || names == ["b"], "{names:?}");
            renamed += usize::from(names == ["b"]);
        }
        assert!((20..80).contains(&renamed), "{renamed}");
    }

    #[test]
    fn data_of_a_failed_sync_stays_readable_but_may_be_lost() {
        let mut lost = 0;
        for seed in 0..100 {
            let disk = disk();
            let mut file = disk.create("a", 512).unwrap();
            disk.sync_names().unwrap();
            file.write_at(0, b"new").unwrap();
            disk.fail_sync();
            assert!(file.sync().is_err());
            file.sync().unwrap();
            assert_eq!(&disk.file_bytes("a").unwrap()[..3], b"new");
            disk.crash(seed);
            lost += usize::from(&disk.file_bytes("a").unwrap()[..3] != b"new");
        }
        assert!(lost > 20, "{lost}");
    }
}
