//! All queues of a partition, and how commands change them.

use std::collections::{BTreeMap, BTreeSet};

use quartet_raft::{Index, LogTime};
use quartet_replica::{At, EarlyEnds};

use super::ledger::{Due, Ledger, Name};
use super::message::{
    CancelWait, Command, Consume, Delivery, Lease, Leased, NewMessage, Publish, Published, Settled, answer,
    command,
};
use super::queue::{Deduplication, Queue, State, Stored, Wait};
use super::{DEDUPLICATION_MS, MESSAGE_OVERHEAD_BYTES};

// Limits of a partition. They are part of the replicated rules: never let them differ between members. The size limit
// is part of each command.

/// Length of the name of a queue, a group or a deduplication ID.
const NAME_BYTES_MAX: usize = 512;
/// Queues with messages or waiting consumers.
const QUEUES_MAX: usize = 16_384;
/// Waiting consumers.
const WAITS_MAX: usize = 65_536;
const REQUEST_BYTES_MAX: usize = 64;

/// The answers that a step produced, in order. Each goes to the command with that log index (its ticket).
pub type Answers = Vec<(Index, answer::Kind)>;

#[derive(Debug, Default)]
pub struct Table {
    pub(crate) ledger: Ledger,
    /// Only queues with a declaration, messages, waiting consumers or deduplication IDs.
    pub(crate) queues: BTreeMap<Name, Queue>,
    pub(crate) early: EarlyEnds,
    /// Snapshots have no bodies.
    pub(crate) are_bodies_apart: bool,
}

impl Table {
    /// Makes messages ready and ends waits that are due by `now`, in order of their deadlines.
    pub fn advance(&mut self, now: LogTime, answers: &mut Answers) {
        self.ledger.now = self.ledger.now.max(now);
        self.expire_deduplication_ids();
        // Terminates: a new delivery is due later than now, because a visibility timeout has at least one millisecond.
        while let Some((due, name)) = self.ledger.pop_due() {
            match due {
                Due::Retention { .. } => self.expire_messages(&name, answers),
                Due::Message { id } => self.end_delivery(id, &name, State::Ready, answers),
                Due::Wait { ticket } => {
                    if self.end_wait(&name, ticket) {
                        answers.push((ticket, leased(&name, Vec::new())));
                    }
                }
            }
        }
    }

    pub fn apply(&mut self, at: At, command: Command, answers: &mut Answers) {
        let ticket = at.index;
        match command.kind {
            Some(command::Kind::Publish(publish)) => self.publish(ticket, publish, answers),
            Some(command::Kind::Consume(consume)) => self.consume(ticket, consume, answers),
            Some(command::Kind::Ack(ack)) => self.settle(ticket, &ack.queue, &ack.deliveries, None, answers),
            Some(command::Kind::Nack(nack)) => {
                let free = Some(self.ready_after(nack.delay_ms));
                self.settle(ticket, &nack.queue, &nack.deliveries, free, answers);
            }
            Some(command::Kind::Extend(extend)) => {
                let until = self.ledger.after(extend.visibility_timeout_ms.max(1));
                let extended = Some(State::InFlight { until, deliveries_max: 0 });
                self.settle(ticket, &extend.queue, &extend.deliveries, extended, answers);
            }
            Some(command::Kind::Delete(queue)) => self.delete(ticket, &queue, answers),
            Some(command::Kind::CancelWait(cancel)) => self.cancel_wait(ticket, &cancel, answers),
            None => answers.push((ticket, invalid("this version does not know the queue command"))),
        }
    }

    /// The clients have disconnected. Cancels their waits.
    pub fn abandon(&mut self, tickets: &[Index], answers: &mut Answers) {
        for ticket in tickets {
            if let Some(name) = self.ledger.queue_of_wait(*ticket)
                && self.end_wait(&name, *ticket)
            {
                answers.push((*ticket, answer::Kind::Cancelled(())));
            }
        }
    }

    /// The command that ends the wait with this ticket, if it is a consumer's.
    pub fn cancellation(&self, ticket: Index) -> Option<Command> {
        let name = self.ledger.queue_of_wait(ticket)?;
        let waits = &self.queues.get(&name)?.waits;
        let wait = waits.get(waits.binary_search_by_key(&ticket, |wait| wait.ticket).ok()?)?;
        let cancel = CancelWait { queue: name.to_string(), request: wait.consume.request.clone() };
        Some(command::Kind::CancelWait(cancel).into())
    }

    /// Whether the command may add state. A consumer must get its messages even if the disk is full, but must not wait
    /// then.
    pub fn may_grow(&self, command: &Command) -> bool {
        let is_served = || match &command.kind {
            Some(command::Kind::Consume(consume)) => {
                self.queues.get(consume.queue.as_str()).is_some_and(Queue::has_ready)
            }
            _ => false,
        };
        command.may_grow() && !is_served()
    }

    pub fn deadline(&self) -> Option<LogTime> {
        self.ledger.deadline()
    }

    /// All later message IDs and receipts are above `number`.
    pub fn skip_numbers(&mut self, number: u64) {
        self.ledger.published = self.ledger.published.max(number);
        self.ledger.delivered = self.ledger.delivered.max(number);
    }

    /// Number of queues, including dead-letter queues.
    pub fn count(&self) -> u64 {
        self.queues.len() as u64
    }

    /// Number of messages in flight.
    pub fn in_flight(&self) -> u64 {
        self.ledger.in_flight
    }

    /// Size of all queues, as counted towards the limit of the partition.
    pub fn bytes(&self) -> u64 {
        self.ledger.bytes
    }

    pub(crate) fn publish(&mut self, ticket: Index, publish: Publish, answers: &mut Answers) {
        let Publish { queue: name, messages, published_at_ms, bytes_max } = publish;
        if let Err(why) = check(&name, &messages).and_then(|()| self.check_queue_limit(&name)) {
            return answers.push((ticket, why));
        }
        let known = self.queues.get(name.as_str()).map(|queue| &queue.deduplication_ids);
        let is_new = |message: &&NewMessage| {
            let id = message.deduplication_id.as_deref();
            !id.is_some_and(|id| known.is_some_and(|known| known.contains_key(id)))
        };
        let new_bytes: u64 = messages.iter().filter(is_new).map(cost).sum();
        if new_bytes > 0 && self.ledger.bytes.saturating_add(new_bytes) > bytes_max {
            let message = format!(
                "the queues of this partition are full: {} of {bytes_max} bytes; acknowledge or delete \
                 messages",
                self.ledger.bytes
            );
            return answers.push((ticket, answer::Kind::Full(message)));
        }
        let name: Name = name.into();
        let ids = messages.into_iter().map(|message| self.add(&name, message, published_at_ms)).collect();
        answers.push((ticket, answer::Kind::Published(Published { ids })));
        self.serve(&name, answers);
    }

    /// Returns the ID of the message, or of the earlier message with the same deduplication ID.
    fn add(&mut self, name: &Name, message: NewMessage, published_at_ms: u64) -> u64 {
        let state = self.ready_after(message.delay_ms);
        let queue = self.queues.entry(name.clone()).or_insert_with(|| Queue::new(name.clone()));
        let deduplication_id: Option<Name> = message.deduplication_id.map(Into::into);
        if let Some(known) = deduplication_id.as_ref().and_then(|id| queue.deduplication_ids.get(id)) {
            return known.id;
        }
        self.ledger.published += 1;
        let id = self.ledger.published;
        let stored = Stored {
            body_bytes: message.body.len(),
            attribute_bytes: message.attribute_bytes,
            added_ms: if queue.declaration.is_some() { self.ledger.now.0 } else { 0 },
            binary: message.binary,
            group: message.group.map(Into::into),
            published_at_ms,
            attempts: 0,
            receipt: 0,
            state,
        };
        queue.insert(id, stored, &mut self.ledger);
        self.ledger.bodies.insert(id, message.body);
        if let Some(deduplication_id) = deduplication_id {
            let until = self.ledger.after(DEDUPLICATION_MS);
            self.ledger.bytes += deduplication_cost(&deduplication_id);
            self.ledger.deduplication_ids.push_back((until, name.clone(), deduplication_id.clone()));
            queue.deduplication_ids.insert(deduplication_id, Deduplication { id, until });
        }
        id
    }

    fn ready_after(&self, delay_ms: u64) -> State {
        if delay_ms == 0 { State::Ready } else { State::Delayed { until: self.ledger.after(delay_ms) } }
    }

    fn consume(&mut self, ticket: Index, mut consume: Consume, answers: &mut Answers) {
        consume.visibility_timeout_ms = consume.visibility_timeout_ms.max(1);
        if let Err(why) = check(&consume.queue, &[]) {
            return answers.push((ticket, why));
        }
        if consume.request.len() > REQUEST_BYTES_MAX {
            return answers.push((ticket, invalid("the request's id is too long")));
        }
        if self.early.take(self.ledger.now, &consume.request) {
            return answers.push((ticket, answer::Kind::Cancelled(())));
        }
        let queue = self.queues.get_mut(consume.queue.as_str());
        if let Some(queue) = queue.filter(|queue| queue.has_ready()) {
            let leases = queue.lease(&consume, &mut self.ledger);
            return answers.push((ticket, leased(&consume.queue, leases)));
        }
        if consume.wait_ms == 0 {
            return answers.push((ticket, leased(&consume.queue, Vec::new())));
        }
        if let Err(why) = self.check_queue_limit(&consume.queue) {
            return answers.push((ticket, why));
        }
        if self.ledger.waiting() >= WAITS_MAX {
            let why = "too many consumers are waiting in this partition".into();
            return answers.push((ticket, answer::Kind::Full(why)));
        }
        let name: Name = consume.queue.as_str().into();
        let deadline = self.ledger.after(consume.wait_ms);
        self.ledger.begin_wait(ticket, deadline, &name);
        let queue = self.queues.entry(name.clone()).or_insert_with(|| Queue::new(name));
        queue.waits.push_back(Wait { ticket, deadline, consume });
    }

    /// `next`: the new state of the messages; None deletes them.
    fn settle(
        &mut self,
        ticket: Index,
        name: &str,
        deliveries: &[Delivery],
        next: Option<State>,
        answers: &mut Answers,
    ) {
        let (mut stale, mut freed) = (Vec::new(), Answers::new());
        for delivery in deliveries {
            let id = delivery.id;
            let queue = self.queues.get_mut(name);
            let Some(queue) = queue.filter(|queue| queue.is_current(delivery)) else {
                stale.push(id);
                continue;
            };
            match next {
                None => queue.delete(id, &mut self.ledger),
                Some(State::InFlight { until, .. }) => {
                    let deliveries_max = queue.deliveries_max(id);
                    queue.set_state(id, State::InFlight { until, deliveries_max }, &mut self.ledger);
                }
                Some(free) => {
                    if let Some(message) = queue.messages.get_mut(id) {
                        message.receipt = 0;
                    }
                    self.end_delivery(id, name, free, &mut freed);
                }
            }
        }
        answers.push((ticket, answer::Kind::Settled(Settled { stale })));
        answers.append(&mut freed);
        self.serve(name, answers);
    }

    pub(crate) fn delete(&mut self, ticket: Index, name: &str, answers: &mut Answers) {
        let mut deleted = 0;
        if let Some(queue) = self.queues.get_mut(name) {
            deleted = queue.messages.len() as u64;
            for id in queue.messages.iter().map(|(id, _)| id).collect::<Vec<_>>() {
                queue.delete(id, &mut self.ledger);
            }
            let known = std::mem::take(&mut queue.deduplication_ids);
            self.ledger.bytes -= known.keys().map(|id| deduplication_cost(id)).sum::<u64>();
            self.ledger.deduplication_ids.retain(|(_, queue, _)| **queue != *name);
        }
        answers.push((ticket, answer::Kind::Deleted(deleted)));
        self.serve(name, answers);
    }

    fn cancel_wait(&mut self, ticket: Index, cancel: &CancelWait, answers: &mut Answers) {
        let wait = self
            .queues
            .get_mut(cancel.queue.as_str())
            .and_then(|queue| queue.dequeue(|wait| wait.consume.request == cancel.request, &mut self.ledger));
        answers.push((ticket, answer::Kind::Done(wait.is_some())));
        match wait {
            Some(wait) => answers.push((wait.ticket, answer::Kind::Cancelled(()))),
            None if cancel.request.len() <= REQUEST_BYTES_MAX => {
                self.early.remember(self.ledger.now, &cancel.request);
            }
            None => {}
        }
        self.drop_if_idle(&cancel.queue);
    }

    /// Ends the delivery or delay of a message. Moves it to the dead-letter queue if it has reached its maximum number
    /// of deliveries.
    pub(crate) fn end_delivery(&mut self, id: u64, name: &str, state: State, answers: &mut Answers) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        match queue.dead_letters.clone().filter(|_| queue.is_exhausted(id)) {
            None => queue.set_state(id, state, &mut self.ledger),
            Some(dead_letters) => {
                if let Some(message) = queue.remove(id, &mut self.ledger) {
                    let message = Stored { attempts: 0, receipt: 0, state: State::Ready, ..message };
                    let queue = self.queues.entry(dead_letters.clone());
                    let queue = queue.or_insert_with(|| Queue::new(dead_letters.clone()));
                    queue.insert(id, message, &mut self.ledger);
                    self.serve(&dead_letters, answers);
                }
            }
        }
        self.serve(name, answers);
    }

    /// False if the wait no longer exists.
    fn end_wait(&mut self, name: &str, ticket: Index) -> bool {
        let ended = self
            .queues
            .get_mut(name)
            .and_then(|queue| queue.dequeue(|wait| wait.ticket == ticket, &mut self.ledger));
        self.drop_if_idle(name);
        ended.is_some()
    }

    /// Delivers ready messages to waiting consumers, in order of arrival.
    pub(crate) fn serve(&mut self, name: &str, answers: &mut Answers) {
        if let Some(queue) = self.queues.get_mut(name) {
            while queue.has_ready()
                && let Some(wait) = queue.waits.pop_front()
            {
                self.ledger.end_wait(wait.ticket, wait.deadline);
                let leases = queue.lease(&wait.consume, &mut self.ledger);
                answers.push((wait.ticket, leased(name, leases)));
            }
        }
        self.reindex(name);
        self.drop_if_idle(name);
    }

    fn drop_if_idle(&mut self, name: &str) {
        if self.queues.get(name).is_some_and(Queue::is_idle) {
            self.queues.remove(name);
        }
    }

    fn expire_deduplication_ids(&mut self) {
        let mut changed = BTreeSet::new();
        while let Some((_, name, id)) =
            self.ledger.deduplication_ids.pop_front_if(|(until, ..)| *until <= self.ledger.now)
        {
            self.ledger.bytes -= deduplication_cost(&id);
            if let Some(queue) = self.queues.get_mut(&name) {
                queue.deduplication_ids.remove(&id);
            }
            changed.insert(name);
        }
        for name in changed {
            self.drop_if_idle(&name);
        }
    }

    pub(crate) fn check_queue_limit(&self, queue: &str) -> Result<(), answer::Kind> {
        if self.queues.len() < QUEUES_MAX || self.queues.contains_key(queue) {
            return Ok(());
        }
        Err(answer::Kind::Full("the partition has too many queues".into()))
    }
}

pub(crate) fn check(queue: &str, messages: &[NewMessage]) -> Result<(), answer::Kind> {
    let fits = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len());
    if !fits(queue) {
        return Err(invalid(&format!("queue must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    let names = |message: &NewMessage| {
        [&message.group, &message.deduplication_id].into_iter().flatten().all(|name| fits(name))
    };
    if !messages.iter().all(names) {
        return Err(invalid(&format!("group and dedup_id must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn cost(message: &NewMessage) -> u64 {
    let group = message.group.as_ref().map_or(0, String::len);
    let known = message.deduplication_id.as_deref().map_or(0, deduplication_cost);
    MESSAGE_OVERHEAD_BYTES + (message.body.len() + group) as u64 + known
}

/// Size of a deduplication ID while it is stored.
pub(crate) fn deduplication_cost(id: &str) -> u64 {
    MESSAGE_OVERHEAD_BYTES + id.len() as u64
}

fn leased(queue: &str, leases: Vec<Lease>) -> answer::Kind {
    answer::Kind::Leased(Leased { queue: queue.into(), leases })
}

/// This answer is final, so its text is part of the replicated state: members of versions with different texts would
/// diverge.
pub(crate) fn invalid(message: &str) -> answer::Kind {
    answer::Kind::Invalid(message.into())
}
