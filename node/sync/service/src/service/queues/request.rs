//! Validation of requests for queues.

use bytes::Bytes;
use quartet_client::queue::{
    BATCH_BYTES_MAX, BATCH_MAX, BODY_BYTES_MAX, DEAD_LETTER_ENDING, DELAY_MS_MAX, LABEL_BYTES_MAX,
    NAME_BYTES_MAX, NewMessage, Publish, Settle, VISIBILITY_TIMEOUT_MS_MAX,
};
use quartet_queue::Delivery;
use quartet_serve::Refusal;

use crate::service::request::{at_most, decode, sized, too_large, within};

pub(super) fn name(queue: &str) -> Result<(), Refusal> {
    sized("queue", queue.strip_suffix(DEAD_LETTER_ENDING).unwrap_or(queue), NAME_BYTES_MAX)
}

/// Maximum number of messages.
pub(super) fn max(asked: Option<u32>, default: usize) -> Result<u32, Refusal> {
    let max = within("max", asked.map_or(default, |max| max as usize), 1..=BATCH_MAX)?;
    Ok(u32::try_from(max).unwrap_or(u32::MAX))
}

pub(super) fn visibility_timeout_ms(asked: Option<u64>, default: u64) -> Result<u64, Refusal> {
    within("visibility_timeout_ms", asked.unwrap_or(default), 1..=VISIBILITY_TIMEOUT_MS_MAX)
}

pub(super) fn delay_ms(field: &str, asked: Option<u64>) -> Result<u64, Refusal> {
    within(field, asked.unwrap_or(0), 0..=DELAY_MS_MAX)
}

/// Refuses a field that this route does not support.
pub(super) fn absent(field: &str, given: Option<u64>) -> Result<(), Refusal> {
    match given {
        None => Ok(()),
        Some(_) => Err(Refusal::bad_request(format!("{field}: is not allowed in this request"))),
    }
}

/// One message, or those of a batch.
pub(super) fn messages(publish: Publish) -> Result<Vec<quartet_queue::NewMessage>, Refusal> {
    let Publish { queue: _, body, body_base64, delay_ms, dedup_id, group, messages } = publish;
    let one = NewMessage { body, body_base64, delay_ms, dedup_id, group };
    let Some(messages) = messages else { return Ok(vec![message(one)?]) };
    if one != NewMessage::default() {
        let why =
            "messages: cannot be combined with body, delay_ms, dedup_id or group: set them in each message";
        return Err(Refusal::bad_request(why));
    }
    count(messages.len())?;
    let each = messages.into_iter().enumerate();
    let messages =
        each.map(|(at, given)| message(given).map_err(in_batch(at))).collect::<Result<Vec<_>, _>>()?;
    let bytes: usize = messages.iter().map(|message| message.body.len()).sum();
    if bytes > BATCH_BYTES_MAX {
        return Err(too_large("messages", BATCH_BYTES_MAX, bytes));
    }
    Ok(messages)
}

fn count(messages: usize) -> Result<(), Refusal> {
    if (1..=BATCH_MAX).contains(&messages) {
        return Ok(());
    }
    Err(Refusal::bad_request(format!("messages: must be 1 to {BATCH_MAX}, not {messages}")))
}

/// Adds the position in a batch to an error that begins with the name of a field.
fn in_batch(at: usize) -> impl FnOnce(Refusal) -> Refusal {
    move |refusal| refusal.with(|body| body.error.message.insert_str(0, &format!("messages[{at}].")))
}

fn message(given: NewMessage) -> Result<quartet_queue::NewMessage, Refusal> {
    let NewMessage { body, body_base64, delay_ms: delay, dedup_id, group } = given;
    let binary = body_base64.is_some();
    let body = match (body, body_base64) {
        (Some(text), None) => Bytes::from(text),
        (None, Some(base64)) => decode(&base64)
            .map_err(|why| Refusal::bad_request(format!("body_base64: is not base64: {why}")))?,
        (None, None) => return Err(Refusal::bad_request("body: is missing")),
        (Some(_), Some(_)) => {
            return Err(Refusal::bad_request("body_base64: cannot be combined with body"));
        }
    };
    at_most("body", &body, BODY_BYTES_MAX)?;
    for (field, label) in [("dedup_id", &dedup_id), ("group", &group)] {
        if let Some(label) = label {
            sized(field, label, LABEL_BYTES_MAX)?;
        }
    }
    let delay_ms = delay_ms("delay_ms", delay)?;
    Ok(quartet_queue::NewMessage {
        body,
        binary,
        delay_ms,
        deduplication_id: dedup_id,
        group,
        attribute_bytes: 0,
    })
}

/// Takes the delivery or the batch of deliveries out of the request.
pub(super) fn deliveries(settle: &mut Settle) -> Result<Vec<Delivery>, Refusal> {
    let one = (settle.msg_id.take(), settle.receipt.take());
    let Some(messages) = settle.messages.take() else {
        let missing = |field| Refusal::bad_request(format!("{field}: is missing"));
        let (id, receipt) =
            (one.0.ok_or_else(|| missing("msg_id"))?, one.1.ok_or_else(|| missing("receipt"))?);
        return Ok(vec![delivery(&id, &receipt)?]);
    };
    if one != (None, None) {
        return Err(Refusal::bad_request("messages: cannot be combined with msg_id or receipt"));
    }
    count(messages.len())?;
    let each = messages.iter().enumerate();
    each.map(|(at, named)| delivery(&named.msg_id, &named.receipt).map_err(in_batch(at))).collect()
}

fn delivery(id: &str, receipt: &str) -> Result<Delivery, Refusal> {
    let number = |field: &str, text: &str| {
        let wrong = || {
            Refusal::bad_request(format!(
                "{field}: invalid value {text:?}: use the {field} that the consumer received"
            ))
        };
        text.trim().parse().map_err(|_| wrong())
    };
    Ok(Delivery { id: number("msg_id", id)?, receipt: number("receipt", receipt)? })
}
