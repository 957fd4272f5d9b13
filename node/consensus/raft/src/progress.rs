//! State of a leader, and its view of each other member.

use std::collections::{BTreeMap, VecDeque};

use crate::effects::Progress;
use crate::reads::Reads;
use crate::types::{Index, MemberId};

/// How entries are sent to a follower. As in etcd's raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendMode {
    /// The last matching index is unknown. Only one Append is sent at a time; `sent`: it has no reply yet.
    Probe { sent: bool },
    /// The logs match. Appends are sent without waiting for replies.
    Replicate,
    /// The follower needs entries that the log no longer has. Nothing is sent until `SnapshotSent`.
    Snapshot,
}

#[derive(Debug)]
pub(crate) struct Peer {
    /// The follower's log matches up to this index, and is on disk.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    pub(crate) mode: SendMode,
    /// The last index of each unacknowledged Append, in order.
    pub(crate) in_flight: VecDeque<Index>,
    pub(crate) silent_ticks: u32,
    /// The latest round of reads that this peer has confirmed.
    pub(crate) read_round: u64,
}

impl Peer {
    pub(crate) fn new(next: Index) -> Self {
        Self {
            matched: Index(0),
            next,
            mode: SendMode::Probe { sent: false },
            in_flight: VecDeque::new(),
            silent_ticks: 0,
            read_round: 0,
        }
    }

    pub(crate) fn is_active(&self, election_ticks: u32) -> bool {
        self.silent_ticks < election_ticks
    }

    /// Returns to probing, from `next` or from the first entry not known to match.
    pub(crate) fn probe(&mut self, next: Index, sent: bool) {
        self.next = next.max(self.matched.next());
        self.mode = SendMode::Probe { sent };
        self.in_flight.clear();
    }

    /// The follower's log matches up to `index`. `base`: the position before the leader's first entry.
    pub(crate) fn record_match(&mut self, index: Index, base: Index) {
        self.matched = self.matched.max(index);
        while self.in_flight.front().is_some_and(|last| *last <= index) {
            self.in_flight.pop_front();
        }
        let caught_up = match self.mode {
            SendMode::Probe { .. } => index.next() >= self.next,
            SendMode::Snapshot => self.matched >= base,
            SendMode::Replicate => false,
        };
        if caught_up {
            self.mode = SendMode::Replicate;
            self.in_flight.clear();
            self.next = self.matched.next();
        }
        self.next = self.next.max(self.matched.next());
    }

    pub(crate) fn progress(&self, election_ticks: u32) -> Progress {
        Progress {
            matched: self.matched,
            active: self.is_active(election_ticks),
            in_snapshot: self.mode == SendMode::Snapshot,
        }
    }
}

/// A leadership transfer in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) to: MemberId,
    pub(crate) ticks: u32,
}

#[derive(Debug)]
pub(crate) struct Leadership {
    /// This leader's first entry. Once it is committed, the leader knows the current commit index (§6.4).
    pub(crate) first: Index,
    /// Whether this member's own vote is known to be on disk. A single voter wins its election earlier. It must not
    /// send messages in the new term until then: after a crash it could use the same term again.
    pub(crate) term_durable: bool,
    /// All other members of the current configuration.
    pub(crate) peers: BTreeMap<MemberId, Peer>,
    pub(crate) heartbeat_ticks: u32,
    pub(crate) uncommitted_bytes: usize,
    pub(crate) reads: Reads,
    pub(crate) transfer: Option<Transfer>,
}
