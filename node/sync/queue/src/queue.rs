//! One queue: its messages, their order of delivery, and the waiting consumers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quartet_client::queue::dead_letter_queue;
use quartet_raft::{Index, LogTime};
use quartet_replica::blobs::Blobs;

use super::declared::Declaration;
use super::ledger::{Due, Ledger, Name};
use super::message::{Consume, Delivery, Lease, Message, Place, Status};
use super::messages::Messages;
use super::{DELIVERY_BYTES_MAX, MESSAGE_OVERHEAD_BYTES};

#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) name: Name,
    /// The dead-letter queue; None if this is one itself.
    pub(crate) dead_letters: Option<Name>,
    pub(crate) declaration: Option<Declaration>,
    /// The end of a retention that is among the deadlines, and its message.
    pub(crate) expiry: Option<(LogTime, u64)>,
    pub(crate) messages: Messages,
    /// Messages that can be delivered now; at most one of each group.
    ready: BTreeSet<u64>,
    groups: BTreeMap<Name, Group>,
    pub(crate) waits: VecDeque<Wait>,
    /// Deduplication IDs of recently published messages.
    pub(crate) deduplication_ids: BTreeMap<Name, Deduplication>,
    bytes: u64,
    in_flight: u64,
    delayed: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Stored {
    /// The size of the body, including the attributes.
    pub(crate) body_bytes: usize,
    pub(crate) attribute_bytes: u32,
    /// Replicated time at which it was added to a declared queue; otherwise 0.
    pub(crate) added_ms: u64,
    pub(crate) binary: bool,
    pub(crate) group: Option<Name>,
    pub(crate) published_at_ms: u64,
    pub(crate) attempts: u32,
    /// Receipt of the latest delivery while it can settle the message; otherwise 0.
    pub(crate) receipt: u64,
    pub(crate) state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Ready,
    Delayed { until: LogTime },
    InFlight { until: LogTime, deliveries_max: u32 },
}

#[derive(Debug, Default)]
struct Group {
    ids: BTreeSet<u64>,
    in_flight: u64,
    /// The message of the group that is in `Queue::ready`.
    ready: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Deduplication {
    pub(crate) id: u64,
    pub(crate) until: LogTime,
}

#[derive(Debug)]
pub(crate) struct Wait {
    pub(crate) ticket: Index,
    pub(crate) deadline: LogTime,
    pub(crate) consume: Consume,
}

impl Stored {
    pub(crate) fn cost(&self) -> u64 {
        let group = self.group.as_ref().map_or(0, |group| group.len());
        MESSAGE_OVERHEAD_BYTES + (self.body_bytes + group) as u64
    }
}

impl Queue {
    pub(crate) fn new(name: Name) -> Self {
        Self {
            dead_letters: dead_letter_queue(&name).map(Into::into),
            name,
            declaration: None,
            expiry: None,
            messages: Messages::default(),
            ready: BTreeSet::new(),
            groups: BTreeMap::new(),
            waits: VecDeque::new(),
            deduplication_ids: BTreeMap::new(),
            bytes: 0,
            in_flight: 0,
            delayed: 0,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.declaration.is_none()
            && self.messages.is_empty()
            && self.waits.is_empty()
            && self.deduplication_ids.is_empty()
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn insert(&mut self, id: u64, message: Stored, ledger: &mut Ledger) {
        self.bytes += message.cost();
        ledger.bytes += message.cost();
        ledger.messages += 1;
        let (group, state) = (message.group.clone(), message.state);
        if let Some(group) = &group {
            ledger.groups += u64::from(!self.groups.contains_key(group));
            self.groups.entry(group.clone()).or_default().ids.insert(id);
        }
        self.messages.insert(id, message);
        self.index(id, group.as_ref(), state, ledger);
    }

    pub(crate) fn delete(&mut self, id: u64, ledger: &mut Ledger) {
        if self.remove(id, ledger).is_some() {
            ledger.bodies.remove(id);
        }
    }

    /// Keeps the body, for another queue.
    pub(crate) fn remove(&mut self, id: u64, ledger: &mut Ledger) -> Option<Stored> {
        let message = self.messages.remove(id)?;
        self.bytes -= message.cost();
        ledger.bytes -= message.cost();
        ledger.messages -= 1;
        if let Some(group) = message.group.as_ref().and_then(|group| self.groups.get_mut(group)) {
            group.ids.remove(&id);
            ledger.groups -= u64::from(group.ids.is_empty());
        }
        self.unindex(id, message.group.as_ref(), message.state, ledger);
        Some(message)
    }

    pub(crate) fn set_state(&mut self, id: u64, state: State, ledger: &mut Ledger) {
        let Some(message) = self.messages.get_mut(id) else { return };
        let before = std::mem::replace(&mut message.state, state);
        let group = message.group.clone();
        self.unindex(id, group.as_ref(), before, ledger);
        self.index(id, group.as_ref(), state, ledger);
    }

    fn index(&mut self, id: u64, group: Option<&Name>, state: State, ledger: &mut Ledger) {
        match state {
            State::Ready if group.is_none() => {
                self.ready.insert(id);
            }
            State::Ready => {}
            State::Delayed { until } => {
                self.delayed += 1;
                ledger.schedule(until, Due::Message { id }, &self.name);
            }
            State::InFlight { until, .. } => {
                self.in_flight += 1;
                ledger.in_flight += 1;
                ledger.schedule(until, Due::Message { id }, &self.name);
            }
        }
        self.update_group(id, group, i64::from(matches!(state, State::InFlight { .. })));
    }

    fn unindex(&mut self, id: u64, group: Option<&Name>, state: State, ledger: &mut Ledger) {
        match state {
            State::Ready if group.is_none() => {
                self.ready.remove(&id);
            }
            State::Ready => {}
            State::Delayed { until } => {
                self.delayed -= 1;
                ledger.unschedule(until, Due::Message { id });
            }
            State::InFlight { until, .. } => {
                self.in_flight -= 1;
                ledger.in_flight -= 1;
                ledger.unschedule(until, Due::Message { id });
            }
        }
        self.update_group(id, group, -i64::from(matches!(state, State::InFlight { .. })));
    }

    /// Makes the oldest message of the group deliverable, if it is ready and no message of the group is in flight.
    fn update_group(&mut self, changed: u64, name: Option<&Name>, in_flight: i64) {
        let Some((name, group)) = name.and_then(|name| Some((name, self.groups.get_mut(name)?))) else {
            return;
        };
        // Saves the search in an encoded page.
        if in_flight == 0 && group.ids.first().is_some_and(|first| *first < changed) {
            return;
        }
        group.in_flight = group.in_flight.saturating_add_signed(in_flight);
        let is_ready = |id: &u64| self.messages.get(*id).is_some_and(|message| message.state == State::Ready);
        let next = group.ids.first().copied().filter(|id| group.in_flight == 0 && is_ready(id));
        if next != group.ready {
            if let Some(before) = std::mem::replace(&mut group.ready, next) {
                self.ready.remove(&before);
            }
            self.ready.extend(next);
        }
        if group.ids.is_empty() {
            self.groups.remove(name);
        }
    }

    /// Delivers the oldest ready messages.
    pub(crate) fn lease(&mut self, consume: &Consume, ledger: &mut Ledger) -> Vec<Lease> {
        let until = ledger.after(consume.visibility_timeout_ms);
        let state = State::InFlight { until, deliveries_max: consume.deliveries_max };
        let (mut leases, mut bytes, mut follower) = (Vec::new(), 0, None);
        while leases.len() < consume.max.max(1) as usize
            && let Some(id) = follower.or_else(|| self.ready.first().copied())
            && let Some(message) = self.messages.get_mut(id)
        {
            bytes += message.body_bytes;
            if bytes > DELIVERY_BYTES_MAX && !leases.is_empty() {
                break;
            }
            message.attempts = message.attempts.saturating_add(1);
            ledger.delivered += 1;
            message.receipt = ledger.delivered;
            leases.push(Lease { id, receipt: message.receipt, attempt: message.attempts });
            self.set_state(id, state, ledger);
            follower = self.follower(id);
        }
        leases
    }

    /// In a declared queue: the next message of the same group, if it is ready.
    fn follower(&self, id: u64) -> Option<u64> {
        self.declaration.as_ref()?;
        let group = self.groups.get(self.messages.get(id)?.group.as_ref()?)?;
        let next = *group.ids.range(id + 1..).next()?;
        (self.messages.get(next)?.state == State::Ready).then_some(next)
    }

    pub(crate) fn is_in_flight(&self, id: u64) -> bool {
        self.messages.get(id).is_some_and(|message| matches!(message.state, State::InFlight { .. }))
    }

    /// Whether the message has reached its maximum number of deliveries.
    pub(crate) fn is_exhausted(&self, id: u64) -> bool {
        let max = self.deliveries_max(id);
        let attempts = self.messages.get(id).map_or(0, |message| message.attempts);
        self.dead_letters.is_some() && max > 0 && attempts >= max
    }

    /// The limit of a message in flight. 0 if there is none, or if the message is not in flight.
    pub(crate) fn deliveries_max(&self, id: u64) -> u32 {
        match self.messages.get(id).map(|message| message.state) {
            Some(State::InFlight { deliveries_max, .. }) => {
                self.declaration.as_ref().map_or(deliveries_max, |it| it.settings.deliveries_max)
            }
            _ => 0,
        }
    }

    /// Whether this is the latest delivery of an unsettled message.
    pub(crate) fn is_current(&self, delivery: &Delivery) -> bool {
        let message = self.messages.get(delivery.id);
        message.is_some_and(|message| message.receipt != 0 && message.receipt == delivery.receipt)
    }

    /// The message for its consumer; None if it is no longer in flight to this consumer.
    pub(crate) fn message(&self, lease: &Lease, bodies: &Blobs) -> Option<Message> {
        let stored = self.messages.get(lease.id)?;
        let holds = stored.receipt == lease.receipt && matches!(stored.state, State::InFlight { .. });
        holds.then(|| Message {
            receipt: lease.receipt,
            attempt: lease.attempt,
            ..stored.to_message(lease.id, bodies)
        })
    }

    pub(crate) fn peek(&self, max: usize, bodies: &Blobs) -> Vec<Message> {
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for (id, stored) in self.messages.iter().take(max) {
            bytes += stored.body_bytes;
            if bytes > DELIVERY_BYTES_MAX && !messages.is_empty() {
                break;
            }
            messages.push(stored.to_message(id, bodies));
        }
        messages
    }

    /// Removes the first matching wait.
    pub(crate) fn dequeue(&mut self, matches: impl Fn(&Wait) -> bool, ledger: &mut Ledger) -> Option<Wait> {
        let at = self.waits.iter().position(matches)?;
        let wait = self.waits.remove(at)?;
        ledger.end_wait(wait.ticket, wait.deadline);
        Some(wait)
    }

    pub(crate) fn status(&self) -> Status {
        Status {
            queue: self.name.to_string(),
            ready: self.messages.len() as u64 - self.in_flight - self.delayed,
            in_flight: self.in_flight,
            delayed: self.delayed,
            dead_lettered: 0,
            bytes: self.bytes,
            waiting: self.waits.len() as u64,
            oldest_published_at_ms: self.messages.iter().next().map(|(_, oldest)| oldest.published_at_ms),
        }
    }
}

impl Stored {
    /// For a body on disk, only the length of the attributes is right: see [`crate::Table::attach`].
    fn to_message(&self, id: u64, bodies: &Blobs) -> Message {
        let place = match self.state {
            State::Ready => Place::Ready,
            State::Delayed { .. } => Place::Delayed,
            State::InFlight { .. } => Place::InFlight,
        };
        let attribute_bytes = self.body_bytes.min(self.attribute_bytes as usize);
        let whole = bodies.in_memory(id).cloned().unwrap_or_else(|| vec![0; attribute_bytes].into());
        let (body, attributes) = split_body(whole, attribute_bytes);
        Message {
            id,
            receipt: 0,
            body,
            attributes,
            binary: self.binary,
            attempt: self.attempts,
            published_at_ms: self.published_at_ms,
            group: self.group.as_ref().map(ToString::to_string),
            place: place.into(),
        }
    }
}

/// The body proper, and the attributes.
pub(crate) fn split_body(mut whole: Bytes, attribute_bytes: usize) -> (Bytes, Bytes) {
    let attributes = whole.split_off(whole.len().saturating_sub(attribute_bytes));
    (whole, attributes)
}
