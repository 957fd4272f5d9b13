//! Messages between members, as protobuf. Never reuse a tag.

use quartet_redis::List;
use quartet_redis::command::Step;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Message {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(super) kind: i32,
    /// Connects an answer with its request.
    #[prost(uint64, tag = "2")]
    pub(super) id: u64,
    /// The term in which the hub leads.
    #[prost(uint64, tag = "3")]
    pub(super) term: u64,
    /// Counts the deliveries to one listener, from a random start.
    #[prost(uint64, tag = "4")]
    pub(super) number: u64,
    /// `PUBLISH` and `PUBSUB`.
    #[prost(message, repeated, tag = "5")]
    pub(super) commands: Vec<Step>,
    /// One for each command. None: they had no effect.
    #[prost(message, optional, tag = "6")]
    pub(super) replies: Option<List>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Kind {
    Answer = 0,
    /// Commands, to the hub.
    Submit = 1,
    /// Commands, from the hub to a listener.
    Deliver = 2,
    /// Sent from a member with subscribers. The hub answers with a delivery without commands.
    Listen = 3,
}
