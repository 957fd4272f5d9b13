//! Producers and consumers of a few queues at each member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quartet_client::queue::{Consume, Delivery as WireDelivery, NewMessage, Publish, Settle};
use quartet_client::{ClientError, SyncClient};
use quartet_history::queue::{Delivery, Limits, Message, QueueAnswer, QueueRequest, check};
use uuid::Uuid;

use super::record::Record;
use super::{Clients, Stop};
use crate::endpoint::Endpoint;
use crate::wait::until;
use crate::witness::Application;

const QUEUES: u32 = 4;
const CLIENTS_PER_MEMBER: u32 = 4;
const VISIBILITY_TIMEOUT_MS: u64 = 3000;
const WAIT_MS: u64 = 500;
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(3);
const RETRY_DEADLINE: Duration = Duration::from_secs(20);
const STOP_DEADLINE: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub struct QueueLoad {
    record: Arc<Record<QueueRequest, QueueAnswer>>,
    clients: Clients,
    members: Vec<Endpoint>,
}

impl QueueLoad {
    pub fn start(application: Application, members: &[Endpoint]) -> Result<Self> {
        let record = Record::new(application);
        let mut clients = Clients::default();
        let each = members.iter().flat_map(|member| [member; CLIENTS_PER_MEMBER as usize]);
        for (number, endpoint) in (0..).zip(each) {
            let member = endpoint.sync_client()?.timeout(ATTEMPT_DEADLINE);
            let client = Client { number, member, record: Arc::clone(&record) };
            clients.add(|stop| client.work(stop));
        }
        Ok(Self { record, clients, members: members.to_vec() })
    }

    /// Waits until each queue has delivered a message after this call.
    pub async fn wait_served(&self, deadline: Duration) -> Result<()> {
        let since = self.record.now_us();
        until("a message delivered from every queue", deadline, async || {
            let report = self.record.lock();
            let delivered = report.answered_since(since).filter(|(_, answer)| delivered(answer) > 0);
            let queues: BTreeSet<&str> = delivered.map(|(done, _)| done.request.queue()).collect();
            ensure!(queues.len() == QUEUES as usize, "delivered from {queues:?}");
            Ok(())
        })
        .await
    }

    /// How many messages were published and delivered so far.
    pub fn counts(&self) -> (usize, usize) {
        let report = self.record.lock();
        let count =
            |of: fn(&QueueAnswer) -> usize| report.answered_since(0).map(|(_, answer)| of(answer)).sum();
        (count(published), count(delivered))
    }

    /// Stops all clients, empties the queues and checks all responses.
    pub async fn stop(mut self) -> Result<()> {
        self.clients.stop(STOP_DEADLINE).await?;
        let client = self.members.first().context("no member")?.sync_client()?;
        let mut left = BTreeMap::new();
        for number in 0..QUEUES {
            left.insert(queue(number), empty(&client, &queue(number)).await?);
        }
        let report = self.record.lock();
        if let Some(violation) = check(&report.history, Some(&left), Limits::default()).into_iter().next() {
            return Err(violation.into());
        }
        Ok(())
    }
}

fn published(answer: &QueueAnswer) -> usize {
    if let QueueAnswer::Published { ids } = answer { ids.len() } else { 0 }
}

fn delivered(answer: &QueueAnswer) -> usize {
    if let QueueAnswer::Delivered { messages } = answer { messages.len() } else { 0 }
}

fn queue(number: u32) -> String {
    format!("queue-{number}")
}

/// Consumes all messages of a queue and its dead-letter queue. Returns their IDs.
async fn empty(client: &SyncClient, queue: &str) -> Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for queue in [queue.to_owned(), format!("{queue}.dlq")] {
        until("the queue is empty", STOP_DEADLINE, async || {
            let consume = Consume { queue: queue.clone(), max: Some(100), ..Consume::default() };
            let messages = client.consume(&consume).await?.messages;
            if !messages.is_empty() {
                client.ack(&Settle::all(&queue, &messages)).await?;
                ids.extend(messages.into_iter().map(|message| message.msg_id));
            }
            let status = client.queue(&queue).await?;
            let held = status.ready + status.in_flight + status.delayed;
            ensure!(held == 0, "{queue} holds {held} messages");
            Ok(())
        })
        .await?;
    }
    Ok(ids)
}

struct Client {
    number: u32,
    member: SyncClient,
    record: Arc<Record<QueueRequest, QueueAnswer>>,
}

impl Client {
    async fn work(self, stop: Stop) -> Result<()> {
        let mut round = self.number;
        while !stop.is_requested() {
            round += 1;
            let queue = queue(round % QUEUES);
            // Every body is published only once.
            let bodies = (0..=round % 3).map(|body| format!("{}-{round}-{body}", self.number)).collect();
            let group = round.is_multiple_of(2).then(|| (round % 5).to_string());
            self.perform(QueueRequest::Publish { queue: queue.clone(), bodies, group }).await?;
            let consume = QueueRequest::Consume {
                queue: queue.clone(),
                max: 5,
                wait_ms: WAIT_MS,
                visibility_timeout_ms: VISIBILITY_TIMEOUT_MS,
            };
            let Some(QueueAnswer::Delivered { messages }) = self.perform(consume).await? else { continue };
            let deliveries: Vec<Delivery> = messages.into_iter().map(|message| message.delivery).collect();
            if deliveries.is_empty() {
                continue;
            }
            let settle = match round % 10 {
                // No acknowledgment, like a consumer that crashes.
                0 => continue,
                1 => QueueRequest::Nack { queue, deliveries },
                _ => QueueRequest::Ack { queue, deliveries },
            };
            self.perform(settle).await?;
        }
        Ok(())
    }

    async fn perform(&self, request: QueueRequest) -> Result<Option<QueueAnswer>> {
        let member = self.member.keyed(Uuid::new_v4().to_string());
        self.record
            .perform(self.number, RETRY_DEADLINE, request, |request| ask(member.clone(), request))
            .await
    }
}

/// Sends the request once. Errors that decide the outcome are answers.
async fn ask(member: SyncClient, request: QueueRequest) -> Result<QueueAnswer, ClientError> {
    let settle = |queue: String, deliveries: Vec<Delivery>| {
        let named = |delivery: Delivery| WireDelivery { msg_id: delivery.id, receipt: delivery.receipt };
        let messages = Some(deliveries.into_iter().map(named).collect());
        Settle { queue, messages, ..Settle::default() }
    };
    let settled = match request {
        QueueRequest::Publish { queue, bodies, group } => {
            let message = |body| NewMessage { group: group.clone(), ..NewMessage::text(body) };
            let publish = Publish::batch(queue, bodies.iter().map(message).collect());
            let ids = member.publish(&publish).await?.msg_ids.unwrap_or_default();
            return Ok(QueueAnswer::Published { ids });
        }
        QueueRequest::Consume { queue, max, wait_ms, visibility_timeout_ms } => {
            let consume = Consume {
                queue,
                max: Some(max),
                wait_ms: Some(wait_ms),
                visibility_timeout_ms: Some(visibility_timeout_ms),
            };
            let messages = member.consume(&consume).await?.messages.into_iter().map(|message| Message {
                delivery: Delivery { id: message.msg_id, receipt: message.receipt },
                body: message.body.unwrap_or_default(),
            });
            return Ok(QueueAnswer::Delivered { messages: messages.collect() });
        }
        QueueRequest::Ack { queue, deliveries } => member.ack(&settle(queue, deliveries)).await,
        QueueRequest::Nack { queue, deliveries } => member.nack(&settle(queue, deliveries)).await,
        QueueRequest::Extend { queue, deliveries, visibility_timeout_ms } => {
            let visibility_timeout_ms = Some(visibility_timeout_ms);
            member.extend(&Settle { visibility_timeout_ms, ..settle(queue, deliveries) }).await
        }
    };
    match settled {
        Ok(_) => Ok(QueueAnswer::Settled { stale: Vec::new() }),
        Err(ClientError::Refused { body, .. }) if body.stale.is_some() => {
            Ok(QueueAnswer::Settled { stale: body.stale.unwrap_or_default() })
        }
        Err(error) => Err(error),
    }
}
