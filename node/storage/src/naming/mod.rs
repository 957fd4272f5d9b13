//! The naming service: a replicated, pure state machine that knows all files, their copies, and blocks to delete.
//!
//! A file exists only after a majority of its copies is on disk. The command that creates it also queues the missing
//! copies. A deletion is remembered for each owner until that owner has deleted its block.

mod cursor;
pub mod message;
mod node_set;
mod query;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod view;

use std::sync::atomic::Ordering;

use bytes::Bytes;
pub(crate) use cursor::cursor;
use message::{Answer, Command, Query, Reason, answer, command};
pub use node_set::NodeSet;
use prost::Message;
use quartet_raft::LogTime;
use quartet_replica::{At, CorruptSnapshot, Pieces, Settled, StateMachine};
pub(crate) use state::File;
pub(crate) use state::majority;
use state::refused;
pub use state::{Limits, Naming};
pub use view::{Counts, KnownNode, View};

impl Naming {
    fn execute(&mut self, command: command::Kind) -> answer::Kind {
        match command {
            command::Kind::Join(join) => self.join(join),
            command::Kind::Register(register) => self.register(register),
            command::Kind::Delete(key) => self.delete(&key),
            command::Kind::Progress(progress) => self.progress(progress),
            command::Kind::Damaged(damaged) => self.damaged(damaged),
        }
    }

    fn update_counts(&self) {
        let counts = &self.view.counts;
        counts.files.store(self.files.len() as u64, Ordering::Relaxed);
        counts.file_bytes.store(self.file_bytes, Ordering::Relaxed);
        counts.name_bytes.store(self.name_bytes as u64, Ordering::Relaxed);
        counts.queue.store(self.queue.len() as u64, Ordering::Relaxed);
        counts.failed.store(self.failed as u64, Ordering::Relaxed);
        counts.deleted.store(self.deleted.len() as u64, Ordering::Relaxed);
    }
}

impl StateMachine for Naming {
    /// Nothing depends on time.
    fn advance(&mut self, _: At, _: &mut Settled) {}

    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled) {
        let answer = match Command::decode(command).map(|command| command.kind) {
            Ok(Some(command)) => self.execute(command),
            // The command is in the log, so every member must respond the same.
            Ok(None) => refused(Reason::Unsupported, "this version does not support the command"),
            Err(error) => refused(Reason::Unsupported, &format!("the command is invalid: {error}")),
        };
        settled.settle(at.index, encode(answer));
        self.update_counts();
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        let kind = Command::decode(command).map(|command| command.kind);
        matches!(kind, Err(_) | Ok(None | Some(command::Kind::Register(_))))
    }

    fn query(&self, _: LogTime, query: &[u8]) -> Bytes {
        match Query::decode(query).map(|query| query.kind) {
            Ok(Some(query)) => encode(self.answer(query)),
            // An empty query checks whether the group responds.
            Ok(None) if query.is_empty() => Bytes::new(),
            Ok(None) => encode(refused(Reason::Unsupported, "this version does not support the query")),
            Err(error) => encode(refused(Reason::Unsupported, &format!("the query is invalid: {error}"))),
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
        self.publish_nodes();
        self.update_counts();
        // The snapshot may contain new work for this member.
        self.view.work.notify_one();
        Ok(())
    }
}

fn encode(kind: answer::Kind) -> Bytes {
    Answer { kind: Some(kind) }.encode_to_vec().into()
}
