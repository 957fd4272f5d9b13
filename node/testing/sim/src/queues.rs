//! Clients of queues: they choose requests, and encode them for quartet-sync's partitions.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quartet_history::queue::{Delivery, Message, QueueAnswer, QueueRequest};
use quartet_queue::{self as queue, answer, command};
use quartet_replica::GroupId;
use quartet_replica::engine::Request;
use quartet_replica::wire::Key;
use quartet_sync::partition;

use crate::rng::Rng;

/// A client with its unsettled deliveries.
pub(crate) struct QueueClient {
    client: u32,
    published: u64,
    held: Vec<(GroupId, String, Delivery)>,
}

const QUEUES: u64 = 2;
/// Number of deliveries after which a message moves to the dead-letter queue.
const DELIVERIES_MAX: u32 = 6;
/// Small enough that some messages are refused.
const BYTES_MAX: u64 = 24 << 10;

impl QueueClient {
    pub(crate) fn new(client: u32) -> Self {
        Self { client, published: 0, held: Vec::new() }
    }

    pub(crate) fn next(&mut self, groups: u16, rng: &mut Rng) -> (GroupId, QueueRequest) {
        if let Some((group, queue, first)) = rng.pick(&self.held).cloned() {
            let others = self.held.iter().filter(|(_, of, delivery)| *of == queue && *delivery != first);
            let mut deliveries = vec![first.clone()];
            if rng.chance(300) {
                deliveries.extend(others.map(|(_, _, delivery)| delivery.clone()));
            }
            match rng.below(10) {
                0..=4 => return (group, QueueRequest::Ack { queue, deliveries }),
                5 => return (group, QueueRequest::Nack { queue, deliveries }),
                6 => {
                    let visibility_timeout_ms = rng.between(300, 3000);
                    return (group, QueueRequest::Extend { queue, deliveries, visibility_timeout_ms });
                }
                _ => {}
            }
        }
        let group = u16::try_from(rng.below(u64::from(groups))).unwrap_or(0);
        let queue = format!("{group}/{}", rng.below(QUEUES));
        if rng.chance(450) {
            let bodies = (0..rng.between(1, 3)).map(|_| self.body(rng)).collect();
            let order = rng.chance(500).then(|| rng.below(2).to_string());
            return (GroupId(group), QueueRequest::Publish { queue, bodies, group: order });
        }
        let wait_ms = if rng.chance(500) { rng.between(50, 2000) } else { 0 };
        let max = u32::try_from(rng.between(1, 4)).unwrap_or(1);
        let visibility_timeout_ms = rng.between(300, 3000);
        (GroupId(group), QueueRequest::Consume { queue, max, wait_ms, visibility_timeout_ms })
    }

    /// Long enough that a few fill a pack.
    fn body(&mut self, rng: &mut Rng) -> String {
        self.published += 1;
        let digits = usize::try_from(rng.below(500)).unwrap_or(0);
        format!("{}-{:0digits$}", self.client, self.published)
    }

    pub(crate) fn handle_answer(
        &mut self,
        group: GroupId,
        request: &QueueRequest,
        answer: Option<&QueueAnswer>,
    ) {
        match (request, answer) {
            (QueueRequest::Consume { queue, .. }, Some(QueueAnswer::Delivered { messages })) => {
                for Message { delivery, .. } in messages {
                    self.held.retain(|(of, _, held)| *of != group || held.id != delivery.id);
                    self.held.push((group, queue.clone(), delivery.clone()));
                }
            }
            (QueueRequest::Ack { deliveries, .. } | QueueRequest::Nack { deliveries, .. }, _) => {
                self.held.retain(|(_, _, delivery)| !deliveries.contains(delivery));
            }
            (_, Some(QueueAnswer::Settled { stale })) => {
                self.held.retain(|(_, _, delivery)| !stale.contains(&delivery.id));
            }
            _ => {}
        }
    }
}

pub(crate) fn request(request: &QueueRequest, group: GroupId, key: Option<Key>) -> Request {
    let kind = Some(command(request, key.as_ref()));
    Request::Execute { group, key, command: partition::Command { kind }.encode_to_vec().into() }
}

pub(crate) fn command(request: &QueueRequest, key: Option<&Key>) -> partition::command::Kind {
    let kind = match request.clone() {
        QueueRequest::Publish { queue, bodies, group } => {
            let message = |body: String| queue::NewMessage {
                body: body.into(),
                group: group.clone(),
                ..queue::NewMessage::default()
            };
            let messages = bodies.into_iter().map(message).collect();
            let (published_at_ms, bytes_max) = (0, BYTES_MAX);
            command::Kind::Publish(queue::Publish { queue, messages, published_at_ms, bytes_max })
        }
        QueueRequest::Consume { queue, max, wait_ms, visibility_timeout_ms } => {
            let request = key.map_or_default(|key| key.name.clone().into_bytes());
            let deliveries_max = DELIVERIES_MAX;
            command::Kind::Consume(queue::Consume {
                queue,
                max,
                wait_ms,
                visibility_timeout_ms,
                deliveries_max,
                request,
            })
        }
        QueueRequest::Ack { queue, deliveries } => {
            command::Kind::Ack(queue::Ack { queue, deliveries: wire_deliveries(&deliveries) })
        }
        QueueRequest::Nack { queue, deliveries } => {
            command::Kind::Nack(queue::Nack { queue, deliveries: wire_deliveries(&deliveries), delay_ms: 0 })
        }
        QueueRequest::Extend { queue, deliveries, visibility_timeout_ms } => {
            let deliveries = wire_deliveries(&deliveries);
            command::Kind::Extend(queue::Extend { queue, deliveries, visibility_timeout_ms })
        }
    };
    partition::command::Kind::Queue(kind.into())
}

pub(crate) fn wire_deliveries(deliveries: &[Delivery]) -> Vec<queue::Delivery> {
    let number = |text: &str| text.parse().unwrap_or(0);
    deliveries
        .iter()
        .map(|delivery| queue::Delivery { id: number(&delivery.id), receipt: number(&delivery.receipt) })
        .collect()
}

/// None for answers that are not final, which had no effect.
pub(crate) fn answer(answer: &[u8]) -> Option<QueueAnswer> {
    let ids = |ids: Vec<u64>| ids.iter().map(ToString::to_string).collect();
    Some(match kind(answer)? {
        answer::Kind::Published(published) => QueueAnswer::Published { ids: ids(published.ids) },
        answer::Kind::Delivered(delivered) => {
            QueueAnswer::Delivered { messages: delivered.messages.iter().map(message).collect() }
        }
        answer::Kind::Settled(settled) => QueueAnswer::Settled { stale: ids(settled.stale) },
        _ => return None,
    })
}

pub(crate) fn kind(answer: &[u8]) -> Option<answer::Kind> {
    match partition::Answer::decode(answer).ok()?.kind? {
        partition::answer::Kind::Queue(answer) => answer.kind,
        _ => None,
    }
}

/// Attributes follow the body after a dash.
pub(crate) fn message(message: &queue::Message) -> Message {
    let dash: &[u8] = if message.attributes.is_empty() { b"" } else { b"-" };
    Message {
        delivery: Delivery { id: message.id.to_string(), receipt: message.receipt.to_string() },
        body: String::from_utf8_lossy(&[&message.body, dash, &message.attributes].concat()).into_owned(),
    }
}

/// IDs of all messages in the queues of a group, including their dead-letter queues. `ask` executes a query.
pub(crate) fn remaining(
    group: GroupId,
    ask: impl Fn(&[u8]) -> Option<bytes::Bytes>,
) -> BTreeMap<String, BTreeSet<String>> {
    let queues = (0..QUEUES).map(|number| format!("{}/{number}", group.0));
    queues
        .map(|queue| {
            let ids = peek(&queue, &ask).map(|message| message.id.to_string()).collect();
            (queue, ids)
        })
        .collect()
}

/// All messages of a queue and its dead-letter queue, without the bodies that are on disk.
pub(crate) fn peek(
    queue: &str,
    ask: impl Fn(&[u8]) -> Option<bytes::Bytes>,
) -> impl Iterator<Item = queue::Message> {
    [queue.to_owned(), format!("{queue}.dlq")].into_iter().flat_map(move |queue| {
        match ask(&peek_query(queue)).as_deref().and_then(kind) {
            Some(answer::Kind::Peeked(peeked)) => peeked.messages,
            _ => Vec::new(),
        }
    })
}

pub(crate) fn peek_query(queue: String) -> Vec<u8> {
    let peek = queue::query::Kind::Peek(queue::Peek { queue, max: u32::MAX });
    let kind = Some(partition::query::Kind::Queue(queue::Query { kind: Some(peek) }));
    partition::Query { kind }.encode_to_vec()
}
