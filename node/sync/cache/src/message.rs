//! Messages between members, as protobuf. Never reuse a tag.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub kind: Option<Kind>,
    /// Further messages, without any of their own.
    #[prost(message, repeated, tag = "15")]
    pub more: Vec<Message>,
}

impl From<Kind> for Message {
    fn from(kind: Kind) -> Self {
        Self { kind: Some(kind), more: Vec::new() }
    }
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Kind {
    /// Sent from a member to a home.
    #[prost(message, tag = "1")]
    Ask(Ask),
    /// Answers an [`Ask`].
    #[prost(message, tag = "2")]
    Reply(Reply),
    /// Sent from a home to the holder of a line.
    #[prost(message, tag = "3")]
    Recall(Recall),
    /// Answers a [`Recall`].
    #[prost(message, tag = "4")]
    Recalled(Recalled),
    /// Sent from a new home to all members.
    #[prost(message, tag = "5")]
    Clear(Clear),
    /// Answers a [`Clear`] with the same content.
    #[prost(message, tag = "6")]
    Cleared(Clear),
    /// Sent from a new home to the members that may have been the home before.
    #[prost(message, tag = "7")]
    Fetch(Fetch),
    /// Answers a [`Fetch`].
    #[prost(message, tag = "8")]
    Fetched(Fetched),
    /// The home of this term needs no values of earlier ones any more.
    #[prost(message, tag = "9")]
    Release(Fetch),
    /// Sent from a home to a member whose requests wait for a transaction that goes on.
    #[prost(message, tag = "10")]
    Blocked(Waiters),
    /// Answers [`Kind::Blocked`] with the writes for which the member waits longer.
    #[prost(message, tag = "11")]
    StillWaiting(Waiters),
    /// Sent from a home that has stepped down while jobs were running. Members of 0.7.0 ignore it.
    #[prost(message, tag = "12")]
    Finishing(Finishing),
}

/// The home of this term will still answer the writes that it has got.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Finishing {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Ask {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Term in which the home leads the partition.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// ID of this attempt, larger than all earlier ones of this run of the member. The home uses it to identify the
    /// line.
    #[prost(uint64, tag = "3")]
    pub id: u64,
    #[prost(string, tag = "4")]
    pub key: String,
    /// None reports reads of lines, and gets no reply. `key` then lists their keys, each after its length and a colon.
    #[prost(oneof = "ask::What", tags = "5, 6, 7")]
    pub what: Option<ask::What>,
}

pub mod ask {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum What {
        #[prost(message, tag = "5")]
        Get(super::Get),
        #[prost(message, tag = "6")]
        Write(super::Write),
        /// The value says what to do.
        ///
        /// `once` names the transaction that has locked the key. Without a value, the request locks the key for
        /// `ttl_ms`. With the empty key, it renews all locks of the transaction, or ends them if it has no `ttl_ms`.
        /// With the empty key and a value, that is a [`Transaction`](super::Transaction).
        #[prost(message, tag = "7")]
        Update(super::Write),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Get {
    /// The version that the member already has. The home does not send this value again.
    #[prost(uint64, optional, tag = "1")]
    pub have: Option<u64>,
    /// The member has no memory for a larger value.
    #[prost(uint64, optional, tag = "2")]
    pub bytes_max: Option<u64>,
    /// The member knows [`Tenancy`].
    #[prost(bool, tag = "3")]
    pub is_tenant: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Write {
    /// None deletes the value.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub value: Option<Bytes>,
    #[prost(uint64, optional, tag = "2")]
    pub ttl_ms: Option<u64>,
    /// ID of the member's own line, which it gave up before this request. Set only if no other line of this key can be
    /// on its way to the member.
    #[prost(uint64, optional, tag = "3")]
    pub dropped: Option<u64>,
    /// How long the member waits for the outcome. After that, the home must not apply the write.
    #[prost(uint64, tag = "4")]
    pub timeout_ms: u64,
    /// Idempotency key. A repeated write is not applied, and gets the first outcome.
    #[prost(string, optional, tag = "5")]
    pub once: Option<String>,
    /// The writer wants no line.
    #[prost(bool, tag = "6")]
    pub without_line: bool,
}

/// A request for several keys of one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Transaction {
    /// Without duplicates.
    #[prost(string, repeated, tag = "1")]
    pub keys: Vec<String>,
    /// None locks the keys, until the transaction unlocks them or stops renewing its locks.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub update: Option<Bytes>,
    /// The transaction has locked the keys, and the update fails if it has lost a lock. Otherwise they are locked only for
    /// the update.
    #[prost(bool, tag = "3")]
    pub is_locked: bool,
    /// The positions of keys that the update does not change. If they are locked only for the update, their lines stay
    /// valid.
    #[prost(uint32, repeated, tag = "4")]
    pub only_read: Vec<u32>,
    #[prost(enumeration = "BurstStep", tag = "5")]
    pub burst: i32,
}

/// What a [`Transaction`] does for a *burst*: writes of evictable keys that go to all their homes at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum BurstStep {
    None = 0,
    /// Locks the keys only if they are evictable, and no other transaction has claimed one. Otherwise the answer is empty.
    /// If these locks end before an update has changed a key, the home drops the values of all keys.
    Lock = 1,
    /// Ends the locks and keeps the values, because no home was sent an update.
    Cancel = 2,
}

/// Requests of one member that wait for the locks of a transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Waiters {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(string, tag = "3")]
    pub transaction: String,
    #[prost(uint64, repeated, tag = "4")]
    pub ids: Vec<u64>,
    /// In the member's answer, the new [`Write::timeout_ms`].
    #[prost(uint64, tag = "5")]
    pub timeout_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Reply {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(oneof = "reply::Result", tags = "2, 3, 4, 5, 6, 7")]
    pub result: Option<reply::Result>,
}

pub mod reply {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Result {
        #[prost(message, tag = "2")]
        Found(super::Granted),
        #[prost(message, tag = "3")]
        Missing(()),
        #[prost(message, tag = "4")]
        Written(super::Written),
        #[prost(enumeration = "super::Refusal", tag = "5")]
        Refused(i32),
        #[prost(bytes = "bytes", tag = "6")]
        Updated(bytes::Bytes),
        /// The size of a value above [`super::Get::bytes_max`].
        #[prost(uint64, tag = "7")]
        TooLarge(u64),
    }
}

/// Grants a line.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Granted {
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(enumeration = "crate::State", tag = "2")]
    pub state: i32,
    /// Counted from the time of the request.
    #[prost(uint64, tag = "3")]
    pub lease_ms: u64,
    /// None if the member already has the value.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub value: Option<Bytes>,
    #[prost(message, optional, tag = "5")]
    pub tenancy: Option<Tenancy>,
}

/// One lease for many lines of a member in a partition. Times are counted from the request.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Tenancy {
    /// Increases when the lease has run out.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint64, tag = "2")]
    pub lease_ms: u64,
    /// How long the granted line belongs to the shared lease.
    #[prost(uint64, tag = "3")]
    pub line_ms: u64,
}

/// The writer now holds the line in state Modified.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Written {
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(uint64, tag = "2")]
    pub lease_ms: u64,
    /// Whether a value existed before.
    #[prost(bool, tag = "3")]
    pub existed: bool,
}

/// Not applied, except with `Unknown`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Refusal {
    /// The member is not the leader of the partition in this term.
    NotHome = 0,
    Full = 1,
    /// The write arrived after its timeout.
    Late = 2,
    /// The write may be in the log.
    Unknown = 3,
}

/// Tells a holder to give up its line, or to keep it as Shared.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Recall {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(string, tag = "3")]
    pub key: String,
    /// Applies to lines of this version and older ones.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    /// The holder may keep the line as Shared.
    #[prost(bool, tag = "5")]
    pub share: bool,
    /// Identifies the request for which the home recalls the line.
    #[prost(uint64, tag = "6")]
    pub number: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Recalled {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(string, tag = "3")]
    pub key: String,
    #[prost(uint64, tag = "4")]
    pub number: u64,
}

/// Invalidates everything that homes of earlier terms granted.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Clear {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint32, tag = "3")]
    pub round: u32,
}

/// Asks for a page of the values of an earlier home.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Fetch {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// The term of the new home.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub earlier_term: u64,
    /// How many values the new home has received.
    #[prost(uint64, tag = "4")]
    pub offset: u64,
    /// The time of sending, by the new home's clock. TTLs count from then, so that a slow answer does not extend them.
    #[prost(uint64, tag = "5")]
    pub sent_at_us: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Fetched {
    #[prost(message, required, tag = "1")]
    pub fetch: Fetch,
    /// None: the member has nothing of that term.
    #[prost(oneof = "fetched::Result", tags = "2, 3, 4")]
    pub result: Option<fetched::Result>,
}

pub mod fetched {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Result {
        #[prost(message, tag = "2")]
        Page(super::Page),
        /// Jobs of that home still run.
        #[prost(message, tag = "3")]
        NotYet(()),
        /// That home never served: it was still fetching the values of this term.
        #[prost(uint64, tag = "4")]
        Earlier(u64),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Page {
    /// The least recently used first. A last value with the empty key holds details of the page. It has expired, so
    /// homes of older versions drop it.
    #[prost(message, repeated, tag = "1")]
    pub values: Vec<HandedValue>,
    #[prost(bool, tag = "2")]
    pub is_last: bool,
}

/// See [`Page::values`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PageDetails {
    /// For each value, the time since its last use.
    #[prost(int64, repeated, tag = "1")]
    pub(crate) idle_us: Vec<i64>,
    /// Locked keys, each with its transaction.
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) locks: BTreeMap<String, String>,
    /// The next bytes of each encoded [structure](crate::structure), by the position of its head in the page.
    #[prost(btree_map = "uint64, bytes", tag = "3")]
    pub(crate) structures: BTreeMap<u64, Vec<u8>>,
    /// The next page begins with the last value of this one, and continues its structure.
    #[prost(bool, tag = "4")]
    pub(crate) is_continued: bool,
    /// The transactions in `locks` that are bursts, and whose writes have not arrived.
    #[prost(string, repeated, tag = "5")]
    pub(crate) unwritten: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct HandedValue {
    #[prost(string, tag = "1")]
    pub key: String,
    /// Not `Bytes`, which would keep the whole page in memory.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub version: u64,
    #[prost(uint64, optional, tag = "4")]
    pub ttl_ms: Option<u64>,
}
