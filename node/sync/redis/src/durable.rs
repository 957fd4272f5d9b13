//! The replicated state of the durable keys of one partition: pure code over replicated time, in milliseconds.
//!
//! Only the home of the keys writes them. It first *opens* a new epoch, and commands of other epochs are refused. So a
//! late command of an earlier home cannot change a value that the new home has read. Never reuse a tag.

mod prefix;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::purpose::is_large_data;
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
    /// Empty after a command.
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

#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(uint64, tag = "1")]
    epoch: u64,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(btree_map = "string, message", tag = "3")]
    entries: BTreeMap<String, Entry>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, optional, tag = "3")]
    expires_at: Option<u64>,
}

/// The keys of a table. Other threads can read their names.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    entries: Arc<Mutex<BTreeMap<String, Entry>>>,
    usage: Arc<Mutex<Usage>>,
}

impl Keys {
    pub fn contains(&self, name: &str) -> bool {
        self.entries().contains_key(name)
    }

    pub fn with_names<T>(&self, read: impl FnOnce(Vec<&str>) -> T) -> T {
        read(self.entries().keys().map(String::as_str).collect())
    }

    /// Names of the largest keys that cannot be locks.
    pub fn largest_data(&self, count: usize) -> Vec<String> {
        let entries = self.entries();
        let mut data: Vec<_> =
            entries.iter().filter(|(name, entry)| is_large_data(name, &entry.value)).collect();
        data.sort_unstable_by_key(|(_, entry)| entry.value.len());
        data.into_iter().rev().take(count).map(|(name, _)| name.clone()).collect()
    }

    /// A pattern for the keys that use the most room.
    pub fn largest_pattern(&self) -> String {
        const SAMPLES: u64 = 512;
        let interval = self.usage().bytes / SAMPLES + 1;
        let (mut samples, mut bytes) = (Vec::new(), 0);
        for (name, entry) in self.entries().iter() {
            bytes += size(name, &entry.value);
            samples.extend((0..bytes / interval).filter_map(|_| crate::key::key(name)));
            bytes %= interval;
        }
        prefix::most_common_pattern(samples)
    }

    pub fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub struct Table {
    epoch: u64,
    revision: u64,
    keys: Keys,
    expiring: BTreeSet<(u64, String)>,
}

impl Table {
    pub fn restored(Snapshot { epoch, revision, entries }: Snapshot) -> Self {
        let mut table = Self { epoch, revision, ..Self::default() };
        for (name, entry) in entries {
            table.insert(name, Entry { value: Bytes::copy_from_slice(&entry.value), ..entry });
        }
        table
    }

    pub fn snapshot(&self) -> Snapshot {
        Snapshot { epoch: self.epoch, revision: self.revision, entries: self.keys.entries().clone() }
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
        command.put.as_ref().is_some_and(|put| self.is_backlog(put))
    }

    pub fn writes_add_backlog(&self, writes: &Writes) -> bool {
        writes.probe.is_some_and(|probe| probe.is_backlog)
            || writes.puts.iter().any(|put| self.growth(put) > 0 && self.is_backlog(put))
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
        command.put.as_ref().is_some_and(|put| self.growth(put) > 0)
    }

    /// Whether a member without capacity refuses them.
    pub fn writes_may_grow(&self, writes: &Writes) -> bool {
        writes.probe.is_some() || (writes.bytes_max.is_some() && self.total_growth(&writes.puts) > 0)
    }

    pub fn apply_writes(&mut self, now: u64, Writes { puts, bytes_max, .. }: Writes) -> Written {
        let verdict = self.check(&puts, bytes_max.unwrap_or(u64::MAX));
        let mut keys = Vec::new();
        if verdict == Verdict::Done {
            for put in puts {
                let name = put.name.clone();
                self.store(now, put);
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
        let Entry { value, revision, expires_at } =
            self.keys.entries().get(name).cloned().unwrap_or_default();
        let ttl_ms = expires_at.map(|at| at.saturating_sub(now));
        Answer { verdict: Verdict::Done.into(), epoch: self.epoch, revision, ttl_ms, value }
    }

    fn put(&mut self, now: u64, put: Put) -> Verdict {
        let verdict = self.check(std::slice::from_ref(&put), put.bytes_max);
        if verdict == Verdict::Done {
            self.store(now, put);
        }
        verdict
    }

    fn check(&self, puts: &[Put], bytes_max: u64) -> Verdict {
        let revision = |name: &str| self.keys.entries().get(name).map_or(0, |entry| entry.revision);
        if puts.iter().any(|put| put.epoch != self.epoch || put.revision != revision(&put.name)) {
            return Verdict::Conflict;
        }

        let growth = self.total_growth(puts);
        if growth > 0 && self.bytes() + growth > bytes_max { Verdict::Full } else { Verdict::Done }
    }

    fn store(&mut self, now: u64, put: Put) {
        let before = self.remove(&put.name).and_then(|entry| entry.expires_at);
        if let Some(value) = put.value {
            self.revision += 1;
            // Replicated time is rounded down. One more, so that a key never expires early.
            let after = put.ttl_ms.map(|ttl_ms| now.saturating_add(ttl_ms).saturating_add(1));
            let expires_at = if put.keeps_ttl { before } else { after };
            self.insert(put.name, Entry { value: value.into(), revision: self.revision, expires_at });
        }
    }

    fn is_backlog(&self, put: &Put) -> bool {
        put.value.as_ref().is_some_and(|value| self.keys.usage().rank(&put.name, value) == 0)
    }

    fn growth(&self, put: &Put) -> u64 {
        self.total_growth(std::slice::from_ref(put))
    }

    /// What one put frees, another one may use.
    fn total_growth(&self, puts: &[Put]) -> u64 {
        let entries = self.keys.entries();
        let before = puts.iter().filter_map(|put| Some(size(&put.name, &entries.get(&put.name)?.value)));
        let after = puts.iter().filter_map(|put| Some(size(&put.name, put.value.as_ref()?)));
        after.sum::<u64>().saturating_sub(before.sum())
    }

    fn insert(&mut self, name: String, entry: Entry) {
        self.keys.usage().count(&name, &entry.value, u64::saturating_add);
        self.expiring.extend(entry.expires_at.map(|at| (at, name.clone())));
        self.keys.entries().insert(name, entry);
    }

    fn remove(&mut self, name: &str) -> Option<Entry> {
        let entry = self.keys.entries().remove(name)?;
        self.keys.usage().count(name, &entry.value, u64::saturating_sub);
        if let Some(at) = entry.expires_at {
            self.expiring.remove(&(at, name.to_owned()));
        }
        Some(entry)
    }
}

/// What a key counts as.
pub fn size(name: &str, value: &[u8]) -> u64 {
    (2 * name.len() + value.len() + OVERHEAD_BYTES) as u64
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::option;
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    const BYTES_MAX: u64 = 900;

    proptest! {
        #[test]
        fn several_writes_apply_together_and_are_refused_only_for_growth(
            rounds in vec((btree_map("[a-e]", option::of(0..200_usize), 1..4), 0..8_u8), 0..40),
        ) {
            let mut table = Table::default();
            for (lengths, kind) in rounds {
                let (is_stale, is_admitted) = (kind == 0, kind == 1);
                let mut puts: Vec<_> = lengths.into_iter().map(|(name, length)| {
                    let revision = table.query(0, &name).revision;
                    Put { name, revision, value: length.map(|length| vec![7; length]), ..Put::default() }
                }).collect();

                let before = table.snapshot();
                let mut one_by_one = Table::restored(before.clone());
                for put in &puts {
                    one_by_one.put(0, Put { bytes_max: u64::MAX, ..put.clone() });
                }
                let fits = is_admitted || one_by_one.bytes() <= BYTES_MAX.max(table.bytes());

                puts.last_mut().unwrap().revision += u64::from(is_stale);
                let writes = Writes { puts, bytes_max: (!is_admitted).then_some(BYTES_MAX), probe: None };
                let is_done = table.apply_writes(0, writes).verdict() == Verdict::Done;
                prop_assert_eq!(is_done, fits && !is_stale);
                prop_assert_eq!(table.snapshot(), if is_done { one_by_one.snapshot() } else { before });
            }
        }

        /// `wrong`: 0 is a command of another epoch, 1 one for another revision, 2 opens an epoch.
        #[test]
        fn only_current_commands_apply_and_a_snapshot_keeps_everything(
            steps in vec(("[a-d]", option::of(0..200_usize), option::of(1..30_u64), any::<bool>(), 0..10_u8), 0..60),
        ) {
            let (mut table, mut restored) = (Table::default(), Table::default());
            for (now, (name, length, ttl_ms, keeps_ttl, wrong)) in (0..).step_by(3).zip(steps) {
                table.advance(now);
                restored.advance(now);
                let (before, old) = (table.snapshot(), table.query(now, &name));
                prop_assert_ne!(old.ttl_ms, Some(0));
                let (epoch, revision) = (old.epoch ^ u64::from(wrong == 0), old.revision ^ u64::from(wrong == 1));
                let value = length.map(|length| vec![7; length]);
                let put = Put { epoch, name, revision, value, ttl_ms, keeps_ttl, bytes_max: BYTES_MAX };
                let command = Command { open: Some(epoch), put: (wrong != 2).then_some(put) };
                let answer = table.apply(now, command.clone());
                prop_assert_eq!(&restored.apply(now, command), &answer);
                prop_assert_eq!(answer.verdict() == Verdict::Conflict, wrong < 2);
                prop_assert!(answer.verdict() == Verdict::Done || table.snapshot() == before);
                prop_assert!(table.bytes() <= BYTES_MAX);
                restored = Table::restored(Snapshot::decode(&*table.snapshot().encode_to_vec()).unwrap());
                prop_assert_eq!(restored.deadline(), table.deadline());
                prop_assert!(*restored.keys.usage() == *table.keys.usage());
            }
        }
    }
}
