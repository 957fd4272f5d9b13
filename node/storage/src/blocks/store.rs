//! The directory of blocks. Functions that are not async block, so call them on a thread for blocking work.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use quartet_client::recovery::supersedes;
use quartet_replica::store::StoreSettings;
use rustix::fs::{StatVfs, statvfs};
use uuid::Uuid;

use super::batch::SmallBlock;
use super::block::FORMAT_MARK;
use super::journal::unless_missing;
use super::{Block, BlockError, CHUNK_BYTES, Digests};
use crate::findings::Reporter;
use crate::usage::Usage;

const TEMPORARY: &str = "tmp";
/// File that contains the ID of the cluster that owns the blocks.
const CLUSTER: &str = "cluster";
/// File that exists from a recovery until the sweep has checked all blocks from before it.
const UNSWEPT: &str = "unswept";
/// Folder of blocks whose files a recovery has lost.
const UNLISTED: &str = "unlisted";
/// Syncing in steps keeps the writes of the Raft log from waiting for a whole large file.
const SYNC_INTERVAL_BYTES: u64 = 16 << 20;
/// The disk gets so much at a time while the rest of a block arrives.
const WRITE_AHEAD_BYTES: u64 = 2 << 20;
/// Small files use up the inodes of a volume before its space, and the log must still create files.
const RESERVE_INODES_MAX: u64 = 4096;
/// For more files, syncing the whole file system is cheaper than syncing each.
#[cfg(target_os = "linux")]
const SYNCED_SINGLY_MAX: usize = 32;

#[derive(Clone, Debug)]
pub struct BlockStore {
    folder: Arc<Path>,
    reserve_bytes: u64,
    /// Reserved in addition.
    records_bytes: Arc<AtomicU64>,
    /// Chunks that are being written, which the free space may not show yet.
    writing_bytes: Arc<AtomicU64>,
    reporter: Reporter,
}

/// A block that is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    pub size_bytes: u64,
    pub digest: u128,
}

impl BlockStore {
    /// Creates the directory, and deletes incomplete blocks. `reserve_bytes`: the default depends on the volume.
    pub fn open(data: &Path, reserve_bytes: Option<u64>) -> io::Result<Self> {
        let folder: PathBuf = data.join("blocks");
        let temporary = folder.join(TEMPORARY);
        if temporary.exists() {
            fs::remove_dir_all(&temporary)?;
        }
        fs::create_dir_all(&temporary)?;
        for part in 0..=u8::MAX {
            fs::create_dir_all(folder.join(format!("{part:02x}")))?;
        }
        File::open(&folder)?.sync_all()?;
        File::open(data)?.sync_all()?;
        let volume = statvfs(&folder)?;
        // More than the log reserves for itself, because a stored file must also be registered.
        let log = StoreSettings::for_volume(volume.f_blocks.saturating_mul(volume.f_frsize)).reserve_bytes;
        let reserve_bytes = reserve_bytes.unwrap_or(log + log / 2);
        Ok(Self {
            folder: folder.into(),
            reserve_bytes,
            records_bytes: Arc::default(),
            writing_bytes: Arc::default(),
            reporter: Reporter::default(),
        })
    }

    pub(crate) fn reporter(&self) -> &Reporter {
        &self.reporter
    }

    /// Sets the part of the reserve that grows with the number of files.
    pub fn reserve_for_records(&self, bytes: u64) {
        self.records_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Assigns the blocks to this cluster. The inner error is the ID of another cluster that owns them already.
    pub fn claim(&self, cluster: Uuid) -> io::Result<Result<(), String>> {
        let (path, own) = (self.folder.join(CLUSTER), cluster.to_string());
        let known = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            known => known?,
        };
        let known = known.trim().trim_end_matches('\0');
        if known == own {
            return Ok(Ok(()));
        }
        let is_former = known.parse().is_ok_and(|known| supersedes(cluster, known));
        // Version 0.1.0 writes the file in place, so a crash may have left only its beginning.
        if !is_former && !own.starts_with(known) {
            return Ok(Err(known.to_owned()));
        }
        if is_former {
            File::create(self.folder.join(UNSWEPT))?;
        }
        let temporary = self.temporary();
        let mut file = File::create_new(&temporary.0)?;
        file.write_all(own.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary.0, &path)?;
        File::open(&self.folder)?.sync_all().map(Ok)
    }

    /// `replace`: overwrite an existing block.
    pub fn create(&self, key: Uuid, replace: bool) -> Result<Writer, BlockError> {
        let path = self.path(key);
        if !replace && path.try_exists().map_err(BlockError::io("find"))? {
            return Err(BlockError::Exists);
        }
        self.check_free_space(0)?;
        let temporary = self.temporary();
        let file = File::create_new(&temporary.0).map_err(BlockError::io("create"))?;
        let (store, digests) = (self.clone(), Digests::default());
        Ok(Writer { store, path, temporary, file, size_bytes: 0, synced_bytes: 0, digests })
    }

    pub fn read(&self, key: Uuid) -> Result<Block, BlockError> {
        let block = File::open(self.path(key)).map_err(BlockError::io("open")).and_then(Block::open);
        block.inspect_err(|error| self.reporter.read_failed(error))
    }

    /// Like [`Self::read`], but for async threads.
    pub(crate) async fn read_async(&self, key: Uuid) -> Result<Block, BlockError> {
        if let Some(block) = Block::open_cached(&self.path(key)) {
            return Ok(block);
        }
        let store = self.clone();
        super::blocking(move || store.read(key)).await
    }

    /// Drops the block from the kernel's cache, so that it is read from the disk next time.
    pub(crate) fn evict(&self, key: Uuid) {
        #[cfg(target_os = "linux")]
        if let Ok(file) = File::open(self.path(key)) {
            let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
        }
    }

    /// Keeps an existing block.
    pub(super) fn write_unsynced(&self, SmallBlock { key, content }: &SmallBlock) -> io::Result<()> {
        let mut digests = Digests::default();
        content.chunks(CHUNK_BYTES).for_each(|chunk| digests.push(chunk));
        match File::create_new(self.path(*key)) {
            Ok(mut file) => file.write_all(&[content, digests.as_bytes(), FORMAT_MARK].concat()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes those of these blocks durable that still exist.
    pub(crate) fn sync(&self, keys: &[Uuid]) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if keys.len() > SYNCED_SINGLY_MAX {
            return Ok(rustix::fs::syncfs(File::open(&self.folder)?)?);
        }
        let files: Vec<PathBuf> = keys.iter().map(|key| self.path(*key)).collect();
        let folders: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
        for path in files.iter().map(PathBuf::as_path).chain(folders) {
            unless_missing(File::open(path))?.map_or(Ok(()), |file| file.sync_all())?;
        }
        Ok(())
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Succeeds if there is no such block. After a power failure the block may exist again; the sweep deletes it then.
    pub fn remove(&self, key: Uuid) -> Result<(), BlockError> {
        match fs::remove_file(self.path(key)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.reporter.failed(&error);
                Err(BlockError::io("remove")(error))
            }
            _ => Ok(()),
        }
    }

    /// Moves the block to a folder that nothing deletes, if it may have been here before the current cluster ID. Returns
    /// whether it was moved. The times alone do not show that, because the clock may have been set back.
    pub(crate) fn set_aside_if_inherited(&self, key: Uuid) -> io::Result<bool> {
        let Some(modified) = self.modified(key)? else { return Ok(false) };
        let is_newer = modified > fs::metadata(self.folder.join(CLUSTER))?.modified()?;
        if is_newer && !self.folder.join(UNSWEPT).try_exists()? {
            return Ok(false);
        }
        let folder = self.folder.join(UNLISTED);
        fs::create_dir_all(&folder)?;
        File::open(&self.folder)?.sync_all()?;
        fs::rename(self.path(key), folder.join(key.to_string())).map(|()| true)
    }

    /// The sweep has checked all blocks from before the current cluster ID.
    pub(crate) fn mark_swept(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(self.folder.join(UNSWEPT))).map(drop)
    }

    /// Blocks that were last modified at least `age` ago, by this member's clock.
    pub fn older_than(&self, age: Duration) -> io::Result<Vec<Uuid>> {
        let until = SystemTime::now() - age;
        let mut keys = self.keys()?;
        keys.retain(|key| matches!(self.modified(*key), Ok(Some(modified)) if modified <= until));
        Ok(keys)
    }

    pub(crate) fn keys(&self) -> io::Result<Vec<Uuid>> {
        let mut keys = Vec::new();
        for part in 0..=u8::MAX {
            for entry in fs::read_dir(self.folder.join(format!("{part:02x}")))? {
                keys.extend(entry?.file_name().to_str().and_then(|name| Uuid::try_parse(name).ok()));
            }
        }
        Ok(keys)
    }

    /// None if there is no such block.
    pub(crate) fn modified(&self, key: Uuid) -> io::Result<Option<SystemTime>> {
        unless_missing(fs::metadata(self.path(key)).and_then(|block| block.modified()))
    }

    /// Free and total bytes of the volume. The reserve does not count as free, and nothing is free without inodes.
    pub fn disk_space(&self) -> io::Result<(u64, u64)> {
        let volume = statvfs(&*self.folder)?;
        Ok((self.usable_bytes(&volume).unwrap_or(0), volume.f_blocks.saturating_mul(volume.f_frsize)))
    }

    /// The bytes of the volume, and its inodes if it has a fixed number of them.
    pub(crate) fn usage(&self) -> io::Result<(Usage, Option<Usage>)> {
        let volume = statvfs(&*self.folder)?;
        let usage = |used: u64, free: u64, reserved: u64| Usage {
            used,
            limit: used.saturating_add(free.saturating_sub(reserved)),
        };
        let used_bytes = volume.f_blocks.saturating_sub(volume.f_bfree).saturating_mul(volume.f_frsize);
        let inodes =
            usage(volume.f_files.saturating_sub(volume.f_ffree), volume.f_favail, reserved_inodes(&volume));
        Ok((
            usage(used_bytes, free_bytes(&volume), self.reserved_bytes()),
            (volume.f_files > 0).then_some(inodes),
        ))
    }

    /// Fails if writing `bytes` would use the reserve.
    pub fn check_free_space(&self, bytes: u64) -> Result<(), BlockError> {
        let volume =
            statvfs(&*self.folder).map_err(|errno| BlockError::io("get free space for")(errno.into()))?;
        match self.usable_bytes(&volume) {
            Some(usable) if usable > bytes => Ok(()),
            Some(_) => Err(BlockError::Full {
                free_bytes: free_bytes(&volume),
                reserve_bytes: self.reserved_bytes(),
            }),
            None => Err(BlockError::NoInodes),
        }
    }

    /// None if only reserved inodes are free. File systems without a fixed number of inodes report 0 of 0.
    fn usable_bytes(&self, volume: &StatVfs) -> Option<u64> {
        let has_inodes = volume.f_favail >= reserved_inodes(volume);
        has_inodes.then(|| free_bytes(volume).saturating_sub(self.reserved_bytes()))
    }

    fn reserved_bytes(&self) -> u64 {
        self.reserve_bytes.saturating_add(self.records_bytes.load(Ordering::Relaxed))
    }

    /// Concurrent writers count each other's bytes, so that they do not use the reserve together.
    fn write(&self, mut file: &File, bytes: &[u8]) -> Result<(), BlockError> {
        let length = bytes.len() as u64;
        let others = self.writing_bytes.fetch_add(length, Ordering::SeqCst);
        let checked = self.check_free_space(others + length);
        let written = checked.and_then(|()| file.write_all(bytes).map_err(BlockError::io("write")));
        self.writing_bytes.fetch_sub(length, Ordering::SeqCst);
        written
    }

    fn temporary(&self) -> Temporary {
        Temporary(self.folder.join(TEMPORARY).join(Uuid::new_v4().to_string()))
    }

    pub(super) fn path(&self, key: Uuid) -> PathBuf {
        let name = key.to_string();
        // The last digits, because some kinds of UUIDs start with the time.
        self.folder.join(&name[name.len() - 2..]).join(name)
    }
}

fn reserved_inodes(volume: &StatVfs) -> u64 {
    (volume.f_files / 16).min(RESERVE_INODES_MAX)
}

fn free_bytes(volume: &StatVfs) -> u64 {
    volume.f_bavail.saturating_mul(volume.f_frsize)
}

/// Deleted when dropped, unless it was renamed to a block.
#[derive(Debug)]
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // Fails if the file was renamed. What remains after another error is deleted at the next start.
        let _ = fs::remove_file(&self.0);
    }
}

/// A block that is being written. If it is dropped before `finish`, the partial block is deleted.
#[derive(Debug)]
pub struct Writer {
    store: BlockStore,
    path: PathBuf,
    temporary: Temporary,
    file: File,
    size_bytes: u64,
    synced_bytes: u64,
    digests: Digests,
}

impl Writer {
    /// Takes chunks as returned by [`super::Chunks`]: only the last one may be shorter.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), BlockError> {
        debug_assert!(self.size_bytes.is_multiple_of(CHUNK_BYTES as u64) && chunk.len() <= CHUNK_BYTES);
        self.store.write(&self.file, chunk)?;
        self.digests.push(chunk);
        self.size_bytes += chunk.len() as u64;
        if self.size_bytes - self.synced_bytes >= SYNC_INTERVAL_BYTES {
            self.sync()?;
            self.synced_bytes = self.size_bytes;
        } else if self.size_bytes > 0 && self.size_bytes.is_multiple_of(WRITE_AHEAD_BYTES) {
            super::cached::start_writing(&self.file, self.size_bytes - WRITE_AHEAD_BYTES, WRITE_AHEAD_BYTES);
        }
        Ok(())
    }

    /// The block is durable when this returns.
    pub fn finish(mut self) -> Result<Written, BlockError> {
        let end = [self.digests.as_bytes(), FORMAT_MARK].concat();
        self.file.write_all(&end).map_err(BlockError::io("write"))?;
        self.sync()?;
        fs::rename(&self.temporary.0, &self.path).map_err(BlockError::io("rename"))?;
        let folder = self.path.parent().unwrap_or(&self.store.folder);
        let synced = File::open(folder).and_then(|folder| folder.sync_all());
        synced.map_err(BlockError::io("sync the directory of"))?;
        Ok(Written { size_bytes: self.size_bytes, digest: self.digests.digest() })
    }

    fn sync(&self) -> Result<(), BlockError> {
        self.file.sync_data().map_err(BlockError::io("sync"))
    }
}
