//! Estimates the memory of the queues, so that a member can refuse more in time. Not part of the replicated rules.

use quartet_replica::Size;

use super::declared;
use super::message::{Command, NewMessage, Publish, command};
use super::table::Table;

// Bytes in addition to what counts towards the limit of the partition. Nodes of a B-tree are often half empty.

/// The limit already counts more than its places in the indexes, but open pages need more.
const MESSAGE_BYTES: u64 = 32;
const DEADLINE_BYTES: u64 = 96;
const GROUP_BYTES: u64 = 384;
const DEDUPLICATION_BYTES: u64 = 128;
/// Two names, and the first node of each of its maps.
const QUEUE_BYTES: u64 = 3072;
/// Two names, and the request.
const WAIT_BYTES: u64 = 1536;

impl Table {
    pub fn size(&self) -> Size {
        let ledger = &self.ledger;
        Size {
            backlog_bytes: ledger.bytes
                + ledger.declared_bytes
                + ledger.scheduled().saturating_sub(ledger.waiting()) as u64 * DEADLINE_BYTES
                + ledger.messages * MESSAGE_BYTES
                + ledger.bodies.overhead_bytes()
                + ledger.groups * GROUP_BYTES
                + ledger.deduplication_ids.len() as u64 * DEDUPLICATION_BYTES
                + self.queues.len() as u64 * QUEUE_BYTES,
            other_bytes: ledger.waiting() as u64 * WAIT_BYTES,
        }
    }

    /// Whether the command publishes a message that is not a duplicate.
    pub fn adds_backlog(&self, command: &Command) -> bool {
        matches!(&command.kind, Some(command::Kind::Publish(publish)) if self.adds_messages(publish))
    }

    /// The same, or whether it declares a new queue.
    pub fn declared_adds_backlog(&self, command: &declared::Command) -> bool {
        match &command.kind {
            Some(declared::Kind::Send(publish)) => self.adds_messages(publish),
            Some(declared::Kind::Declare(declare)) => declare.replaces == 0,
            _ => false,
        }
    }

    fn adds_messages(&self, publish: &Publish) -> bool {
        let known = self.queues.get(publish.queue.as_str()).map(|queue| &queue.deduplication_ids);
        let is_duplicate = |message: &NewMessage| {
            known.zip(message.deduplication_id.as_deref()).is_some_and(|(known, id)| known.contains_key(id))
        };
        !publish.messages.iter().all(is_duplicate)
    }
}
