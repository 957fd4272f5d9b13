//! The routers' records of the replication slots of consumers.
//!
//! Consumers create a missing slot again, and PostgreSQL then skips the changes in between without an error. So routers
//! keep a [`Record`] of each slot, on shard 0 and in the topology. `store` is the topology's copy. `rule` decides from a
//! record whether a stream can continue. Routers apply it to admit a consumer, and managers to report a slot as protected.

mod rule;
mod store;

use md5::{Digest, Md5};
use prost::Message;

pub use rule::{Keeper, Slot, SlotCommand, earlier_histories};
pub use store::RECORDS_MAX;

/// What the routers know of a slot. The default is the record of a slot that no router has seen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Record {
    /// Increases with each change, so it tells the newer of two copies.
    #[prost(uint64, tag = "1")]
    pub serial: u64,
    /// `HISTORY FIRST_POSITION`. Empty after the slot was dropped.
    #[prost(string, tag = "2")]
    pub origin: String,
    /// `INCARNATION TERM POSITION`, where a consumer has last started on a failover slot. If it is empty, the stream ends
    /// with its timeline.
    #[prost(string, tag = "3")]
    pub protection: String,
    /// `HISTORY INCARNATION` of the primary, because two primaries can get the same timeline. Empty in records of 0.7.0.
    #[prost(string, tag = "4")]
    pub writer: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Entry {
    /// See [`key`].
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(message, required, tag = "2")]
    pub record: Record,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Entries {
    /// In the order of their last change.
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Entry>,
}

/// Identifies a slot. `shard` is the number within a generation, so a record outlasts a move.
pub fn key(shard: u32, database: &str, name: &str) -> String {
    let digest = Md5::digest(format!("{shard} {database} {name}"));
    format!("{:032x}", u128::from_be_bytes(digest.into()))
}
