//! The home of keys: their values, and the directory of members that hold lines.

mod clearing;
mod directory;
mod idempotency;
mod leadership;
mod legacy;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::MemberId;

use crate::job::{Finished, IsDurable, Job};
use crate::lru::Lru;
use crate::message::{Ask, Fetch, Fetched, Kind, Refusal, Reply, reply};
use crate::{Effect, LEASE_MAX, Limits, with_clock_drift};
pub(crate) use directory::Request;
use leadership::Leadership;
use legacy::Legacy;

/// The directory may keep one line in a tenancy for so many bytes of the cache.
const BYTES_PER_KEPT_LINE: usize = 1024;

/// The values of all partitions that this member leads.
pub(crate) struct Home {
    lease: Duration,
    values: Values,
    leaderships: BTreeMap<u32, Leadership>,
    /// By partition and term.
    legacies: BTreeMap<(u32, u64), Legacy>,
    /// Of the whole cache.
    bytes_max: usize,
    /// See [`crate::Cache::set_fair_share`].
    fair_share: usize,
}

/// One size limit for all partitions.
struct Values {
    lru: Lru<Stored>,
    expiring: BTreeSet<(Duration, String)>,
    is_durable: Option<IsDurable>,
    evictions: u64,
    /// The size of a directory up to which lines join tenancies.
    kept_max: usize,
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
    pub(crate) fn new(Limits { bytes_max, lease }: Limits) -> Self {
        let values = Values {
            lru: Lru::new(bytes_max / 2),
            expiring: BTreeSet::new(),
            is_durable: None,
            evictions: 0,
            kept_max: 0,
        };
        let (leaderships, legacies) = Default::default();
        Self { lease: lease.min(LEASE_MAX), values, leaderships, legacies, bytes_max, fair_share: usize::MAX }
    }

    pub(crate) fn set_fair_share(&mut self, partitions: usize) {
        self.fair_share = partitions.max(1);
        self.divide_memory();
    }

    fn divide_memory(&mut self) {
        let (half, led) = (self.bytes_max / 2, self.leaderships.len().max(1));
        let evicted =
            self.values.lru.limit((half / self.fair_share).saturating_mul(led).clamp(half, self.bytes_max));
        self.values.forget(evicted);
        self.values.kept_max = self.bytes_max / BYTES_PER_KEPT_LINE / led;
    }

    pub(crate) fn bytes_for_lines(&self) -> usize {
        let used = self.values.lru.bytes() + self.legacies.values().map(|legacy| legacy.bytes).sum::<usize>();
        self.bytes_max.saturating_sub(used)
    }

    pub(crate) fn hit(&mut self, now: Duration, key: &str) -> Option<Bytes> {
        let stored = self.values.get(now, key)?;
        self.leaderships.get(&stored.partition)?.serves(now, key).then(|| stored.value.clone())
    }

    pub(crate) fn is_handing_over(&self, now: Duration) -> bool {
        self.legacies.values().any(|legacy| legacy.is_awaited(now))
    }

    pub(crate) fn fetch(&mut self, now: Duration, fetch: Fetch) -> Fetched {
        let legacy = self.legacies.get_mut(&(fetch.partition, fetch.earlier_term));
        Fetched { fetch, result: legacy.and_then(|legacy| legacy.page(now, fetch.offset)) }
    }

    pub(crate) fn release(&mut self, partition: u32, before_term: u64) {
        self.legacies.retain(|(of, term), _| *of != partition || *term >= before_term);
    }

    pub(crate) fn finish(&mut self, now: Duration, job: &Job, finished: Finished, out: &mut Vec<Effect>) {
        if let Some((leadership, mut step)) = self.step(now, job.partition, job.term, out) {
            return leadership.finish_job(&mut step, job, finished);
        }
        if let Some(legacy) = self.legacies.get_mut(&(job.partition, job.term)) {
            legacy.finish(job, &finished);
        }
        job.finish_without_home(finished, out);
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
        self.step_down(now, partition, out);
        self.leaderships
            .insert(partition, Leadership::new(partition, term, now + with_clock_drift(LEASE_MAX)));
        self.divide_memory();
    }

    /// Steps down because a later home exists.
    pub(crate) fn step_down_if_older(
        &mut self,
        now: Duration,
        partition: u32,
        than: u64,
        out: &mut Vec<Effect>,
    ) {
        if self.leaderships.get(&partition).is_some_and(|leadership| leadership.term < than) {
            self.step_down(now, partition, out);
        }
    }

    /// This member no longer leads the partition. Pending requests were not applied.
    pub(crate) fn step_down(&mut self, now: Duration, partition: u32, out: &mut Vec<Effect>) {
        if let Some(leadership) = self.leaderships.remove(&partition) {
            let (term, mut legacy) = (leadership.term, leadership.close(now, out));
            for (key, stored) in self.values.lru.extract(|stored| stored.partition == partition) {
                if let Some(at) = stored.expires_at {
                    self.values.expiring.remove(&(at, key.clone()));
                }
                if stored.is_alive(now) {
                    legacy.add(key, stored);
                }
            }
            self.legacies.insert((partition, term), legacy);
            self.divide_memory();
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
        self.legacies.retain(|_, legacy| now < legacy.expires_at());
        for leadership in self.leaderships.values_mut() {
            leadership.tick(&mut Step { now, lease: self.lease, values: &mut self.values, out });
        }
    }

    /// When to call `tick` next.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let leaderships = self.leaderships.values().filter_map(Leadership::deadline);
        leaderships
            .chain(self.legacies.values().map(Legacy::expires_at))
            .chain(self.values.expiring.first().map(|(at, _)| *at))
            .min()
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
        if let Some(at) = self.lru.peek(key).and_then(|before| before.expires_at) {
            self.expiring.remove(&(at, key.to_owned()));
        }
        if let Some(at) = stored.expires_at {
            self.expiring.insert((at, key.to_owned()));
        }
        let bytes = stored.value.len();
        let evicted = self.lru.insert(key, stored, bytes);
        self.forget(evicted);
    }

    fn forget(&mut self, evicted: Vec<(String, Stored)>) {
        self.evictions += evicted.len() as u64;
        for (key, evicted) in evicted {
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
