//! Moves dead letters from `NAME.dlq` to the target of the queue's redrive policy, which may be in another partition.
//!
//! The leader of the queue's partition consumes them, sends them to the target, and only then acknowledges them. If it
//! fails in between, they are sent again, and a deduplication ID keeps the target from storing them twice.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use quartet_client::queue::dead_letter_queue;
use quartet_queue::declared::{self, Settings};
use quartet_queue::{Ack, Consume, Message, NewMessage, Publish, answer as reply, command, query};
use quartet_replica::GroupId;

use super::content::{self, Envelope};
use super::error::SqsError;
use super::now_ms;
use super::receive::delivery;
use crate::service::Service;
use crate::service::queues::delivery::with_bodies;

const PAUSE: Duration = Duration::from_millis(100);
/// After a round in which nothing could be moved, for example because a target was deleted.
const PAUSE_STUCK: Duration = Duration::from_secs(1);
/// When another attempt begins if this one fails.
const VISIBILITY_TIMEOUT_MS: u64 = 5000;
const MESSAGES_MAX: u32 = 100;

impl Service {
    pub(in crate::service) async fn redrive(&self) {
        loop {
            // This member's own copies show this without network traffic.
            let has_work = |group: &GroupId| {
                self.gauges
                    .get(usize::from(group.0))
                    .is_some_and(|it| it.queues_redriving.load(Ordering::Relaxed) > 0)
                    && self.replicated.shell.leads(*group)
            };
            let groups: Vec<_> = self.replicated.groups().into_iter().flatten().filter(has_work).collect();
            let moved = join_all(groups.iter().map(|group| self.redrive_partition(*group))).await;
            if !moved.contains(&true) {
                tokio::time::sleep(if groups.is_empty() { PAUSE } else { PAUSE_STUCK }).await;
            }
        }
    }

    /// Whether any message was moved.
    async fn redrive_partition(&self, group: GroupId) -> bool {
        let Ok(reply::Kind::Names(names)) =
            self.replicated.query_queues(group, query::Kind::Redriving(())).await
        else {
            return false;
        };
        let mut moved = false;
        for queue in names.queues {
            match self.redrive_queue(&queue).await {
                Ok(any) => moved |= any,
                Err(error) => {
                    tracing::debug!(queue, error = error.message, "cannot move dead letters; retrying");
                }
            }
        }
        moved
    }

    async fn redrive_queue(&self, queue: &str) -> Result<bool, SqsError> {
        let settings = self.declaration(queue).await?.settings;
        let Some((dead, target)) = dead_letter_queue(queue).zip(settings.dead_letter_target.as_ref()) else {
            return Ok(false);
        };
        self.declaration(target).await?;
        let consume = Consume {
            queue: dead.clone(),
            max: MESSAGES_MAX,
            visibility_timeout_ms: VISIBILITY_TIMEOUT_MS,
            ..Consume::default()
        };
        let (answer, mut share) =
            (self.on_queue(&dead, command::Kind::Consume(consume)).await?, self.transit.share());
        let letters = match with_bodies(self, &mut share, answer, VISIBILITY_TIMEOUT_MS).await? {
            reply::Kind::Delivered(delivered) if delivered.messages.is_empty() => return Ok(false),
            reply::Kind::Delivered(delivered) => delivered.messages,
            other => return Err(other.into()),
        };
        let messages =
            letters.iter().map(|letter| copy(queue, &settings, letter)).collect::<Result<_, _>>()?;
        // Not limited by `maxBytes`: a partition that is full of dead letters could never be emptied through SQS.
        let publish =
            Publish { queue: target.clone(), messages, published_at_ms: now_ms(), bytes_max: u64::MAX };
        match self.on_declared(target, declared::Kind::Send(publish)).await? {
            reply::Kind::Published(_) => {}
            other => return Err(other.into()),
        }
        let ack = Ack { queue: dead.clone(), deliveries: letters.iter().map(delivery).collect() };
        self.on_queue(&dead, command::Kind::Ack(ack)).await?;
        Ok(true)
    }
}

/// Keeps the ID, the time, the group and the attributes.
fn copy(queue: &str, settings: &Settings, letter: &Message) -> Result<NewMessage, SqsError> {
    let mut envelope = Envelope::of(letter)?;
    envelope.source = Some(queue.into());
    envelope.message_id.get_or_insert_with(|| content::message_id(queue, settings, letter.id));
    envelope.system.entry("SentTimestamp".into()).or_insert_with(|| letter.published_at_ms.to_string());
    Ok(NewMessage {
        binary: letter.binary,
        group: letter.group.clone(),
        // No ID of a client has two spaces.
        deduplication_id: Some(format!("from {queue} {}", letter.id)),
        ..envelope.around(&letter.body)
    })
}
