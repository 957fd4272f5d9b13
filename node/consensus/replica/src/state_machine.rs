//! The interface of replicated state machines.

use bytes::Bytes;
use quartet_raft::{Index, LogTime};

use crate::Pieces;
use crate::blobs::{Blobs, Reply};

/// A deterministic state machine: the same commands at the same log indexes must give the same state and the same
/// answers. It has no clock, randomness or IO, and its state is in memory, except for [`Blobs`].
pub trait StateMachine: Send + 'static {
    /// Advances replicated time to `at.time` and handles everything that is due. Called before every `apply`, and for
    /// entries that only advance time.
    fn advance(&mut self, at: At, settled: &mut Settled);

    /// Applies a committed command. Its ticket is `at.index`. A command that has to wait, for example for a lock, is
    /// settled by a later call.
    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled);

    /// No client waits for these tickets any more. Those that are still waiting must be ended.
    fn abandon(&mut self, _at: At, _tickets: &[Index], _settled: &mut Settled) {}

    /// Whether `cancellation` ever returns a command. A new leader then needs one round trip before its first command.
    fn cancels_waits(&self) -> bool {
        false
    }

    /// The command that ends the wait of this ticket, whose client's member is absent. None: it goes on waiting until
    /// it is abandoned.
    fn cancellation(&self, _ticket: Index, _absence: Absence) -> Option<Bytes> {
        None
    }

    /// Whether the command can make the state larger. Such commands are refused while the member has no room, or while
    /// the table of idempotency keys is full. The result must be the same on all members, whatever their versions.
    fn may_grow(&self, _command: &[u8]) -> bool {
        true
    }

    /// Whether `keys_max` limits the table of idempotency keys. Otherwise only the capacity does. The result must be the
    /// same on all members, whatever their versions, and must never turn true again.
    fn has_fixed_key_table(&self) -> bool {
        true
    }

    /// Whether a command that may grow the state adds to [`Size::backlog_bytes`]. Such commands are refused first.
    fn adds_backlog(&self, _command: &[u8]) -> bool {
        false
    }

    /// Called often. A state that reports no size is limited only by the free space of the volume.
    fn size(&self) -> Size {
        Size::default()
    }

    /// Completes a settled answer before it is sent to the client. Settled answers are stored for retries and in every
    /// snapshot, so large data that is also in the state should be added here.
    fn complete(&self, answer: Bytes) -> Bytes {
        answer
    }

    /// Answers a query from the current state. `now`: replicated time, which is later than that of the last entry.
    fn query(&self, now: LogTime, query: &[u8]) -> Bytes;

    /// Adds blobs from the disk to the result of `complete` or `query`. Called before the state changes again.
    fn attach(&self, answer: Bytes) -> Reply {
        Reply::Ready(answer)
    }

    /// The blobs that the snapshot leaves out. Their bytes count in `size`, wherever they are.
    fn blobs(&self) -> Option<&Blobs> {
        None
    }

    fn blobs_mut(&mut self) -> Option<&mut Blobs> {
        None
    }

    /// When `advance` must be called next.
    fn deadline(&self) -> Option<LogTime>;

    fn snapshot(&self) -> Pieces;

    /// Replaces the state with that of a snapshot.
    fn restore(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot>;

    /// The same for the snapshot of another cluster, which may have gone on after it. Removes what is wrong in a new
    /// cluster. `time_us`: the time of the restore since 1970. Runs on one member only.
    fn restore_backup(&mut self, snapshot: Pieces, _time_us: u64) -> Result<(), CorruptSnapshot> {
        self.restore(snapshot)
    }

    /// The cluster continues from this state after a lost quorum, although other members may have gone on after it.
    /// `time_us`: the time since 1970. Runs on one member only.
    fn recover(&mut self, _time_us: u64) {}
}

/// An estimate of the memory that a state would use with all its blobs. At least the size of its snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Data that clients can pile up, such as messages.
    pub backlog_bytes: u64,
    pub other_bytes: u64,
}

impl Size {
    pub fn bytes(self) -> u64 {
        self.backlog_bytes + self.other_bytes
    }
}

/// Whether the client of a wait is gone with its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Absence {
    /// The member may still be running, or the client may retry through another member.
    Possible,
    /// The member's process has ended.
    Certain,
}

/// A log index and its replicated time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At {
    pub index: Index,
    pub time: LogTime,
}

/// Answers to commands, in the order in which they were decided. A ticket is the log index of a command.
#[derive(Debug, Default)]
pub struct Settled(pub Vec<(Index, Answer)>);

impl Settled {
    pub fn settle(&mut self, ticket: Index, body: impl Into<Bytes>) {
        self.0.push((ticket, Answer { body: body.into(), decided: true }));
    }

    /// Settles a command that had no effect (full, try again). The answer is not stored under the idempotency key, so a
    /// retry is a new command.
    pub fn refuse(&mut self, ticket: Index, body: impl Into<Bytes>) {
        self.0.push((ticket, Answer { body: body.into(), decided: false }));
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub body: Bytes,
    /// Whether the answer is stored under the command's idempotency key.
    pub decided: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the snapshot cannot be read: {0}")]
pub struct CorruptSnapshot(pub String);
