//! Requests and answers of queues as clients see them, and the guarantees that [`check()`] verifies.
//!
//! A published message is delivered until it is acknowledged. Only its consumer has it from the answer that delivered
//! it until the consumer acknowledges or returns it, or until the visibility timeout ends, which counts from when the
//! consumer *sent* the request. The messages of a group are delivered in order, to one consumer at a time.

mod check;
#[cfg(test)]
mod tests;

pub use check::{Breach, Violation, check, check_declared};

pub use crate::Limits;

use serde::Serialize;

use crate::Operation;

pub type QueueOperation = Operation<QueueRequest, QueueAnswer>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum QueueRequest {
    /// Each body must be unique in the history.
    Publish {
        queue: String,
        bodies: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        group: Option<String>,
    },
    Consume {
        queue: String,
        max: u32,
        wait_ms: u64,
        visibility_timeout_ms: u64,
    },
    Ack {
        queue: String,
        deliveries: Vec<Delivery>,
    },
    Nack {
        queue: String,
        deliveries: Vec<Delivery>,
    },
    Extend {
        queue: String,
        deliveries: Vec<Delivery>,
        visibility_timeout_ms: u64,
    },
}

/// One delivery of one message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Delivery {
    pub id: String,
    pub receipt: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Message {
    #[serde(flatten)]
    pub delivery: Delivery,
    pub body: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum QueueAnswer {
    /// Answers Publish, in the order of the bodies.
    Published { ids: Vec<String> },
    /// Answers Consume.
    Delivered { messages: Vec<Message> },
    /// Answers Ack, Nack and Extend. All messages except these were settled.
    Settled { stale: Vec<String> },
}

impl QueueRequest {
    pub fn queue(&self) -> &str {
        match self {
            Self::Publish { queue, .. }
            | Self::Consume { queue, .. }
            | Self::Ack { queue, .. }
            | Self::Nack { queue, .. }
            | Self::Extend { queue, .. } => queue,
        }
    }

    /// The deliveries that the request settles or extends.
    pub(crate) fn deliveries(&self) -> &[Delivery] {
        match self {
            Self::Publish { .. } | Self::Consume { .. } => &[],
            Self::Ack { deliveries, .. }
            | Self::Nack { deliveries, .. }
            | Self::Extend { deliveries, .. } => deliveries,
        }
    }
}
