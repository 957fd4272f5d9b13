//! Reports, assignments, commands and their answers. Protobuf: tags are never reused.

use std::collections::BTreeMap;
use std::fmt;

use prost::{Enumeration, Message, Oneof};
use quartet_client::moves::SHARD_IDS;
use serde::{Deserialize, Serialize};

use crate::slots::{Entries, Entry};

/// A query that begins so asks for [`Overview::slots`]. The keys follow, separated by spaces.
pub(crate) const SLOTS_QUERY: &str = "slots ";

/// Identifies an instance by its ordinal and its volume. An instance with a wiped volume is a new one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message, Serialize, Deserialize)]
pub struct Id {
    #[prost(uint32, tag = "1")]
    pub ordinal: u32,
    /// Random, created with an empty volume.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
}

/// The standby's `application_name` in PostgreSQL.
impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quartet_{}_{:016x}", self.ordinal, self.incarnation)
    }
}

impl std::str::FromStr for Id {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let rest = name.strip_prefix("quartet_").ok_or(())?;
        let (ordinal, incarnation) = rest.split_once('_').ok_or(())?;
        let incarnation = u64::from_str_radix(incarnation, 16).map_err(|_| ())?;
        Ok(Self { ordinal: ordinal.parse().map_err(|_| ())?, incarnation })
    }
}

/// The state of an instance's PostgreSQL server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum Role {
    Stopped = 0,
    Standby = 1,
    Primary = 2,
}

/// Sent by an instance's manager several times per second. Renews the lease of a primary.
#[expect(clippy::struct_excessive_bools, reason = "independent fields of a message")]
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(message, required, tag = "2")]
    pub id: Id,
    /// Number of starts of the manager on this volume.
    #[prost(uint64, tag = "3")]
    pub boot: u64,
    /// Number of the report since the start. Older reports that arrive late are ignored.
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    /// `HOST:PORT` of PostgreSQL.
    #[prost(string, tag = "5")]
    pub address: String,
    /// Number of instances that the shard should have.
    #[prost(uint32, tag = "6")]
    pub instances: u32,
    /// Writes wait for a standby (`mode: sync`).
    #[prost(bool, tag = "7")]
    pub sync: bool,
    /// The last term that the manager received. The fields below were determined after that.
    #[prost(uint64, tag = "8")]
    pub term: u64,
    /// System identifier of PostgreSQL's data; 0 if there is none.
    #[prost(fixed64, tag = "9")]
    pub system: u64,
    #[prost(enumeration = "Role", tag = "10")]
    pub role: i32,
    #[prost(uint32, tag = "11")]
    pub timeline: u32,
    /// End of the received WAL; for a primary, of the written WAL.
    #[prost(uint64, tag = "12")]
    pub received: u64,
    #[prost(uint64, tag = "13")]
    pub replayed: u64,
    /// A standby that can be promoted. `received` includes all its WAL.
    #[prost(bool, tag = "14")]
    pub promotable: bool,
    /// The latest term in which this instance was primary with this data.
    #[prost(uint64, tag = "15")]
    pub led: u64,
    /// Primary only: standbys that stream from it.
    #[prost(message, repeated, tag = "16")]
    pub streaming: Vec<Id>,
    /// Primary only: revision of a standby set. Each acknowledged write is on a member of it, unless it is empty.
    #[prost(uint64, tag = "17")]
    pub synced: u64,
    /// Primary only: it has made a checkpoint since its promotion, which `pg_rewind` needs to see the new timeline.
    #[prost(bool, tag = "18")]
    pub checkpointed: bool,
    /// The instance should not be the primary, because it is shutting down or the operator requested a switchover.
    #[prost(bool, tag = "19")]
    pub leaving: bool,
    /// It has stopped PostgreSQL in this term, and will become primary again only with a new assignment. `timeline` and
    /// `received` are those of the last checkpoint: a standby with more WAL has all writes. 0 after a crash.
    #[prost(bool, tag = "20")]
    pub released: bool,
    /// Primary only: standbys that are connected but still catching up.
    #[prost(message, repeated, tag = "21")]
    pub catching_up: Vec<Id>,
    /// Its volume has no room for more data.
    #[prost(bool, tag = "22")]
    pub full: bool,
    /// Primary only: those of `streaming` that lack WAL and have acknowledged none since the previous report.
    #[prost(message, repeated, tag = "23")]
    pub silent: Vec<Id>,
    /// The manager's authenticated port, on the host of `address`. 0 if it has none.
    #[prost(uint32, tag = "24")]
    pub admin_port: u32,
    /// Why the last attempt to restore the shard from a backup has failed.
    #[prost(string, tag = "25")]
    pub restore_error: String,
    /// What the instance remembers, as saved on its volume. None from managers of version 0.1.
    #[prost(message, optional, tag = "26")]
    pub memory: Option<Memory>,
    /// Random, added by the router that receives the report. 0 in logs of version 0.1.
    #[prost(fixed32, tag = "27")]
    pub nonce: u32,
    /// The length of the lease that the manager asks for; 0 for the default. See [`crate::lease`].
    #[prost(uint64, tag = "28")]
    pub lease_ms: u64,
    /// The manager is shutting down. Unlike `leaving`, this is not set for a switchover.
    #[prost(bool, tag = "29")]
    pub stopping: bool,
    /// None while the instance does nothing for `keepChangeStreams`. The operator turns that on when all routers know it.
    #[prost(message, optional, tag = "30")]
    pub streams: Option<StreamsReport>,
}

/// An instance's part in keeping change streams. See the module `streams`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StreamsReport {
    /// Its settings ask for it. False while it is being turned off.
    #[prost(bool, tag = "1")]
    pub is_wanted: bool,
    /// The ordinals of the standbys for which it has a feed slot.
    #[prost(uint32, repeated, tag = "2")]
    pub feeds: Vec<u32>,
    /// A hash of the names of its failover slots whose streams would continue on a copy. On a standby, these are the copies.
    #[prost(fixed64, tag = "3")]
    pub slots_hash: u64,
    /// Primary only: a revision of [`Streams::awaited`] whose members all have everything that was sent to a consumer.
    #[prost(uint64, tag = "4")]
    pub covered: u64,
}

/// What a shard records while its primary keeps change streams. See the module `streams`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Streams {
    /// The standbys that can be elected automatically. Consumers get a change only after all of them.
    #[prost(message, required, tag = "1")]
    pub awaited: StandbySet,
    /// Those of them that are known to have every change that a consumer has seen.
    #[prost(message, repeated, tag = "2")]
    pub ahead: Vec<Id>,
    /// The last term in which an instance took over without being one of these; 0 if there was none.
    #[prost(uint64, tag = "3")]
    pub ended_in: u64,
    /// The last primary is that instance.
    #[prost(bool, tag = "4")]
    pub are_ended: bool,
    /// Every awaited standby is ahead, and has reported a copy of every failover slot.
    #[prost(bool, tag = "5")]
    pub are_copied: bool,
}

/// The part of a shard's state that every instance saves, in case the routers lose theirs.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct Memory {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(fixed64, tag = "2")]
    pub system: u64,
    #[prost(message, optional, tag = "3")]
    pub last: Option<Leadership>,
    /// The longest lease that an instance of the shard may have asked for. It never decreases.
    #[prost(uint64, tag = "4")]
    #[serde(default)]
    pub longest_lease_ms: u64,
}

/// An instance was assigned to lead. Later ones compare as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message, Serialize, Deserialize)]
pub struct Leadership {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(message, required, tag = "3")]
    pub id: Id,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum Duty {
    /// There is no primary. A standby continues with its data.
    Wait = 0,
    /// Initialize the shard's first database.
    Found = 1,
    /// Be the primary until the lease expires.
    Lead = 2,
    /// Be a standby of the primary.
    Follow = 3,
    /// Stop PostgreSQL and release the lease, so that a standby can take over.
    Yield = 4,
}

/// The response to a report.
#[derive(Clone, PartialEq, Message)]
pub struct Assignment {
    /// Term of the shard.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(enumeration = "Duty", tag = "2")]
    pub duty: i32,
    /// Duration of the lease, starting when the report was sent.
    #[prost(uint64, tag = "3")]
    pub lease_ms: u64,
    #[prost(message, optional, tag = "4")]
    pub standbys: Option<StandbySet>,
    #[prost(message, optional, tag = "5")]
    pub primary: Option<Upstream>,
    /// For people: why there is no primary.
    #[prost(string, tag = "6")]
    pub reason: String,
    /// The end of the received WAL of each standby that streams, by ordinal. It needs no older WAL.
    #[prost(btree_map = "uint32, uint64", tag = "7")]
    pub positions: BTreeMap<u32, u64>,
    /// None from routers of version 0.1.
    #[prost(message, optional, tag = "8")]
    pub memory: Option<Memory>,
    #[prost(message, optional, tag = "9")]
    pub streams: Option<Streams>,
}

/// Standbys of which one must acknowledge each write. Empty: none must.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StandbySet {
    /// Increases with each change.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// Sorted.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<Id>,
}

#[expect(clippy::struct_excessive_bools, reason = "independent fields of a message")]
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Upstream {
    #[prost(message, required, tag = "1")]
    pub id: Id,
    #[prost(string, tag = "2")]
    pub address: String,
    /// 0 until other instances can be rewound to this primary, and while it accepts no connections.
    #[prost(uint32, tag = "3")]
    pub timeline: u32,
    /// The primary reports that the requesting instance streams from it.
    #[prost(bool, tag = "4")]
    pub streaming: bool,
    /// The requesting instance streams or is catching up.
    #[prost(bool, tag = "5")]
    pub connected: bool,
    /// Writes of the primary may wait for the requesting instance.
    #[prost(bool, tag = "6")]
    pub awaits: bool,
    /// The primary has no room for more data.
    #[prost(bool, tag = "7")]
    pub full: bool,
    /// The primary has a feed slot for the requesting instance.
    #[prost(bool, tag = "8")]
    pub has_feed: bool,
}

/// A human accepts the loss of writes that other instances may have, and makes this one the primary.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AcceptLoss {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(uint32, tag = "2")]
    pub ordinal: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Command {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5")]
    pub kind: Option<Kind>,
}

#[expect(clippy::large_enum_variant, reason = "nearly all commands are reports")]
#[derive(Clone, PartialEq, Oneof)]
pub enum Kind {
    #[prost(message, tag = "1")]
    Report(Report),
    #[prost(message, tag = "2")]
    AcceptLoss(AcceptLoss),
    /// A [`crate::moves::MoveCommand`]. The operator asks for a move only when all routers know it.
    #[prost(string, tag = "3")]
    Move(String),
    /// Raises [`crate::state::State::level`].
    #[prost(uint32, tag = "4")]
    Level(u32),
    /// Writes the record of a slot.
    #[prost(message, tag = "5")]
    Slot(Entry),
}

#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    #[prost(oneof = "Outcome", tags = "1, 2, 3, 4")]
    pub outcome: Option<Outcome>,
}

#[expect(clippy::large_enum_variant, reason = "nearly all outcomes are assignments")]
#[derive(Clone, PartialEq, Oneof)]
pub enum Outcome {
    #[prost(message, tag = "1")]
    Assignment(Assignment),
    #[prost(string, tag = "2")]
    Refused(String),
    #[prost(bool, tag = "3")]
    Done(bool),
    /// [`crate::moves::Moves`] after the command.
    #[prost(string, tag = "4")]
    Moves(String),
}

/// The response to a query: the state of all shards for routers and people.
#[derive(Clone, PartialEq, Message)]
pub struct Overview {
    #[prost(btree_map = "uint32, message", tag = "1")]
    pub shards: BTreeMap<u32, ShardOverview>,
    /// [`crate::moves::Moves`].
    #[prost(string, tag = "2")]
    pub moves: String,
    /// The generation of shards that serves.
    #[prost(uint32, tag = "3")]
    pub serving: u32,
    /// [`crate::state::State::level`].
    #[prost(uint32, tag = "4")]
    pub level: u32,
    /// The records of slots, if the query asks for them. None until all members support them.
    #[prost(message, optional, tag = "5")]
    pub slots: Option<Entries>,
}

impl Overview {
    /// The shards of one generation, with their numbers in it.
    pub fn of(&self, generation: u32) -> impl Iterator<Item = (u32, &ShardOverview)> {
        let own = self.shards.iter().filter(move |(id, _)| *id / SHARD_IDS == generation);
        own.map(|(id, shard)| (id % SHARD_IDS, shard))
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct ShardOverview {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Set while the primary accepts writes under its lease.
    #[prost(uint32, optional, tag = "2")]
    pub primary: Option<u32>,
    /// Remaining time of the lease, starting when the query was sent.
    #[prost(uint64, tag = "3")]
    pub lease_ms: u64,
    /// Why there is no primary; empty if there is one.
    #[prost(string, tag = "4")]
    pub reason: String,
    #[prost(message, repeated, tag = "5")]
    pub instances: Vec<InstanceOverview>,
    /// `mode: sync`, and every acknowledged write is also on a standby. No data is lost if the primary fails.
    #[prost(bool, tag = "6")]
    pub synced: bool,
    /// The primary, or a standby that its writes wait for, has no room for more data.
    #[prost(bool, tag = "7")]
    pub full: bool,
    #[prost(message, optional, tag = "8")]
    pub streams: Option<Streams>,
}

#[derive(Clone, PartialEq, Message)]
pub struct InstanceOverview {
    #[prost(message, required, tag = "1")]
    pub report: Report,
    #[prost(uint64, tag = "2")]
    pub heard_ms_ago: u64,
    /// Whether it streams from the primary.
    #[prost(bool, tag = "3")]
    pub streaming: bool,
    /// It has received everything that was written longer ago than this. None if unknown.
    #[prost(uint64, optional, tag = "4")]
    pub received_lag_ms: Option<u64>,
    /// The same for replayed WAL, which queries see.
    #[prost(uint64, optional, tag = "5")]
    pub replayed_lag_ms: Option<u64>,
}
