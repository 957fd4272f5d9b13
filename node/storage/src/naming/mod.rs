//! The naming service: a replicated, pure state machine that knows all files and objects, their copies, and
//! blocks to delete.
//!
//! A file exists only after a majority of its copies is on disk. The command that creates it also queues the missing
//! copies. A deletion is remembered for each member that has the block, until it has deleted it.

mod cursor;
mod expiry;
mod file;
mod files;
mod listing;
pub mod message;
mod node_set;
mod objects;
mod placement;
mod query;
mod queue;
mod rebalance;
mod snapshot;
mod state;
mod table;
#[cfg(test)]
mod tests;
mod view;

use std::sync::atomic::Ordering;

use bytes::Bytes;
pub(crate) use cursor::cursor;
pub(crate) use expiry::{DAY_MS, is_ambiguous};
pub use file::object_block_key;
pub(crate) use file::{File, is_object_block};
use message::{Answer, Command, Query, Reason, answer, command};
pub use node_set::NodeSet;
pub(crate) use objects::{bucket_of, key_of};
use prost::Message;
use quartet_raft::LogTime;
use quartet_replica::{At, CorruptSnapshot, Pieces, Settled, StateMachine};
pub(crate) use snapshot::files_in;
pub(crate) use state::majority;
pub use state::{Limits, Naming};
use state::{Outcome, refused};
pub use view::{Counts, KnownNode, View};

impl Naming {
    fn execute(&mut self, command: command::Kind) -> Outcome {
        match command {
            command::Kind::Join(join) => self.join(join),
            command::Kind::Register(register) => self.register(register),
            command::Kind::Delete(key) => self.delete(&key),
            command::Kind::Progress(progress) => self.progress(progress),
            command::Kind::Damaged(damaged) => self.damaged(damaged),
            command::Kind::Level(level) => self.raise_level(level),
            _ if !self.layout.is_upgraded() => {
                Err(refused(Reason::Unsupported, "some members still have an older version"))
            }
            command::Kind::Arrange(arrange) => self.arrange(arrange),
            command::Kind::Rebalance(at_ms) => self.rebalance(at_ms),
            command::Kind::Object(command) => self.change_objects(*command),
        }
    }

    /// The number of files without a copy. During a restore, the bucket has one.
    fn lost(&self) -> u64 {
        if self.layout.restoring { 0 } else { self.files.totals.lost.len() as u64 }
    }

    fn update_counts(&self) {
        let (counts, totals) = (&self.view.counts, &self.files.totals);
        for node in self.nodes.keys() {
            let untried = self.queue.len_of(*node) - self.queue.tally(*node).retried;
            counts.untried.of(*node).store(untried as u64, Ordering::Relaxed);
        }

        let own = self.queue.tally(self.view.node);
        let staying = self.nodes.keys().filter(|node| !self.layout.is_leaving(**node));
        for (count, value) in [
            (&counts.files, self.files.named() as u64),
            (&counts.objects, self.buckets.objects.len() as u64),
            (&counts.file_bytes, totals.size_bytes),
            (&counts.table_bytes, (self.files.records.bytes() + self.buckets.bytes()) as u64),
            (&counts.name_bytes, self.files.name_bytes() as u64),
            (&counts.under_replicated, totals.under_replicated),
            (&counts.lost, self.lost()),
            (&counts.held, totals.held.get(usize::from(self.view.node)).copied().unwrap_or(0)),
            (&counts.emptied, self.emptied().count().into()),
            (&counts.staying_queue, staying.map(|node| self.queue.len_of(*node) as u64).sum()),
            (&counts.own_pending, (self.queue.len_of(self.view.node) - own.failed) as u64),
            (&counts.own_refill, (own.refill - own.failed) as u64),
            (&counts.queue, self.queue.len() as u64),
            (&counts.failed, self.queue.failed() as u64),
            (&counts.deleted, self.deleted.len() as u64),
        ] {
            count.store(value, Ordering::Relaxed);
        }
    }
}

impl StateMachine for Naming {
    /// Nothing depends on time.
    fn advance(&mut self, at: At, _: &mut Settled) {
        self.files.changes.advance(at.index.0);
    }

    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled) {
        let answer = match Command::decode(command).map(|command| command.kind) {
            Ok(Some(command)) => self.execute(command),
            // The command is in the log, so every member must respond the same.
            Ok(None) => Err(refused(Reason::Unsupported, "this version does not support the command")),
            Err(error) => Err(refused(Reason::Unsupported, &format!("the command is invalid: {error}"))),
        };
        settled.settle(at.index, encode(answer));
        self.update_counts();
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        match Command::decode(command).map(|command| command.kind) {
            Ok(Some(command::Kind::Object(command))) => command.may_grow(),
            kind => matches!(kind, Err(_) | Ok(None | Some(command::Kind::Register(_)))),
        }
    }

    fn query(&self, _: LogTime, query: &[u8]) -> Bytes {
        match Query::decode(query).map(|query| query.kind) {
            Ok(Some(query)) => encode(self.answer(query)),
            // An empty query checks whether the group responds.
            Ok(None) if query.is_empty() => Bytes::new(),
            Ok(None) => encode(Err(refused(Reason::Unsupported, "this version does not support the query"))),
            Err(error) => {
                encode(Err(refused(Reason::Unsupported, &format!("the query is invalid: {error}"))))
            }
        }
    }

    fn deadline(&self) -> Option<LogTime> {
        None
    }

    fn snapshot(&self) -> Pieces {
        self.encode()
    }

    fn restore(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        self.load(snapshot)?;
        self.publish_members();
        self.view.suspended.send_replace(self.buckets.suspended.clone());
        self.update_counts();
        // The snapshot may contain new work for this member.
        self.view.work.notify_one();
        self.view.removals.notify_one();
        Ok(())
    }

    fn restore_backup(&mut self, snapshot: Pieces, _: u64) -> Result<(), CorruptSnapshot> {
        self.load_backup(snapshot)
    }

    /// A copy that was given up may be the last one now. The sweep deletes it when its file has all copies.
    fn recover(&mut self, _: u64) {
        self.deleted.retain(|(_, key)| self.files.get(*key).is_none());
    }
}

fn encode(outcome: Outcome) -> Bytes {
    Answer { kind: Some(outcome.unwrap_or_else(answer::Kind::Refused)) }.encode_to_vec().into()
}
