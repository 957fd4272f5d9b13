//! Blocks: the copies of users' files on the disk of one member.
//!
//! A block is one file under `blocks/`: the user's bytes, a checksum of each chunk, and a mark of the format. The
//! checksums allow a read to start at any chunk and to check each chunk before it is sent. The naming service stores a
//! digest of all checksums, which identifies the right content.

pub(crate) mod batch;
mod block;
mod cached;
mod chunks;
mod digests;
mod incoming;
mod journal;
mod store;
#[cfg(test)]
mod tests;

pub use block::Block;
pub use chunks::Chunks;
pub use digests::Digests;
pub use incoming::{Incoming, blocking};
pub(crate) use journal::Journal;
pub use store::{BlockStore, Writer, Written};

/// Unit of checksums and transfers. A transfer holds a few chunks in memory.
pub const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    #[error("block not found")]
    NotFound,
    #[error("the block already exists")]
    Exists,
    #[error(
        "the disk is full: {free_bytes} bytes are free, {reserve_bytes} are reserved for deletions and the log"
    )]
    Full { free_bytes: u64, reserve_bytes: u64 },
    #[error("the disk is full: it has no inodes for more files")]
    NoInodes,
    #[error("the block is damaged: {0}")]
    Damaged(&'static str),
    #[error("cannot {operation} the block: {source}")]
    Io { operation: &'static str, source: std::io::Error },
}

impl BlockError {
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::NoInodes)
    }

    /// Whether the block is missing or damaged. Other errors are temporary, such as too many open files.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::NotFound | Self::Damaged(_) => true,
            Self::Io { source, .. } => source.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()),
            Self::Exists | Self::Full { .. } | Self::NoInodes => false,
        }
    }

    /// The same error for another request.
    fn duplicate(&self) -> Self {
        match *self {
            Self::NotFound => Self::NotFound,
            Self::Exists => Self::Exists,
            Self::Full { free_bytes, reserve_bytes } => Self::Full { free_bytes, reserve_bytes },
            Self::NoInodes => Self::NoInodes,
            Self::Damaged(why) => Self::Damaged(why),
            Self::Io { operation, ref source } => {
                Self::Io { operation, source: std::io::Error::new(source.kind(), source.to_string()) }
            }
        }
    }

    fn io(operation: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| match source.kind() {
            std::io::ErrorKind::NotFound => Self::NotFound,
            std::io::ErrorKind::StorageFull => Self::Full { free_bytes: 0, reserve_bytes: 0 },
            _ => Self::Io { operation, source },
        }
    }
}
