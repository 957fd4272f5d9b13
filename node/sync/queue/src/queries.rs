//! Queries, which do not change the state.

use std::ops::Bound;

use bytes::Bytes;
use quartet_client::queue::dead_letter_queue;
use quartet_raft::LogTime;
use quartet_replica::blobs::Reply;

use super::declared::Names;
use super::message::{
    Delivered, Leased, List, Listed, NewMessage, Peek, Publish, Published, Query, Status, Withheld, answer,
    query,
};
use super::queue::{Queue, State, split_body};
use super::table::Table;

/// A member needs no turn for a delivery of this size.
const SMALL_DELIVERY_BYTES: u64 = 64 << 10;
/// A shorter visibility timeout could end before the member has asked for the messages.
const WITHHELD_MS_MIN: u64 = 500;

impl Table {
    pub fn query(&self, query: &Query) -> answer::Kind {
        match &query.kind {
            Some(query::Kind::Status(name)) => answer::Kind::Status(self.status(name)),
            Some(query::Kind::Peek(Peek { queue, max })) => {
                let queue = self.queues.get(queue.as_str());
                let messages = queue.map_or_default(|queue| queue.peek(*max as usize, &self.ledger.bodies));
                answer::Kind::Peeked(Delivered { messages })
            }
            Some(query::Kind::List(list)) => answer::Kind::Listed(Listed { queues: self.list(list) }),
            Some(query::Kind::Declaration(name)) => self
                .declaration(name)
                .cloned()
                .map_or(answer::Kind::NotDeclared(()), answer::Kind::Declaration),
            Some(query::Kind::Find(find)) => answer::Kind::Names(self.find(find)),
            Some(query::Kind::Redriving(())) => {
                let queues = self.ledger.redriving.iter().map(ToString::to_string).collect();
                answer::Kind::Names(Names { queues })
            }
            Some(query::Kind::Deliver(leased)) => answer::Kind::Delivered(self.deliver(leased)),
            None => answer::Kind::Invalid("this version does not support the query about queues".into()),
        }
    }

    /// Adds the bodies to a stored answer, for messages that are still in flight to this consumer. Answers are stored
    /// without bodies, so that settled messages use no space.
    pub fn deliver(&self, leased: &Leased) -> Delivered {
        let queue = self.queues.get(leased.queue.as_str());
        let message = |lease| queue.and_then(|queue| queue.message(lease, &self.ledger.bodies));
        Delivered { messages: leased.leases.iter().filter_map(message).collect() }
    }

    /// The same, unless the messages are large. The consumer's member then asks for them when it has the memory.
    pub fn complete(&self, leased: Leased) -> answer::Kind {
        let queue = self.queues.get(leased.queue.as_str());
        let has_time = |state| matches!(state, State::InFlight { until, .. } if until >= self.ledger.after(WITHHELD_MS_MIN));
        let messages = leased.leases.iter().filter_map(|lease| queue?.messages.get(lease.id));
        let bytes: u64 =
            messages.filter(|message| has_time(message.state)).map(|message| message.cost()).sum();
        if bytes > SMALL_DELIVERY_BYTES {
            answer::Kind::Withheld(Withheld { leased, bytes })
        } else {
            answer::Kind::Delivered(self.deliver(&leased))
        }
    }

    /// The answer to `publish` if all its messages are duplicates, and otherwise `Done(false)`.
    pub fn repeated(&self, now: LogTime, publish: &Publish) -> answer::Kind {
        let queue = self.queues.get(publish.queue.as_str());
        let first = |message: &NewMessage| {
            let known = queue?.deduplication_ids.get(message.deduplication_id.as_deref()?)?;
            (now < known.until).then_some(known.id)
        };
        let ids: Option<Vec<u64>> = publish.messages.iter().map(first).collect();
        ids.map_or(answer::Kind::Done(false), |ids| answer::Kind::Published(Published { ids }))
    }

    /// Reads the bodies on disk into a result of `query` or `deliver`. None if it needs none.
    pub fn attach(&self, answer: answer::Kind, encode: fn(answer::Kind) -> Bytes) -> Option<Reply> {
        let (mut delivered, kind): (_, fn(Delivered) -> answer::Kind) = match answer {
            answer::Kind::Delivered(delivered) => (delivered, answer::Kind::Delivered),
            answer::Kind::Peeked(peeked) => (peeked, answer::Kind::Peeked),
            _ => return None,
        };
        let messages = delivered.messages.iter().enumerate();
        let (positions, extents): (Vec<usize>, Vec<_>) =
            messages.filter_map(|(at, message)| Some((at, self.ledger.bodies.on_disk(message.id)?))).unzip();
        (!extents.is_empty()).then(|| {
            Reply::after_reading(extents, move |bodies| {
                for (at, whole) in positions.into_iter().zip(bodies) {
                    let message = &mut delivered.messages[at];
                    (message.body, message.attributes) = split_body(whole, message.attributes.len());
                }
                encode(kind(delivered))
            })
        })
    }

    fn status(&self, name: &str) -> Status {
        let of = |name: &str| self.queues.get(name).map(Queue::status);
        let dead = dead_letter_queue(name).and_then(|name| of(&name)).unwrap_or_default();
        let dead_lettered = dead.ready + dead.in_flight + dead.delayed;
        Status { queue: name.into(), dead_lettered, ..of(name).unwrap_or_default() }
    }

    fn list(&self, list: &List) -> Vec<Status> {
        let after = if list.after < list.prefix {
            Bound::Included(list.prefix.as_str())
        } else {
            Bound::Excluded(list.after.as_str())
        };
        self.queues
            .range::<str, _>((after, Bound::Unbounded))
            .map(|(name, _)| name)
            .take_while(|name| name.starts_with(&list.prefix))
            .take(list.max as usize)
            .map(|name| self.status(name))
            .collect()
    }
}
