//! The two steps behind `WATCH`. Clients cannot send them, because they are no commands.
//!
//! `WATCH` reads the [`Stamp`] of each key, and `EXEC` begins its run with a check of these stamps. So a home keeps nothing for a
//! client that watches.

use bytes::Bytes;

use crate::Reply;
use crate::operation::Slot;

/// Answers with the encoded stamp.
pub const STAMP: &str = "key stamp";
/// Stops the run with [`changed`], unless the key still has this stamp.
pub const UNCHANGED: &str = "key unchanged";

/// Differs after each change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stamp {
    /// The revision of a durable key. It stays the same in a failover.
    Durable(u64),
    /// The version of an evictable key.
    Evictable(u64),
    /// A missing key shares a count of changes with a few other keys, because it takes no memory.
    Missing { term: u64, changes: u32 },
}

impl Default for Stamp {
    fn default() -> Self {
        Self::Missing { term: 0, changes: 0 }
    }
}

impl Stamp {
    fn encode(self) -> Bytes {
        match self {
            Self::Durable(revision) => format!("d{revision}"),
            Self::Evictable(version) => format!("e{version}"),
            Self::Missing { term, changes } => format!("m{term}.{changes}"),
        }
        .into()
    }
}

/// The error of a run whose watched key has changed. The client gets nil instead.
pub fn changed() -> Reply {
    Reply::error("a watched key has changed")
}

impl Slot {
    /// If an earlier request of the same job has changed the key, this is the stamp before that. Both requests are still
    /// under way, so the `WATCH` counts as the first.
    pub(crate) fn read_stamp(&self) -> Reply {
        Reply::Bulk(self.stamp.encode())
    }

    pub(crate) fn check_stamp(&self, stamp: &[u8]) -> Result<Reply, Reply> {
        if self.is_changed || self.stamp.encode() != stamp { Err(changed()) } else { Ok(Reply::ok()) }
    }
}
