//! Sends the steps of keys to the cache, and turns its outcomes into replies.
//!
//! A command passes this file from the top. For each key, [`attempt`] does this:
//!
//! 1. `Work::access` chooses the request: a plain write, a read of a line, or a program that the key's home runs.
//! 2. The cache's runtime answers the request, from a line on this member or from the home.
//! 3. `Work::complete_read` asks the home again in the rare case that a read is not answered yet.
//! 4. `Work::conclude` turns the outcome into one reply for each step.
//!
//! Below that are the requests that other kinds of commands send, and the errors that clients get.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::{Failure, NewValue, Outcome};
use quartet_client::partition_of;
use quartet_redis::collection::is_head;
use quartet_redis::command::Step;
use quartet_redis::operation::{Simple, Slot};
use quartet_redis::program::{Oversize, Program};
use quartet_redis::{List, REPLY_BYTES_MAX, Reply};

use super::{burst, unix_ms};
use crate::service::Service;
use crate::service::cache::{Access, Request};
use crate::service::transit::{NoMemory, SMALL_BYTES, Share};

/// After this time, reads no longer wait for lines of later keys.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// Reads that need a line of a large value. For other reads, it stays at its home.
const WHOLE_READS: [&str; 7] = ["get", "getrange", "hgetall", "hkeys", "hvals", "hscan", "smembers"];

const LARGE_KEYS_MAX: usize = 1024;
/// After this time, a collection may be small again.
const LARGE_FOR: Duration = Duration::from_secs(1);

/// The steps of one key, which take effect together.
#[derive(Clone, Copy)]
pub(super) struct Work<'a> {
    pub(super) name: &'a str,
    pub(super) steps: &'a [Step],
    /// The memory for the replies, in bytes.
    pub(super) reply_bytes_max: usize,
}

pub(super) enum Attempt {
    /// One reply for each step.
    Done(Vec<Reply>),
    /// The answer has so many bytes, which is more than its limit. The steps had no effect.
    TooLarge(u64),
}

/// Returns one result for each work. Sends all at once, so they take effect in any order.
pub(super) async fn attempt(
    service: &Service,
    works: &[Work<'_>],
    may_fill: bool,
) -> Vec<Result<Attempt, Reply>> {
    let fail_all = |error: Reply| works.iter().map(|_| Err(error.clone())).collect();
    let Some(partitions) = service.replicated.shell.groups() else { return fail_all(unavailable()) };
    let now_ms = unix_ms();

    let mut requests = Vec::with_capacity(works.len());
    for work in works {
        let partition: u32 = partition_of(work.name, partitions).into();
        let access = work.access(service, now_ms, may_fill);
        if matches!(access, Access::Update(_)) && !service.cache.supports_updates().await {
            return fail_all(not_upgraded());
        }
        requests.push(Request { partition, key: work.name, access });
    }

    let outcomes = service.cache.request_all(requests).await;

    let mut attempts = Vec::with_capacity(works.len());
    for (work, outcome) in works.iter().zip(outcomes) {
        let outcome = work.complete_read(service, outcome).await;
        attempts.push(work.conclude(service, outcome));
    }
    attempts
}

impl Work<'_> {
    /// Chooses the request. A single plain `SET` or `DEL` is a write, and most reads use a line. All else is a program,
    /// and so is a `SET` that makes its key durable for lack of a TTL.
    fn access(&self, service: &Service, now_ms: i64, may_fill: bool) -> Access {
        let write = |value, ttl_ms| Access::WriteAround(NewValue { value, ttl_ms, once: None });
        let is_one_step = self.steps.len() == 1;
        match self.steps.first().and_then(|step| step.simple(now_ms)) {
            Some(Simple::Set { ttl_ms: None, .. }) if service.cache.is_durable_without_ttl(self.name) => {
                Access::Update(self.program(may_fill))
            }
            Some(Simple::Set { value, ttl_ms }) if is_one_step => write(Some(value), ttl_ms),
            Some(Simple::Delete) if is_one_step => write(None, None),
            Some(Simple::Read) if self.steps[1..].iter().all(is_read) && self.is_worth_a_line(service) => {
                Access::Read(self.reply_bytes_max)
            }
            _ => Access::Update(self.program(may_fill)),
        }
    }

    /// Whether reads should use a line of the value, and not run at its home.
    fn is_worth_a_line(&self, service: &Service) -> bool {
        let expects_small_value = self.reply_bytes_max <= SMALL_BYTES;
        let reads_whole_value = |step: &Step| WHOLE_READS.iter().any(|name| step.is(name));
        let is_large_collection = || self.needs_pairs() && service.redis.large().contains(self.name);
        (expects_small_value || self.steps.iter().any(reads_whole_value)) && !is_large_collection()
    }

    /// Whether a step needs the content of a collection. The line of a large one has only its head.
    fn needs_pairs(&self) -> bool {
        self.steps.iter().any(Step::is_for_collection)
    }

    /// The steps, encoded for the home of the key.
    fn program(&self, may_fill: bool) -> Bytes {
        let steps = self.steps.to_vec();
        let reply_bytes_max = Some(self.reply_bytes_max as u64);
        Program { steps, reply_bytes_max, may_fill, ..Program::default() }.encode_to_vec().into()
    }

    /// Returns most outcomes as they are. Two kinds of reads are sent to the home again, as a program: one that needs the
    /// pairs of a large collection but has found only its head, and one whose home has not responded.
    async fn complete_read(&self, service: &Service, outcome: Outcome) -> Outcome {
        match &outcome {
            Outcome::Found(found) if is_head(&found.value) && self.needs_pairs() => {
                service.redis.large().insert(self.name);
            }
            Outcome::Failed(Failure::Unknown) if self.steps.iter().all(is_read) => {}
            _ => return outcome,
        }

        let Some(partition) = service.cache.partition(self.name) else {
            return Outcome::Failed(Failure::Unavailable);
        };
        match service.cache.request(partition, self.name, Access::Update(self.program(false))).await {
            Outcome::Failed(Failure::Unknown) => Outcome::Failed(Failure::Unavailable),
            outcome => outcome,
        }
    }

    /// Turns the outcome of a read, a plain write or a program into replies.
    fn conclude(&self, service: &Service, outcome: Outcome) -> Result<Attempt, Reply> {
        match outcome {
            Outcome::Found(_) | Outcome::Missing => {
                let line = value(service, outcome)?;
                let found = line.is_some();
                let attempt = self.answer_from_line(line);
                if let Attempt::Done(replies) = &attempt {
                    service.metrics.keys_read(found, replies.len() as u64);
                }
                Ok(attempt)
            }
            Outcome::Written { existed, .. } if self.steps.iter().all(|step| step.is("del")) => {
                Ok(Attempt::Done(vec![Reply::Integer(existed.into())]))
            }
            Outcome::Written { .. } => {
                service.metrics.cache_written();
                Ok(Attempt::Done(vec![Reply::ok()]))
            }
            Outcome::Updated(answer) => {
                let attempt = decode_answer(answer)?;
                if let Attempt::Done(replies) = &attempt {
                    service.metrics.keys_read_at_home(self.steps, replies);
                    if matches!((self.steps, &replies[..]), ([step], [Reply::Status(_)]) if burst::is_plain(step))
                    {
                        service.metrics.cache_written();
                    }
                }
                Ok(attempt)
            }
            Outcome::Failed(Failure::TooLarge(bytes)) => Ok(Attempt::TooLarge(bytes)),
            Outcome::Failed(_) => Err(failure(&outcome)),
        }
    }

    /// Runs the reads on this member. `line` is None if the key does not exist.
    fn answer_from_line(&self, line: Option<Bytes>) -> Attempt {
        let mut slot = Slot { value: line, ..Slot::default() };
        let mut bytes: usize = 0;
        let mut replies = Vec::with_capacity(self.steps.len());
        for step in self.steps {
            let reply = if bytes > REPLY_BYTES_MAX { Reply::too_large() } else { slot.apply(step) };
            bytes += reply.size_bytes();
            replies.push(reply);
        }

        let needed_bytes = bytes.min(REPLY_BYTES_MAX);
        if needed_bytes > self.reply_bytes_max {
            Attempt::TooLarge(needed_bytes as u64)
        } else {
            Attempt::Done(replies)
        }
    }
}

/// The home answers a program with its replies, or with their size if they exceed the limit.
fn decode_answer(answer: Bytes) -> Result<Attempt, Reply> {
    if let Ok(Oversize { reply_bytes: bytes @ 1.. }) = Oversize::decode(&*answer) {
        return Ok(Attempt::TooLarge(bytes));
    }
    let list = List::decode(answer).map_err(|_| Reply::unknown())?;
    Ok(Attempt::Done(list.into_replies()))
}

/// What a read has found.
pub(super) fn value(service: &Service, outcome: Outcome) -> Result<Option<Bytes>, Reply> {
    service.metrics.cache_read(&outcome);
    match outcome {
        Outcome::Found(found) => Ok(Some(found.value)),
        Outcome::Missing => Ok(None),
        other => Err(failure(&other)),
    }
}

/// Whether a line of the key can answer the step.
pub(super) fn is_read(step: &Step) -> bool {
    step.simple(0) == Some(Simple::Read)
}

/// Keys that were large collections a moment ago. Their reads go to the home at once, without asking for a line.
#[derive(Default)]
pub(super) struct LargeKeys(HashMap<String, Instant>);

impl LargeKeys {
    fn insert(&mut self, name: &str) {
        if self.0.len() >= LARGE_KEYS_MAX {
            self.0.clear();
        }
        self.0.insert(name.to_owned(), Instant::now());
    }

    fn contains(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|at| at.elapsed() < LARGE_FOR)
    }
}

/// Fetches lines of several keys together, so that reading them one after the other is fast. The answers themselves
/// are not used, because the homes give them in any order. False if there is no memory for them.
pub(super) async fn fetch_lines(service: &Service, mut names: Vec<&str>, share: &mut Share) -> bool {
    names.dedup();
    if names.len() <= 1 {
        return true;
    }

    let mut requests = Vec::new();
    for key in names.into_iter().filter(|key| service.cache.hit(key).is_none()) {
        if let Some(partition) = service.cache.partition(key) {
            requests.push(Request { partition, key, access: Access::Read(SMALL_BYTES) });
        }
    }
    if requests.len() <= 1 {
        return true;
    }

    let before = share.bytes();
    if !share.try_hold(before + requests.len() * SMALL_BYTES) {
        return false;
    }
    let _ = tokio::time::timeout(FETCH_TIMEOUT, service.cache.request_all(requests)).await;
    share.shrink_to(before);
    true
}

/// Runs one step at the home of its key. The caller has memory for the reply.
pub(super) async fn at_home(service: &Service, name: &str, step: &'static str) -> Result<Reply, Reply> {
    let program =
        Program { steps: vec![Step { arguments: vec![step.into(), Bytes::new()] }], ..Program::default() };
    let answer = update(service, service.cache.partition(name), name, program).await?;

    let list = List::decode(answer).map_err(|_| Reply::unknown())?;
    match list.into_replies().pop().ok_or_else(Reply::unknown)? {
        error @ Reply::Error(_) => Err(error),
        reply => Ok(reply),
    }
}

/// Sets a key, or deletes it if `value` is None. Returns whether there was a value.
pub(super) async fn write(
    service: &Service,
    name: &str,
    value: Option<Bytes>,
    ttl_ms: Option<u64>,
) -> Result<bool, Reply> {
    let is_put = value.is_some();
    match service.cache.write(name, NewValue { value, ttl_ms, once: None }).await {
        Outcome::Written { existed, .. } => {
            if is_put {
                service.metrics.cache_written();
            }
            Ok(existed)
        }
        other => Err(failure(&other)),
    }
}

/// Runs a program at the home of the partition, and returns its encoded answer.
pub(super) async fn update(
    service: &Service,
    partition: Option<u32>,
    name: &str,
    program: Program,
) -> Result<Bytes, Reply> {
    let partition = partition.ok_or_else(unavailable)?;
    match service.cache.update(partition, name, program.encode_to_vec().into()).await {
        Some(Outcome::Updated(answer)) => Ok(answer),
        Some(other) => Err(failure(&other)),
        None => Err(not_upgraded()),
    }
}

/// Whether the cluster has failed to run a command, so that the commands behind it must not run.
pub(super) fn is_interruption(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(_)) && [unavailable(), not_upgraded(), Reply::unknown()].contains(reply)
}

pub(super) fn skipped() -> Reply {
    Reply::Error("TRYAGAIN an earlier command has failed; this one had no effect".into())
}

pub(super) fn not_upgraded() -> Reply {
    Reply::Error("TRYAGAIN this member is catching up, or not all members are upgraded yet".into())
}

/// The error for an outcome that the caller cannot use.
pub(super) fn failure(outcome: &Outcome) -> Reply {
    match outcome {
        Outcome::Failed(Failure::Unavailable) => unavailable(),
        Outcome::Failed(Failure::Full) => full(),
        _ => Reply::unknown(),
    }
}

pub(super) fn full() -> Reply {
    let advice = "List keys that may be lost in cache.evictableKeys, or increase cache.maxBytes";
    Reply::Error(format!(
        "OOM no room for more durable keys or requests; the command had no effect. {advice}"
    ))
}

pub(in crate::service) fn unavailable() -> Reply {
    Reply::Error("TRYAGAIN no leader answered in time; the command had no effect".into())
}

impl From<NoMemory> for Reply {
    fn from(NoMemory: NoMemory) -> Self {
        Self::Error("OOM this member has no room for the request now".into())
    }
}
