//! The replicated state of the durable keys of one partition: pure code over replicated time, in milliseconds.
//!
//! Only the home of the keys writes them. It first *opens* a new epoch, and commands of other epochs are refused. So a
//! late command of an earlier home cannot change a value that the new home has read. Never reuse a tag.

mod entries;
mod keys;
mod prefix;
mod snapshot;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::{Edit, is_list};
use keys::Kept;
pub use keys::Keys;
pub use snapshot::Snapshot;
pub use usage::Usage;

/// Memory of a key, besides its value and two copies of its name.
const OVERHEAD_BYTES: usize = 256;

/// Without content, it only advances replicated time, and follows all earlier commands of its member.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    /// Starts the epoch after this one, if this is the current one.
    #[prost(uint64, optional, tag = "1")]
    pub open: Option<u64>,
    #[prost(message, optional, tag = "2")]
    pub put: Option<Put>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Put {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The revision of the value that this replaces; 0 for none.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// None deletes the key. Not `Bytes`, which would keep the log's buffer in memory.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub value: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "5")]
    pub ttl_ms: Option<u64>,
    #[prost(bool, tag = "6")]
    pub keeps_ttl: bool,
    /// Limit for all keys of the partition.
    #[prost(uint64, tag = "7")]
    pub bytes_max: u64,
    /// The key is durable only because it has no TTL. This is a note for its home, and no rule of the log depends on it. So
    /// members of 0.7.0 may drop it, and the key then stays durable.
    #[prost(bool, tag = "8")]
    pub is_durable_until_ttl: bool,
}

/// Writes several keys, or none of them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Writes {
    /// Each for another key. Their own limits are ignored.
    #[prost(message, repeated, tag = "1")]
    pub puts: Vec<Put>,
    /// Limit for all keys of the partition, if they grow. None: the writes are not refused, even by a full member.
    #[prost(uint64, optional, tag = "2")]
    pub bytes_max: Option<u64>,
    /// Instead of puts.
    #[prost(message, optional, tag = "3")]
    pub probe: Option<Probe>,
    /// By name, for puts without a value: they change a collection instead of deleting it.
    #[prost(btree_map = "string, message", tag = "4")]
    pub edits: BTreeMap<String, Edit>,
}

/// Changes nothing, but a member without capacity refuses it like a new key.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Probe {
    /// See [`Table::backlog_bytes`].
    #[prost(bool, tag = "1")]
    pub is_backlog: bool,
}

/// The answer to [`Writes`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Written {
    #[prost(enumeration = "Verdict", tag = "1")]
    pub verdict: i32,
    /// One for each put, if they are done.
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<Answer>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Query {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// The state of the key, after a command or for a query.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Answer {
    #[prost(enumeration = "Verdict", tag = "1")]
    pub verdict: i32,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// 0 if the key does not exist.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// 0: it has expired, but the log does not say so yet.
    #[prost(uint64, optional, tag = "4")]
    pub ttl_ms: Option<u64>,
    /// Empty after a command. For a large collection, its head: see [`Keys::large`].
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Verdict {
    /// The epoch or the revision is another one.
    Conflict = 0,
    Done = 1,
    Full = 2,
}

#[derive(Debug, Default)]
pub struct Table {
    epoch: u64,
    revision: u64,
    keys: Keys,
    expiring: BTreeSet<(u64, Arc<str>)>,
    /// See [`Self::build_structures`].
    has_structures: bool,
    /// See [`Self::structure_bytes`].
    structure_bytes: u64,
    /// See [`Self::has_had_list`].
    has_had_list: bool,
}

/// A put, and its part of [`Writes::edits`].
type Write<'a> = (&'a Put, Option<&'a Edit>);

impl Writes {
    fn each(&self) -> impl Iterator<Item = Write<'_>> {
        self.puts.iter().map(|put| (put, self.edits.get(&put.name)))
    }
}

impl Table {
    /// From now on, large collections are structures. Queries then answer with heads, which earlier versions do not know.
    pub fn build_structures(&mut self) {
        self.has_structures = true;
        for kept in self.keys.entries().values_mut().filter(|kept| kept.large.is_none()) {
            kept.build_structure();
            self.structure_bytes += kept.structure_bytes();
        }
    }

    /// The memory that large collections need beyond [`Self::bytes`].
    pub fn structure_bytes(&self) -> u64 {
        self.structure_bytes
    }

    /// Whether a key has ever been a list. A job queue is empty most of the time.
    pub fn has_had_list(&self) -> bool {
        self.has_had_list
    }

    pub fn keys(&self) -> Keys {
        self.keys.clone()
    }

    pub fn bytes(&self) -> u64 {
        self.keys.usage().bytes
    }

    /// The part of [`Self::bytes`] that must not use the capacity that is kept for locks.
    pub fn backlog_bytes(&self) -> u64 {
        let usage = self.keys.usage();
        usage.bytes - usage.preferred_bytes
    }

    pub fn adds_backlog(&self, command: &Command) -> bool {
        command.put.as_ref().is_some_and(|put| self.is_backlog((put, None)))
    }

    pub fn writes_add_backlog(&self, writes: &Writes) -> bool {
        writes.probe.is_some_and(|probe| probe.is_backlog)
            || writes.each().any(|write| self.grows_beyond(&[write], 0) && self.is_backlog(write))
    }

    pub fn deadline(&self) -> Option<u64> {
        self.expiring.first().map(|(at, _)| *at)
    }

    pub fn advance(&mut self, now: u64) {
        while self.deadline().is_some_and(|at| at <= now)
            && let Some((_, name)) = self.expiring.pop_first()
        {
            self.remove(&name);
        }
    }

    pub fn may_grow(&self, command: &Command) -> bool {
        command.put.as_ref().is_some_and(|put| self.grows_beyond(&[(put, None)], 0))
    }

    /// Whether a member without capacity refuses them.
    pub fn writes_may_grow(&self, writes: &Writes) -> bool {
        writes.probe.is_some()
            || (writes.bytes_max.is_some() && self.grows_beyond(&writes.each().collect::<Vec<_>>(), 0))
    }

    pub fn apply_writes(&mut self, now: u64, writes: Writes) -> Written {
        let verdict = self.check(&writes.each().collect::<Vec<_>>(), writes.bytes_max.unwrap_or(u64::MAX));
        let mut keys = Vec::new();
        if verdict == Verdict::Done {
            for put in writes.puts {
                let name = put.name.clone();
                self.store(now, put, writes.edits.get(&name));
                keys.push(Answer { value: Bytes::new(), ..self.query(now, &name) });
            }
        }
        Written { verdict: verdict.into(), keys }
    }

    pub fn apply(&mut self, now: u64, command: Command) -> Answer {
        if let Some(put) = command.put {
            let name = put.name.clone();
            let verdict = self.put(now, put).into();
            return Answer { verdict, value: Bytes::new(), ..self.query(now, &name) };
        }
        let is_done = command.open.is_none_or(|epoch| epoch == self.epoch);
        self.epoch += u64::from(is_done && command.open.is_some());
        let verdict = if is_done { Verdict::Done } else { Verdict::Conflict }.into();
        Answer { verdict, epoch: self.epoch, ..Answer::default() }
    }

    pub fn query(&self, now: u64, name: &str) -> Answer {
        let Kept { value, revision, expires_at, .. } =
            self.keys.entries().get(name).cloned().unwrap_or_default();
        let ttl_ms = expires_at.map(|at| at.saturating_sub(now));
        Answer { verdict: Verdict::Done.into(), epoch: self.epoch, revision, ttl_ms, value }
    }

    fn put(&mut self, now: u64, put: Put) -> Verdict {
        let verdict = self.check(&[(&put, None)], put.bytes_max);
        if verdict == Verdict::Done {
            self.store(now, put, None);
        }
        verdict
    }

    fn check(&self, writes: &[Write], bytes_max: u64) -> Verdict {
        let is_current = |(put, edit): &Write| {
            let entries = self.keys.entries();
            let kept = entries.get(&put.name);
            put.epoch == self.epoch
                && put.revision == kept.map_or(0, |kept| kept.revision)
                && (edit.is_none() || kept.is_some_and(Kept::is_collection))
        };
        if !writes.iter().all(is_current) {
            return Verdict::Conflict;
        }

        if self.grows_beyond(writes, bytes_max.saturating_sub(self.bytes())) {
            Verdict::Full
        } else {
            Verdict::Done
        }
    }

    fn store(&mut self, now: u64, put: Put, edit: Option<&Edit>) {
        let before = self.keys.entries().get(&put.name).cloned();
        let earlier_expiry = before.as_ref().and_then(|kept| kept.expires_at);
        let after = match edit {
            Some(edit) => before.and_then(|kept| kept.edited(edit)),
            None => put.value.map(|value| Kept { value: value.into(), ..Kept::default() }),
        };
        let Some(mut kept) = after else { return self.remove(&put.name) };

        if self.has_structures {
            kept.build_structure();
        }
        self.revision += 1;
        kept.revision = self.revision;
        kept.is_durable_until_ttl = put.is_durable_until_ttl;
        // Replicated time is rounded down. One more, so that a key never expires early.
        let expires_at = put.ttl_ms.map(|ttl_ms| now.saturating_add(ttl_ms).saturating_add(1));
        kept.expires_at = if put.keeps_ttl { earlier_expiry } else { expires_at };
        self.insert(&put.name, kept);
    }

    /// An edit is judged by the value before it.
    fn is_backlog(&self, (put, edit): Write) -> bool {
        let edited = edit.and_then(|_| self.keys.entries().get(&put.name).cloned());
        let value = edited.as_ref().map(Kept::judged_value).or(put.value.as_deref());
        value.is_some_and(|value| self.keys.usage().rank(&put.name, value) == 0)
    }

    /// The exact growth needs a search for each change, on the thread of Raft. An upper limit is usually enough.
    fn grows_beyond(&self, writes: &[Write], bytes: u64) -> bool {
        let at_most = |kept: &Kept, edit: &Edit| Some(kept.bytes() + edit.added_bytes_max());
        self.growth(writes, at_most) > bytes && self.growth(writes, Kept::bytes_after) > bytes
    }

    /// What one write frees, another one may use.
    fn growth(&self, writes: &[Write], bytes_after: fn(&Kept, &Edit) -> Option<usize>) -> u64 {
        let entries = self.keys.entries();
        let (mut before, mut after) = (0, 0);
        for (put, edit) in writes {
            let kept = entries.get(&put.name);
            let value_bytes = match edit {
                Some(edit) => kept.and_then(|kept| bytes_after(kept, edit)),
                None => put.value.as_ref().map(Vec::len),
            };
            before += kept.map_or(0, |kept| counted_bytes(&put.name, kept.bytes()));
            after += value_bytes.map_or(0, |bytes| counted_bytes(&put.name, bytes));
        }
        after.saturating_sub(before)
    }

    /// Replaces a key in one step, so that other threads never miss it.
    fn insert(&mut self, name: &str, mut kept: Kept) {
        self.has_had_list |= is_list(&kept.value);
        kept.build_record(name);
        let (name, replaced) = self.keys.entries().insert(name, kept.clone());
        if let Some(replaced) = replaced {
            self.uncount(Arc::clone(&name), &replaced);
        }

        self.keys.usage().count(&name, kept.judged_value(), kept.bytes(), u64::saturating_add);
        self.structure_bytes += kept.structure_bytes();
        if let Some(at) = kept.expires_at {
            self.expiring.insert((at, name));
        }
    }

    fn remove(&mut self, name: &str) {
        let removed = self.keys.entries().remove(name);
        if let Some((name, kept)) = removed {
            self.uncount(name, &kept);
        }
    }

    fn uncount(&mut self, name: Arc<str>, kept: &Kept) {
        self.keys.usage().count(&name, kept.judged_value(), kept.bytes(), u64::saturating_sub);
        self.structure_bytes -= kept.structure_bytes();
        if let Some(at) = kept.expires_at {
            self.expiring.remove(&(at, name));
        }
    }
}

/// What a key counts as.
pub fn size(name: &str, value: &[u8]) -> u64 {
    counted_bytes(name, value.len())
}

/// The same, for a value with so many bytes in its stored form.
pub fn counted_bytes(name: &str, value_bytes: usize) -> u64 {
    (2 * name.len() + value_bytes + OVERHEAD_BYTES) as u64
}
