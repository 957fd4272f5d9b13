//! Commands, queries and answers as protobuf, on the network and in the log. Never reuse a tag. A message with one
//! field is replaced by that field's type: prost encodes both the same way.

use bytes::Bytes;
use prost::Oneof;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    #[prost(oneof = "command::Kind", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub kind: Option<command::Kind>,
}

pub mod command {
    use super::{Ack, CancelWait, Consume, Extend, Nack, Oneof, Publish};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Publish(Publish),
        #[prost(message, tag = "2")]
        Consume(Consume),
        #[prost(message, tag = "3")]
        Ack(Ack),
        #[prost(message, tag = "4")]
        Nack(Nack),
        #[prost(message, tag = "5")]
        Extend(Extend),
        /// Deletes all messages of the queue with this name. Waiting consumers continue to wait.
        #[prost(message, tag = "6")]
        Delete(String),
        #[prost(message, tag = "7")]
        CancelWait(CancelWait),
    }
}

impl Command {
    /// Whether the command may add state, judged without knowing the state.
    pub fn may_grow(&self) -> bool {
        match &self.kind {
            None | Some(command::Kind::Publish(_)) => true,
            Some(command::Kind::Consume(consume)) => consume.wait_ms > 0,
            Some(_) => false,
        }
    }
}

impl From<command::Kind> for Command {
    fn from(kind: command::Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

/// Publishes all messages or none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Publish {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(message, repeated, tag = "2")]
    pub messages: Vec<NewMessage>,
    /// Clock of the member that accepted the request. Only for people, not used in decisions.
    #[prost(uint64, tag = "3")]
    pub published_at_ms: u64,
    /// Limit for all queues of the partition together.
    #[prost(uint64, tag = "4")]
    pub bytes_max: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NewMessage {
    /// Must own its buffer, as after prost decodes a slice. A part of a larger buffer would keep all of it in memory.
    #[prost(bytes = "bytes", tag = "1")]
    pub body: Bytes,
    /// Whether the body was published as base64. It is delivered in the same form.
    #[prost(bool, tag = "2")]
    pub binary: bool,
    #[prost(uint64, tag = "3")]
    pub delay_ms: u64,
    #[prost(string, optional, tag = "4")]
    pub deduplication_id: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub group: Option<String>,
    /// So many bytes at the end of `body` are attributes. Only for declared queues.
    #[prost(uint32, tag = "20")]
    pub attribute_bytes: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Consume {
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Maximum number of messages; 0 means 1.
    #[prost(uint32, tag = "2")]
    pub max: u32,
    /// 0: respond immediately.
    #[prost(uint64, tag = "3")]
    pub wait_ms: u64,
    #[prost(uint64, tag = "4")]
    pub visibility_timeout_ms: u64,
    /// Number of deliveries after which a message moves to the dead-letter queue; 0: unlimited.
    #[prost(uint32, tag = "5")]
    pub deliveries_max: u32,
    /// Identifies this wait in a [`CancelWait`].
    #[prost(bytes = "vec", tag = "6")]
    pub request: Vec<u8>,
}

/// Identifies one delivery of one message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Delivery {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub receipt: u64,
}

/// Acknowledges messages, which deletes them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ack {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(message, repeated, tag = "2")]
    pub deliveries: Vec<Delivery>,
}

/// Returns messages to the queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Nack {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(message, repeated, tag = "2")]
    pub deliveries: Vec<Delivery>,
    /// Time until they are ready again.
    #[prost(uint64, tag = "3")]
    pub delay_ms: u64,
}

/// Restarts the visibility timeout.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Extend {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(message, repeated, tag = "2")]
    pub deliveries: Vec<Delivery>,
    #[prost(uint64, tag = "3")]
    pub visibility_timeout_ms: u64,
}

/// The client no longer waits. Cancels its request, even one that arrives after this command, but not a delivery that
/// was already made.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CancelWait {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(bytes = "vec", tag = "2")]
    pub request: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Query {
    #[prost(oneof = "query::Kind", tags = "1, 2, 3, 20, 21, 22, 23")]
    pub kind: Option<query::Kind>,
}

pub mod query {
    use super::{List, Oneof, Peek};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        /// The size of the queue with this name.
        #[prost(string, tag = "1")]
        Status(String),
        #[prost(message, tag = "2")]
        Peek(Peek),
        #[prost(message, tag = "3")]
        List(List),
        /// The declaration of the queue with this name.
        #[prost(string, tag = "20")]
        Declaration(String),
        #[prost(message, tag = "21")]
        Find(crate::declared::Find),
        /// The declared queues with dead letters that wait for their move to the target.
        #[prost(message, tag = "22")]
        Redriving(()),
        /// The messages of a [`super::Withheld`] delivery.
        #[prost(message, tag = "23")]
        Deliver(super::Leased),
    }
}

/// Reads the oldest messages of a queue without delivering them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Peek {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(uint32, tag = "2")]
    pub max: u32,
}

/// Lists the queues that contain messages, by name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct List {
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// Only names after this one.
    #[prost(string, tag = "2")]
    pub after: String,
    #[prost(uint32, tag = "3")]
    pub max: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Answer {
    #[prost(oneof = "answer::Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 20, 21, 22, 23")]
    pub kind: Option<answer::Kind>,
}

pub mod answer {
    use super::{Delivered, Leased, Listed, Oneof, Published, Settled, Status};

    #[derive(Clone, PartialEq, Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Published(Published),
        /// Answers a Consume. This form has no bodies and is stored with the idempotency key.
        #[prost(message, tag = "2")]
        Leased(Leased),
        /// Answers a Consume, in the form that the consumer receives.
        #[prost(message, tag = "3")]
        Delivered(Delivered),
        /// Answers an Ack, a Nack or an Extend.
        #[prost(message, tag = "4")]
        Settled(Settled),
        /// The number of deleted messages.
        #[prost(message, tag = "5")]
        Deleted(u64),
        /// The wait was cancelled because the client disconnected.
        #[prost(message, tag = "6")]
        Cancelled(()),
        #[prost(message, tag = "7")]
        Full(String),
        #[prost(message, tag = "8")]
        Invalid(String),
        /// Answers a CancelWait: whether the wait still existed. Answers a Declare: whether the revision matched.
        #[prost(message, tag = "9")]
        Done(bool),
        #[prost(message, tag = "10")]
        Status(Status),
        #[prost(message, tag = "11")]
        Peeked(Delivered),
        #[prost(message, tag = "12")]
        Listed(Listed),
        #[prost(message, tag = "20")]
        Declaration(crate::declared::Declaration),
        #[prost(message, tag = "21")]
        NotDeclared(()),
        #[prost(message, tag = "22")]
        Names(crate::declared::Names),
        #[prost(message, tag = "23")]
        Withheld(super::Withheld),
    }
}

impl answer::Kind {
    /// Whether this outcome is final. If not, the command can be retried with the same idempotency key.
    pub fn is_decided(&self) -> bool {
        !matches!(self, Self::Full(_) | Self::Cancelled(()))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Published {
    /// The IDs of the messages, in the order of the request. A message that was published before has its existing ID.
    #[prost(uint64, repeated, tag = "1")]
    pub ids: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Leased {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<Lease>,
}

/// Answers a Consume with large messages. The consumer's member reads them when it has the memory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Withheld {
    #[prost(message, required, tag = "1")]
    pub leased: Leased,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub receipt: u64,
    /// Number of deliveries, including this one.
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Delivered {
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<Message>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Place {
    Ready = 0,
    InFlight = 1,
    Delayed = 2,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// 0 in the answer to a Peek, which does not allow to settle the message.
    #[prost(uint64, tag = "2")]
    pub receipt: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
    #[prost(bool, tag = "4")]
    pub binary: bool,
    #[prost(uint32, tag = "5")]
    pub attempt: u32,
    #[prost(uint64, tag = "6")]
    pub published_at_ms: u64,
    #[prost(string, optional, tag = "7")]
    pub group: Option<String>,
    #[prost(enumeration = "Place", tag = "8")]
    pub place: i32,
    #[prost(bytes = "bytes", tag = "20")]
    pub attributes: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Settled {
    /// Messages that were deleted or delivered again after this receipt was issued. They were not changed.
    #[prost(uint64, repeated, tag = "1")]
    pub stale: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Status {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(uint64, tag = "2")]
    pub ready: u64,
    #[prost(uint64, tag = "3")]
    pub in_flight: u64,
    #[prost(uint64, tag = "4")]
    pub delayed: u64,
    /// Messages in the dead-letter queue of this queue.
    #[prost(uint64, tag = "5")]
    pub dead_lettered: u64,
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
    /// Number of waiting consumers.
    #[prost(uint64, tag = "7")]
    pub waiting: u64,
    /// When its oldest message was published. None if it is empty.
    #[prost(uint64, optional, tag = "8")]
    pub oldest_published_at_ms: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Listed {
    #[prost(message, repeated, tag = "1")]
    pub queues: Vec<Status>,
}
