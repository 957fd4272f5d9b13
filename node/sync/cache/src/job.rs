//! Requests that a home hands to its caller: updates, whose meaning it does not know, and access to durable keys.
//!
//! A *durable* key is in the log of its partition. The home keeps a copy like any other value, and may evict it. All
//! other requests for a key wait while a job runs.

use std::time::Duration;

use bytes::Bytes;
use quartet_raft::MemberId;

use crate::home::Request;
use crate::message::{Refusal, Transaction};
use crate::structure::Structure;

/// Whether the log of a partition has a key. Must not block.
pub type IsDurable = Box<dyn Fn(u32, &str) -> bool + Send>;

/// Whether every write makes a key durable. Must not block.
pub type IsDeclared = Box<dyn Fn(&str) -> bool + Send>;

/// Must be ended with [`crate::Cache::finish`], or with [`crate::Cache::finish_parts`] if it has parts.
#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    pub partition: u32,
    pub term: u64,
    pub key: String,
    pub task: Task,
    /// The home's value.
    pub value: Option<Value>,
    /// The version of `value`, which differs after each change.
    pub value_version: u64,
    /// The home has no value, but the log may have one.
    pub must_load: bool,
    /// The structure that belongs to `value`. Before the caller finishes the job, it sets the one of [`Done::value`].
    pub structure: Option<Structure>,
    /// The caller sets this if the job replaces an evictable value. If there is no room for the new one, the old one is
    /// dropped, because clients that ignore the refusal would go on reading it.
    pub is_value_outdated: bool,
    /// A write must not begin from then on.
    pub times_out_at: Duration,
    /// For the update of a [transaction](crate::message::Transaction): one for each of its keys, in their order. After them
    /// come the keys that only the [`next_updates`](Self::next_updates) have.
    pub parts: Vec<Job>,
    /// How many of the parts are keys of the job's own transaction.
    pub own_parts: usize,
    /// Transactions that wait behind this one for a durable key. The job may do the first of them too, so that they share an
    /// entry of the log.
    pub next_updates: Vec<NextUpdate>,
    /// For a part: the value after the transaction's previous update. It may have expired or been evicted since.
    pub seen: Option<(Value, Option<Structure>)>,
    /// Within a term, it differs after each write of the key, and after some writes of other keys.
    pub change_count: u32,
    /// The transaction that the parts belong to.
    pub(crate) transaction: Option<String>,
    pub(crate) from: MemberId,
    pub(crate) id: u64,
    pub(crate) once: Option<String>,
    /// Limit for the value that is read.
    pub(crate) bytes_max: Option<u64>,
    /// The version of the value that the job loads or writes.
    pub(crate) version: u64,
    /// The requests of the [next tasks](Job::next_tasks), or of the next updates.
    pub(crate) followers: Vec<Request>,
    /// For the request of each next task, how many other requests for the key have waited longer.
    pub(crate) passed_counts: Vec<usize>,
}

/// See [`Job::next_updates`].
#[derive(Clone, Debug, PartialEq)]
pub struct NextUpdate {
    pub transaction: Transaction,
    /// For each of its keys, the position in [`Job::parts`].
    pub positions: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Task {
    Read,
    Write {
        value: Option<Bytes>,
        ttl_ms: Option<u64>,
    },
    /// The argument of [`crate::Cache::update`].
    Update(Bytes),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Value {
    pub bytes: Bytes,
    pub expires_at: Option<Duration>,
    /// Identifies the value in the log. 0 if it is not durable.
    pub revision: u64,
}

/// The result of a job.
pub type Finished = Result<Done, Refusal>;

/// The result of a job with parts.
#[derive(Debug)]
pub struct DoneParts {
    /// One for each part. If one is committed, all have taken effect.
    pub parts: Vec<Done>,
    pub answer: Bytes,
    /// The answers to the first of [`Job::next_updates`], which were done too.
    pub shared: Vec<Bytes>,
}

#[derive(Debug)]
pub struct Done {
    /// The value from now on.
    pub value: Option<Value>,
    pub change: Change,
    /// Whether there was a value before.
    pub existed: bool,
    /// The answer to an update.
    pub answer: Bytes,
    /// The answers to the first of [`Job::next_tasks`], which were done too. The key must have existed before each
    /// [`Task::Write`].
    pub shared: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    None,
    /// Takes effect only if this member is still the home.
    InMemory,
    /// Has taken effect in the log.
    Committed,
}

impl Job {
    /// Whether the home must forget its value after this refusal.
    pub(crate) fn loses_value(&self, refusal: Refusal) -> bool {
        refusal == Refusal::Unknown || (refusal == Refusal::Full && self.is_value_outdated)
    }
}

impl DoneParts {
    /// The result of the whole job, and those of its parts.
    pub(crate) fn split(self) -> (Done, Vec<Done>) {
        let Self { mut parts, answer, shared } = self;
        let is_committed = parts.iter().any(|part| part.change == Change::Committed);
        let change = if is_committed { Change::Committed } else { Change::InMemory };
        for part in parts.iter_mut().filter(|part| part.change != Change::None) {
            part.change = change;
        }
        (Done { value: None, change, existed: false, answer, shared }, parts)
    }
}
