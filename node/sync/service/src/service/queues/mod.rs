//! Routes of queues.

mod answer;
pub(super) mod delivery;
pub(super) mod metrics;
mod request;
#[cfg(test)]
mod tests;
pub(super) mod traffic;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::future::try_join_all;
use quartet_client::queue::{
    BATCH_BYTES_MAX, BATCH_MAX, BODY_BYTES_MAX, Consume, Consumed, Deleted, LIST_MAX, Publish, Published,
    QueueStatus, Queues, Settle, Settled, WAIT_MS_MAX, partition_of_queue,
};
use quartet_member::Keyed;
use quartet_queue::{DELIVERY_BYTES_MAX, NewMessage, answer as reply, command, declared, query};
use quartet_replica::GroupId;
use quartet_replica::wire::{Failure, Key};
use quartet_serve::{Asked, Refusal};
use serde::Deserialize;

use super::replicated::{NotExecuted, Replicated, TIMEOUT};
use super::request::{Page, within};
use super::transit::Transit;
use super::transit::http::{ANSWER_COPIES, Turn};
use super::{Service, ServiceState};
use crate::partition;

/// The cluster's settings for queues.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Default for requests without `visibility_timeout_ms`.
    pub visibility_timeout_ms: u64,
    /// Number of deliveries after which a message moves to the dead-letter queue.
    pub deliveries_max: u32,
    /// Limit for all queues of a partition together.
    pub bytes_max: u64,
}

/// Size of a request: enough for a batch in base64, or as text with many escaped characters.
const PUBLISH_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

pub(super) fn routes(transit: &Arc<Transit>) -> Router<Arc<Service>> {
    Router::new()
        .route("/queue/publish", transit.limit(post(publish), PUBLISH_BYTES_MAX))
        .route("/queue/consume", post(consume))
        .route("/queue/ack", post(ack))
        .route("/queue/nack", post(nack))
        .route("/queue/extend", post(extend))
        .route("/queue/peek", get(peek))
        .route("/queue", get(status).delete(delete))
        .route("/queues", get(list))
        .route("/queues/traffic", get(traffic::counted))
}

const RETRY_AFTER: Duration = Duration::from_millis(100);

impl Replicated {
    pub(super) fn group_of_queue(&self, queue: &str) -> Result<GroupId, NotExecuted> {
        Ok(GroupId(partition_of_queue(queue, self.partitions()?)))
    }

    pub(super) async fn queue(
        &self,
        group: GroupId,
        command: command::Kind,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<reply::Kind, NotExecuted> {
        self.when_supported(group, partition::command::Kind::Queue(command.into()), key, timeout).await
    }

    pub(super) async fn when_supported(
        &self,
        group: GroupId,
        command: partition::command::Kind,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<reply::Kind, NotExecuted> {
        let deadline = Instant::now() + timeout;
        loop {
            let answer = self.execute(group, command.clone(), key.clone(), timeout).await;
            match answer {
                // A new cluster gets its level a moment after its first election.
                Err(NotExecuted::Unreadable(why)) if why == partition::UNKNOWN_COMMAND => {
                    if Instant::now() + RETRY_AFTER > deadline {
                        return Err(NotExecuted::NotYet);
                    }
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                Err(full @ NotExecuted::Failed(Failure::NoSpace | Failure::Full)) => {
                    return self.repeated(group, command).await.ok_or(full);
                }
                answer => return queue_answer(answer?),
            }
        }
    }

    /// The first answer, if the command publishes only duplicates. A read needs no room, not even in the log.
    async fn repeated(&self, group: GroupId, command: partition::command::Kind) -> Option<reply::Kind> {
        use partition::command::Kind::{Declared, Queue};
        let (Queue(quartet_queue::Command { kind: Some(command::Kind::Publish(mut publish)) })
        | Declared(declared::Command { kind: Some(declared::Kind::Send(mut publish)) })) = command
        else {
            return None;
        };
        for message in &mut publish.messages {
            *message = NewMessage {
                deduplication_id: Some(message.deduplication_id.take()?),
                ..NewMessage::default()
            };
        }
        let answer =
            self.query(group, partition::query::Kind::Repeated(publish)).await.and_then(queue_answer);
        answer.ok().filter(|answer| matches!(answer, reply::Kind::Published(_)))
    }

    pub(super) async fn query_queues(
        &self,
        group: GroupId,
        query: query::Kind,
    ) -> Result<reply::Kind, NotExecuted> {
        let query = quartet_queue::Query { kind: Some(query) };
        queue_answer(self.query(group, partition::query::Kind::Queue(query)).await?)
    }
}

/// The wall clock, for the times of messages.
pub(super) fn now_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

fn queue_answer(answer: partition::answer::Kind) -> Result<reply::Kind, NotExecuted> {
    match answer {
        partition::answer::Kind::Queue(quartet_queue::Answer { kind: Some(kind) }) => Ok(kind),
        _ => Err(NotExecuted::later_version()),
    }
}

async fn publish(
    service: ServiceState,
    Keyed { asked, key, .. }: Keyed<Publish>,
) -> Result<Json<Published>, Refusal> {
    let is_batch = asked.messages.is_some();
    request::name(&asked.queue)?;
    let queue = asked.queue.clone();
    let messages = request::messages(asked)?;

    let group = service.replicated.group_of_queue(&queue)?;
    let publish = command::Kind::Publish(quartet_queue::Publish {
        queue: queue.clone(),
        messages,
        published_at_ms: now_ms(),
        bytes_max: service.settings.queue.bytes_max,
    });
    let answer = service.replicated.queue(group, publish, key, TIMEOUT).await;
    service.record_publish(group, &answer);
    match answer? {
        reply::Kind::Published(published) => {
            service.metrics.published(published.ids.len());
            service.transit.queues.published(&queue, published.ids.len());
            Ok(Json(answer::published(published, is_batch)))
        }
        other => Err(answer::refusal(other)),
    }
}

async fn consume(
    service: ServiceState,
    mut turn: Turn,
    Keyed { asked, key, .. }: Keyed<Consume>,
) -> Result<Response, Refusal> {
    let Consume { queue, max, wait_ms, visibility_timeout_ms } = asked;
    request::name(&queue)?;
    let max = request::max(max, 1)?;
    let wait_ms = within("wait_ms", wait_ms.unwrap_or(0), 0..=WAIT_MS_MAX)?;
    let settings = service.settings.queue;
    let visibility_timeout_ms =
        request::visibility_timeout_ms(visibility_timeout_ms, settings.visibility_timeout_ms)?;

    let group = service.replicated.group_of_queue(&queue)?;
    let deliveries_max = settings.deliveries_max;
    let asked = quartet_queue::Consume {
        queue,
        max,
        wait_ms,
        visibility_timeout_ms,
        deliveries_max,
        request: Vec::new(),
    };
    match delivery::receive(&service, &mut turn.share, group, asked, key).await? {
        reply::Kind::Delivered(delivered) => turn.answer(&answer::consumed(delivered)),
        // The member is draining. An empty answer makes the client reconnect to another member.
        reply::Kind::Cancelled(()) => turn.answer(&Consumed::default()),
        other => Err(answer::refusal(other)),
    }
}

async fn ack(service: ServiceState, asked: Keyed<Settle>) -> Result<Json<Settled>, Refusal> {
    settle(&service, asked, |settle, deliveries| {
        request::absent("delay_ms", settle.delay_ms)?;
        request::absent("visibility_timeout_ms", settle.visibility_timeout_ms)?;
        Ok(command::Kind::Ack(quartet_queue::Ack { queue: settle.queue, deliveries }))
    })
    .await
}

async fn nack(service: ServiceState, asked: Keyed<Settle>) -> Result<Json<Settled>, Refusal> {
    settle(&service, asked, |settle, deliveries| {
        request::absent("visibility_timeout_ms", settle.visibility_timeout_ms)?;
        let delay_ms = request::delay_ms("delay_ms", settle.delay_ms)?;
        Ok(command::Kind::Nack(quartet_queue::Nack { queue: settle.queue, deliveries, delay_ms }))
    })
    .await
}

async fn extend(service: ServiceState, asked: Keyed<Settle>) -> Result<Json<Settled>, Refusal> {
    settle(&service, asked, |settle, deliveries| {
        request::absent("delay_ms", settle.delay_ms)?;
        let default = service.settings.queue.visibility_timeout_ms;
        let visibility_timeout_ms = request::visibility_timeout_ms(settle.visibility_timeout_ms, default)?;
        let queue = settle.queue;
        Ok(command::Kind::Extend(quartet_queue::Extend { queue, deliveries, visibility_timeout_ms }))
    })
    .await
}

async fn settle(
    service: &Service,
    Keyed { asked: mut settle, key, .. }: Keyed<Settle>,
    command: impl FnOnce(Settle, Vec<quartet_queue::Delivery>) -> Result<command::Kind, Refusal>,
) -> Result<Json<Settled>, Refusal> {
    request::name(&settle.queue)?;
    let deliveries = request::deliveries(&mut settle)?;
    let count = deliveries.len();

    let group = service.replicated.group_of_queue(&settle.queue)?;
    match service.replicated.queue(group, command(settle, deliveries)?, key, TIMEOUT).await? {
        reply::Kind::Settled(settled) => answer::settled(&settled, count).map(Json),
        other => Err(answer::refusal(other)),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    queue: String,
}

async fn status(
    service: ServiceState,
    Asked(Params { queue }): Asked<Params>,
) -> Result<Json<QueueStatus>, Refusal> {
    request::name(&queue)?;
    let group = service.replicated.group_of_queue(&queue)?;
    match service.replicated.query_queues(group, query::Kind::Status(queue)).await? {
        reply::Kind::Status(status) => Ok(Json(answer::status(status))),
        other => Err(answer::refusal(other)),
    }
}

async fn delete(
    service: ServiceState,
    Asked(Params { queue }): Asked<Params>,
) -> Result<Json<Deleted>, Refusal> {
    request::name(&queue)?;
    let group = service.replicated.group_of_queue(&queue)?;
    match service.replicated.queue(group, command::Kind::Delete(queue), None, TIMEOUT).await? {
        reply::Kind::Deleted(messages) => Ok(Json(Deleted { messages })),
        other => Err(answer::refusal(other)),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Peek {
    queue: String,
    max: Option<u32>,
}

async fn peek(
    service: ServiceState,
    Asked(Peek { queue, max }): Asked<Peek>,
    mut turn: Turn,
) -> Result<Response, Refusal> {
    request::name(&queue)?;
    let max = request::max(max, BATCH_MAX)?;
    let group = service.replicated.group_of_queue(&queue)?;
    turn.share.hold(ANSWER_COPIES * DELIVERY_BYTES_MAX.min(max as usize * BODY_BYTES_MAX)).await?;
    let peek = query::Kind::Peek(quartet_queue::Peek { queue, max });
    match service.replicated.query_queues(group, peek).await? {
        reply::Kind::Peeked(peeked) => turn.answer(&answer::peeked(peeked)),
        other => Err(answer::refusal(other)),
    }
}

async fn list(service: ServiceState, mut turn: Turn, Asked(page): Asked<Page>) -> Result<Response, Refusal> {
    let max = within("limit", page.limit.unwrap_or(LIST_MAX), 1..=LIST_MAX)?;
    turn.share.hold_list(&service, max).await?;
    let list = quartet_queue::List { prefix: page.prefix, after: page.after, max };
    let each = service.replicated.groups()?.map(|group| {
        let (service, list) = (&service, list.clone());
        async move {
            match service.replicated.query_queues(group, query::Kind::List(list)).await? {
                reply::Kind::Listed(listed) => Ok(listed.queues),
                other => Err(answer::refusal(other)),
            }
        }
    });
    let mut queues: Vec<_> = try_join_all(each).await?.into_iter().flatten().map(answer::status).collect();
    queues.sort_by(|a, b| a.queue.cmp(&b.queue));
    queues.truncate(max as usize);
    turn.answer(&Queues { queues })
}
