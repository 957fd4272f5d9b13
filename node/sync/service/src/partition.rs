//! The replicated state machine of one partition: locks and queues share one log.

mod gauges;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use quartet_queue as queue;
use quartet_raft::{Index, LogTime};
use quartet_redis::durable;
use quartet_replica::blobs::{Blobs, Reply};
use quartet_replica::{Absence, At, CorruptSnapshot, Pieces, Settled, Size, StateMachine};

use crate::lock;
pub use gauges::Gauges;

/// New kinds of state get new tags.
#[derive(Clone, PartialEq, Message)]
pub struct Command {
    #[prost(oneof = "command::Kind", tags = "1, 2, 3, 5, 20, 40, 41")]
    pub kind: Option<command::Kind>,
}

pub mod command {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Lock(crate::lock::Command),
        #[prost(message, tag = "2")]
        Reserve(super::Reserve),
        #[prost(message, tag = "3")]
        Queue(quartet_queue::Command),
        /// From here on the log may contain the commands of this level, because all members support them. Before this
        /// entry every member refuses them, as one of an older version does, so that all keep the same state.
        #[prost(uint32, tag = "5")]
        Level(u32),
        #[prost(message, tag = "20")]
        Declared(quartet_queue::declared::Command),
        #[prost(message, tag = "40")]
        Durable(quartet_redis::durable::Command),
        #[prost(message, tag = "41")]
        Writes(quartet_redis::durable::Writes),
    }
}

/// The highest level. Level 1 adds queues, level 2 declared queues, level 3 keeps bodies on disk, level 4 adds
/// transactions and large collections of the cache, level 5 its bursts, and level 6 lists and the other commands
/// that need one partition.
pub const LEVEL: u32 = 6;
/// The level of the last release.
pub(crate) const RELEASED_LEVEL: u32 = 5;

/// A command without effect. It is sent with an idempotency key to the partition of the key, which then remembers the
/// request that the key belongs to, even if the request itself goes to another partition.
#[derive(Clone, PartialEq, Message)]
pub struct Reserve {
    /// Set for requests that are accepted even if the disk is almost full.
    #[prost(bool, tag = "1")]
    pub urgent: bool,
}

/// An empty query is answered too, to show that the partition is available.
#[derive(Clone, PartialEq, Message)]
pub struct Query {
    #[prost(oneof = "query::Kind", tags = "1, 3, 4, 40")]
    pub kind: Option<query::Kind>,
}

pub mod query {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Lock(crate::lock::Query),
        #[prost(message, tag = "3")]
        Queue(quartet_queue::Query),
        #[prost(message, tag = "4")]
        Repeated(quartet_queue::Publish),
        #[prost(message, tag = "40")]
        Durable(quartet_redis::durable::Query),
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    #[prost(oneof = "answer::Kind", tags = "1, 2, 3, 40, 41")]
    pub kind: Option<answer::Kind>,
}

pub mod answer {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Kind {
        #[prost(message, tag = "1")]
        Lock(crate::lock::Answer),
        /// The leader's version does not support the command or query. The text says which.
        #[prost(string, tag = "2")]
        Unsupported(String),
        #[prost(message, tag = "3")]
        Queue(quartet_queue::Answer),
        #[prost(message, tag = "40")]
        Durable(quartet_redis::durable::Answer),
        #[prost(message, tag = "41")]
        Written(quartet_redis::durable::Written),
    }

    impl From<crate::lock::answer::Kind> for Kind {
        fn from(kind: crate::lock::answer::Kind) -> Self {
            Self::Lock(crate::lock::Answer { kind: Some(kind) })
        }
    }

    impl From<quartet_queue::answer::Kind> for Kind {
        fn from(kind: quartet_queue::answer::Kind) -> Self {
            Self::Queue(quartet_queue::Answer { kind: Some(kind) })
        }
    }
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    /// Version of the format. A member that does not support it refuses the snapshot.
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(message, optional, tag = "2")]
    lock: Option<lock::Snapshot>,
    #[prost(message, optional, tag = "3")]
    queue: Option<queue::Snapshot>,
    /// Always above 0 from version 2.
    #[prost(uint32, tag = "5")]
    level: u32,
    #[prost(message, optional, tag = "40")]
    durable: Option<durable::Snapshot>,
}

impl Snapshot {
    const VERSION_MAX: u32 = LEVEL + 1;
    /// The tag of the last field.
    const DURABLE_TAG: u32 = 40;

    /// The lowest version that has this level, so that older members can read the snapshot until the level is raised.
    fn version(level: u32) -> u32 {
        level.saturating_add(1)
    }

    /// Appends the field with the durable keys, which are already encoded.
    fn append_durable(snapshot: &mut Pieces, durable: Vec<Bytes>) {
        let mut head = Vec::<u8>::new();
        encode_key(Self::DURABLE_TAG, WireType::LengthDelimited, &mut head);
        encode_varint(durable.iter().map(Bytes::len).sum::<usize>() as u64, &mut head);

        snapshot.push(head.into());
        for piece in durable {
            snapshot.push(piece);
        }
    }
}

#[derive(Debug, Default)]
pub struct Partition {
    locks: lock::Table,
    queues: queue::Table,
    durable: durable::Table,
    level: u32,
    gauges: Arc<Gauges>,
}

impl Partition {
    pub fn with_gauges(gauges: Arc<Gauges>) -> Self {
        Self { gauges, ..Self::default() }
    }

    /// Starts with this level already reached, for simulations.
    pub fn at_level(level: u32) -> Self {
        let mut partition = Self::default();
        partition.raise_level(level);
        partition
    }

    fn raise_level(&mut self, level: u32) {
        self.level = self.level.max(level);
        if self.level >= BLOBS_LEVEL {
            self.queues.keep_bodies_apart();
        }
        if self.level >= STRUCTURE_LEVEL {
            self.durable.build_structures();
        }
    }

    fn lock(&mut self, settled: &mut Settled, step: impl FnOnce(&mut lock::Table, &mut lock::Answers)) {
        let mut answers = lock::Answers::new();
        step(&mut self.locks, &mut answers);
        for (ticket, answer) in answers {
            settle(settled, ticket, answer.is_decided(), answer.into());
        }
    }

    fn queue(&mut self, settled: &mut Settled, step: impl FnOnce(&mut queue::Table, &mut queue::Answers)) {
        let mut answers = queue::Answers::new();
        step(&mut self.queues, &mut answers);
        for (ticket, answer) in answers {
            settle(settled, ticket, answer.is_decided(), answer.into());
        }
    }

    fn observe(&self) {
        self.gauges.durable_bytes.store(self.durable.bytes(), Ordering::Relaxed);
        self.gauges.has_had_list.store(self.durable.has_had_list(), Ordering::Relaxed);
        self.gauges.locks_held.store(self.locks.held() as u64, Ordering::Relaxed);
        self.gauges.locks_waiting.store(self.locks.waiting() as u64, Ordering::Relaxed);
        self.gauges.queues.store(self.queues.count(), Ordering::Relaxed);
        self.gauges.queues_in_flight.store(self.queues.in_flight(), Ordering::Relaxed);
        if self.gauges.queues_bytes.swap(self.queues.bytes(), Ordering::Relaxed) != self.queues.bytes() {
            self.gauges.queues_changes.fetch_add(1, Ordering::Relaxed);
        }
        self.gauges.queues_redriving.store(self.queues.redriving(), Ordering::Relaxed);
        self.gauges.level.store(self.level, Ordering::Relaxed);
    }
}

impl StateMachine for Partition {
    fn advance(&mut self, at: At, settled: &mut Settled) {
        self.durable.advance(at.time.0);
        self.lock(settled, |locks, answers| locks.advance(at.time, answers));
        self.queue(settled, |queues, answers| queues.advance(at.time, answers));
        self.observe();
    }

    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled) {
        match Command::decode(command).map(|command| command.kind) {
            Ok(Some(command::Kind::Lock(command))) => {
                self.lock(settled, |locks, answers| locks.apply(at, command, answers));
            }
            Ok(Some(command::Kind::Durable(command))) if self.level >= DURABLE_LEVEL => {
                *self.gauges.durable_keys.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some(self.durable.keys());
                settled
                    .settle(at.index, encode(answer::Kind::Durable(self.durable.apply(at.time.0, command))));
            }
            Ok(Some(command::Kind::Writes(writes))) if self.level >= TRANSACTION_LEVEL => {
                let written = self.durable.apply_writes(at.time.0, writes);
                settled.settle(at.index, encode(answer::Kind::Written(written)));
            }
            Ok(Some(command::Kind::Reserve(Reserve { .. }))) => settled.settle(at.index, Bytes::new()),
            Ok(Some(command::Kind::Queue(command))) if self.level > 0 => {
                self.queue(settled, |queues, answers| queues.apply(at, command, answers));
            }
            Ok(Some(command::Kind::Declared(command))) if self.level > 1 => {
                self.queue(settled, |queues, answers| queues.apply_declared(at, command, answers));
            }
            Ok(Some(command::Kind::Level(level))) => {
                self.raise_level(level);
                settled.settle(at.index, Bytes::new());
            }
            // It is in the log anyway, so every member must give the same answer.
            Ok(
                None
                | Some(
                    command::Kind::Queue(_)
                    | command::Kind::Declared(_)
                    | command::Kind::Durable(_)
                    | command::Kind::Writes(_),
                ),
            ) => {
                settled.refuse(at.index, unsupported(UNKNOWN_COMMAND));
            }
            Err(error) => {
                settled.refuse(at.index, unsupported(&format!("cannot decode the command: {error}")));
            }
        }
        self.observe();
    }

    fn abandon(&mut self, _: At, tickets: &[Index], settled: &mut Settled) {
        self.lock(settled, |locks, answers| locks.abandon(tickets, answers));
        self.queue(settled, |queues, answers| queues.abandon(tickets, answers));
        self.observe();
    }

    fn cancels_waits(&self) -> bool {
        true
    }

    /// The member of a consumer waits again if it is still running. A request for a lock would lose its place.
    fn cancellation(&self, ticket: Index, absence: Absence) -> Option<Bytes> {
        let kind = match self.queues.cancellation(ticket) {
            Some(cancel) => command::Kind::Queue(cancel),
            None if absence == Absence::Certain => command::Kind::Lock(self.locks.cancellation(ticket)?),
            None => return None,
        };
        Some(Command { kind: Some(kind) }.encode_to_vec().into())
    }

    fn size(&self) -> Size {
        let (queues, cached) = (self.queues.size(), self.durable.backlog_bytes());
        let other_bytes = queues.other_bytes + self.locks.size_bytes() + self.durable.bytes() - cached;
        Size { backlog_bytes: queues.backlog_bytes + cached + self.durable.structure_bytes(), other_bytes }
    }

    fn adds_backlog(&self, command: &[u8]) -> bool {
        match Command::decode(command).map(|command| command.kind) {
            Ok(Some(command::Kind::Queue(command))) => self.queues.adds_backlog(&command),
            Ok(Some(command::Kind::Declared(command))) => self.queues.declared_adds_backlog(&command),
            Ok(Some(command::Kind::Durable(command))) => self.durable.adds_backlog(&command),
            Ok(Some(command::Kind::Writes(writes))) => self.durable.writes_add_backlog(&writes),
            _ => false,
        }
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        match Command::decode(command).map(|command| command.kind) {
            Ok(Some(command::Kind::Lock(command))) => command.may_grow() && !self.locks.renews(&command),
            Ok(Some(command::Kind::Durable(command))) => self.durable.may_grow(&command),
            Ok(Some(command::Kind::Writes(writes))) => self.durable.writes_may_grow(&writes),
            Ok(Some(command::Kind::Reserve(Reserve { urgent }))) => !urgent,
            Ok(Some(command::Kind::Queue(command))) => self.queues.may_grow(&command),
            Ok(Some(command::Kind::Declared(command))) => command.may_grow(),
            Ok(Some(command::Kind::Level(_))) => false,
            Ok(None) | Err(_) => true,
        }
    }

    fn has_fixed_key_table(&self) -> bool {
        self.level < KEYS_LEVEL
    }

    fn complete(&self, answer: Bytes) -> Bytes {
        match Answer::decode(&*answer).map(|answer| answer.kind) {
            Ok(Some(answer::Kind::Queue(queue::Answer {
                kind: Some(queue::answer::Kind::Leased(leased)),
            }))) => encode(self.queues.complete(leased).into()),
            _ => answer,
        }
    }

    fn query(&self, now: LogTime, query: &[u8]) -> Bytes {
        match Query::decode(query).map(|query| query.kind) {
            Ok(Some(query::Kind::Lock(query))) => encode(self.locks.query(now, &query).into()),
            Ok(Some(query::Kind::Queue(query))) => encode(self.queues.query(&query).into()),
            Ok(Some(query::Kind::Repeated(publish))) => encode(self.queues.repeated(now, &publish).into()),
            Ok(Some(query::Kind::Durable(query))) => {
                encode(answer::Kind::Durable(self.durable.query(now.0, &query.name)))
            }
            Ok(None) if query.is_empty() => Bytes::new(),
            Ok(None) => unsupported("this version does not support the query"),
            Err(error) => unsupported(&format!("cannot decode the query: {error}")),
        }
    }

    fn attach(&self, answer: Bytes) -> Reply {
        if self.blobs().is_some_and(Blobs::has_any_on_disk)
            && let Ok(Answer { kind: Some(answer::Kind::Queue(queue::Answer { kind: Some(kind) })) }) =
                Answer::decode(answer.clone())
            && let Some(reply) = self.queues.attach(kind, |kind| encode(kind.into()))
        {
            return reply;
        }
        Reply::Ready(answer)
    }

    fn blobs(&self) -> Option<&Blobs> {
        self.queues.blobs()
    }

    fn blobs_mut(&mut self) -> Option<&mut Blobs> {
        self.queues.blobs_mut()
    }

    fn deadline(&self) -> Option<LogTime> {
        let durable = self.durable.deadline().map(LogTime);
        self.locks.deadline().into_iter().chain(self.queues.deadline()).chain(durable).min()
    }

    fn snapshot(&self) -> Pieces {
        let level = self.level;
        let queue = (level > 0).then(|| self.queues.snapshot());
        let lock = Some(self.locks.snapshot());
        let others = Snapshot { version: Snapshot::version(level), lock, queue, level, durable: None };

        let mut snapshot = Pieces::encoded(&others);
        if level >= DURABLE_LEVEL {
            Snapshot::append_durable(&mut snapshot, self.durable.encoded_snapshot());
        }
        snapshot
    }

    fn restore(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        let snapshot = Snapshot::decode(snapshot).map_err(|error| CorruptSnapshot(error.to_string()))?;
        if !(1..=Snapshot::VERSION_MAX).contains(&snapshot.version) {
            let (version, max) = (snapshot.version, Snapshot::VERSION_MAX);
            return Err(CorruptSnapshot(format!(
                "snapshot version {version} is not supported (maximum {max})"
            )));
        }
        if snapshot.lock.is_none()
            || (snapshot.level > 0 && snapshot.queue.is_none())
            || (snapshot.level >= DURABLE_LEVEL && snapshot.durable.is_none())
        {
            return Err(CorruptSnapshot("its locks, queues or durable keys are missing".into()));
        }
        let locks = snapshot.lock.unwrap_or_default();
        self.locks = lock::Table::restored(locks).map_err(CorruptSnapshot)?;
        let queues = snapshot.queue.unwrap_or_default();
        queues.check().map_err(|error| CorruptSnapshot(error.to_string()))?;
        self.queues = queue::Table::restored(queues);
        self.durable = durable::Table::restored(snapshot.durable.unwrap_or_default());
        self.level = snapshot.level;
        if self.level >= STRUCTURE_LEVEL {
            self.durable.build_structures();
        }
        self.observe();
        Ok(())
    }

    fn restore_backup(&mut self, snapshot: Pieces, time_us: u64) -> Result<(), CorruptSnapshot> {
        self.restore(snapshot).map(|()| self.recover(time_us))
    }

    /// No counter has grown by more than one per microsecond, so the time is above all numbers given out before.
    fn recover(&mut self, time_us: u64) {
        self.locks.release_all(time_us);
        self.queues.skip_numbers(time_us);
    }
}

/// The level that adds durable keys and updates of the cache.
pub const DURABLE_LEVEL: u32 = 2;
/// The level from which snapshots have no bodies.
const BLOBS_LEVEL: u32 = 3;
/// The level from which only the capacity limits the idempotency keys.
const KEYS_LEVEL: u32 = 4;
/// The level that adds writes of several durable keys together.
const TRANSACTION_LEVEL: u32 = 4;
/// The level from which large collections are structures, and the log has edits of collections.
pub(crate) const STRUCTURE_LEVEL: u32 = 4;
/// The level that adds lists, `WATCH`, `BITFIELD` and scripts with several keys.
pub(crate) const LIST_LEVEL: u32 = 6;

/// The answer of every version to a command that it does not support. Part of the protocol: never change it.
pub const UNKNOWN_COMMAND: &str = "this version does not know the command";

fn settle(settled: &mut Settled, ticket: Index, is_decided: bool, answer: answer::Kind) {
    if is_decided {
        settled.settle(ticket, encode(answer));
    } else {
        settled.refuse(ticket, encode(answer));
    }
}

fn encode(answer: answer::Kind) -> Bytes {
    Answer { kind: Some(answer) }.encode_to_vec().into()
}

fn unsupported(what: &str) -> Bytes {
    encode(answer::Kind::Unsupported(what.into()))
}
