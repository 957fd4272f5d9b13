//! What a member sends to the home of a key, as protobuf. Never reuse a tag.

mod scan;

use std::time::Instant;

use bytes::Bytes;

use crate::command::{Step, lowercase};
use crate::operation::{Slot, number};
use crate::{List, REPLY_BYTES_MAX, Reply, key, script};
pub(crate) use scan::{PAGE_KEYS, POSITIONS};
pub use scan::{Page, Scan};

/// A position in a partition has so many bits. With the partition, a cursor fits JavaScript's numbers.
pub const POSITION_BITS: u32 = 46;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Program {
    /// The answer is a [`List`] with a reply for each.
    #[prost(message, repeated, tag = "1")]
    pub steps: Vec<Step>,
    /// Instead of steps. The answer is a [`Page`].
    #[prost(message, optional, tag = "2")]
    pub scan: Option<Scan>,
    /// The sender has no memory for larger replies: the answer is then an [`Oversize`].
    #[prost(uint64, optional, tag = "3")]
    pub reply_bytes_max: Option<u64>,
    /// The steps may be part of a [fill](crate::purpose::Fills).
    #[prost(bool, tag = "4")]
    pub may_fill: bool,
    /// Instead of steps.
    #[prost(message, optional, tag = "5")]
    pub demote: Option<Demote>,
}

/// Makes the key of a completed fill evictable, if the room for durable keys is full.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Demote {
    /// The value that a fill wrote.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub filled: Option<Bytes>,
}

/// The program had no effect. A [`List`] decodes as 0 bytes.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Oversize {
    #[prost(uint64, tag = "2")]
    pub reply_bytes: u64,
}

impl Program {
    /// Scripts must not run on a thread that serves connections.
    pub fn has_script(&self) -> bool {
        self.steps.iter().any(Step::is_script)
    }

    /// Changes nothing if the replies are too large.
    pub fn run(&self, slot: &mut Slot) -> List {
        self.try_run(slot).unwrap_or_else(|_| self.steps.iter().map(|_| Reply::too_large()).collect())
    }

    /// The same, but replies above `reply_bytes_max` are an error, so that the sender can make room.
    pub fn try_run(&self, slot: &mut Slot) -> Result<List, Oversize> {
        self.run_and_trace(slot).map(|(replies, _)| replies)
    }

    /// Like [`Self::try_run`]. Also returns whether a script has created the key after reading that it was missing.
    pub fn run_and_trace(&self, slot: &mut Slot) -> Result<(List, bool), Oversize> {
        let (before, began) = (slot.clone(), Instant::now());
        let (mut replies, mut bytes, mut is_conditional) = (Vec::new(), 0, false);
        for step in &self.steps {
            let reply = match step.arguments.as_slice() {
                [_, key, source, arguments @ ..] if step.is_script() => {
                    let (reply, has_created) = script::run_and_trace(source, key, slot, arguments, began);
                    is_conditional |= has_created;
                    reply
                }
                _ => slot.apply(step),
            };
            bytes += reply.size_bytes();
            if bytes > REPLY_BYTES_MAX {
                *slot = before;
                return Ok((self.steps.iter().map(|_| Reply::too_large()).collect(), false));
            }
            replies.push(reply);
        }
        if self.reply_bytes_max.is_some_and(|max| bytes as u64 > max) {
            *slot = before;
            return Err(Oversize { reply_bytes: bytes as u64 });
        }
        Ok((replies.into_iter().collect(), is_conditional))
    }
}

/// The options of `SCAN` and `HSCAN`.
pub struct Filter {
    pub pattern: Bytes,
    pub kind: Option<String>,
}

impl Filter {
    pub fn parse(options: &[Bytes], allows_type: bool) -> Result<Self, Reply> {
        let mut filter = Self { pattern: "*".into(), kind: None };
        for option in options.chunks(2) {
            match (lowercase(&option[0]).as_str(), option.get(1)) {
                ("match", Some(given)) => filter.pattern = given.clone(),
                ("count", Some(count)) if number(count)? > 0 => {}
                ("type", Some(kind)) if allows_type => filter.kind = Some(lowercase(kind)),
                _ => return Err(Reply::syntax_error()),
            }
        }
        key::check_pattern(&filter.pattern).map(|()| filter)
    }
}

pub fn cursor(text: &[u8]) -> Result<u64, Reply> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(|| Reply::error("invalid cursor"))
}
