//! Inputs and effects of [`crate::Raft::step`].

use bytes::Bytes;

#[cfg(feature = "broken-rules")]
use crate::broken::BrokenRule;
use crate::message::Message;
use crate::types::{
    Configuration, Entry, HardState, Index, LogTime, MemberId, Position, Role, SnapshotMeta, Term,
};

#[derive(Clone, Debug)]
pub enum Input {
    Tick,
    /// This member cannot lead: it gives up its leadership or candidacy. The caller stops sending ticks until the
    /// member can lead again, so that it starts no election.
    StepDown,
    /// The process of this member seems to have ended. This is only a hint. If that member is the leader, its followers
    /// start an election soon.
    Gone(MemberId),
    Receive {
        from: MemberId,
        message: Message,
    },
    /// The initial configuration of a new group. Changes nothing if the log has entries. Needed by a founder that
    /// joined through a message from another founder before it received the configuration itself.
    Found(Configuration),
    /// Appends commands in this order, if this member is the leader. They are returned in `Effects::append`.
    Propose(Vec<Proposal>),
    /// Requests the index that a linearizable read must wait for. The answer is in `Effects::reads` or
    /// `Effects::lost_reads`.
    Read(ReadId),
    /// Changes the members. Uses joint consensus if voters change. Refused unless the current configuration is
    /// committed and was set at `expected`.
    Change {
        expected: Index,
        target: Configuration,
    },
    /// Transfers the leadership to a voter once its log is complete. Gives up after an election timeout.
    Transfer {
        to: MemberId,
    },
    /// Everything up to the effects with this position is on disk.
    Persisted(Position),
    /// This member's own snapshot of the state at `meta.last` is on disk. Removes the log before it, except for the
    /// last `keep` entries, which slightly slower followers may still need.
    Compact {
        meta: SnapshotMeta,
        keep: u64,
    },
    /// A snapshot from the leader of `term` is on disk. It replaces the log up to `meta.last`. Later entries are kept
    /// only if the log contains `meta.last`.
    Restore {
        from: MemberId,
        term: Term,
        meta: SnapshotMeta,
    },
    /// The snapshot requested by `Effects::snapshots` is installed on `to` up to `index`. None: the transfer failed.
    SnapshotSent {
        to: MemberId,
        index: Option<Index>,
    },
}

#[derive(Clone, Debug)]
pub struct Proposal {
    /// Raised to the time of the previous entry if it is earlier.
    pub time: LogTime,
    pub data: Bytes,
}

/// Chosen by the caller. Unique among pending reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// The caller must apply the fields in this order, and the effects of one step before those of the next.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    pub hard_state: Option<HardState>,
    /// Entries for the log on disk. They replace everything from the index of the first one on.
    pub append: Vec<Entry>,
    /// Can be sent immediately, before the above is on disk.
    pub send: Vec<(MemberId, Message)>,
    /// Must be sent only when the hard states and entries of this and all earlier steps are on disk.
    pub send_durable: Vec<(MemberId, Message)>,
    /// Members that need a snapshot, because the log no longer has the entries that they need.
    pub snapshots: Vec<MemberId>,
    /// Committed entries in order, each returned once per `Raft`. They are on the disks of a quorum, but possibly not
    /// yet on this member's disk (§10.2.1).
    pub apply: Vec<Entry>,
    /// Each read can be served once everything up to its index is applied.
    pub reads: Vec<(ReadId, Index)>,
    /// Reads that were not confirmed before this member lost the leadership.
    pub lost_reads: Vec<ReadId>,
    /// Set if the role, the term or the known leader changed.
    pub standing: Option<Standing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    pub role: Role,
    pub term: Term,
    pub leader: Option<MemberId>,
}

/// Why an input was refused. A refused input changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("not the leader")]
    NotLeader { leader: Option<MemberId> },
    #[error("the leadership is being transferred to {to}")]
    Transferring { to: MemberId },
    #[error("too many uncommitted entries")]
    Full,
    #[error("the new leader has not committed an entry of its term yet")]
    NotEstablished,
    #[error("the current configuration was set at index {}, not {}", .actual.0, .expected.0)]
    Unexpected { expected: Index, actual: Index },
    #[error("another membership change is in progress")]
    ChangeUnderWay,
    #[error("a configuration needs at least one voter, and each member only once")]
    Malformed,
    #[error("{to} is not a voter")]
    NotVoter { to: MemberId },
    #[error("the snapshot ends at {}, but this member has committed up to {}", .snapshot.0, .committed.0)]
    Stale { snapshot: Index, committed: Index },
}

/// Settings of a group. Times are in ticks.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Minimum election timeout. The actual one is random, up to twice as long.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    /// Seed for random election timeouts.
    pub seed: u64,
    /// Maximum size of the entries in one Append.
    pub append_bytes_max: usize,
    /// Maximum number of unacknowledged Appends per follower.
    pub appends_in_flight_max: usize,
    /// Maximum size of all uncommitted entries.
    pub uncommitted_bytes_max: usize,
    #[cfg(feature = "broken-rules")]
    pub broken: Option<BrokenRule>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            election_ticks: 20,
            heartbeat_ticks: 2,
            seed: 0,
            append_bytes_max: 1 << 20,
            appends_in_flight_max: 4,
            uncommitted_bytes_max: 64 << 20,
            #[cfg(feature = "broken-rules")]
            broken: None,
        }
    }
}

/// What a member found on its disk at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recovered {
    pub hard_state: HardState,
    /// The default if there is no snapshot.
    pub snapshot: SnapshotMeta,
    /// Without gaps, from `snapshot.last.index + 1`.
    pub entries: Vec<Entry>,
}

/// The leader's view of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub matched: Index,
    /// A message arrived within the last election timeout.
    pub active: bool,
    pub in_snapshot: bool,
}
