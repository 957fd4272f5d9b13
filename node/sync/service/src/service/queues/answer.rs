//! Turns the answers of a partition into JSON.

use quartet_client::queue::{
    Consumed, Message, Peeked, PeekedMessage, Published, QueueStatus, Settled, State,
};
use quartet_queue::{Place, answer};
use quartet_serve::Refusal;

use crate::service::replicated::NotExecuted;
use crate::service::request::encode;

pub(super) fn published(published: quartet_queue::Published, is_batch: bool) -> Published {
    let mut ids = published.ids.into_iter().map(|id| id.to_string());
    if is_batch {
        Published { msg_id: None, msg_ids: Some(ids.collect()) }
    } else {
        Published { msg_id: ids.next(), msg_ids: None }
    }
}

pub(super) fn consumed(delivered: quartet_queue::Delivered) -> Consumed {
    let message = |message: quartet_queue::Message| {
        let (body, body_base64) = body(&message);
        Message {
            msg_id: message.id.to_string(),
            receipt: message.receipt.to_string(),
            body,
            body_base64,
            attempt: message.attempt,
            published_at_ms: message.published_at_ms,
            group: message.group,
        }
    };
    Consumed { messages: delivered.messages.into_iter().map(message).collect() }
}

pub(super) fn peeked(peeked: quartet_queue::Delivered) -> Peeked {
    let message = |message: quartet_queue::Message| {
        let (body, body_base64) = body(&message);
        PeekedMessage {
            msg_id: message.id.to_string(),
            state: match message.place() {
                Place::Ready => State::Ready,
                Place::InFlight => State::InFlight,
                Place::Delayed => State::Delayed,
            },
            body,
            body_base64,
            attempt: message.attempt,
            published_at_ms: message.published_at_ms,
            group: message.group,
        }
    };
    Peeked { messages: peeked.messages.into_iter().map(message).collect() }
}

/// Text or base64, as it was published.
fn body(message: &quartet_queue::Message) -> (Option<String>, Option<String>) {
    if message.binary {
        (None, Some(encode(&message.body)))
    } else {
        // The lossy conversion is much slower, also for valid text.
        let text = str::from_utf8(&message.body).map(str::to_owned);
        (Some(text.unwrap_or_else(|_| String::from_utf8_lossy(&message.body).into_owned())), None)
    }
}

pub(super) fn settled(settled: &quartet_queue::Settled, asked: usize) -> Result<Settled, Refusal> {
    if settled.stale.is_empty() {
        return Ok(Settled { messages: asked as u64 });
    }
    let message = "the messages in \"stale\" were redelivered or settled after this receipt was issued; all others \
        were settled";
    let stale = settled.stale.iter().map(ToString::to_string).collect();
    Err(Refusal::conflict("stale_receipt", message, false).with(|body| body.stale = Some(stale)))
}

pub(super) fn status(status: quartet_queue::Status) -> QueueStatus {
    let quartet_queue::Status { queue, ready, in_flight, delayed, dead_lettered, bytes, waiting, .. } =
        status;
    QueueStatus { queue, ready, in_flight, delayed, dead_lettered, bytes, waiting }
}

pub(super) fn refusal(answer: answer::Kind) -> Refusal {
    match answer {
        answer::Kind::Full(why) => Refusal::full("full", why),
        answer::Kind::Invalid(why) => Refusal::bad_request(why),
        _ => NotExecuted::Unreadable("unexpected type of answer".into()).into(),
    }
}
