//! The home of keys: their values, and the directory of members that hold lines.

mod clearing;
mod directory;
mod idempotency;
mod leadership;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::MemberId;

use crate::job::IsDurable;
use crate::lru::Lru;
use crate::message::{Ask, Kind, Refusal, Reply, reply};
use crate::{Effect, LEASE_MAX, Limits, with_clock_drift};
use directory::Request;
use leadership::Leadership;

/// The values of all partitions that this member leads.
pub(crate) struct Home {
    lease: Duration,
    values: Values,
    leaderships: BTreeMap<u32, Leadership>,
}

/// One size limit for all partitions.
struct Values {
    lru: Lru<Stored>,
    expiring: BTreeSet<(Duration, String)>,
    is_durable: Option<IsDurable>,
}

struct Stored {
    partition: u32,
    value: Bytes,
    version: u64,
    expires_at: Option<Duration>,
    /// See [`crate::job::Value`].
    revision: u64,
}

/// What a step of a [`Leadership`] works with.
pub(crate) struct Step<'a> {
    now: Duration,
    lease: Duration,
    values: &'a mut Values,
    out: &'a mut Vec<Effect>,
}

impl Home {
    /// `bytes_max`: the home's share of the member's limit.
    pub(crate) fn new(limits: Limits, bytes_max: usize) -> Self {
        let values = Values { lru: Lru::new(bytes_max), expiring: BTreeSet::new(), is_durable: None };
        Self { lease: limits.lease.min(LEASE_MAX), values, leaderships: BTreeMap::new() }
    }

    pub(crate) fn items(&self) -> usize {
        self.values.lru.len()
    }

    pub(crate) fn set_durable_keys(&mut self, is_durable: IsDurable) {
        self.values.is_durable = Some(is_durable);
    }

    pub(crate) fn stored_keys(&self, now: Duration, partition: u32) -> impl Iterator<Item = &str> {
        let stored = self.values.lru.iter();
        stored.filter(move |(_, it)| it.partition == partition && it.is_alive(now)).map(|(key, _)| key)
    }

    pub(crate) fn lent_keys(&self, partition: u32) -> impl Iterator<Item = &str> {
        self.leaderships.get(&partition).into_iter().flat_map(Leadership::lent_keys)
    }

    /// This member now leads the partition in this term. It does not know what earlier homes granted.
    pub(crate) fn lead(&mut self, now: Duration, partition: u32, term: u64, out: &mut Vec<Effect>) {
        if self.leaderships.get(&partition).is_some_and(|leadership| leadership.term == term) {
            return;
        }
        self.step_down(partition, out);
        self.leaderships
            .insert(partition, Leadership::new(partition, term, now + with_clock_drift(LEASE_MAX)));
    }

    /// Steps down because a later home exists.
    pub(crate) fn step_down_if_older(&mut self, partition: u32, than: u64, out: &mut Vec<Effect>) {
        if self.leaderships.get(&partition).is_some_and(|leadership| leadership.term < than) {
            self.step_down(partition, out);
        }
    }

    /// This member no longer leads the partition. Pending requests were not applied.
    pub(crate) fn step_down(&mut self, partition: u32, out: &mut Vec<Effect>) {
        if let Some(leadership) = self.leaderships.remove(&partition) {
            leadership.close(out);
            self.values.lru.retain(|stored| stored.partition != partition);
            self.values.expiring.retain(|(_, key)| self.values.lru.peek(key).is_some());
        }
    }

    pub(crate) fn ask(&mut self, now: Duration, from: MemberId, ask: Ask, out: &mut Vec<Effect>) {
        let Some((leadership, mut step)) = self.step(now, ask.partition, ask.term, out) else {
            refuse(from, ask.id, Refusal::NotHome, out);
            return;
        };
        if let Some(request) = Request::new(now, from, ask) {
            leadership.ask(&mut step, request);
        }
    }

    pub(crate) fn tick(&mut self, now: Duration, out: &mut Vec<Effect>) {
        self.values.expire(now);
        for leadership in self.leaderships.values_mut() {
            leadership.tick(&mut Step { now, lease: self.lease, values: &mut self.values, out });
        }
    }

    /// When to call `tick` next.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let leaderships = self.leaderships.values().filter_map(Leadership::deadline);
        leaderships.chain(self.values.expiring.first().map(|(at, _)| *at)).min()
    }

    /// Returns the leadership of this term, if this member still has it.
    pub(crate) fn step<'a>(
        &'a mut self,
        now: Duration,
        partition: u32,
        term: u64,
        out: &'a mut Vec<Effect>,
    ) -> Option<(&'a mut Leadership, Step<'a>)> {
        let leadership = self.leaderships.get_mut(&partition).filter(|leadership| leadership.term == term)?;
        Some((leadership, Step { now, lease: self.lease, values: &mut self.values, out }))
    }
}

impl Values {
    fn is_durable(&self, partition: u32, key: &str) -> bool {
        self.is_durable.as_ref().is_some_and(|is_durable| is_durable(partition, key))
    }

    /// Marks the value as used.
    fn get(&mut self, now: Duration, key: &str) -> Option<&Stored> {
        self.lru.get_mut(key).filter(|stored| stored.is_alive(now)).map(|stored| &*stored)
    }

    fn put(&mut self, key: &str, stored: Stored) {
        self.remove(key);
        if let Some(at) = stored.expires_at {
            self.expiring.insert((at, key.to_owned()));
        }
        let bytes = stored.value.len();
        for (key, evicted) in self.lru.insert(key, stored, bytes) {
            if let Some(at) = evicted.expires_at {
                self.expiring.remove(&(at, key));
            }
        }
    }

    fn remove(&mut self, key: &str) -> Option<Stored> {
        let stored = self.lru.remove(key)?;
        if let Some(at) = stored.expires_at {
            self.expiring.remove(&(at, key.to_owned()));
        }
        Some(stored)
    }

    fn expire(&mut self, now: Duration) {
        while let Some((at, _)) = self.expiring.first()
            && *at <= now
            && let Some((_, key)) = self.expiring.pop_first()
        {
            self.lru.remove(&key);
        }
    }
}

impl Stored {
    fn is_alive(&self, now: Duration) -> bool {
        self.expires_at.is_none_or(|at| now < at)
    }
}

fn refuse(to: MemberId, id: u64, refusal: Refusal, out: &mut Vec<Effect>) {
    answer(to, id, reply::Result::Refused(refusal.into()), out);
}

fn answer(to: MemberId, id: u64, result: reply::Result, out: &mut Vec<Effect>) {
    out.push(Effect::Send { to, message: Kind::Reply(Reply { id, result: Some(result) }) });
}
