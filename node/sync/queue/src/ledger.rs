//! State across queues: bodies, counters, deadlines and sizes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quartet_raft::{Index, LogTime};
use quartet_replica::blobs::Blobs;

/// The name of a queue, a group or a deduplication ID. Shared between the indexes to save memory.
pub(crate) type Name = Arc<str>;

/// At equal times, messages become ready before waits end: a consumer whose timeout coincides gets the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Due {
    /// The retention of the oldest message of a declared queue ends.
    Retention {
        id: u64,
    },
    Message {
        id: u64,
    },
    Wait {
        ticket: Index,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) now: LogTime,
    /// The bodies, by the ID of their message. Each ends with the attributes.
    pub(crate) bodies: Blobs,
    /// Number of messages ever published, which is the latest message ID.
    pub(crate) published: u64,
    /// Number of deliveries ever made, which is the latest receipt.
    pub(crate) delivered: u64,
    /// Size of all queues, including deduplication IDs.
    pub(crate) bytes: u64,
    pub(crate) in_flight: u64,
    /// Number of messages.
    pub(crate) messages: u64,
    /// Number of groups with messages.
    pub(crate) groups: u64,
    /// Memory of all declarations.
    pub(crate) declared_bytes: u64,
    /// Declared queues with dead letters that wait for their move to the target.
    pub(crate) redriving: BTreeSet<Name>,
    /// Deadlines with their queue.
    due: BTreeMap<(LogTime, Due), Name>,
    waits: BTreeMap<Index, Name>,
    /// Expiry, queue and ID of each deduplication ID; the first to expire comes first.
    pub(crate) deduplication_ids: VecDeque<(LogTime, Name, Name)>,
}

impl Ledger {
    pub(crate) fn after(&self, ms: u64) -> LogTime {
        LogTime(self.now.0.saturating_add(ms))
    }

    pub(crate) fn deadline(&self) -> Option<LogTime> {
        self.due.first_key_value().map(|((time, _), _)| *time)
    }

    pub(crate) fn scheduled(&self) -> usize {
        self.due.len()
    }

    pub(crate) fn schedule(&mut self, at: LogTime, due: Due, queue: &Name) {
        self.due.insert((at, due), queue.clone());
    }

    pub(crate) fn unschedule(&mut self, at: LogTime, due: Due) {
        self.due.remove(&(at, due));
    }

    /// Removes and returns the first entry that is due.
    pub(crate) fn pop_due(&mut self) -> Option<(Due, Name)> {
        let first = self.due.first_entry().filter(|first| first.key().0 <= self.now)?;
        let ((_, due), queue) = first.remove_entry();
        Some((due, queue))
    }

    pub(crate) fn begin_wait(&mut self, ticket: Index, deadline: LogTime, queue: &Name) {
        self.waits.insert(ticket, queue.clone());
        self.schedule(deadline, Due::Wait { ticket }, queue);
    }

    pub(crate) fn end_wait(&mut self, ticket: Index, deadline: LogTime) {
        self.waits.remove(&ticket);
        self.unschedule(deadline, Due::Wait { ticket });
    }

    pub(crate) fn queue_of_wait(&self, ticket: Index) -> Option<Name> {
        self.waits.get(&ticket).cloned()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waits.len()
    }
}
