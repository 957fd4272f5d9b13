//! The invariants that every run is checked for.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// At most one leader per group and term.
    ElectionSafety,
    /// Entries with the same index and term are equal, and so are all entries before them.
    LogMatching,
    /// A committed entry is in the log of every later leader, and is never replaced.
    LeaderCompleteness,
    /// All members apply the same command at the same index, with the same state afterwards.
    StateMachineSafety,
    /// A member acknowledges only what is on its disk, and synced data survives a crash.
    Durability,
    /// Replicated time never goes back, never runs ahead of real time, and never jumps after a pause of the leader.
    LogTime,
    /// The clients' registers are linearizable.
    Linearizability,
    /// The clients' locks satisfy the checks of quartet-history.
    Locks,
    /// The clients' queues satisfy the checks of quartet-history.
    Queues,
    /// No cache returns a value that was overwritten or deleted.
    Cache,
    /// A stored file exists until it is deleted and never after that, and its copies are where they are listed.
    Files,
    /// A shard has one primary at a time, which in `mode: sync` has all confirmed writes.
    Primaries,
    /// After the last fault, every group serves requests again, and all members reach the same state.
    Liveness,
    /// A member starts after every crash, and does not mistake the crash for damage.
    Recovery,
    /// A member does not lead while its disk has been hanging for longer than `disk_patience`.
    HungDisk,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    pub detail: String,
}

impl Violation {
    pub(crate) fn new(invariant: Invariant, detail: String) -> Self {
        Self { invariant, detail }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}
