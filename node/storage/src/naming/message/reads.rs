//! Queries, and the answers to queries and commands.

use prost::{Enumeration, Message, Oneof};

use super::{Copy, Failed, File, Layout, Node, Row, RowStatus};

#[derive(Clone, PartialEq, Message)]
pub struct Query {
    #[prost(oneof = "query::Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14")]
    pub kind: Option<query::Kind>,
}

pub mod query {
    use super::super::ObjectQuery;
    use super::{Copy, Held, List, Oneof, Rows, Strays, Work};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        /// Key of the file.
        #[prost(message, tag = "1")]
        Get(Vec<u8>),
        #[prost(message, tag = "2")]
        List(List),
        #[prost(message, tag = "3")]
        Rows(Rows),
        #[prost(message, tag = "4")]
        Work(Work),
        #[prost(message, tag = "5")]
        Strays(Strays),
        #[prost(message, tag = "6")]
        Summary(()),
        #[prost(message, tag = "7")]
        Held(Held),
        /// Lists at most this many files that have no good copy.
        #[prost(message, tag = "8")]
        Lost(u32),
        /// The files that changed after this log index.
        #[prost(message, tag = "9")]
        Changes(u64),
        /// The next files after this key, which may be empty.
        #[prost(message, tag = "10")]
        Scan(Vec<u8>),
        #[prost(message, tag = "11")]
        Object(ObjectQuery),
        /// Counts the copies that this incarnation lacks after its volume was replaced. `NotFound` if it is not registered.
        #[prost(message, tag = "12")]
        Refill(Copy),
        /// Counts the files that have too few copies without these members, as bits by ordinal.
        #[prost(message, tag = "13")]
        ShortWithout(u64),
        /// The number of copies that the layout wants. `NotFound` until they are made.
        #[prost(message, tag = "14")]
        ReachedCopies(()),
    }
}

/// Lists files by name, then by key.
#[derive(Clone, PartialEq, Message)]
pub struct List {
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// See [`super::cursor`].
    #[prost(string, tag = "2")]
    pub after: String,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Rows {
    #[prost(enumeration = "RowStatus", optional, tag = "1")]
    pub status: Option<i32>,
    #[prost(uint32, tag = "2")]
    pub limit: u32,
    /// Copies that are being made. Those that are still missing are returned in [`RowList::started`].
    #[prost(message, repeated, tag = "3")]
    pub started: Vec<Failed>,
}

/// Lists the copies of a member by key.
#[derive(Clone, PartialEq, Message)]
pub struct Held {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub after: Vec<u8>,
    /// The last key to list.
    #[prost(bytes = "vec", tag = "3")]
    pub until: Vec<u8>,
}

/// Lists the work of a member: missing copies that are due, and blocks to delete.
#[derive(Clone, PartialEq, Message)]
pub struct Work {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(uint64, tag = "2")]
    pub now_ms: u64,
    /// Include copies that wait for a retry.
    #[prost(bool, tag = "3")]
    pub all: bool,
    /// Only copies of files after this key.
    #[prost(bytes = "vec", tag = "4")]
    pub after: Vec<u8>,
    #[prost(uint32, tag = "5")]
    pub limit: u32,
    /// Only deleted blocks after this key. Earlier versions ignore it.
    #[prost(bytes = "vec", tag = "6")]
    pub removed_after: Vec<u8>,
}

/// Which of these blocks belong to no file on this member.
#[derive(Clone, PartialEq, Message)]
pub struct Strays {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    #[prost(oneof = "answer::Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub kind: Option<answer::Kind>,
}

pub mod answer {
    use super::super::Objects;
    use super::{File, Files, Keys, Oneof, Records, Refused, RowList, SummaryList, WorkList};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Done(()),
        #[prost(message, tag = "2")]
        NotFound(()),
        #[prost(message, tag = "3")]
        Refused(Refused),
        /// Response to `Register` and `Get`.
        #[prost(message, tag = "4")]
        File(File),
        #[prost(message, tag = "5")]
        Files(Files),
        #[prost(message, tag = "6")]
        Rows(RowList),
        #[prost(message, tag = "7")]
        Work(WorkList),
        #[prost(message, tag = "8")]
        Keys(Keys),
        #[prost(message, tag = "9")]
        Summary(SummaryList),
        /// Response to `Held`, `Changes` and `Scan`. `Changes` gets `NotFound` if they are no longer known.
        #[prost(message, tag = "10")]
        Records(Records),
        #[prost(message, tag = "11")]
        Objects(Objects),
        /// Response to `Refill`, `ShortWithout` and `ReachedCopies`.
        #[prost(message, tag = "12")]
        Count(u64),
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Refused {
    #[prost(enumeration = "Reason", tag = "1")]
    pub reason: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum Reason {
    /// The command or query is invalid or from a newer version.
    Unsupported = 0,
    Invalid = 1,
    /// Fewer than a majority of the copies are on disk.
    TooFewCopies = 2,
    /// The key belongs to another or a deleted file.
    KeyTaken = 3,
    TooManyFiles = 4,
    /// No other copy exists.
    LastCopy = 5,
    /// The member has a new incarnation, or the layout has changed.
    Replaced = 6,
    NoSuchBucket = 7,
    NoSuchObject = 8,
    NoSuchUpload = 9,
    BucketNotEmpty = 10,
    TooManyBuckets = 11,
    ConditionFailed = 12,
    /// A part was uploaded again while its upload was being completed.
    PartChanged = 13,
}

#[derive(Clone, PartialEq, Message)]
pub struct Records {
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<File>,
    /// The entries of the replication queue for these files, completed ones first. Not for `Held`.
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<Row>,
    /// Keys of deleted files.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub gone: Vec<Vec<u8>>,
    /// The log index from which `Changes` continues.
    #[prost(uint64, tag = "4")]
    pub index: u64,
    /// Whether there are more.
    #[prost(bool, tag = "5")]
    pub more: bool,
    /// The key from which `Held` and `Scan` continue.
    #[prost(bytes = "vec", tag = "6")]
    pub last: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Files {
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<File>,
    /// Whether there are more.
    #[prost(bool, tag = "2")]
    pub more: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct RowList {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
    /// Number of rows with this status, including those not returned.
    #[prost(uint64, tag = "2")]
    pub total: u64,
    #[prost(message, repeated, tag = "3")]
    pub started: Vec<Row>,
}

#[derive(Clone, PartialEq, Message)]
pub struct WorkList {
    #[prost(message, repeated, tag = "1")]
    pub copy: Vec<File>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub remove: Vec<Vec<u8>>,
    /// Whether there are more copies or blocks.
    #[prost(bool, tag = "3")]
    pub more: bool,
    /// When the next retry is due; 0 if there is none.
    #[prost(uint64, tag = "4")]
    pub next_due_ms: u64,
    /// Version of the layout.
    #[prost(uint64, tag = "5")]
    pub layout: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Keys {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub keys: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SummaryList {
    #[prost(message, repeated, tag = "1")]
    pub nodes: Vec<NodeSummary>,
    #[prost(uint64, tag = "2")]
    pub files: u64,
    #[prost(uint64, tag = "3")]
    pub size_bytes: u64,
    #[prost(message, optional, tag = "4")]
    pub layout: Option<Layout>,
    #[prost(uint64, tag = "5")]
    pub under_replicated: u64,
    #[prost(uint64, tag = "6")]
    pub lost: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeSummary {
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
    #[prost(uint64, tag = "2")]
    pub pending: u64,
    #[prost(uint64, tag = "3")]
    pub copies: u64,
}
