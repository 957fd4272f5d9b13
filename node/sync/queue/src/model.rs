//! Compares the table with a naive model of the rules on random histories. A second table is snapshotted and restored
//! in between and must behave the same.

mod declared;

use std::collections::BTreeMap;

use fastrand::Rng;
use prost::Message as _;
use quartet_client::queue::dead_letter_queue;

use super::answer::Kind as Reply;
use super::declared::Declaration;
use super::tests::{Bench, text};
use super::*;

const QUEUES: [&str; 3] = ["q", "r", "q.dlq"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Ready,
    Delayed(u64),
    InFlight(u64),
}

#[derive(Clone, Debug)]
struct ModelMessage {
    queue: String,
    id: u64,
    group: Option<String>,
    added: u64,
    attempts: u32,
    receipt: u64,
    deliveries_max: u32,
    state: State,
}

/// Flat lists with linear search.
#[derive(Default)]
struct Model {
    now: u64,
    ids: u64,
    receipts: u64,
    messages: Vec<ModelMessage>,
    waits: Vec<(u64, u64, Consume)>,
    deduplication_ids: Vec<(String, String, u64, u64)>,
    declared: BTreeMap<String, Declaration>,
    answers: Vec<(u64, Reply)>,
}

const DELIVERIES_MAX: u32 = 3;
const TIMEOUT_MS: u64 = 1000;

impl Model {
    fn next_ready(&self, queue: &str) -> Option<usize> {
        let is_first = |message: &ModelMessage| {
            let others = |other: &&ModelMessage| other.queue == queue && other.group == message.group;
            message.group.is_none()
                || !self
                    .messages
                    .iter()
                    .filter(others)
                    .any(|other| other.id < message.id || matches!(other.state, State::InFlight(_)))
        };
        let candidates = self.messages.iter().enumerate();
        candidates
            .filter(|(_, message)| {
                message.queue == queue && message.state == State::Ready && is_first(message)
            })
            .min_by_key(|(_, message)| message.id)
            .map(|(at, _)| at)
    }

    fn lease(&mut self, asked: &Consume) -> Reply {
        let (mut leases, mut follower) = (Vec::new(), None);
        while leases.len() < asked.max as usize
            && let Some(at) = follower.or_else(|| self.next_ready(&asked.queue))
        {
            self.receipts += 1;
            let message = &mut self.messages[at];
            message.attempts += 1;
            message.deliveries_max = asked.deliveries_max;
            message.receipt = self.receipts;
            message.state = State::InFlight(self.now + TIMEOUT_MS);
            leases.push(Lease { id: message.id, receipt: self.receipts, attempt: message.attempts });
            follower = self.follower(at);
        }
        Reply::Leased(Leased { queue: asked.queue.clone(), leases })
    }

    fn serve(&mut self, is_due: impl Fn(&str) -> bool) {
        while let Some(at) = self
            .waits
            .iter()
            .position(|(_, _, asked)| is_due(&asked.queue) && self.next_ready(&asked.queue).is_some())
        {
            let (ticket, _, asked) = self.waits.remove(at);
            let leased = self.lease(&asked);
            self.answers.push((ticket, leased));
        }
    }

    /// Ends the delivery or delay of a message.
    fn free(&mut self, id: u64, state: State) {
        let message = self.messages.iter_mut().find(|message| message.id == id).unwrap();
        let was_delivered = matches!(message.state, State::InFlight(_));
        message.state = state;
        let dead_letters = dead_letter_queue(&message.queue);
        let max =
            self.declared.get(&message.queue).map_or(message.deliveries_max, |it| it.settings.deliveries_max);
        if let Some(queue) = dead_letters.filter(|_| was_delivered && max > 0 && message.attempts >= max) {
            message.queue.clone_from(&queue);
            (message.attempts, message.receipt, message.state) = (0, 0, State::Ready);
            self.serve(|name| name == queue);
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.deduplication_ids.retain(|(.., until)| *until > self.now);
        loop {
            let message = self.messages.iter().filter_map(|message| match message.state {
                State::Ready => None,
                State::Delayed(until) | State::InFlight(until) => Some((until, 0, message.id)),
            });
            let wait = self.waits.iter().map(|(ticket, until, _)| (*until, 1, *ticket));
            let expired =
                self.messages.iter().filter_map(|message| Some((self.expiry(message)?, -1, message.id)));
            let Some((time, kind, id)) = message.chain(wait).chain(expired).min() else { return };
            if time > self.now {
                return;
            }
            if kind == -1 {
                self.expire(id);
            } else if kind == 0 {
                self.free(id, State::Ready);
                self.serve(|_| true);
            } else {
                let at = self.waits.iter().position(|(ticket, ..)| *ticket == id).unwrap();
                let (_, _, asked) = self.waits.remove(at);
                self.answers.push((id, Reply::Leased(Leased { queue: asked.queue, leases: Vec::new() })));
            }
        }
    }

    fn apply(&mut self, ticket: u64, command: command::Kind) {
        match command {
            command::Kind::Publish(publish) => {
                let mut ids = Vec::new();
                for message in publish.messages {
                    let existing = self.deduplication_ids.iter().find(|(queue, name, ..)| {
                        *queue == publish.queue && Some(name) == message.deduplication_id.as_ref()
                    });
                    if let Some((_, _, id, _)) = existing {
                        ids.push(*id);
                        continue;
                    }
                    self.ids += 1;
                    ids.push(self.ids);
                    if let Some(name) = message.deduplication_id {
                        let until = self.now + DEDUPLICATION_MS;
                        self.deduplication_ids.push((publish.queue.clone(), name, self.ids, until));
                    }
                    let delay = message.delay_ms;
                    self.messages.push(ModelMessage {
                        queue: publish.queue.clone(),
                        id: self.ids,
                        group: message.group,
                        added: self.now,
                        attempts: 0,
                        deliveries_max: 0,
                        receipt: 0,
                        state: if delay == 0 { State::Ready } else { State::Delayed(self.now + delay) },
                    });
                }
                self.answers.push((ticket, Reply::Published(Published { ids })));
            }
            command::Kind::Consume(asked) => {
                if self.next_ready(&asked.queue).is_some() || asked.wait_ms == 0 {
                    let leased = self.lease(&asked);
                    self.answers.push((ticket, leased));
                } else {
                    self.waits.push((ticket, self.now + asked.wait_ms, asked));
                }
            }
            command::Kind::Ack(Ack { queue, deliveries }) => self.settle(ticket, &queue, &deliveries, None),
            command::Kind::Nack(Nack { queue, deliveries, delay_ms }) => {
                let state = if delay_ms == 0 { State::Ready } else { State::Delayed(self.now + delay_ms) };
                self.settle(ticket, &queue, &deliveries, Some(state));
            }
            command::Kind::Extend(Extend { queue, deliveries, visibility_timeout_ms }) => {
                let state = State::InFlight(self.now + visibility_timeout_ms);
                self.settle(ticket, &queue, &deliveries, Some(state));
            }
            command::Kind::Delete(queue) => {
                let before = self.messages.len();
                self.messages.retain(|message| message.queue != queue);
                self.deduplication_ids.retain(|(of, ..)| *of != queue);
                let messages = (before - self.messages.len()) as u64;
                self.answers.push((ticket, Reply::Deleted(messages)));
            }
            command::Kind::CancelWait(_) => unreachable!("not drawn"),
        }
        self.serve(|_| true);
    }

    fn settle(&mut self, ticket: u64, queue: &str, deliveries: &[Delivery], new_state: Option<State>) {
        let mut stale = Vec::new();
        let answers = self.answers.len();
        for delivery in deliveries {
            let at = self.messages.iter().position(|message| {
                message.queue == queue
                    && (message.id, message.receipt) == (delivery.id, delivery.receipt)
                    && message.receipt > 0
            });
            match (at, new_state) {
                (None, _) => stale.push(delivery.id),
                (Some(at), None) => {
                    self.messages.remove(at);
                }
                (Some(at), Some(State::InFlight(until))) => self.extend(at, until),
                (Some(at), Some(new_state)) => {
                    self.messages[at].receipt = 0;
                    self.free(delivery.id, new_state);
                    self.serve(|_| true);
                }
            }
        }
        self.answers.insert(answers, (ticket, Reply::Settled(Settled { stale })));
    }
}

fn draw(random: &mut Rng, leases: &[(String, Delivery)]) -> command::Kind {
    let queue = random.choice(QUEUES).unwrap().to_owned();
    let wait_ms = if random.u64(..2) == 0 { 0 } else { random.u64(..1500) };
    match random.u64(..12) {
        0..=3 => {
            let message = |random: &mut Rng| NewMessage {
                delay_ms: if random.u64(..4) == 0 { random.u64(..900) } else { 0 },
                deduplication_id: (random.u64(..3) == 0).then(|| random.u64(..20).to_string()),
                group: (random.u64(..2) == 0).then(|| random.u64(..3).to_string()),
                ..text("body")
            };
            let messages = (0..=random.u64(..3)).map(|_| message(random)).collect();
            command::Kind::Publish(Publish { queue, messages, published_at_ms: 0, bytes_max: u64::MAX })
        }
        4..=6 => command::Kind::Consume(Consume {
            queue,
            max: 1 + random.u32(..3),
            wait_ms,
            visibility_timeout_ms: TIMEOUT_MS,
            deliveries_max: DELIVERIES_MAX,
            request: Vec::new(),
        }),
        7..=10 if !leases.is_empty() => {
            // Mostly recent receipts, because older ones are stale.
            let recent = &leases[leases.len().saturating_sub(6)..];
            let (queue, first) = random.choice(recent).unwrap().clone();
            let others = recent.iter().filter(|(of, _)| *of == queue).map(|(_, delivery)| *delivery);
            let deliveries: Vec<_> =
                if random.u64(..2) == 0 { vec![first] } else { others.chain([first]).collect() };
            match random.u64(..5) {
                0 => command::Kind::Extend(Extend { queue, deliveries, visibility_timeout_ms: 700 }),
                1 | 2 => command::Kind::Nack(Nack { queue, deliveries, delay_ms: random.u64(..2) * 300 }),
                _ => command::Kind::Ack(Ack { queue, deliveries }),
            }
        }
        _ if random.u64(..30) == 0 => command::Kind::Delete(queue),
        _ => command::Kind::Consume(Consume {
            queue,
            max: 1,
            wait_ms,
            visibility_timeout_ms: TIMEOUT_MS,
            deliveries_max: DELIVERIES_MAX,
            request: Vec::new(),
        }),
    }
}

#[test]
fn random_histories_match_the_model_and_survive_snapshots() {
    for seed in 0..400 {
        let mut random = Rng::with_seed(seed);
        let (mut model, mut bench, mut restored) = (Model::default(), Bench::new(), Bench::new());
        let mut leases = Vec::new();
        let apart_from = random.usize(..300);
        for step in 0..150 {
            if step == apart_from {
                bench.table.keep_bodies_apart();
                restored.table.keep_bodies_apart();
            }
            let ms = if random.u64(..200) == 0 { DEDUPLICATION_MS } else { random.u64(..400) };
            model.pass(ms);
            let passed = bench.pass(ms);
            assert_eq!(passed, std::mem::take(&mut model.answers), "seed {seed} step {step}: {ms} ms pass");
            assert_eq!(passed, restored.pass(ms));

            let command = draw(&mut random, &leases);
            // Half of the histories have no declared queues.
            let declared = (seed % 2 == 1).then(|| model.draw_declared(&mut random, &command)).flatten();
            let run = |bench: &mut Bench| match declared.clone() {
                Some(declared) => {
                    bench.step(|table, at, answers| table.apply_declared(at, declared.into(), answers))
                }
                None => bench.run(command.clone()),
            };
            let (ticket, answers) = run(&mut bench);
            match declared.clone() {
                Some(declared) => model.apply_declared(ticket, declared),
                None => model.apply(ticket, command.clone()),
            }
            assert_eq!(
                answers,
                std::mem::take(&mut model.answers),
                "seed {seed} step {step}: {command:?} {declared:?}"
            );
            assert_eq!((ticket, answers.clone()), run(&mut restored));
            assert_eq!([bench.table.redriving(), restored.table.redriving()], [model.redriving(); 2]);
            for (_, answer) in passed.into_iter().chain(answers) {
                if let Reply::Leased(Leased { queue, leases: new }) = answer {
                    let delivery = |lease: Lease| Delivery { id: lease.id, receipt: lease.receipt };
                    leases.extend(new.into_iter().map(|lease| (queue.clone(), delivery(lease))));
                }
            }
            if random.u64(..10) == 0 {
                let snapshot = restored.table.snapshot().encode_to_vec();
                assert_eq!(snapshot, bench.table.snapshot().encode_to_vec());
                let snapshot = Snapshot::decode(snapshot.as_slice()).unwrap();
                restored.table = Table::restored(snapshot);
                assert_eq!(restored.table.bytes(), bench.table.bytes());
                let size = |table: &Table| table.size().backlog_bytes - table.ledger.bodies.overhead_bytes();
                assert_eq!(size(&restored.table), size(&bench.table));
            }
        }
    }
}
