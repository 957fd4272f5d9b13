//! SendMessage and its batch.

use std::collections::BTreeMap;

use quartet_queue::declared::{self, Settings};
use quartet_queue::{NewMessage, Publish, answer as reply};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::batch::{self, Batch, Outcomes};
use super::content::{self, Envelope, GivenAttribute};
use super::error::{Code, SqsError};
use super::settings::{self, BY_CONTENT, DELAY, MESSAGE_BYTES, SCOPE};
use super::{Call, OfQueue, is_fifo, name_in, now_ms};
use crate::service::request::within;

const LABEL_BYTES_MAX: usize = 128;
const TRACE: &str = "AWSTraceHeader";
const TRACE_BYTES_MAX: usize = 4096;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Given {
    message_body: Option<String>,
    delay_seconds: Option<i64>,
    message_attributes: Option<BTreeMap<String, GivenAttribute>>,
    message_system_attributes: Option<BTreeMap<String, GivenAttribute>>,
    message_deduplication_id: Option<String>,
    message_group_id: Option<String>,
}

struct Checked {
    message: NewMessage,
    /// The size of the message, as SQS counts it.
    bytes: usize,
    digests: Value,
}

impl Call<'_> {
    pub(super) async fn send_one(&self, to: &OfQueue, given: Given) -> Result<Value, SqsError> {
        batch::single(self.send(name_in(&to.queue_url)?, vec![given]).await?)
    }

    pub(super) async fn send_batch(&self, asked: Batch<Given>) -> Result<Value, SqsError> {
        let (ids, given) = batch::split(asked.entries)?;
        Ok(batch::answer(ids, self.send(name_in(&asked.queue_url)?, given).await?))
    }

    /// Publishes the valid messages with one command.
    async fn send(&self, queue: &str, given: Vec<Given>) -> Result<Outcomes, SqsError> {
        let settings = self.service.declaration(queue).await?.settings;
        let (mut messages, mut outcomes, mut bytes) = (Vec::new(), Outcomes::new(), 0);
        for given in given {
            outcomes.push(check(queue, &settings, given).map(|checked| {
                messages.push(checked.message);
                bytes += checked.bytes as u64;
                checked.digests
            }));
        }
        let max = *MESSAGE_BYTES.range.end();
        if bytes > max {
            return Err(Code::BatchRequestTooLong
                .because(format!("Entries: may have {max} bytes together, not {bytes}")));
        }
        if messages.is_empty() {
            return Ok(outcomes);
        }
        let bytes_max = self.service.settings.queue.bytes_max;
        let publish = Publish { queue: queue.into(), messages, published_at_ms: now_ms(), bytes_max };
        let ids = match self.service.on_declared(queue, declared::Kind::Send(publish)).await? {
            reply::Kind::Published(published) => published.ids,
            other => return Err(other.into()),
        };
        self.service.metrics.published(ids.len());
        self.service.transit.queues.published(queue, ids.len());
        for (answer, id) in outcomes.iter_mut().flatten().zip(ids) {
            answer["MessageId"] = content::message_id(queue, &settings, id).into();
            if is_fifo(queue) {
                answer["SequenceNumber"] = sequence_number(id).into();
            }
        }
        Ok(outcomes)
    }
}

/// All sequence numbers have the same length, so that they can also be compared as text.
pub(super) fn sequence_number(id: u64) -> String {
    format!("1{id:019}")
}

/// A whole number of seconds, in milliseconds.
pub(super) fn millis(field: &str, seconds: i64, like: &settings::Number) -> Result<u64, SqsError> {
    let seconds =
        within(field, i128::from(seconds), (*like.range.start()).into()..=(*like.range.end()).into())?;
    Ok(u64::try_from(seconds).unwrap_or(0) * 1000)
}

fn check(queue: &str, settings: &Settings, given: Given) -> Result<Checked, SqsError> {
    let body = given.message_body.filter(|body| !body.is_empty());
    let body = body.ok_or_else(|| Code::MissingParameter.because("MessageBody: must not be empty"))?;
    if !content::is_text(&body) {
        let why = "MessageBody: must not contain U+FFFE, U+FFFF or control characters other than tabs and line breaks";
        return Err(Code::InvalidMessageContents.because(why));
    }
    let attributes = content::attributes("MessageAttributes", given.message_attributes.unwrap_or_default())?;
    let (bytes, max) = (body.len() + content::bytes_of(&attributes), MESSAGE_BYTES.of(settings));
    if bytes as u64 > max {
        return Err(SqsError::invalid(format!(
            "MessageBody: may have at most {max} bytes with its attributes, not {bytes}"
        )));
    }
    let mut digests = json!({"MD5OfMessageBody": content::md5(body.as_bytes())});
    if !attributes.is_empty() {
        digests["MD5OfMessageAttributes"] = content::md5_of_attributes(&attributes).into();
    }
    let mut envelope = Envelope { attributes, ..Envelope::default() };
    let system =
        content::attributes("MessageSystemAttributes", given.message_system_attributes.unwrap_or_default())?;
    for (name, attribute) in &system {
        let text = str::from_utf8(&attribute.value)
            .ok()
            .filter(|text| name == TRACE && text.len() <= TRACE_BYTES_MAX);
        let wrong = || {
            SqsError::invalid(format!(
                "MessageSystemAttributes: only {TRACE}, as text of up to {TRACE_BYTES_MAX} bytes"
            ))
        };
        envelope.system.insert(name.clone(), text.ok_or_else(wrong)?.into());
        digests["MD5OfMessageSystemAttributes"] = content::md5_of_attributes(&system).into();
    }

    let group = label("MessageGroupId", given.message_group_id)?;
    let deduplication_id = label("MessageDeduplicationId", given.message_deduplication_id)?;
    let delay_ms = given.delay_seconds.map(|seconds| millis("DelaySeconds", seconds, &DELAY)).transpose()?;
    let default_delay_ms = DELAY.of(settings) * 1000;
    let message = if is_fifo(queue) {
        if delay_ms.is_some_and(|delay_ms| delay_ms > 0) {
            return Err(SqsError::invalid(
                "DelaySeconds: a FIFO queue has one delay for all messages; set its attribute",
            ));
        }
        let group = group
            .ok_or_else(|| Code::MissingParameter.because("MessageGroupId: is required for a FIFO queue"))?;
        let by_content =
            || settings::has(settings, BY_CONTENT, "true").then(|| hex::encode(Sha256::digest(&body)));
        let id = deduplication_id.or_else(by_content);
        let id = id.ok_or_else(|| {
            SqsError::invalid(format!("MessageDeduplicationId: is required without {BY_CONTENT}"))
        })?;
        envelope.system.insert("MessageDeduplicationId".into(), id.clone());
        // Neither contains a space.
        let id = if settings::has(settings, SCOPE, "messageGroup") { format!("{group} {id}") } else { id };
        NewMessage {
            delay_ms: default_delay_ms,
            group: Some(group),
            deduplication_id: Some(id),
            ..envelope.around(body.as_bytes())
        }
    } else {
        if deduplication_id.is_some() {
            return Err(SqsError::invalid("MessageDeduplicationId: is allowed only for FIFO queues"));
        }
        // In a standard queue, a group does not order its messages.
        envelope.system.extend(group.map(|group| ("MessageGroupId".into(), group)));
        NewMessage { delay_ms: delay_ms.unwrap_or(default_delay_ms), ..envelope.around(body.as_bytes()) }
    };
    Ok(Checked { message, bytes, digests })
}

fn label(field: &str, given: Option<String>) -> Result<Option<String>, SqsError> {
    let is_label = |text: &String| {
        (1..=LABEL_BYTES_MAX).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_graphic())
    };
    if given.as_ref().is_none_or(is_label) {
        return Ok(given);
    }
    Err(SqsError::invalid(format!(
        "{field}: must have 1 to {LABEL_BYTES_MAX} ASCII letters, digits or signs"
    )))
}
