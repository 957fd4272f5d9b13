//! Sends and receives the messages between the caches of the members.
//!
//! Messages for the same member travel as one *bundle*: the first message, with the others in [`Message::more`].

use std::iter::Peekable;
use std::vec::IntoIter;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::message::{Kind, Message};
use quartet_raft::MemberId;

use super::{Runtime, waiters};

/// Messages to one member are sent together up to this size.
const BUNDLE_BYTES: usize = 32 << 10;
/// A bundle starts with space for at most so many further messages.
const RESERVED_MESSAGES_MAX: usize = 64;

impl Runtime {
    /// Returns the messages that were not sent.
    pub(super) fn send(&self, mut messages: Vec<(MemberId, Kind)>) -> Vec<Kind> {
        // This sort keeps the order of each member's messages, and moves each large message once.
        messages.sort_by_cached_key(|(to, _)| *to);

        let mut rest = messages.into_iter().peekable();
        let mut unsent = Vec::new();
        while let Some((to, first)) = rest.next() {
            let message = bundle(to, first, &mut rest);
            let is_sent = self.0.shell.tell(to, message.encode_to_vec().into());
            if !is_sent {
                unsent.extend(unbundle(message));
            }
        }
        unsent
    }

    pub(in crate::service) fn receive(&self, from: MemberId, body: Bytes) {
        if let [waiters::MARK, hint @ ..] = &*body {
            return self.receive_hint(hint);
        }

        // A value in a bundle is copied, or it would keep the others in memory.
        let message =
            if body.len() <= 2 * BUNDLE_BYTES { Message::decode(&*body) } else { Message::decode(body) };

        match message {
            Ok(message) => self.step(|cache, now| cache.receive(now, from, message)),
            Err(error) => {
                tracing::warn!("ignoring a cache message from member {from} that cannot be decoded: {error}");
            }
        }
    }
}

/// Adds messages from the front of `rest` to `first`, as long as they are for the same member and fit.
fn bundle(to: MemberId, first: Kind, rest: &mut Peekable<IntoIter<(MemberId, Kind)>>) -> Message {
    let mut bytes = first.encoded_len();
    let mut joins_bundle = |(member, next): &(MemberId, Kind)| {
        bytes += next.encoded_len();
        *member == to && bytes <= BUNDLE_BYTES
    };

    let mut message = Message::from(first);
    while let Some((_, next)) = rest.next_if(&mut joins_bundle) {
        if message.more.is_empty() {
            message.more.reserve((rest.len() + 1).min(RESERVED_MESSAGES_MAX));
        }
        message.more.push(Message::from(next));
    }
    message
}

fn unbundle(message: Message) -> impl Iterator<Item = Kind> {
    let others = message.more.into_iter().filter_map(|other| other.kind);
    message.kind.into_iter().chain(others)
}
