//! The declared queues behind SQS. One client is the service: it declares the queues, purges one, moves dead
//! letters, and reads what the queues contain. The others send and receive. The second part of each body is sent as attributes.

use std::collections::{BTreeMap, BTreeSet};

use quartet_history::Limits;
use quartet_history::Outcome::Failed;
use quartet_history::queue::{QueueAnswer, QueueOperation, QueueRequest, check_declared};
use quartet_queue::declared::{self, ChangeVisibility, Declare, Settings, Visibility};
use quartet_queue::{Ack, Consume, Delivery, Message, NewMessage, Publish, answer, command};
use quartet_replica::GroupId;
use quartet_sync::partition;

use super::{Ask, Call, Recorder, Reply, Step, System};
use crate::Coverage;
use crate::invariant::{Invariant, Violation, of_queues};
use crate::queue::Micros;
use crate::queues::{self, QueueClient};
use crate::rng::Rng;

/// The queues of a [`QueueClient`]. Only `CLEARED` has a retention and is purged.
const KEPT: &str = "0/0";
const CLEARED: &str = "0/1";
/// Gets the dead letters of both. Nobody receives from it. The group of each is its first ID.
const TARGET: &str = "target";
const SERVICE: u32 = 0;
const BYTES_MAX: u64 = 48 << 10;

pub(super) struct Sqs {
    clients: BTreeMap<u32, QueueClient>,
    retention_ms: u64,
    undeclared: Vec<&'static str>,
    /// The service's next or pending request.
    chore: Option<Chore>,
    requests: Recorder<QueueRequest, QueueAnswer>,
    purges: Recorder<(), ()>,
    /// The content that the service has read, by first ID.
    peeked: BTreeMap<String, BTreeSet<String>>,
    redriven: u64,
}

enum Chore {
    Declare(&'static str),
    Purge,
    Peek(&'static str),
    /// The three steps that move the dead letters of a queue.
    Take(&'static str),
    Copy(&'static str, Vec<Message>),
    Settle(&'static str, Vec<Message>),
}

impl Sqs {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let clients = (1..).take(if rng.chance(500) { 2 } else { 4 });
        Self {
            clients: clients.map(|client| (client, QueueClient::new(client))).collect(),
            retention_ms: rng.between(1000, 8000),
            undeclared: vec![KEPT, CLEARED, TARGET],
            chore: None,
            requests: Recorder::default(),
            purges: Recorder::default(),
            peeked: BTreeMap::new(),
            redriven: 0,
        }
    }

    fn next_chore(&mut self, step: &mut Step<'_>) -> Call {
        let chore = self.chore.get_or_insert_with(|| match self.undeclared.last() {
            Some(queue) => Chore::Declare(queue),
            None if step.fault(20) => Chore::Purge,
            None if step.rng.chance(200) => {
                Chore::Peek(step.rng.pick(&[KEPT, CLEARED, TARGET]).unwrap_or(&KEPT))
            }
            None => Chore::Take(if step.rng.chance(500) { KEPT } else { CLEARED }),
        });
        let plain = |kind: command::Kind| partition::command::Kind::Queue(kind.into()).into();
        match chore {
            Chore::Declare(queue) => {
                let settings = Settings {
                    retention_ms: if *queue == CLEARED { self.retention_ms } else { 0 },
                    deliveries_max: 2,
                    dead_letter_target: (*queue != TARGET).then(|| TARGET.into()),
                    ..Settings::default()
                };
                call(declared::Kind::Declare(Declare { queue: (*queue).into(), replaces: 0, settings }))
            }
            Chore::Purge => {
                self.purges.begin(SERVICE, (), step.now);
                plain(command::Kind::Delete(CLEARED.into()))
            }
            Chore::Peek(queue) => Call::Query(queues::peek_query((*queue).into()).into()),
            Chore::Take(queue) => {
                let (queue, max, visibility_timeout_ms) = (format!("{queue}.dlq"), 4, 800);
                plain(command::Kind::Consume(Consume {
                    queue,
                    max,
                    visibility_timeout_ms,
                    ..Consume::default()
                }))
            }
            Chore::Copy(_, letters) => {
                let copy = |letter: &Message| NewMessage {
                    deduplication_id: Some(letter.id.to_string()),
                    ..new_message(&queues::message(letter).body, Some(&letter.id.to_string()))
                };
                send(TARGET, letters.iter().map(copy).collect(), u64::MAX)
            }
            Chore::Settle(queue, letters) => {
                let deliveries =
                    letters.iter().map(|it| Delivery { id: it.id, receipt: it.receipt }).collect();
                plain(command::Kind::Ack(Ack { queue: format!("{queue}.dlq"), deliveries }))
            }
        }
    }

    fn end_chore(&mut self, answer: Option<answer::Kind>, step: &mut Step<'_>) {
        self.chore = match (self.chore.take(), answer) {
            (Some(Chore::Declare(_)), Some(answer::Kind::Done(_))) => {
                self.undeclared.pop();
                None
            }
            (Some(Chore::Peek(queue)), Some(answer::Kind::Peeked(found))) => {
                for message in &found.messages {
                    self.peeked
                        .entry(first_id(queue, message))
                        .or_default()
                        .insert(queues::message(message).body);
                }
                None
            }
            (Some(Chore::Take(queue)), Some(answer::Kind::Delivered(letters))) => {
                (!letters.messages.is_empty()).then_some(Chore::Copy(queue, letters.messages))
            }
            (Some(Chore::Copy(queue, letters)), Some(answer::Kind::Published(_))) => {
                self.redriven += 1;
                // The service may crash between the two steps.
                (!step.fault(300)).then_some(Chore::Settle(queue, letters))
            }
            _ => None,
        };
    }

    /// When a purge or the retention can first have deleted the messages of a publication.
    fn deletable_us(&self, sent: &QueueOperation, now: Micros, limits: Limits) -> Option<Micros> {
        let purges = self.purges.history.iter().filter(|purge| {
            purge.outcome != Failed && purge.settled_us().is_none_or(|settled| settled >= sent.start_us)
        });
        // Replicated time is rounded down.
        let expiry = sent.start_us + limits.min_duration_us(self.retention_ms - 1);
        let first = purges.map(|purge| purge.start_us).fold(expiry, u64::min);
        (sent.request.queue() == CLEARED && first <= now).then_some(first)
    }
}

impl System for Sqs {
    fn clients(&self) -> u32 {
        self.clients.last_key_value().map_or(0, |(last, _)| last + 1)
    }

    fn next(&mut self, client: u32, step: &mut Step<'_>) -> Option<Call> {
        if client == SERVICE {
            return Some(self.next_chore(step));
        }
        let (_, request) =
            self.clients.get_mut(&client).filter(|_| self.undeclared.is_empty())?.next(1, step.rng);
        let call = encode(&request);
        self.requests.begin(client, request, step.now);
        Some(call)
    }

    fn handle_reply(&mut self, client: u32, reply: Reply<'_>, step: &mut Step<'_>) -> Result<(), Violation> {
        let answer = if let Reply::Answer(answer) = reply { queues::kind(answer) } else { None };
        if matches!(answer, Some(answer::Kind::NotDeclared(()))) {
            return Err(Violation::new(Invariant::Queues, "a declaration is lost".into()));
        }
        if let Some(user) = self.clients.get_mut(&client) {
            if let Some(done) = self.requests.end(client, reply, step.now, decode) {
                user.handle_answer(GroupId(0), &done.request, done.answer());
            }
        } else {
            self.purges.end(client, reply, step.now, |(), _| Some(()));
            self.end_chore(answer, step);
        }
        Ok(())
    }

    fn check_history(&self, ask: Ask, now: Micros, limits: Limits) -> Result<(), Violation> {
        let ids = |queue| queues::peek(queue, |query| Some(ask(query))).map(move |it| first_id(queue, &it));
        let mut stored = BTreeSet::new();
        if let Some(twice) = ids(TARGET).find(|id| !stored.insert(id.clone())) {
            return Err(Violation::new(Invariant::Queues, format!("dead letter {twice} has arrived twice")));
        }
        stored.extend(ids(KEPT).chain(ids(CLEARED)));
        let history = &self.requests.history;
        for operation in history {
            if let QueueRequest::Publish { bodies, .. } = &operation.request
                && let Some(QueueAnswer::Published { ids }) = operation.answer()
                && let Some((id, _)) = ids.iter().zip(bodies).find(|(id, body)| {
                    self.peeked.get(*id).is_some_and(|found| found.iter().any(|found| found != *body))
                })
            {
                return Err(Violation::new(Invariant::Queues, format!("message {id} has changed")));
            }
        }
        let remaining = [KEPT, CLEARED].map(|queue| (queue.to_owned(), stored.clone())).into();
        let deletable_us = |sent: &QueueOperation| self.deletable_us(sent, now, limits);
        of_queues(&check_declared(history, &remaining, limits, &deletable_us), history)
    }

    fn count(&self, coverage: &mut Coverage) {
        coverage.redriven = self.redriven;
    }
}

fn first_id(queue: &str, message: &Message) -> String {
    message.group.clone().filter(|_| queue == TARGET).unwrap_or_else(|| message.id.to_string())
}

fn call(kind: declared::Kind) -> Call {
    partition::command::Kind::Declared(kind.into()).into()
}

fn send(queue: &str, messages: Vec<NewMessage>, bytes_max: u64) -> Call {
    call(declared::Kind::Send(Publish { queue: queue.into(), messages, published_at_ms: 0, bytes_max }))
}

/// The reverse of [`queues::message`].
fn new_message(text: &str, group: Option<&str>) -> NewMessage {
    let (body, attributes) = text.split_once('-').unwrap_or((text, ""));
    NewMessage {
        body: [body, attributes].concat().into(),
        attribute_bytes: u32::try_from(attributes.len()).unwrap_or(0),
        group: group.map(Into::into),
        ..NewMessage::default()
    }
}

fn encode(request: &QueueRequest) -> Call {
    let (deliveries, timeout_ms) = match request {
        QueueRequest::Publish { queue, bodies, group } => {
            let messages = bodies.iter().map(|body| new_message(body, group.as_deref()));
            return send(queue, messages.collect(), BYTES_MAX);
        }
        QueueRequest::Consume { .. } | QueueRequest::Ack { .. } => {
            return queues::command(request, None).into();
        }
        QueueRequest::Nack { deliveries, .. } => (deliveries, 0),
        QueueRequest::Extend { deliveries, visibility_timeout_ms, .. } => {
            (deliveries, *visibility_timeout_ms)
        }
    };
    let changes =
        queues::wire_deliveries(deliveries).into_iter().map(|delivery| Visibility { delivery, timeout_ms });
    let change = ChangeVisibility { queue: request.queue().into(), changes: changes.collect() };
    call(declared::Kind::ChangeVisibility(change))
}

fn decode(request: &QueueRequest, answer: &[u8]) -> Option<QueueAnswer> {
    let mut answer = queues::answer(answer)?;
    // A change of the visibility names stale messages by their position.
    if let QueueRequest::Nack { deliveries, .. } | QueueRequest::Extend { deliveries, .. } = request
        && let QueueAnswer::Settled { stale } = &mut answer
    {
        for position in stale {
            let at: usize = position.parse().ok()?;
            position.clone_from(&deliveries.get(at)?.id);
        }
    }
    Some(answer)
}
