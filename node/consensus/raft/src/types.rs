//! IDs, positions, log entries and configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;

/// A member is identified by its ordinal and the incarnation of its volume, a random number that is generated when the
/// volume is empty. A member with a wiped volume is a new member. IDs are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId {
    pub ordinal: u16,
    pub incarnation: u128,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:08x}", self.ordinal, self.incarnation >> 96)
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Starts at 0 and only increases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// A log index. The first entry has index 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl Index {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Replicated time in milliseconds, set by the leader from its monotonic clock. It never decreases along the log. Its
/// meaning is up to the caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogTime(pub u64);

/// Term and index of an entry. Ordered by term first, as §3.6.1 compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub term: Term,
    pub index: Index,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub term: Term,
    pub index: Index,
    pub time: LogTime,
    pub payload: Payload,
}

impl Entry {
    pub fn position(&self) -> Position {
        Position { term: self.term, index: self.index }
    }

    /// Approximate size, used for all limits in bytes.
    pub fn size_bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 32;
        const MEMBER_BYTES: usize = 64;
        OVERHEAD_BYTES
            + match &self.payload {
                Payload::Empty => 0,
                Payload::Configuration(configuration) => {
                    let addresses: usize = configuration.addresses.values().map(String::len).sum();
                    MEMBER_BYTES * configuration.members().len() + addresses
                }
                Payload::Command(data) => data.len(),
            }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The first entry of a new leader. Committing it commits the entries of earlier terms (§3.6.2).
    Empty,
    Configuration(Configuration),
    Command(Bytes),
}

/// The members of a group. Takes effect as soon as it is in the log, committed or not (§4.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    pub voters: BTreeSet<MemberId>,
    /// The old voters, during a joint configuration. Every decision then needs a majority of both sets (§4.3).
    pub outgoing: BTreeSet<MemberId>,
    /// Receive the log, but do not vote and do not count for commits.
    pub learners: BTreeSet<MemberId>,
    /// The address of each member above. Not interpreted here.
    pub addresses: BTreeMap<MemberId, String>,
}

impl Configuration {
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub fn is_voter(&self, id: MemberId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    pub fn contains(&self, id: MemberId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// Voters, outgoing voters and learners.
    pub fn members(&self) -> BTreeSet<MemberId> {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect()
    }

    /// Whether `agreed` holds for a majority of the voters and, in a joint configuration, of the outgoing voters.
    pub fn is_quorum(&self, agreed: impl Fn(MemberId) -> bool) -> bool {
        let majority =
            |set: &BTreeSet<MemberId>| set.iter().filter(|id| agreed(**id)).count() * 2 > set.len();
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }
}

/// Must be on disk before any message that depends on it is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<MemberId>,
}

/// Describes a snapshot. It replaces the log up to and including `last`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    pub last: Position,
    pub time: LogTime,
    pub configuration: Configuration,
    /// Index of the entry that set `configuration`.
    pub configuration_index: Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Follower,
    /// Runs a pre-vote or an election.
    Candidate,
    Leader,
    /// Not a voter of the current configuration.
    Learner,
}
