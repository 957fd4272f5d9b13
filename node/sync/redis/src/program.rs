//! What a member sends to the home of a key, as protobuf. Never reuse a tag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::command::{Step, lowercase};
use crate::operation::{Slot, number};
use crate::{List, REPLY_BYTES_MAX, Reply, key, script};

/// A position in a partition has so many bits. With the partition, a cursor fits JavaScript's numbers.
pub const POSITION_BITS: u32 = 46;
const PAGE_KEYS: usize = 2048;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Program {
    /// The answer is a [`List`] with a reply for each.
    #[prost(message, repeated, tag = "1")]
    pub steps: Vec<Step>,
    /// Instead of steps. The answer is a [`Page`].
    #[prost(message, optional, tag = "2")]
    pub scan: Option<Scan>,
    /// The sender has no memory for larger replies: the answer is then an [`Oversize`]. Homes of older versions ignore
    /// this field and the following ones.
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

/// Lists names of a partition in the order of their hashes, so that other changes do not move them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Scan {
    #[prost(uint32, tag = "1")]
    pub space: u32,
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// Also keys that the home has evicted, but other members may still have.
    #[prost(bool, tag = "3")]
    pub with_lent: bool,
    /// Keys that begin otherwise may be left out. Homes of older versions ignore this field and the next one.
    #[prost(bytes = "bytes", tag = "4")]
    pub prefix: Bytes,
    /// Asks for [`Page::count`] instead of names.
    #[prost(bool, tag = "5")]
    pub counts: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Page {
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
    #[prost(uint64, optional, tag = "2")]
    pub next: Option<u64>,
    /// The number of keys that are not in `names`.
    #[prost(uint64, tag = "3")]
    pub count: u64,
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
                    let (reply, has_created) =
                        script::run_and_trace(source, Some((key, slot)), arguments, began);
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

impl Scan {
    pub fn page<'a>(&self, names: impl Iterator<Item = &'a str>) -> Page {
        let space = u8::try_from(self.space).unwrap_or(u8::MAX).min(key::SCRIPTS);
        let (mut first, mut next) = (BTreeMap::<u64, BTreeSet<&str>>::new(), None);
        let names = names.filter(|name| key::is_in(space, name) && key::may_begin_with(name, &self.prefix));
        if self.counts {
            return Page { count: names.count() as u64, ..Page::default() };
        }
        for name in names {
            let position = xxh3_64(name.as_bytes()) >> (64 - POSITION_BITS);
            if position >= self.from && next.is_none_or(|next| position < next) {
                first.entry(position).or_default().insert(name);
                if first.len() > PAGE_KEYS {
                    next = first.pop_last().map(|(position, _)| position);
                }
            }
        }
        Page { names: first.into_values().flatten().map(str::to_owned).collect(), next, count: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_each_name_that_stays_once() {
        let names: Vec<String> = (0..3 * PAGE_KEYS).map(|number| number.to_string()).collect();
        let (mut from, mut found, mut pages) = (Some(0), Vec::new(), 0);
        while let Some(position) = from {
            let passing: Vec<String> = (0..500).map(|number| format!("-{pages}-{number}")).collect();
            let all = passing.iter().chain(&names).chain(&names[..100]).map(String::as_str);
            let page = Scan { from: position, ..Scan::default() }.page(all);
            found.extend(page.names.iter().filter_map(|name| name.parse::<usize>().ok()));
            (from, pages) = (page.next, pages + 1);
        }
        found.sort_unstable();
        assert_eq!((found, pages), ((0..names.len()).collect(), 4));
    }
}
