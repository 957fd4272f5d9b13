//! The disk interface: a flat directory of files, with blocking calls. [`RealDisk`] uses the file system.
//! [`MemoryDisk`] simulates crashes and faults.

use std::io;

mod memory;
mod real;

pub use memory::MemoryDisk;
#[cfg(test)]
pub(crate) use memory::Random;
pub use real::RealDisk;

pub trait Disk: Send + 'static {
    type File: DiskFile;

    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates a file of zeros with allocated space. Fails if the name exists.
    fn create(&self, name: &str, size_bytes: u64) -> io::Result<Self::File>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creations, renames and removals durable.
    fn sync_names(&self) -> io::Result<()>;
    fn free_bytes(&self) -> io::Result<u64>;
    fn total_bytes(&self) -> io::Result<u64>;
}

// No caller needs `is_empty`.
#[allow(clippy::len_without_is_empty)]
pub trait DiskFile: Send + 'static {
    fn len(&self) -> io::Result<u64>;
    /// Fails with UnexpectedEof when the file is shorter.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()>;
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Makes this file's data durable (fdatasync).
    fn sync(&mut self) -> io::Result<()>;
}
