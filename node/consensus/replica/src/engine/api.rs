//! Inputs and outputs of the engine.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Configuration, Index, LogTime, MemberId, Position, Progress, Role, Standing, Term};

use super::{Read, Recover, SavedGroup};
use crate::store::{Batch, Identity, Written};
use crate::wire::{Failure, Key, PeerMessage};
use crate::{GroupId, Size};

#[derive(Clone, Debug)]
pub struct EngineSettings {
    /// Number of groups of a new cluster.
    pub groups: u16,
    /// A new cluster starts from a backup ([`MemberCommand::Load`]), never empty.
    pub restores: bool,
    pub raft: quartet_raft::Settings,
    /// Length of a Raft tick.
    pub tick: Duration,
    /// A group takes a snapshot when its log since the last one is larger than this.
    pub snapshot_after_bytes: u64,
    /// The log must also be larger than this percentage of the last snapshot.
    pub log_percent: u64,
    /// Number of entries kept before a snapshot, for slightly slower followers.
    pub keep_entries: u64,
    /// Maximum number of pending requests of this member. Requests that can make the state larger may use three
    /// quarters of it.
    pub requests_max: usize,
    /// Maximum number of idempotency keys per group, while [`StateMachine::has_fixed_key_table`](crate::StateMachine::has_fixed_key_table).
    pub keys_max: usize,
    pub key_lifetime: Duration,
    /// Limit for the [`crate::Size`] of all groups together without their blobs on disk, by the memory of the
    /// process. The volume may limit it further.
    pub state_bytes_max: u64,
    /// Waiting requests of a member are abandoned when no command of that member was committed for this long, in
    /// replicated time.
    pub session_timeout: Duration,
    /// The maximum step of replicated time, so that it does not jump after a member was suspended.
    pub time_step_max: Duration,
    /// Size of the chunks in which snapshots are sent.
    pub chunk_bytes: usize,
    /// If writes are pending and none has finished for this long, the disk counts as hanging and this member gives up
    /// its leaderships.
    pub disk_patience: Duration,
    #[cfg(feature = "broken-rules")]
    pub broken: Option<super::BrokenRule>,
}

impl Default for EngineSettings {
    fn default() -> Self {
        Self {
            groups: 8,
            restores: false,
            raft: quartet_raft::Settings::default(),
            tick: Duration::from_millis(50),
            snapshot_after_bytes: 8 << 20,
            log_percent: 100,
            keep_entries: 1024,
            requests_max: 16_384,
            keys_max: 65_536,
            key_lifetime: Duration::from_mins(10),
            state_bytes_max: u64::MAX,
            // Enough for three lost retries in a row.
            session_timeout: Duration::from_secs(10),
            time_step_max: Duration::from_secs(1),
            chunk_bytes: 256 << 10,
            // Longer than usual stalls of network volumes (server failover, throttling). Shorter than the default lease
            // of a lock (30 s), so that locks can be renewed through another leader in time.
            disk_patience: Duration::from_secs(10),
            #[cfg(feature = "broken-rules")]
            broken: None,
        }
    }
}

/// Chosen by the caller. Unique among pending requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

#[derive(Debug)]
pub enum Event {
    /// `EngineSettings::tick` has passed.
    Tick,
    Message {
        from: MemberId,
        message: PeerMessage,
    },
    /// The connection to `peer` was closed. Requests that were forwarded to it may be lost.
    Disconnected {
        peer: MemberId,
    },
    /// `peer` refuses connections just after a connection to it was closed: its process seems to have ended.
    Gone {
        peer: MemberId,
    },
    /// A member of this cluster connected to this empty member by its exact ID.
    Joined {
        cluster: u128,
        groups: u16,
    },
    /// All batches up to this one are on disk.
    Synced {
        batch: u64,
        written: Written,
    },
    /// The bytes of each extent of a read from [`Output::reads`].
    Read {
        read: Read,
        bytes: Vec<Bytes>,
    },
    Request {
        id: RequestId,
        timeout: Duration,
        request: Request,
    },
    /// The client stopped waiting. No answer is needed. Its command may still be applied.
    Cancel {
        id: RequestId,
    },
    Command {
        id: RequestId,
        command: MemberCommand,
    },
}

#[derive(Clone, Debug)]
pub enum Request {
    /// Answered when the command is committed, applied and settled.
    Execute { group: GroupId, key: Option<Key>, command: Bytes },
    /// Linearizable: the answer includes everything that was acknowledged before the query.
    Query { group: GroupId, query: Bytes },
}

/// Sent by the operator, or by another member that creates a cluster without an operator.
#[derive(Clone, Debug)]
pub enum MemberCommand {
    /// Writes a pack of the group from a backup, before `Load`. Answered when it is on disk.
    LoadPack {
        group: GroupId,
        pack: Bytes,
        /// Removes the packs of an earlier attempt.
        is_first: bool,
    },
    /// Gives an empty member the state of a group from a backup, for `Found`. Only one member of a cluster may get it.
    Load {
        group: GroupId,
        saved: SavedGroup,
        /// See [`crate::StateMachine::restore_backup`].
        time_us: u64,
    },
    Found {
        cluster: u128,
        members: Vec<(MemberId, String)>,
    },
    Change {
        cluster: u128,
        groups: Vec<GroupChange>,
    },
    /// Answered when the decision is on disk. Then see [`super::Engine::must_restart`].
    Recover(Recover),
    /// This cluster exists. If it is a recovery of this member's cluster, the member stops taking part, and keeps its
    /// data.
    Supersede {
        cluster: u128,
    },
    /// Transfers all leaderships to other members. Answered immediately; the report shows when the transfers are
    /// complete.
    Handover {
        cluster: u128,
        /// Members that must not become leaders, because they are stopping too.
        except: BTreeSet<MemberId>,
    },
}

#[derive(Clone, Debug)]
pub struct GroupChange {
    pub group: GroupId,
    pub expected: Index,
    pub voters: Vec<(MemberId, String)>,
    pub learners: Vec<(MemberId, String)>,
}

/// The result for each requested group that this member leads, or the reason why nothing was done.
pub type CommandResult = Result<Vec<(GroupId, Result<(), String>)>, String>;

/// Everything that the runtime must do. Batches must be written in order. Messages can be sent immediately: the engine
/// holds back those that depend on the disk.
#[derive(Debug, Default)]
pub struct Output {
    pub batch: Option<Batch>,
    pub reads: Vec<Read>,
    pub send: Vec<(MemberId, PeerMessage)>,
    pub answers: Vec<(RequestId, Result<Bytes, Failure>)>,
    pub command_results: Vec<(RequestId, CommandResult)>,
    /// The addresses of all members, if a configuration changed.
    pub addresses: Option<Vec<(MemberId, String)>>,
    /// Groups whose role, term or known leader changed.
    pub stood: Vec<(GroupId, Standing)>,
    /// Always empty: a command whose idempotency key does not fit is refused.
    pub dropped_keys: Vec<String>,
    /// An unrecoverable error. The process must end.
    pub fatal: Option<String>,
}

/// The status of a member.
#[derive(Clone, Debug)]
pub struct Report {
    pub id: MemberId,
    pub cluster: Option<u128>,
    pub damage: Option<String>,
    /// A temporary problem that prevents the member from working.
    pub trouble: Option<String>,
    pub short_of_space: bool,
    /// The state of all groups.
    pub size: Size,
    /// Limit for `size`, if the share of blobs on disk stays the same.
    pub capacity_bytes: u64,
    pub groups: Vec<GroupReport>,
}

impl Report {
    /// Creates the status for a member that has stopped or whose disk is damaged.
    pub(crate) fn without_groups(identity: &Identity, damage: Option<String>) -> Self {
        Self {
            id: identity.id,
            cluster: identity.cluster,
            damage,
            trouble: None,
            short_of_space: false,
            size: Size::default(),
            capacity_bytes: 0,
            groups: Vec::new(),
        }
    }
}

/// What shows whether a member that answers also makes progress.
#[derive(Clone, Debug, Default)]
pub struct Vitals {
    /// How long writes have been pending without any of them finishing.
    pub disk_wait: Duration,
    /// How much has arrived of the snapshots that this member is receiving.
    pub received_bytes: u64,
    /// A snapshot has arrived, and is being written.
    pub is_installing: bool,
    /// The limit of pending requests that can make the state larger, if it is reached or almost reached.
    pub reached_requests_max: Option<usize>,
}

#[derive(Clone, Debug)]
pub struct GroupReport {
    pub group: GroupId,
    pub role: Role,
    pub term: Term,
    pub leader: Option<MemberId>,
    pub last: Position,
    pub committed: Index,
    pub applied: Index,
    pub time: LogTime,
    pub configuration: Configuration,
    pub configuration_index: Index,
    pub configuration_committed: bool,
    /// For a leader: no leader between this term and its own has committed an entry or answered a read.
    pub previous_term: Term,
    /// The leader's view of the other members. Empty on followers.
    pub progress: Vec<(MemberId, Progress)>,
}
