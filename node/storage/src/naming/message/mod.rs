//! Commands, queries and responses, as sent and as written to the log. Tags are never reused. Keys and incarnations
//! have 16 bytes; members are ordinals. Instead of a message with one field or none there is the field's type or `()`.

mod objects;
mod reads;
mod rules;

use std::collections::BTreeMap;

pub use objects::*;
use prost::{Enumeration, Message, Oneof};
pub use reads::*;
pub use rules::*;

/// A log begins at level 0. Everything that is marked "level 1" is written to it only after [`command::Kind::Level`].
pub const LEVEL: u32 = 1;
/// The same for "level 2": policies, lifecycle rules and tags.
pub const RULES_LEVEL: u32 = 2;
/// The same for "level 3": a member that is away gets no record of a block that it has never confirmed.
pub(crate) const SPARSE_LEVEL: u32 = 3;
/// The same for "level 4": further copies for members that are absent.
pub(crate) const ABSENT_LEVEL: u32 = 4;

#[derive(Clone, PartialEq, Message)]
pub struct Command {
    #[prost(oneof = "command::Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub kind: Option<command::Kind>,
}

pub mod command {
    use super::{Arrange, Damaged, Join, ObjectCommand, Oneof, Progress, Register};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Join(Join),
        #[prost(message, tag = "2")]
        Register(Register),
        /// Key of the file.
        #[prost(message, tag = "3")]
        Delete(Vec<u8>),
        #[prost(message, tag = "4")]
        Progress(Progress),
        #[prost(message, tag = "5")]
        Damaged(Damaged),
        #[prost(message, tag = "6")]
        Level(u32),
        /// Level 1.
        #[prost(message, tag = "7")]
        Arrange(Arrange),
        /// Level 1. Compares the next files with the layout, and forgets emptied members. Contains the time in ms.
        #[prost(message, tag = "8")]
        Rebalance(u64),
        /// Level 1.
        #[prost(message, boxed, tag = "9")]
        Object(Box<ObjectCommand>),
    }
}

/// Registers a member's current incarnation and block address. A new incarnation has lost all previous copies.
#[derive(Clone, PartialEq, Message)]
pub struct Join {
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Node {
    #[prost(uint32, tag = "1")]
    pub ordinal: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub incarnation: Vec<u8>,
    #[prost(string, tag = "3")]
    pub address: String,
}

/// Changes the layout. What is not listed stays.
#[derive(Clone, PartialEq, Message)]
pub struct Arrange {
    /// Refused if the layout has another version.
    #[prost(uint64, optional, tag = "1")]
    pub expected: Option<u64>,
    #[prost(uint32, optional, tag = "2")]
    pub members: Option<u32>,
    #[prost(btree_map = "uint32, string", tag = "3")]
    pub zones: BTreeMap<u32, String>,
    #[prost(btree_map = "uint32, uint32", tag = "4")]
    pub copies: BTreeMap<u32, u32>,
    /// Level 4.
    #[prost(uint64, optional, tag = "5")]
    pub absent: Option<u64>,
}

/// With the members, it decides where the copies of each file belong.
#[derive(Clone, PartialEq, Message)]
pub struct Layout {
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// Increases with each change of the layout or the members.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// Members with this ordinal or a higher one are leaving.
    #[prost(uint32, optional, tag = "3")]
    pub members: Option<u32>,
    #[prost(btree_map = "uint32, string", tag = "4")]
    pub zones: BTreeMap<u32, String>,
    /// The number of copies in each member's settings.
    #[prost(btree_map = "uint32, uint32", tag = "5")]
    pub copies: BTreeMap<u32, u32>,
    /// Files after this key have not been compared with this version yet.
    #[prost(bytes = "vec", optional, tag = "6")]
    pub unbalanced_after: Option<Vec<u8>>,
    /// The names are from a backup, and the members have not fetched all copies from the bucket yet.
    #[prost(bool, tag = "7")]
    pub restoring: bool,
    /// Level 4. Members that have been down for long, as bits by ordinal. They keep their copies, and others get more.
    #[prost(uint64, tag = "8")]
    pub absent: u64,
}

/// Creates a file whose copies are on disk. Missing copies are added to the replication queue.
#[derive(Clone, PartialEq, Message)]
pub struct Register {
    /// The file, without `held` and `owners`.
    #[prost(message, optional, tag = "1")]
    pub file: Option<File>,
    #[prost(message, repeated, tag = "2")]
    pub held: Vec<Copy>,
    #[prost(message, repeated, tag = "3")]
    pub missing: Vec<Failed>,
}

/// A copy on the disk of this incarnation.
#[derive(Clone, PartialEq, Message)]
pub struct Copy {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub incarnation: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Failed {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(string, tag = "3")]
    pub error: String,
}

/// What a member has done for the replication queue and the deletions.
#[derive(Clone, PartialEq, Message)]
pub struct Progress {
    #[prost(message, optional, tag = "1")]
    pub by: Option<Copy>,
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub copied: Vec<Vec<u8>>,
    #[prost(message, repeated, tag = "4")]
    pub failed: Vec<Failed>,
    /// Deleted files whose blocks were removed.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub removed: Vec<Vec<u8>>,
    /// Level 1. [`WorkList::layout`]. With another version, `copied` is ignored: the blocks may be deleted by now.
    #[prost(uint64, tag = "6")]
    pub layout: u64,
    /// Level 1. The members that the copies were read from, by their place in `copied`.
    #[prost(btree_map = "uint32, uint32", tag = "7")]
    pub sources: BTreeMap<u32, u32>,
}

/// A copy is missing or damaged, and must be replaced. At level 0 the last copy of a file stays listed.
#[derive(Clone, PartialEq, Message)]
pub struct Damaged {
    #[prost(message, optional, tag = "1")]
    pub copy: Option<Failed>,
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// A file, or a block of an object.
#[derive(Clone, PartialEq, Message)]
pub struct File {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint64, tag = "3")]
    pub size_bytes: u64,
    /// Empty for a block of an object.
    #[prost(bytes = "vec", tag = "4")]
    pub sha256: Vec<u8>,
    /// Checksum of the checksums of its chunks.
    #[prost(bytes = "vec", tag = "5")]
    pub digest: Vec<u8>,
    #[prost(uint64, tag = "6")]
    pub created_ms: u64,
    #[prost(uint32, tag = "7")]
    pub copies: u32,
    /// Members that have a copy, as bits by ordinal.
    #[prost(uint64, tag = "8")]
    pub held: u64,
    /// Members that have or will get a copy.
    #[prost(uint64, tag = "9")]
    pub owners: u64,
    /// Level 1. Empty if unknown.
    #[prost(string, tag = "10")]
    pub content_type: String,
}

/// A copy that is missing, must be checked, or was made recently.
#[derive(Clone, PartialEq, Message)]
pub struct Row {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub created_ms: u64,
    #[prost(uint32, tag = "4")]
    pub retries: u32,
    /// 0 if it was never tried.
    #[prost(uint64, tag = "5")]
    pub last_attempt_ms: u64,
    #[prost(string, tag = "6")]
    pub error: String,
    #[prost(enumeration = "RowStatus", tag = "7")]
    pub status: i32,
    /// The member that a completed copy was read from.
    #[prost(uint32, optional, tag = "8")]
    pub source: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum RowStatus {
    Pending = 0,
    Failed = 1,
    Completed = 2,
}

/// The whole state except indexes, which are rebuilt.
#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    /// Version of the format. Readers reject unknown versions.
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<Node>,
    #[prost(message, repeated, tag = "3")]
    pub files: Vec<File>,
    #[prost(message, repeated, tag = "4")]
    pub queue: Vec<Row>,
    #[prost(message, repeated, tag = "5")]
    pub completed: Vec<Row>,
    #[prost(message, repeated, tag = "6")]
    pub deleted: Vec<DeletedBlock>,
    /// This field and the following ones need version 2, which is written at level 1.
    #[prost(message, optional, tag = "7")]
    pub layout: Option<Layout>,
    #[prost(message, repeated, tag = "8")]
    pub buckets: Vec<Bucket>,
    #[prost(message, repeated, tag = "9")]
    pub objects: Vec<Object>,
    #[prost(message, repeated, tag = "10")]
    pub uploads: Vec<Multipart>,
    #[prost(message, repeated, tag = "11")]
    pub parts: Vec<Part>,
}

/// A block of a deleted file whose removal the member has not confirmed yet.
#[derive(Clone, PartialEq, Message)]
pub struct DeletedBlock {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
}
