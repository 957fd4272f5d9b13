//! Sends the steps of keys to the cache.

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

use super::unix_ms;
use crate::service::Service;
use crate::service::cache::{Access, LockedKeys, Request};
use crate::service::transit::{NoMemory, SMALL_BYTES, Share};

/// After this time, reads no longer wait for copies of later keys.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// Reads that need a copy of a large value. For other reads, it stays at its home.
const WHOLE_READS: [&str; 7] = ["get", "getrange", "hgetall", "hkeys", "hvals", "hscan", "smembers"];

const LARGE_KEYS_MAX: usize = 1024;
/// After this time, a collection may be small again.
const LARGE_FOR: Duration = Duration::from_secs(1);

/// Keys that were large collections a moment ago. Their reads go to the home at once, without asking for a copy.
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

pub(super) enum Attempt {
    Done(Vec<Reply>),
    /// The answer has so many bytes. The steps had no effect.
    TooLarge(u64),
}

/// The steps of one key, which take effect together.
#[derive(Clone, Copy)]
pub(super) struct Work<'a> {
    pub(super) name: &'a str,
    pub(super) steps: &'a [Step],
    /// The memory for the replies, in bytes.
    pub(super) room: usize,
    pub(super) locked: Option<&'a LockedKeys>,
}

/// Fetches copies of several keys together, so that reading them one after the other is fast. The answers themselves
/// are not used, because the homes give them in any order. False if there is no memory for them.
pub(super) async fn fetch_copies(service: &Service, mut names: Vec<&str>, share: &mut Share) -> bool {
    names.dedup();
    if names.len() <= 1 {
        return true;
    }
    let mut requests = Vec::new();
    for key in names.into_iter().filter(|key| service.cache.hit(key).is_none()) {
        let access = Access::Read(SMALL_BYTES);
        requests.extend(service.cache.partition(key).map(|partition| Request { partition, key, access }));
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

/// Whether a copy of the key can answer the step.
pub(super) fn is_read(step: &Step) -> bool {
    step.simple(0) == Some(Simple::Read)
}

/// Sends all at once, so they take effect in any order.
pub(super) async fn attempt(
    service: &Service,
    works: &[Work<'_>],
    may_fill: bool,
) -> Vec<Result<Attempt, Reply>> {
    let fail = |error: Reply| works.iter().map(|_| Err(error.clone())).collect();
    let Some(partitions) = service.replicated.shell.groups() else { return fail(unavailable()) };
    let (now_ms, mut requests) = (unix_ms(), Vec::with_capacity(works.len()));
    for work in works {
        let (partition, access) =
            (partition_of(work.name, partitions).into(), work.access(service, now_ms, may_fill));
        if matches!(access, Access::Update(_)) && !service.cache.supports_updates(partition).await {
            return fail(not_upgraded());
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
    fn program(&self, may_fill: bool) -> Bytes {
        let (steps, reply_bytes_max) = (self.steps.to_vec(), Some(self.room as u64));
        Program { steps, reply_bytes_max, may_fill, ..Program::default() }.encode_to_vec().into()
    }

    fn needs_pairs(&self) -> bool {
        self.steps.iter().any(Step::is_for_collection)
    }

    /// Reads at the home what a copy cannot answer. Also repeats a read whose home has failed, as a copy's fetch would be.
    async fn complete_read(&self, service: &Service, outcome: Outcome) -> Outcome {
        match &outcome {
            Outcome::Found(found) if is_head(&found.value) && self.needs_pairs() => {
                service.redis.large().insert(self.name);
            }
            Outcome::Failed(Failure::Unknown) if self.locked.is_none() && self.steps.iter().all(is_read) => {}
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

    fn access(&self, service: &Service, now_ms: i64, may_fill: bool) -> Access {
        let write = |value, ttl_ms| Access::WriteAround(NewValue { value, ttl_ms, once: None });
        let needs_copy = |step: &Step| WHOLE_READS.iter().any(|name| step.is(name));
        let is_large = || self.needs_pairs() && service.redis.large().contains(self.name);
        if let Some(locked) = self.locked {
            return locked.update(self.program(may_fill));
        }
        match (self.steps.first().and_then(|step| step.simple(now_ms)), self.steps) {
            (Some(Simple::Set { value, ttl_ms }), [_]) => write(Some(value), ttl_ms),
            (Some(Simple::Delete), [_]) => write(None, None),
            (Some(Simple::Read), [_, rest @ ..])
                if rest.iter().all(is_read)
                    && (self.room <= SMALL_BYTES || self.steps.iter().any(needs_copy))
                    && !is_large() =>
            {
                Access::Read(self.room)
            }
            _ => Access::Update(self.program(may_fill)),
        }
    }

    fn conclude(&self, service: &Service, outcome: Outcome) -> Result<Attempt, Reply> {
        Ok(match outcome {
            Outcome::Failed(Failure::TooLarge(bytes)) => Attempt::TooLarge(bytes),
            Outcome::Failed(_) => return Err(failure(&outcome)),
            Outcome::Written { existed, .. } if self.steps.iter().all(|step| step.is("del")) => {
                Attempt::Done(vec![Reply::Integer(existed.into())])
            }
            Outcome::Written { .. } => {
                service.metrics.cache_written();
                Attempt::Done(vec![Reply::ok()])
            }
            Outcome::Updated(answer) => match Oversize::decode(&*answer) {
                Ok(Oversize { reply_bytes: bytes @ 1.. }) => Attempt::TooLarge(bytes),
                _ => Attempt::Done(List::decode(answer).map_err(|_| Reply::unknown())?.into_replies()),
            },
            Outcome::Found(_) | Outcome::Missing => {
                let (mut slot, mut bytes) = (Slot { value: value(service, outcome)?, ..Slot::default() }, 0);
                let mut replies = Vec::with_capacity(self.steps.len());
                for step in self.steps {
                    let reply = if bytes > REPLY_BYTES_MAX { Reply::too_large() } else { slot.apply(step) };
                    bytes += reply.size_bytes();
                    replies.push(reply);
                }
                match bytes.min(REPLY_BYTES_MAX) {
                    bytes if bytes > self.room => Attempt::TooLarge(bytes as u64),
                    _ => Attempt::Done(replies),
                }
            }
        })
    }
}

/// Runs one step at the home of its key. The caller has memory for the reply.
pub(super) async fn at_home(
    service: &Service,
    locked: Option<&LockedKeys>,
    name: &str,
    step: &'static str,
    argument: Option<&Bytes>,
) -> Result<Reply, Reply> {
    let arguments = [step.into(), Bytes::new()].into_iter().chain(argument.cloned()).collect();
    let program = Program { steps: vec![Step { arguments }], ..Program::default() };
    let answer = match (service.cache.partition(name), locked) {
        (Some(partition), Some(locked)) => {
            match service.cache.request(partition, name, locked.update(program.encode_to_vec().into())).await
            {
                Outcome::Updated(answer) => answer,
                other => return Err(failure(&other)),
            }
        }
        (partition, _) => update(service, partition, name, program).await?,
    };
    match List::decode(answer).ok().and_then(|list| list.into_replies().pop()).ok_or_else(Reply::unknown)? {
        error @ Reply::Error(_) => Err(error),
        reply => Ok(reply),
    }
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

/// Returns whether there was a value.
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

fn not_upgraded() -> Reply {
    Reply::Error("TRYAGAIN this member is catching up, or not all members are upgraded yet".into())
}

pub(super) fn failure(outcome: &Outcome) -> Reply {
    match outcome {
        Outcome::Failed(Failure::Unavailable) => unavailable(),
        Outcome::Failed(Failure::Full) => full(),
        _ => Reply::unknown(),
    }
}

pub(super) fn full() -> Reply {
    Reply::Error("OOM no room for more durable keys or requests; the command had no effect".into())
}

pub(in crate::service) fn unavailable() -> Reply {
    Reply::Error("TRYAGAIN no leader answered in time; the command had no effect".into())
}

impl From<NoMemory> for Reply {
    fn from(NoMemory: NoMemory) -> Self {
        Self::Error("OOM this member has no room for the request now".into())
    }
}
