//! ReceiveMessage, and the actions that take its receipt handles.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quartet_queue::declared::{self, ChangeVisibility, Settings, Visibility};
use quartet_queue::{Ack, Consume, Delivery, Message, answer as reply, command};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::batch::{self, Batch, ENTRIES_MAX, Outcomes};
use super::content::{self, Envelope};
use super::error::{Code, SqsError};
use super::send::{millis, sequence_number};
use super::settings::{VISIBILITY, WAIT};
use super::{ACCOUNT, Call, OfQueue, is_fifo, name_in, now_ms};
use crate::service::queues;
use crate::service::request::{encode, within};
use crate::service::transit::Share;

/// For a visibility timeout of 0: how long messages stay hidden if this member fails before it has returned them.
const BRIEFLY_MS: u64 = 5000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Receive {
    queue_url: String,
    /// The older name of the next field.
    attribute_names: Option<Vec<String>>,
    message_system_attribute_names: Option<Vec<String>>,
    message_attribute_names: Option<Vec<String>>,
    max_number_of_messages: Option<i64>,
    visibility_timeout: Option<i64>,
    wait_time_seconds: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Handled {
    receipt_handle: String,
    visibility_timeout: Option<i64>,
}

impl Call<'_> {
    pub(super) async fn receive(&self, asked: Receive, share: &mut Share) -> Result<Value, SqsError> {
        let queue = name_in(&asked.queue_url)?;
        let settings = self.service.declaration(queue).await?.settings;
        let max = within(
            "MaxNumberOfMessages",
            asked.max_number_of_messages.unwrap_or(1),
            1..=i64::from(ENTRIES_MAX),
        )?;
        let wait_ms =
            asked.wait_time_seconds.map(|seconds| millis("WaitTimeSeconds", seconds, &WAIT)).transpose()?;
        let hide_ms = asked
            .visibility_timeout
            .map(|seconds| millis("VisibilityTimeout", seconds, &VISIBILITY))
            .transpose()?;
        let hide_ms = hide_ms.unwrap_or(VISIBILITY.of(&settings) * 1000);
        let consume = Consume {
            queue: queue.into(),
            max: u32::try_from(max).unwrap_or(1),
            wait_ms: wait_ms.unwrap_or(WAIT.of(&settings) * 1000),
            visibility_timeout_ms: if hide_ms == 0 { BRIEFLY_MS } else { hide_ms },
            ..Consume::default()
        };
        let group = self.service.replicated.group_of_queue(queue)?;
        let messages = match queues::delivery::receive(self.service, share, group, consume, None).await? {
            reply::Kind::Delivered(delivered) if !delivered.messages.is_empty() => delivered.messages,
            reply::Kind::Delivered(_) | reply::Kind::Cancelled(()) => return Ok(json!({})),
            other => return Err(other.into()),
        };
        if hide_ms == 0 {
            let changes =
                messages.iter().map(|it| Visibility { delivery: delivery(it), timeout_ms: 0 }).collect();
            self.change_visibility(queue, changes).await?;
        }
        let shown = messages.iter().map(|message| self.show(queue, &settings, message, &asked));
        Ok(json!({"Messages": shown.collect::<Result<Vec<_>, _>>()?}))
    }

    fn show(
        &self,
        queue: &str,
        settings: &Settings,
        message: &Message,
        asked: &Receive,
    ) -> Result<Value, SqsError> {
        let Envelope { mut attributes, mut system, source, message_id } = Envelope::of(message)?;
        // Bytes can only come from the HTTP API.
        let body = if message.binary {
            encode(&message.body)
        } else {
            String::from_utf8_lossy(&message.body).into_owned()
        };
        let mut shown = json!({
            "MessageId": message_id.unwrap_or_else(|| content::message_id(queue, settings, message.id)),
            "ReceiptHandle": URL_SAFE_NO_PAD.encode(format!("{queue} {} {}", message.id, message.receipt)),
            "MD5OfBody": content::md5(body.as_bytes()),
        });
        shown["Body"] = body.into();

        for (name, value) in [
            ("SenderId", Some(ACCOUNT.to_owned())),
            ("SentTimestamp", Some(message.published_at_ms.to_string())),
            ("ApproximateReceiveCount", Some(message.attempt.to_string())),
            ("ApproximateFirstReceiveTimestamp", Some(now_ms().to_string())),
            ("MessageGroupId", message.group.clone()),
            ("SequenceNumber", is_fifo(queue).then(|| sequence_number(message.id))),
            ("DeadLetterQueueSourceArn", source.map(|source| self.arn(&source))),
        ] {
            if let Some(value) = value {
                system.entry(name.into()).or_insert(value);
            }
        }
        let names = asked.attribute_names.iter().chain(&asked.message_system_attribute_names).flatten();
        system.retain(|name, _| names.clone().any(|asked| asked == "All" || asked == name));
        if !system.is_empty() {
            shown["Attributes"] = json!(system);
        }

        attributes.retain(|name, _| {
            asked.message_attribute_names.iter().flatten().any(|asked| selects(asked, name))
        });
        if !attributes.is_empty() {
            shown["MD5OfMessageAttributes"] = content::md5_of_attributes(&attributes).into();
            let each = attributes.into_iter().map(|(name, attribute)| (name, attribute.to_json()));
            shown["MessageAttributes"] = each.collect::<Map<_, _>>().into();
        }
        Ok(shown)
    }

    pub(super) async fn delete_one(&self, of: &OfQueue, handled: Handled) -> Result<Value, SqsError> {
        batch::single(self.delete(name_in(&of.queue_url)?, &[handled]).await?)
    }

    pub(super) async fn delete_batch(&self, asked: Batch<Handled>) -> Result<Value, SqsError> {
        let (ids, handled) = batch::split(asked.entries)?;
        Ok(batch::answer(ids, self.delete(name_in(&asked.queue_url)?, &handled).await?))
    }

    /// As in SQS, the handle of an earlier delivery succeeds and deletes nothing.
    async fn delete(&self, queue: &str, handled: &[Handled]) -> Result<Outcomes, SqsError> {
        let each: Vec<_> = handled.iter().map(|it| delivery_in(queue, &it.receipt_handle)).collect();
        let deliveries: Vec<_> = each.iter().flatten().copied().collect();
        let count = deliveries.len();
        match self
            .service
            .on_queue(queue, command::Kind::Ack(Ack { queue: queue.into(), deliveries }))
            .await?
        {
            reply::Kind::Settled(settled) if settled.stale.len() < count => {}
            reply::Kind::Settled(_) => _ = self.service.declaration(queue).await?,
            other => return Err(other.into()),
        }
        Ok(each.into_iter().map(|delivery| delivery.map(|_| json!({}))).collect())
    }

    pub(super) async fn change_one(&self, of: &OfQueue, handled: Handled) -> Result<Value, SqsError> {
        batch::single(self.change_each(name_in(&of.queue_url)?, &[handled]).await?)
    }

    pub(super) async fn change_batch(&self, asked: Batch<Handled>) -> Result<Value, SqsError> {
        let (ids, handled) = batch::split(asked.entries)?;
        Ok(batch::answer(ids, self.change_each(name_in(&asked.queue_url)?, &handled).await?))
    }

    async fn change_each(&self, queue: &str, handled: &[Handled]) -> Result<Outcomes, SqsError> {
        // So that the command is not written while a member does not support it.
        self.service.declaration(queue).await?;
        let checked = |handled: &Handled| -> Result<Visibility, SqsError> {
            let delivery = delivery_in(queue, &handled.receipt_handle)?;
            let seconds = handled
                .visibility_timeout
                .ok_or_else(|| Code::MissingParameter.because("VisibilityTimeout: is missing"))?;
            Ok(Visibility { delivery, timeout_ms: millis("VisibilityTimeout", seconds, &VISIBILITY)? })
        };
        let each: Vec<_> = handled.iter().map(checked).collect();
        let stale = self.change_visibility(queue, each.iter().flatten().copied().collect()).await?;
        let mut is_stale = (0..).map(|position| stale.contains(&position));
        let outcome = |change: Result<Visibility, SqsError>| {
            change?;
            if is_stale.next() == Some(true) {
                return Err(Code::MessageNotInflight
                    .because("the message is no longer in flight with this receipt handle"));
            }
            Ok(json!({}))
        };
        Ok(each.into_iter().map(outcome).collect())
    }

    /// Returns the positions of the changes that had no effect.
    async fn change_visibility(&self, queue: &str, changes: Vec<Visibility>) -> Result<Vec<u64>, SqsError> {
        let change = declared::Kind::ChangeVisibility(ChangeVisibility { queue: queue.into(), changes });
        match self.service.on_declared(queue, change).await? {
            reply::Kind::Settled(settled) => Ok(settled.stale),
            other => Err(other.into()),
        }
    }
}

pub(super) fn delivery(message: &Message) -> Delivery {
    Delivery { id: message.id, receipt: message.receipt }
}

/// A handle names its queue, because other partitions use the same numbers.
fn delivery_in(queue: &str, handle: &str) -> Result<Delivery, SqsError> {
    let read = || {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(handle).ok()?).ok()?;
        let (id, receipt) = text.strip_prefix(queue)?.strip_prefix(' ')?.split_once(' ')?;
        Some(Delivery { id: id.parse().ok()?, receipt: receipt.parse().ok()? })
    };
    read().ok_or_else(|| Code::ReceiptHandleIsInvalid.because("ReceiptHandle: was not issued by this queue"))
}

/// `asked`: a name, `All`, or a prefix with `.*`.
fn selects(asked: &str, name: &str) -> bool {
    ["All", "*", name].contains(&asked)
        || asked.strip_suffix(".*").is_some_and(|prefix| name.starts_with(prefix))
}
