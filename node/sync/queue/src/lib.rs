//! The message queues of one partition: a pure function of state, replicated time and command.
//!
//! - A message is delivered to one consumer at a time. It is in flight until the visibility timeout ends, and only the
//!   receipt of its latest delivery can settle it. Without an acknowledgment it becomes ready again. After the maximum
//!   number of deliveries it moves to the dead-letter queue.
//! - Consumers receive the oldest ready message. They can wait for one, and are served in order of arrival.
//! - Only the oldest message of a group can be ready or in flight, so that the order within the group is kept.
//! - A message that is published again with the same deduplication ID within [`DEDUPLICATION_MS`] is the same message.
//! - The state contains only messages that are not settled, and [`declared`] queues. Their bodies are blobs, with the
//!   message's ID as the key.
//!
//! Settings of the cluster (size limits, maximum number of deliveries) are part of each command, so that all members
//! apply the same values. Not here: HTTP, JSON, clocks, consensus.

pub mod declared;
mod ledger;
mod message;
mod messages;
#[cfg(test)]
mod model;
mod queries;
mod queue;
mod size;
mod snapshot;
mod table;
#[cfg(test)]
mod tests;

pub use message::{
    Ack, Answer, CancelWait, Command, Consume, Delivered, Delivery, Extend, Lease, Leased, List, Listed,
    Message, Nack, NewMessage, Peek, Place, Publish, Published, Query, Settled, Status, Withheld, answer,
    command, query,
};
pub use snapshot::Snapshot;
pub use table::{Answers, Table};

/// How long a deduplication ID is stored.
pub const DEDUPLICATION_MS: u64 = 5 * 60 * 1000;
/// Size of a message in addition to its body, group and deduplication ID: counted towards the limit of its partition.
pub const MESSAGE_OVERHEAD_BYTES: u64 = 128;
/// Limit for all bodies of one delivery, unless the first one alone is larger.
pub const DELIVERY_BYTES_MAX: usize = 4 << 20;
