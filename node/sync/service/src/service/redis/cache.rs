//! Sends the steps of keys to the cache.

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::{Failure, NewValue, Outcome};
use quartet_client::partition_of;
use quartet_redis::command::Step;
use quartet_redis::operation::{Simple, Slot};
use quartet_redis::program::{Oversize, Program};
use quartet_redis::{List, REPLY_BYTES_MAX, Reply};

use super::unix_ms;
use crate::service::Service;
use crate::service::cache::{Access, Request};
use crate::service::transit::{NoMemory, SMALL_BYTES};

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
    /// For the replies.
    pub(super) room: usize,
}

/// Sends all at once.
pub(super) async fn attempt(
    service: &Service,
    works: &[Work<'_>],
    may_fill: bool,
) -> Vec<Result<Attempt, Reply>> {
    let fail = |error: Reply| works.iter().map(|_| Err(error.clone())).collect();
    let Some(partitions) = service.replicated.shell.groups() else { return fail(unavailable()) };
    let (now_ms, mut requests) = (unix_ms(), Vec::with_capacity(works.len()));
    for work in works {
        let (partition, access) = (partition_of(work.name, partitions).into(), work.access(now_ms, may_fill));
        if matches!(access, Access::Update(_)) && !service.cache.supports_updates(partition).await {
            return fail(not_upgraded());
        }
        requests.push(Request { partition, key: work.name, access });
    }
    let outcomes = service.cache.request_all(requests).await;
    works.iter().zip(outcomes).map(|(work, outcome)| work.conclude(service, outcome)).collect()
}

impl Work<'_> {
    fn access(&self, now_ms: i64, may_fill: bool) -> Access {
        let write = |value, ttl_ms| Access::WriteAround(NewValue { value, ttl_ms, once: None });
        // A large value stays at its home if only a field is needed.
        let needs_field = |step: &Step| ["hget", "hmget", "hexists", "hlen"].iter().any(|name| step.is(name));
        match (self.steps.first().and_then(|step| step.simple(now_ms)), self.steps) {
            (Some(Simple::Set { value, ttl_ms }), [_]) => write(Some(value), ttl_ms),
            (Some(Simple::Delete), [_]) => write(None, None),
            (Some(Simple::Read), [_, rest @ ..])
                if rest.iter().all(|step| step.simple(now_ms) == Some(Simple::Read))
                    && (self.room <= SMALL_BYTES || !self.steps.iter().all(needs_field)) =>
            {
                Access::Read(self.room)
            }
            _ => {
                let (steps, reply_bytes_max) = (self.steps.to_vec(), Some(self.room as u64));
                Access::Update(
                    Program { steps, reply_bytes_max, may_fill, ..Program::default() }.encode_to_vec().into(),
                )
            }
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
    name: &str,
    step: &'static str,
    argument: Option<&Bytes>,
) -> Result<Reply, Reply> {
    let arguments = [step.into(), Bytes::new()].into_iter().chain(argument.cloned()).collect();
    let program = Program { steps: vec![Step { arguments }], ..Program::default() };
    let answer = update(service, service.cache.partition(name), name, program).await?;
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

fn not_upgraded() -> Reply {
    Reply::Error("TRYAGAIN this member is catching up, or not all members are upgraded yet".into())
}

fn failure(outcome: &Outcome) -> Reply {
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
