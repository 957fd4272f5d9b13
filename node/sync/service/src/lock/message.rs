//! Commands, queries and answers as protobuf, on the network and in the log. Never reuse a tag. A message with one
//! field or none is replaced by that field's type or `()`: prost encodes both the same way.

use prost::{Enumeration, Message, Oneof};

/// Zero is the stronger mode, so that a message without the field never grants less protection than was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum Mode {
    Exclusive = 0,
    Shared = 1,
}

#[derive(Clone, PartialEq, Message)]
pub struct Command {
    #[prost(oneof = "command::Kind", tags = "1, 2, 3, 4, 5")]
    pub kind: Option<command::Kind>,
}

impl Command {
    /// Whether the command may add state. Everything except an acquisition frees state or moves a deadline.
    pub fn may_grow(&self) -> bool {
        matches!(self.kind, None | Some(command::Kind::Acquire(_)))
    }
}

pub mod command {
    use super::{Acquire, CancelWait, Oneof, Release, ReleaseOwner, Renew};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Acquire(Acquire),
        #[prost(message, tag = "2")]
        Renew(Renew),
        #[prost(message, tag = "3")]
        Release(Release),
        #[prost(message, tag = "4")]
        ReleaseOwner(ReleaseOwner),
        #[prost(message, tag = "5")]
        CancelWait(CancelWait),
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Acquire {
    #[prost(string, tag = "1")]
    pub resource: String,
    #[prost(string, tag = "2")]
    pub owner: String,
    #[prost(enumeration = "Mode", tag = "3")]
    pub mode: i32,
    #[prost(uint64, tag = "4")]
    pub ttl_ms: u64,
    /// 0: respond immediately.
    #[prost(uint64, tag = "5")]
    pub wait_ms: u64,
    /// Identifies this wait in a [`CancelWait`].
    #[prost(bytes = "vec", tag = "6")]
    pub request: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Renew {
    #[prost(string, tag = "1")]
    pub resource: String,
    #[prost(string, tag = "2")]
    pub owner: String,
    #[prost(uint64, tag = "3")]
    pub token: u64,
    #[prost(uint64, tag = "4")]
    pub ttl_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Release {
    #[prost(string, tag = "1")]
    pub resource: String,
    #[prost(string, tag = "2")]
    pub owner: String,
    /// None releases the owner's grant whatever its token.
    #[prost(uint64, optional, tag = "3")]
    pub token: Option<u64>,
}

/// Releases all locks of an owner and cancels its waits.
#[derive(Clone, PartialEq, Message)]
pub struct ReleaseOwner {
    #[prost(string, tag = "1")]
    pub owner: String,
}

/// The client no longer waits. Cancels its request, even one that arrives after this command, but not a lock that was
/// already granted.
#[derive(Clone, PartialEq, Message)]
pub struct CancelWait {
    #[prost(string, tag = "1")]
    pub resource: String,
    #[prost(bytes = "vec", tag = "2")]
    pub request: Vec<u8>,
    /// The owners in the cycle, if this ends a deadlock. Changes only the answer to the waiter, so that members of
    /// versions without this field keep the same state.
    #[prost(string, repeated, tag = "3")]
    pub cycle: Vec<String>,
}

/// Reads the holders and waiters of a resource.
#[derive(Clone, PartialEq, Message)]
pub struct Query {
    #[prost(string, tag = "1")]
    pub resource: String,
    /// Read this instead, for the whole partition. A version without this field answers with the status of no resource.
    #[prost(message, optional, tag = "2")]
    pub contention: Option<Contention>,
    /// Read this instead. A version without this field answers with the status of no resource.
    #[prost(message, optional, tag = "3")]
    pub list: Option<List>,
}

/// Lists the resources that are held or waited for, by name.
#[derive(Clone, PartialEq, Message)]
pub struct List {
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// Only names after this one.
    #[prost(string, tag = "2")]
    pub after: String,
    #[prost(uint32, tag = "3")]
    pub max: u32,
}

/// Reads who waits for what, to detect deadlocks. Without owners: the holders of all resources that have waiters. With
/// owners: only the resources that these owners wait for, with their queues.
#[derive(Clone, PartialEq, Message)]
pub struct Contention {
    #[prost(string, repeated, tag = "1")]
    pub owners: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    #[prost(oneof = "answer::Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14")]
    pub kind: Option<answer::Kind>,
}

pub mod answer {
    use super::{Cancelled, Contended, Deadlock, Granted, Held, Listed, Oneof, OwnerReleased, Status};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        /// Answers an Acquire or a Renew.
        #[prost(message, tag = "1")]
        Granted(Granted),
        #[prost(message, tag = "2")]
        Held(Held),
        #[prost(message, tag = "3")]
        Deadlock(Deadlock),
        /// The lease expired, or the lock was released.
        #[prost(message, tag = "4")]
        Lost(()),
        #[prost(message, tag = "5")]
        Released(()),
        #[prost(message, tag = "6")]
        NotHeld(()),
        #[prost(message, tag = "7")]
        OwnerReleased(OwnerReleased),
        #[prost(message, tag = "8")]
        Cancelled(Cancelled),
        #[prost(message, tag = "9")]
        Full(String),
        #[prost(message, tag = "10")]
        Invalid(String),
        /// Answers a CancelWait: whether the wait still existed.
        #[prost(message, tag = "11")]
        Done(bool),
        #[prost(message, tag = "12")]
        Status(Status),
        #[prost(message, tag = "13")]
        Contended(Contended),
        #[prost(message, tag = "14")]
        Listed(Listed),
    }
}

impl answer::Kind {
    /// Whether this outcome is final. If not, the command can be retried with the same idempotency key.
    pub fn is_decided(&self) -> bool {
        !matches!(
            self,
            Self::Full(_)
                | Self::Cancelled(Cancelled { by_owner: false })
                | Self::Deadlock(Deadlock { ended_wait: true, .. })
        )
    }
}

impl From<command::Kind> for Command {
    fn from(kind: command::Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Granted {
    /// The mode held, which may be stronger than the requested one.
    #[prost(enumeration = "Mode", tag = "1")]
    pub mode: i32,
    #[prost(uint64, tag = "2")]
    pub token: u64,
    #[prost(uint64, tag = "3")]
    pub expires_in_ms: u64,
}

/// A grant as other owners see it.
#[derive(Clone, PartialEq, Message)]
pub struct Claim {
    #[prost(string, tag = "1")]
    pub owner: String,
    #[prost(enumeration = "Mode", tag = "2")]
    pub mode: i32,
    #[prost(uint64, tag = "3")]
    pub token: u64,
    #[prost(uint64, tag = "4")]
    pub expires_in_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Waiter {
    #[prost(string, tag = "1")]
    pub owner: String,
    #[prost(enumeration = "Mode", tag = "2")]
    pub mode: i32,
}

/// Not granted in time. The holders, oldest grant first; empty if the lock was free but others were ahead in the queue.
#[derive(Clone, PartialEq, Message)]
pub struct Held {
    #[prost(message, repeated, tag = "1")]
    pub holders: Vec<Claim>,
}

/// Each owner waits for the next, the last one for the first.
#[derive(Clone, PartialEq, Message)]
pub struct Deadlock {
    #[prost(string, repeated, tag = "1")]
    pub cycle: Vec<String>,
    /// The deadlock arose while the request waited. Versions without this field answer [`Cancelled`] instead, which is
    /// not final: neither is this.
    #[prost(bool, tag = "2")]
    pub ended_wait: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct OwnerReleased {
    #[prost(uint64, tag = "1")]
    pub released: u64,
    #[prost(uint64, tag = "2")]
    pub cancelled: u64,
}

/// The wait was cancelled, because its owner was released or its client disconnected.
#[derive(Clone, PartialEq, Message)]
pub struct Cancelled {
    #[prost(bool, tag = "1")]
    pub by_owner: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// Oldest grant first.
    #[prost(message, repeated, tag = "1")]
    pub holders: Vec<Claim>,
    /// The waiting requests, in the order in which they will be served.
    #[prost(message, repeated, tag = "2")]
    pub waiters: Vec<Waiter>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Listed {
    #[prost(message, repeated, tag = "1")]
    pub locks: Vec<NamedStatus>,
}

#[derive(Clone, PartialEq, Message)]
pub struct NamedStatus {
    #[prost(string, tag = "1")]
    pub resource: String,
    #[prost(message, required, tag = "2")]
    pub status: Status,
}

#[derive(Clone, PartialEq, Message)]
pub struct Contended {
    #[prost(message, repeated, tag = "1")]
    pub resources: Vec<ContendedResource>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ContendedResource {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The holders' mode.
    #[prost(enumeration = "Mode", tag = "2")]
    pub mode: i32,
    #[prost(message, repeated, tag = "3")]
    pub holders: Vec<HeldBy>,
    /// The places of the waiting requests, in the order in which they will be served. Incomplete: see `contention`.
    #[prost(message, repeated, tag = "4")]
    pub places: Vec<WaitingPlace>,
}

#[derive(Clone, PartialEq, Message)]
pub struct HeldBy {
    #[prost(string, tag = "1")]
    pub owner: String,
    #[prost(uint64, tag = "2")]
    pub token: u64,
}

/// An owner's place in a queue.
#[derive(Clone, PartialEq, Message)]
pub struct WaitingPlace {
    #[prost(string, tag = "1")]
    pub owner: String,
    #[prost(enumeration = "Mode", tag = "2")]
    pub mode: i32,
    /// The ticket of the wait that determines the mode. Never reused.
    #[prost(uint64, tag = "3")]
    pub ticket: u64,
    /// IDs of all waits in this place, oldest first: see [`CancelWait`].
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub requests: Vec<Vec<u8>>,
}
