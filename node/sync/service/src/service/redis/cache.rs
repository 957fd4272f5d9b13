//! Sends the steps of one key to the cache.

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::{Failure, NewValue, Outcome};
use quartet_redis::command::Step;
use quartet_redis::operation::{Simple, Slot};
use quartet_redis::program::{Oversize, Program};
use quartet_redis::{List, Reply};

use super::unix_ms;
use crate::service::Service;
use crate::service::transit::NoMemory;

pub(super) enum Attempt {
    Done(Vec<Reply>),
    /// The answer has so many bytes. The steps had no effect.
    TooLarge(u64),
}

pub(super) async fn attempt(
    service: &Service,
    name: &str,
    steps: &[Step],
    bytes_max: usize,
    may_fill: bool,
) -> Result<Attempt, Reply> {
    let now_ms = unix_ms();
    if steps.iter().all(|step| step.simple(now_ms) == Some(Simple::Read)) {
        let value = match service.cache.get(name, bytes_max).await {
            Outcome::Failed(Failure::TooLarge(bytes)) => return Ok(Attempt::TooLarge(bytes)),
            outcome => value(service, outcome)?,
        };
        let mut slot = Slot { value, ..Slot::default() };
        return Ok(Attempt::Done(steps.iter().map(|step| slot.apply(step)).collect()));
    }
    Ok(Attempt::Done(match steps.first().filter(|_| steps.len() == 1).and_then(|step| step.simple(now_ms)) {
        Some(Simple::Set { value, ttl_ms }) => {
            write(service, name, Some(value), ttl_ms).await.map(|_| vec![Reply::ok()])?
        }
        Some(Simple::Delete) => vec![Reply::Integer(write(service, name, None, None).await?.into())],
        Some(Simple::Read) | None => {
            let reply_bytes_max = Some(bytes_max as u64);
            let program = Program { steps: steps.to_vec(), reply_bytes_max, may_fill, ..Program::default() };
            let answer = update(service, service.cache.partition(name), name, program).await?;
            if let Ok(Oversize { reply_bytes: bytes @ 1.. }) = Oversize::decode(&*answer) {
                return Ok(Attempt::TooLarge(bytes));
            }
            List::decode(answer).map_err(|_| Reply::unknown())?.into_replies()
        }
    }))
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
        None => Err(Reply::Error(
            "TRYAGAIN this member is catching up, or not all members are upgraded yet".into(),
        )),
    }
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

pub(super) fn unavailable() -> Reply {
    Reply::Error("TRYAGAIN no leader answered in time; the command had no effect".into())
}

impl From<NoMemory> for Reply {
    fn from(NoMemory: NoMemory) -> Self {
        Self::Error("OOM this member has no room for the request now".into())
    }
}
