//! HTTP interface of queues. Durations are whole milliseconds.

use serde::{Deserialize, Serialize};

use crate::partition_of;

/// Maximum length of a queue's name, without the suffix of a dead-letter queue.
pub const NAME_BYTES_MAX: usize = 500;
/// Maximum length of a group and of a deduplication ID.
pub const LABEL_BYTES_MAX: usize = 500;
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of messages in a request.
pub const BATCH_MAX: usize = 100;
/// Maximum size of all bodies in a request.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// A week.
pub const DELAY_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
pub const VISIBILITY_TIMEOUT_MS_MAX: u64 = 12 * 60 * 60 * 1000;
pub const WAIT_MS_MAX: u64 = 10 * 60 * 1000;
/// Maximum number of queues in a list.
pub const LIST_MAX: u32 = 1000;

/// Suffix of dead-letter queues.
pub const DEAD_LETTER_ENDING: &str = ".dlq";

/// The dead-letter queue of a queue. Dead-letter queues have none.
#[must_use]
pub fn dead_letter_queue(name: &str) -> Option<String> {
    (!name.ends_with(DEAD_LETTER_ENDING)).then(|| format!("{name}{DEAD_LETTER_ENDING}"))
}

/// The partition of a queue. A dead-letter queue is in the partition of its queue, so that messages move atomically.
#[must_use]
pub fn partition_of_queue(name: &str, partitions: u16) -> u16 {
    partition_of(name.strip_suffix(DEAD_LETTER_ENDING).unwrap_or(name), partitions)
}

/// `POST /queue/publish`: one message, or `messages`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Publish {
    pub queue: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<NewMessage>>,
}

impl Publish {
    pub fn one(queue: impl Into<String>, body: impl Into<String>) -> Self {
        Self { queue: queue.into(), body: Some(body.into()), ..Self::default() }
    }

    pub fn batch(queue: impl Into<String>, messages: Vec<NewMessage>) -> Self {
        Self { queue: queue.into(), messages: Some(messages), ..Self::default() }
    }
}

/// With `body` for text, or `body_base64` for bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// Delay before consumers can receive it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Within five minutes, another message with the same ID is not published. The answer contains the ID of the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_id: Option<String>,
    /// Messages of a group are delivered in order, one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

impl NewMessage {
    pub fn text(body: impl Into<String>) -> Self {
        Self { body: Some(body.into()), ..Self::default() }
    }
}

/// `msg_id` for one message, `msg_ids` for `messages`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub msg_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub msg_ids: Option<Vec<String>>,
}

/// `POST /queue/consume`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consume {
    pub queue: String,
    /// Maximum number of messages. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// How long to wait for a message. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// Default: the cluster's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub visibility_timeout_ms: Option<u64>,
}

/// Empty when there was no message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumed {
    pub messages: Vec<Message>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub msg_id: String,
    /// Receipt of this delivery, for `ack`, `nack` and `extend`.
    pub receipt: String,
    /// The body, if it is text. Otherwise, `body_base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// Number of deliveries, including this one.
    pub attempt: u32,
    /// Unix time in milliseconds.
    pub published_at_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// Identifies a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delivery {
    pub msg_id: String,
    pub receipt: String,
}

impl From<&Message> for Delivery {
    fn from(message: &Message) -> Self {
        Self { msg_id: message.msg_id.clone(), receipt: message.receipt.clone() }
    }
}

/// `POST /queue/ack`, `/queue/nack` and `/queue/extend`: one delivery, or `messages`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settle {
    pub queue: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub msg_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<Delivery>>,
    /// Only for `/queue/nack`: delay before consumers can receive the messages again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Only for `/queue/extend`: the new timeout from now on. Default: the cluster's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub visibility_timeout_ms: Option<u64>,
}

impl Settle {
    pub fn all(queue: impl Into<String>, messages: &[Message]) -> Self {
        let messages = Some(messages.iter().map(Delivery::from).collect());
        Self { queue: queue.into(), messages, ..Self::default() }
    }
}

/// Number of messages that were acknowledged, returned or extended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    pub messages: u64,
}

/// `DELETE /queue?queue=Q`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// Messages removed.
    pub messages: u64,
}

/// `GET /queue?queue=Q`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    pub queue: String,
    pub ready: u64,
    pub in_flight: u64,
    pub delayed: u64,
    /// Messages in its dead-letter queue.
    pub dead_lettered: u64,
    pub bytes: u64,
    /// Number of waiting consumers.
    pub waiting: u64,
}

/// `GET /queues`: all queues with messages, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queues {
    pub queues: Vec<QueueStatus>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Ready,
    InFlight,
    Delayed,
}

/// `GET /queue/peek?queue=Q`: the oldest messages, without delivering them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peeked {
    pub messages: Vec<PeekedMessage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeekedMessage {
    pub msg_id: String,
    pub state: State,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// Number of deliveries.
    pub attempt: u32,
    pub published_at_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_queue_is_in_the_partition_of_its_queue() {
        for number in 0..100 {
            let name = format!("queue-{number}");
            let dead = dead_letter_queue(&name).unwrap();
            assert_eq!(partition_of_queue(&dead, 8), partition_of_queue(&name, 8));
            assert_eq!(partition_of_queue(&name, 8), partition_of(&name, 8));
            assert_eq!(dead_letter_queue(&dead), None);
        }
    }
}
