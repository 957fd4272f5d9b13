//! Requests that a home hands to its caller: updates, whose meaning it does not know, and access to durable keys.
//!
//! A *durable* key is in the log of its partition. The home keeps a copy like any other value, and may evict it. All
//! other requests for a key wait while a job runs.

use std::time::Duration;

use bytes::Bytes;
use quartet_raft::MemberId;

use crate::home::Request;
use crate::message::Refusal;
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
    /// The home has no value, but the log may have one.
    pub must_load: bool,
    /// The structure that belongs to `value`. Before the caller finishes the job, it sets the one of [`Done::value`].
    pub structure: Option<Structure>,
    /// A write must not begin from then on.
    pub times_out_at: Duration,
    /// For the update of a [transaction](crate::message::Transaction): one for each of its keys, in their order.
    pub parts: Vec<Job>,
    /// For a part: the value after the transaction's previous update. It may have expired or been evicted since.
    pub seen: Option<(Value, Option<Structure>)>,
    /// The transaction that the parts belong to.
    pub(crate) transaction: Option<String>,
    pub(crate) from: MemberId,
    pub(crate) id: u64,
    pub(crate) once: Option<String>,
    /// Limit for the value that is read.
    pub(crate) bytes_max: Option<u64>,
    /// The version of the value that the job loads or writes.
    pub(crate) version: u64,
    /// See [`Job::next_tasks`].
    pub(crate) followers: Vec<Request>,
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
    /// The answers to the first of [`Job::next_tasks`], which were done too. The key existed before each of them.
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

impl DoneParts {
    /// The result of the whole job, and those of its parts.
    pub(crate) fn split(self) -> (Done, Vec<Done>) {
        let Self { mut parts, answer } = self;
        let is_committed = parts.iter().any(|part| part.change == Change::Committed);
        let change = if is_committed { Change::Committed } else { Change::InMemory };
        for part in parts.iter_mut().filter(|part| part.change != Change::None) {
            part.change = change;
        }
        (Done { value: None, change, existed: false, answer, shared: Vec::new() }, parts)
    }
}
