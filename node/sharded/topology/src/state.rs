//! The replicated state, as snapshots store it. Protobuf: tags are never reused.

use std::collections::BTreeMap;

use prost::Message;

use crate::message::{Id, Report, StandbySet, Streams};
use crate::slots::Entries;

/// The replicated state. Times are replicated time in milliseconds.
#[derive(Clone, PartialEq, Message)]
pub struct State {
    /// Version of the format. Readers reject unknown versions.
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(btree_map = "uint32, message", tag = "2")]
    pub shards: BTreeMap<u32, Shard>,
    /// [`crate::moves::Moves`]. Set only in snapshots.
    #[prost(string, tag = "3")]
    pub moves: String,
    /// Which rules apply. It is raised when all members support them.
    #[prost(uint32, tag = "4")]
    pub level: u32,
    /// None until the first record of a slot is written.
    #[prost(message, optional, tag = "5")]
    pub slots: Option<Entries>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Shard {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// System identifier of the shard's data; 0 until it has data.
    #[prost(fixed64, tag = "2")]
    pub system: u64,
    #[prost(bool, tag = "3")]
    pub sync: bool,
    /// Number of instances that the shard should have.
    #[prost(uint32, tag = "4")]
    pub expected: u32,
    /// The instance with the lease of this term; none during an election.
    #[prost(message, optional, tag = "5")]
    pub holder: Option<Id>,
    /// The last instance that was primary. It has every acknowledged write.
    #[prost(message, optional, tag = "6")]
    pub last: Option<Id>,
    #[prost(uint64, tag = "7")]
    pub lease_until: u64,
    /// When the last primary last renewed its lease.
    #[prost(uint64, tag = "8")]
    pub renewed: u64,
    /// When this term started.
    #[prost(uint64, tag = "9")]
    pub opened: u64,
    /// When the holder was first assigned to lead; 0 before that.
    #[prost(uint64, tag = "10")]
    pub assigned_at: u64,
    /// Timeline of the primary after its first checkpoint, when others can be rewound to it; else 0.
    #[prost(uint32, tag = "11")]
    pub timeline: u32,
    /// WAL position of the last primary's clean shutdown; 0 if there was none.
    #[prost(uint64, tag = "12")]
    pub stopped_at: u64,
    /// Standby sets that may have acknowledged the newest writes. The last one is in use or about to be.
    #[prost(message, repeated, tag = "13")]
    pub standbys: Vec<StandbySet>,
    /// The instance chosen with `AcceptLoss`.
    #[prost(message, optional, tag = "14")]
    pub forced: Option<Id>,
    /// The instance whose server did not start when it was the primary.
    #[prost(message, optional, tag = "15")]
    pub failed: Option<Id>,
    #[prost(btree_map = "uint32, message", tag = "16")]
    pub instances: BTreeMap<u32, Instance>,
    /// When the holder last reported that it accepts connections.
    #[prost(uint64, tag = "17")]
    pub served: u64,
    /// The timeline of `stopped_at`; 0 if the primary did not report it.
    #[prost(uint32, tag = "18")]
    pub stopped_on: u32,
    /// The upper half counts the rebuilds. The lower half is random, so that two topologies never share an epoch.
    #[prost(uint64, tag = "19")]
    pub epoch: u64,
    /// The state was lost, and the last primary is not known yet.
    #[prost(bool, tag = "20")]
    pub rebuilding: bool,
    /// This topology has assigned an instance to create the shard's data.
    #[prost(bool, tag = "21")]
    pub founding: bool,
    /// When the last primary last reported that it is shutting down; 0 if it has served since.
    #[prost(uint64, tag = "22")]
    pub primary_left_at: u64,
    /// Set while the primary keeps change streams.
    #[prost(message, optional, tag = "23")]
    pub streams: Option<Streams>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Instance {
    #[prost(message, required, tag = "1")]
    pub report: Report,
    #[prost(uint64, tag = "2")]
    pub reported_at: u64,
    /// When it last streamed from the last primary; 0 if never.
    #[prost(uint64, tag = "3")]
    pub streamed: u64,
    /// When it first reported that it is shutting down; 0 if it has caught up since.
    #[prost(uint64, tag = "4")]
    pub left_at: u64,
}
