//! Records what the state machines of members apply.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use quartet_raft::{Index, LogTime};
use quartet_replica::blobs::{Blobs, Reply};
use quartet_replica::{Absence, At, CorruptSnapshot, GroupId, Pieces, Settled, Size, StateMachine};
use xxhash_rust::xxh3::xxh3_64;

/// One applied command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applied {
    pub(crate) group: GroupId,
    pub(crate) index: Index,
    pub(crate) time: LogTime,
    pub(crate) command: u64,
    /// Digest of the state afterwards; computed only at some indexes.
    pub(crate) state: Option<u64>,
}

/// Shared with all state machines of one run of a member.
#[derive(Clone, Default)]
pub(crate) struct ApplyLog(Arc<Mutex<Vec<Applied>>>);

impl ApplyLog {
    fn push(&self, applied: Applied) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(applied);
    }

    pub(crate) fn take(&self) -> Vec<Applied> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A state machine that records what it applies.
pub(crate) struct RecordedMachine {
    pub(crate) inner: Box<dyn StateMachine>,
    pub(crate) group: GroupId,
    pub(crate) log: ApplyLog,
}

/// Interval between digests of the whole state, in log indexes.
const DIGEST_EVERY: u64 = 16;

impl StateMachine for RecordedMachine {
    fn may_grow(&self, command: &[u8]) -> bool {
        self.inner.may_grow(command)
    }

    fn has_fixed_key_table(&self) -> bool {
        self.inner.has_fixed_key_table()
    }

    fn adds_backlog(&self, command: &[u8]) -> bool {
        self.inner.adds_backlog(command)
    }

    fn size(&self) -> Size {
        self.inner.size()
    }

    fn cancels_waits(&self) -> bool {
        self.inner.cancels_waits()
    }

    fn cancellation(&self, ticket: Index, absence: Absence) -> Option<Bytes> {
        self.inner.cancellation(ticket, absence)
    }

    fn advance(&mut self, at: At, settled: &mut Settled) {
        self.inner.advance(at, settled);
    }

    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled) {
        self.inner.apply(at, command, settled);
        let state = at.index.0.is_multiple_of(DIGEST_EVERY).then(|| xxh3_64(&self.inner.snapshot().joined()));
        let command = xxh3_64(command);
        self.log.push(Applied { group: self.group, index: at.index, time: at.time, command, state });
    }

    fn abandon(&mut self, at: At, tickets: &[Index], settled: &mut Settled) {
        self.inner.abandon(at, tickets, settled);
    }

    fn complete(&self, answer: Bytes) -> Bytes {
        self.inner.complete(answer)
    }

    fn attach(&self, answer: Bytes) -> Reply {
        self.inner.attach(answer)
    }

    fn blobs(&self) -> Option<&Blobs> {
        self.inner.blobs()
    }

    fn blobs_mut(&mut self) -> Option<&mut Blobs> {
        self.inner.blobs_mut()
    }

    fn query(&self, now: LogTime, query: &[u8]) -> Bytes {
        self.inner.query(now, query)
    }

    fn deadline(&self) -> Option<LogTime> {
        self.inner.deadline()
    }

    fn snapshot(&self) -> Pieces {
        self.inner.snapshot()
    }

    fn restore(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        self.inner.restore(snapshot)
    }
}
