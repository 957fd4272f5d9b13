//! Messages between members, as protobuf. Never reuse a tag.

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6")]
    pub kind: Option<Kind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Kind {
    /// From a member to a home.
    #[prost(message, tag = "1")]
    Ask(Ask),
    /// Answers an [`Ask`].
    #[prost(message, tag = "2")]
    Reply(Reply),
    /// From a home to the holder of a line.
    #[prost(message, tag = "3")]
    Recall(Recall),
    /// Answers a [`Recall`].
    #[prost(message, tag = "4")]
    Recalled(Recalled),
    /// From a new home to all members.
    #[prost(message, tag = "5")]
    Clear(Clear),
    /// Answers a [`Clear`] with the same content.
    #[prost(message, tag = "6")]
    Cleared(Clear),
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
        /// The value says what to do. Homes of older versions ignore it.
        #[prost(message, tag = "7")]
        Update(super::Write),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Get {
    /// The version that the member already has. The home does not send this value again.
    #[prost(uint64, optional, tag = "1")]
    pub have: Option<u64>,
    /// The member has no memory for a larger value. Homes of older versions ignore it.
    #[prost(uint64, optional, tag = "2")]
    pub bytes_max: Option<u64>,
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
