//! The table as protobuf, for snapshots. Equal states have equal encodings. The indexes are not stored but rebuilt.
//! Bodies are shared with the state until they are encoded.

use std::collections::BTreeMap;

use bytes::Bytes;
use quartet_raft::{Index, LogTime};
use quartet_replica::EarlyEnds;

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

impl Table {
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            now_ms: self.ledger.now.0,
            published: self.ledger.published,
            delivered: self.ledger.delivered,
            queues: self.queues.values().map(queue_state).collect(),
            early_ends: self
                .early
                .iter()
                .map(|(until, request)| EarlyEndState { until_ms: until.0, request: request.clone() })
                .collect(),
        }
    }

    /// Rebuilds the table. `snapshot` is empty if it is from a version without queues.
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
        let mut table = Self { ledger, queues, early };
        for name in names {
            table.reindex(&name);
        }
        table
    }
}

fn queue_state(queue: &Queue) -> QueueState {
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
        messages: queue.messages.iter().map(|(id, message)| message_state(*id, message)).collect(),
        known: queue.deduplication_ids.iter().map(known_state).collect(),
        waits: queue.waits.iter().map(wait_state).collect(),
        declaration: queue.declaration.clone(),
    }
}

fn message_state(id: u64, message: &Stored) -> MessageState {
    let (delayed_until_ms, in_flight_until_ms, deliveries_max) = match message.state {
        State::Ready => (None, None, 0),
        State::Delayed { until } => (Some(until.0), None, 0),
        State::InFlight { until, deliveries_max } => (None, Some(until.0), deliveries_max),
    };
    MessageState {
        id,
        body: message.body.clone(),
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
        let (id, message) = restored_message(message);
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
        // A reference would keep the whole buffer of the snapshot in memory.
        body: Bytes::copy_from_slice(&state.body),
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
