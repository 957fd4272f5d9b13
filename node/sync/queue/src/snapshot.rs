//! The table as protobuf, for snapshots. Equal states have equal encodings. The indexes are not stored but rebuilt.
//!
//! Until the bodies are kept apart, each message has its body, which is shared with the state until it is encoded.
//! From then on, queues have pages of messages without bodies.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{DecodeError, Message as _};
use quartet_raft::{Index, LogTime};
use quartet_replica::EarlyEnds;
use quartet_replica::blobs::Blobs;

use super::declared::Declaration;
use super::ledger::{Ledger, Name};
use super::message::Consume;
use super::queue::{Deduplication, Queue, State, Stored, Wait};
use super::table::{Table, deduplication_cost};

#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(uint64, tag = "1")]
    now_ms: u64,
    #[prost(uint64, tag = "2")]
    published: u64,
    #[prost(uint64, tag = "3")]
    delivered: u64,
    #[prost(message, repeated, tag = "4")]
    queues: Vec<QueueState>,
    #[prost(message, repeated, tag = "5")]
    early_ends: Vec<EarlyEndState>,
    #[prost(bool, tag = "20")]
    are_bodies_apart: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EarlyEndState {
    #[prost(uint64, tag = "1")]
    until_ms: u64,
    #[prost(bytes = "vec", tag = "2")]
    request: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct QueueState {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<MessageState>,
    #[prost(message, repeated, tag = "3")]
    known: Vec<KnownState>,
    #[prost(message, repeated, tag = "4")]
    waits: Vec<WaitState>,
    #[prost(message, optional, tag = "20")]
    declaration: Option<Declaration>,
    /// Each has messages, each after its length.
    #[prost(bytes = "bytes", repeated, tag = "21")]
    pages: Vec<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MessageState {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    body: Bytes,
    #[prost(bool, tag = "3")]
    binary: bool,
    #[prost(string, optional, tag = "4")]
    group: Option<String>,
    #[prost(uint64, tag = "5")]
    published_at_ms: u64,
    #[prost(uint32, tag = "6")]
    attempts: u32,
    #[prost(uint64, tag = "7")]
    receipt: u64,
    /// The message is ready if neither this nor the next field is set.
    #[prost(uint64, optional, tag = "8")]
    delayed_until_ms: Option<u64>,
    #[prost(uint64, optional, tag = "9")]
    in_flight_until_ms: Option<u64>,
    #[prost(uint32, tag = "10")]
    deliveries_max: u32,
    #[prost(uint32, tag = "20")]
    attribute_bytes: u32,
    #[prost(uint64, tag = "21")]
    added_ms: u64,
    /// In a page, instead of the body.
    #[prost(uint64, tag = "22")]
    body_bytes: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KnownState {
    #[prost(string, tag = "1")]
    deduplication_id: String,
    #[prost(uint64, tag = "2")]
    id: u64,
    #[prost(uint64, tag = "3")]
    until_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WaitState {
    #[prost(uint64, tag = "1")]
    ticket: u64,
    #[prost(uint64, tag = "2")]
    deadline_ms: u64,
    #[prost(message, required, tag = "3")]
    asked: Consume,
}

impl Snapshot {
    /// Decoding a snapshot does not look into its pages.
    pub fn check(&self) -> Result<(), DecodeError> {
        let mut pages = self.queues.iter().flat_map(|queue| &queue.pages);
        pages.try_for_each(|page| states(page).try_for_each(|state| state.map(drop)))
    }
}

impl Table {
    /// Leaves the bodies out of snapshots, for good. Call it only when all members can read such snapshots.
    pub fn keep_bodies_apart(&mut self) {
        self.are_bodies_apart = true;
    }

    /// The bodies that snapshots leave out.
    pub fn blobs(&self) -> Option<&Blobs> {
        self.are_bodies_apart.then_some(&self.ledger.bodies)
    }

    pub fn blobs_mut(&mut self) -> Option<&mut Blobs> {
        self.are_bodies_apart.then_some(&mut self.ledger.bodies)
    }

    pub fn snapshot(&self) -> Snapshot {
        let bodies = (!self.are_bodies_apart).then_some(&self.ledger.bodies);
        Snapshot {
            are_bodies_apart: self.are_bodies_apart,
            now_ms: self.ledger.now.0,
            published: self.ledger.published,
            delivered: self.ledger.delivered,
            queues: self.queues.values().map(|queue| queue_state(queue, bodies)).collect(),
            early_ends: self
                .early
                .iter()
                .map(|(until, request)| EarlyEndState { until_ms: until.0, request: request.clone() })
                .collect(),
        }
    }

    /// Rebuilds the table from a [checked](Snapshot::check) snapshot, which is empty if it is from a version without queues.
    pub fn restored(snapshot: Snapshot) -> Self {
        let mut ledger = Ledger::default();
        ledger.now = LogTime(snapshot.now_ms);
        ledger.published = snapshot.published;
        ledger.delivered = snapshot.delivered;
        let mut queues = BTreeMap::new();
        for state in snapshot.queues {
            let queue = restored_queue(state, &mut ledger);
            queues.insert(queue.name.clone(), queue);
        }
        ledger.deduplication_ids.make_contiguous().sort();
        let mut early = EarlyEnds::default();
        for EarlyEndState { until_ms, request } in snapshot.early_ends {
            early.insert(LogTime(until_ms), request);
        }
        let names: Vec<Name> = queues.keys().cloned().collect();
        let mut table = Self { ledger, queues, early, are_bodies_apart: snapshot.are_bodies_apart };
        for name in names {
            table.reindex(&name);
        }
        table
    }
}

/// `bodies`: None if they are kept apart.
fn queue_state(queue: &Queue, bodies: Option<&Blobs>) -> QueueState {
    let with_bodies = |bodies: &Blobs| {
        let with_body = |(id, message)| MessageState {
            body: bodies.in_memory(id).cloned().unwrap_or_default(),
            body_bytes: 0,
            ..message_state(id, &message)
        };
        queue.messages.iter().map(with_body).collect()
    };
    let known_state = |(deduplication_id, known): (&Name, &Deduplication)| KnownState {
        deduplication_id: deduplication_id.to_string(),
        id: known.id,
        until_ms: known.until.0,
    };
    let wait_state = |wait: &Wait| WaitState {
        ticket: wait.ticket.0,
        deadline_ms: wait.deadline.0,
        asked: wait.consume.clone(),
    };
    QueueState {
        name: queue.name.to_string(),
        messages: bodies.map_or_default(with_bodies),
        pages: if bodies.is_none() { queue.messages.encoded_pages() } else { Vec::new() },
        known: queue.deduplication_ids.iter().map(known_state).collect(),
        waits: queue.waits.iter().map(wait_state).collect(),
        declaration: queue.declaration.clone(),
    }
}

pub(crate) fn encode_page<'a>(messages: impl Iterator<Item = &'a (u64, Stored)>) -> Bytes {
    let mut page = Vec::new();
    for (id, message) in messages {
        // A vector always has room.
        let _ = message_state(*id, message).encode_length_delimited(&mut page);
    }
    page.into_boxed_slice().into()
}

/// The page is this member's own, or it was checked.
pub(crate) fn decode_page(page: &[u8]) -> impl Iterator<Item = (u64, Stored)> {
    states(page).map_while(Result::ok).map(restored_message)
}

fn states(mut page: &[u8]) -> impl Iterator<Item = Result<MessageState, DecodeError>> {
    std::iter::from_fn(move || (!page.is_empty()).then(|| MessageState::decode_length_delimited(&mut page)))
}

fn message_state(id: u64, message: &Stored) -> MessageState {
    let (delayed_until_ms, in_flight_until_ms, deliveries_max) = match message.state {
        State::Ready => (None, None, 0),
        State::Delayed { until } => (Some(until.0), None, 0),
        State::InFlight { until, deliveries_max } => (None, Some(until.0), deliveries_max),
    };
    MessageState {
        id,
        body: Bytes::new(),
        body_bytes: message.body_bytes as u64,
        attribute_bytes: message.attribute_bytes,
        added_ms: message.added_ms,
        binary: message.binary,
        group: message.group.as_ref().map(ToString::to_string),
        published_at_ms: message.published_at_ms,
        attempts: message.attempts,
        receipt: message.receipt,
        delayed_until_ms,
        in_flight_until_ms,
        deliveries_max,
    }
}

fn restored_queue(state: QueueState, ledger: &mut Ledger) -> Queue {
    let name: Name = state.name.into();
    let mut queue = Queue::new(name.clone());
    ledger.declared_bytes += state.declaration.as_ref().map_or(0, Declaration::bytes);
    queue.declaration = state.declaration;
    for message in state.messages {
        // A reference would keep the whole buffer of the snapshot in memory.
        ledger.bodies.insert(message.id, Bytes::copy_from_slice(&message.body));
        let (id, message) =
            restored_message(MessageState { body_bytes: message.body.len() as u64, ..message });
        queue.insert(id, message, ledger);
    }
    for (id, message) in state.pages.iter().flat_map(|page| decode_page(page)) {
        ledger.bodies.expect(id);
        queue.insert(id, message, ledger);
    }
    for KnownState { deduplication_id, id, until_ms } in state.known {
        let (deduplication_id, until): (Name, _) = (deduplication_id.into(), LogTime(until_ms));
        ledger.bytes += deduplication_cost(&deduplication_id);
        ledger.deduplication_ids.push_back((until, name.clone(), deduplication_id.clone()));
        queue.deduplication_ids.insert(deduplication_id, Deduplication { id, until });
    }
    for WaitState { ticket, deadline_ms, asked } in state.waits {
        let (ticket, deadline) = (Index(ticket), LogTime(deadline_ms));
        ledger.begin_wait(ticket, deadline, &name);
        queue.waits.push_back(Wait { ticket, deadline, consume: asked });
    }
    queue
}

fn restored_message(state: MessageState) -> (u64, Stored) {
    let place = match (state.in_flight_until_ms, state.delayed_until_ms) {
        (Some(until), _) => State::InFlight { until: LogTime(until), deliveries_max: state.deliveries_max },
        (None, Some(until)) => State::Delayed { until: LogTime(until) },
        (None, None) => State::Ready,
    };
    let message = Stored {
        body_bytes: usize::try_from(state.body_bytes).unwrap_or(0),
        attribute_bytes: state.attribute_bytes,
        added_ms: state.added_ms,
        binary: state.binary,
        group: state.group.map(Into::into),
        published_at_ms: state.published_at_ms,
        attempts: state.attempts,
        receipt: state.receipt,
        state: place,
    };
    (state.id, message)
}
