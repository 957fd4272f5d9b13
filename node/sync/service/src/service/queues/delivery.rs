//! Gets messages for a consumer of any protocol.

use std::time::{Duration, Instant};

use quartet_queue::{Delivery, Extend, Withheld, answer as reply, command, query};
use quartet_replica::GroupId;
use quartet_replica::wire::{Failure, Key};

use crate::partition;
use crate::service::Service;
use crate::service::replicated::{NotExecuted, TIMEOUT};
use crate::service::transit::http::ANSWER_COPIES;
use crate::service::transit::{Share, WAIT_MAX, with_margin};
use crate::service::waiting::WaitGuard;

/// The answer is `Cancelled` only while this member drains.
pub(in crate::service) async fn receive(
    service: &Service,
    share: &mut Share,
    group: GroupId,
    mut asked: quartet_queue::Consume,
    key: Option<Key>,
) -> Result<reply::Kind, NotExecuted> {
    let wait_ms = asked.wait_ms;
    let until = Instant::now() + Duration::from_millis(wait_ms);
    let answer = loop {
        let answer = consume_once(service, group, asked.clone(), key.clone()).await;
        // The leader cancels the waits of members that it suspects to be lost.
        if !matches!(answer, Ok(reply::Kind::Cancelled(()))) || service.replicated.shell.is_draining() {
            break answer;
        }
        let left = until.saturating_duration_since(Instant::now());
        asked.wait_ms = u64::try_from(left.as_millis()).unwrap_or(wait_ms);
    };
    let answer = match answer {
        Ok(answer) => with_bodies(service, share, answer, asked.visibility_timeout_ms).await,
        failed => failed,
    };
    service.metrics.consumed(&answer);
    // Unlike a publisher, a consumer is never refused because its queue is full.
    if let Ok(reply::Kind::Full(_)) = &answer {
        service.replicated.shell.limits().reached(
            "queues",
            "it refuses consumers, because a partition has reached its limit of queues or of waiting consumers",
            "Empty the queues that are no longer used, or let fewer consumers wait. GET /queues lists them.",
        );
    }
    if let Ok(reply::Kind::Delivered(delivered)) = &answer {
        service.transit.queues.delivered(&asked.queue, delivered.messages.len());
    }
    answer
}

async fn consume_once(
    service: &Service,
    group: GroupId,
    consume: quartet_queue::Consume,
    key: Option<Key>,
) -> Result<reply::Kind, NotExecuted> {
    let (queue, wait_ms, keyed) = (consume.queue.clone(), consume.wait_ms, key.is_some());
    let request = uuid::Uuid::new_v4().into_bytes().to_vec();
    let asked = command::Kind::Consume(quartet_queue::Consume { request: request.clone(), ..consume });
    let timeout = TIMEOUT + Duration::from_millis(wait_ms);
    let pending = service.replicated.queue(group, asked, key, timeout);
    if wait_ms == 0 {
        return pending.await;
    }
    let cancel = command::Kind::CancelWait(quartet_queue::CancelWait { queue, request });
    let cancel = partition::command::Kind::Queue(cancel.into());
    WaitGuard::new(service, group, cancel, timeout).watch(pending, keyed).await
}

/// Reads the messages of a withheld delivery when there is memory for them.
pub(in crate::service) async fn with_bodies(
    service: &Service,
    share: &mut Share,
    answer: reply::Kind,
    visibility_timeout_ms: u64,
) -> Result<reply::Kind, NotExecuted> {
    let reply::Kind::Withheld(Withheld { leased, bytes }) = answer else { return Ok(answer) };
    let (replicated, bytes) = (&service.replicated, ANSWER_COPIES * with_margin(bytes));
    let group = replicated.group_of_queue(&leased.queue)?;
    let hide = |visibility_timeout_ms| {
        let deliveries = leased.leases.iter().map(|it| Delivery { id: it.id, receipt: it.receipt }).collect();
        let extend = Extend { queue: leased.queue.clone(), deliveries, visibility_timeout_ms };
        replicated.queue(group, command::Kind::Extend(extend), None, TIMEOUT)
    };
    // The messages are in flight, so no error may say that nothing has happened.
    let unknown = || NotExecuted::Failed(Failure::Unknown);
    if !share.try_hold(bytes) {
        // Otherwise the wait could use up the consumer's time, and in the end the message's deliveries.
        hide(visibility_timeout_ms.max(1000 * (WAIT_MAX + TIMEOUT).as_secs()))
            .await
            .map_err(|_| unknown())?;
        share.hold(bytes).await.map_err(|_| unknown())?;
        hide(visibility_timeout_ms).await.map_err(|_| unknown())?;
    }
    match replicated.query_queues(group, query::Kind::Deliver(leased)).await {
        Ok(delivered @ reply::Kind::Delivered(_)) => Ok(delivered),
        _ => Err(unknown()),
    }
}
