//! What has passed a [`Link`](crate::Link), and how many round trips it took.
//!
//! Round trips are counted with a logical clock, not with times. A request's *round* is one more than the highest round of
//! the answers that clients had got before it, on any connection. An answer has the round of the last request that its
//! server had got. So requests that are sent side by side share a round, and one that waits for an answer starts the next.
//!
//! A client that is slow to send can get an answer between two requests that do not depend on it. So give the link a
//! delay, and take the lowest count of a few runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// How much of each request is displayed.
const SHOWN_BYTES: usize = 300;

/// It is displayed as a list of the requests with their rounds.
#[derive(Default)]
pub struct Traffic {
    /// In the order in which clients sent and got them.
    pub(crate) events: Vec<Event>,
}

pub(crate) enum Event {
    Request(Request),
    Answer { request: u64, length: usize },
}

/// What one read from a client has returned.
pub struct Request {
    pub(crate) id: u64,
    pub connection: u64,
    /// The first bytes of the connection, which tell who the client is.
    pub greeting: Arc<[u8]>,
    pub bytes: Vec<u8>,
}

impl Traffic {
    /// Only these requests and their answers, for example without those of background work.
    #[must_use]
    pub fn only(mut self, is_kept: impl Fn(&Request) -> bool) -> Self {
        let kept: BTreeSet<u64> =
            self.requests().filter(|request| is_kept(request)).map(|request| request.id).collect();

        self.events.retain(|event| match event {
            Event::Request(Request { id, .. }) | Event::Answer { request: id, .. } => kept.contains(id),
        });
        self
    }

    pub fn requests(&self) -> impl Iterator<Item = &Request> {
        self.events.iter().filter_map(|event| match event {
            Event::Request(request) => Some(request),
            Event::Answer { .. } => None,
        })
    }

    pub fn request_bytes(&self) -> usize {
        self.requests().map(|request| request.bytes.len()).sum()
    }

    pub fn answer_bytes(&self) -> usize {
        let length = |event: &Event| match event {
            Event::Request(_) => 0,
            Event::Answer { length, .. } => *length,
        };
        self.events.iter().map(length).sum()
    }

    /// Round trips one after the other, across all connections. A request without an answer is none.
    pub fn round_trips(&self) -> usize {
        self.rounds().highest_answered
    }

    fn rounds(&self) -> Rounds {
        let mut rounds = Rounds::default();
        for event in &self.events {
            match event {
                Event::Request(request) => {
                    rounds.of_request.insert(request.id, rounds.highest_answered + 1);
                }
                Event::Answer { request, .. } => {
                    // The request can be older than the recording.
                    let round = rounds.of_request.get(request).copied().unwrap_or(0);
                    rounds.highest_answered = rounds.highest_answered.max(round);
                }
            }
        }
        rounds
    }
}

#[derive(Default)]
struct Rounds {
    of_request: BTreeMap<u64, usize>,
    highest_answered: usize,
}

impl fmt::Display for Traffic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rounds = self.rounds();
        let printable = |&byte: &u8| if byte.is_ascii_graphic() { char::from(byte) } else { ' ' };

        for Request { id, connection, bytes, .. } in self.requests() {
            let text: String = bytes.iter().take(SHOWN_BYTES).map(printable).collect();
            writeln!(out, "round {}, connection {connection}: {text}", rounds.of_request[id])?;
        }
        Ok(())
    }
}
