//! The home of keys: their values, and the directory of members that hold lines.

mod clearing;
mod directory;
mod handed_over;
mod idempotency;
mod leadership;
mod values;
mod window;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::MemberId;

use crate::job::{Done, Finished, IsDeclared, IsDurable, Job};
use crate::message::{Ask, Fetch, Fetched, Kind, Refusal, Reply, Waiters, reply};
use crate::{Effect, LEASE_MAX, Limits, with_clock_drift};
pub(crate) use directory::Request;
use handed_over::HandedOverValues;
use leadership::Leadership;
use values::{Stored, Values};

/// Shared leases may cover one line for so many bytes of the memory for values.
const BYTES_PER_COVERED_LINE: usize = 512;

/// The values of all partitions that this member leads.
pub(crate) struct Home {
    lease: Duration,
    values: Values,
    leaderships: BTreeMap<u32, Leadership>,
    /// The values for the next homes, by partition and term.
    handed_over: BTreeMap<(u32, u64), HandedOverValues>,
    /// The limit of the whole cache.
    bytes_max: usize,
    /// How many partitions each member leads if they are spread evenly. See [`crate::Cache::set_cluster_size`].
    fair_share: usize,
    has_one_partition: bool,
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
        let (values, leaderships, handed_over) = Default::default();
        Self {
            lease: lease.min(LEASE_MAX),
            values,
            leaderships,
            handed_over,
            bytes_max,
            fair_share: usize::MAX,
            has_one_partition: false,
        }
    }

    pub(crate) fn set_cluster_size(&mut self, partitions: usize, members: usize) {
        self.fair_share = partitions.div_ceil(members.max(1)).max(1);
        self.has_one_partition = partitions == 1;
        self.divide_memory();
    }

    fn divide_memory(&mut self) {
        let led = self.leaderships.len().max(1);
        let share_bytes = if self.has_one_partition { self.bytes_max } else { self.bytes_max / 2 };

        let led_bytes = (share_bytes / self.fair_share).saturating_mul(led);
        self.values.limit(led_bytes.clamp(share_bytes, self.bytes_max));
        self.values.covered_max = share_bytes / BYTES_PER_COVERED_LINE / led;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.values.bytes() + self.handed_over.values().map(|handed| handed.bytes).sum::<usize>()
    }

    pub(crate) fn bytes_for_lines(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes())
    }

    pub(crate) fn evictions(&self) -> u64 {
        self.values.evictions
    }

    /// Takes back the lines of the values that were evicted since the last call.
    pub(crate) fn recall_evicted(&mut self, now: Duration, out: &mut Vec<Effect>) {
        while let Some((partition, key)) = self.values.evicted.pop() {
            if let Some(leadership) = self.leaderships.get_mut(&partition) {
                leadership.recall_evicted(
                    &mut Step { now, lease: self.lease, values: &mut self.values, out },
                    &key,
                );
            }
        }
    }

    pub(crate) fn hit(&mut self, now: Duration, key: &str) -> Option<&Bytes> {
        let partition = self.values.partition_of(key)?;
        self.leaderships.get(&partition).filter(|leadership| leadership.serves(now, key))?;
        self.values.get(now, partition, key).map(|stored| &stored.value)
    }

    /// A value, which may have expired.
    pub(crate) fn peek(&self, key: &str) -> Option<&Bytes> {
        self.values.peek(key).map(|stored| &stored.value)
    }

    pub(crate) fn is_handing_over(&self, now: Duration) -> bool {
        self.handed_over.values().any(|handed| handed.is_awaited(now))
    }

    pub(crate) fn fetch(&mut self, now: Duration, fetch: Fetch) -> Fetched {
        let handed = self.handed_over.get_mut(&(fetch.partition, fetch.earlier_term));
        Fetched { fetch, result: handed.and_then(|handed| handed.page(now, fetch.offset)) }
    }

    pub(crate) fn release(&mut self, partition: u32, before_term: u64) {
        self.handed_over.retain(|(of, term), _| *of != partition || *term >= before_term);
    }

    /// `parts`: the results of the job's parts, if it has succeeded.
    pub(crate) fn finish(
        &mut self,
        now: Duration,
        job: &Job,
        finished: Finished,
        parts: Vec<Done>,
        out: &mut Vec<Effect>,
    ) {
        if let Some((leadership, mut step)) = self.step(now, job.partition, job.term, out) {
            return leadership.finish_job(&mut step, job, finished, parts);
        }

        if let Some(handed) = self.handed_over.get_mut(&(job.partition, job.term)) {
            match &finished {
                _ if job.parts.is_empty() => handed.finish(now, job, &finished),
                Ok(_) => {
                    job.parts.iter().zip(parts).for_each(|(part, done)| handed.finish(now, part, &Ok(done)));
                }
                Err(refusal) => job.parts.iter().for_each(|part| handed.finish(now, part, &Err(*refusal))),
            }
        }
        job.finish_without_home(finished, out);
    }

    pub(crate) fn items(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn set_durable_keys(&mut self, is_durable: IsDurable) {
        self.values.is_durable = Some(is_durable);
    }

    pub(crate) fn set_declared_keys(&mut self, is_declared: IsDeclared) {
        self.values.is_declared = Some(is_declared);
    }

    pub(crate) fn stored_keys(&self, now: Duration, partition: u32) -> impl Iterator<Item = &str> {
        self.values.keys(now, partition)
    }

    pub(crate) fn sort_keys(
        &mut self,
        now: Duration,
        partition: u32,
        positions: Range<u64>,
        position: fn(&str) -> u64,
    ) {
        self.values.sort_keys(now, partition, positions, position);
    }

    pub(crate) fn sorted_keys(
        &self,
        now: Duration,
        partition: u32,
        from: u64,
    ) -> Option<(impl Iterator<Item = (u64, &str)>, u64)> {
        self.values.sorted_keys(now, partition, from)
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
            let term = leadership.term;
            let mut handed = leadership.close(now, &mut self.values, out);
            for (key, stored) in self.values.take(partition) {
                if stored.is_alive(now) {
                    handed.add(key, stored);
                }
            }
            self.handed_over.insert((partition, term), handed);
            self.divide_memory();
        }
    }

    pub(crate) fn ask(&mut self, now: Duration, from: MemberId, ask: Ask, out: &mut Vec<Effect>) {
        let Some((leadership, mut step)) = self.step(now, ask.partition, ask.term, out) else {
            refuse(from, ask.id, Refusal::NotHome, out);
            return;
        };
        if ask.what.is_none() {
            leadership.count_reads(&mut step, &ask.key);
        } else if let Some(request) = Request::new(now, from, ask) {
            leadership.ask(&mut step, request);
        }
    }

    pub(crate) fn extend_timeouts(&mut self, now: Duration, from: MemberId, waiters: &Waiters) {
        if let Some(leadership) = self.leaderships.get_mut(&waiters.partition)
            && leadership.term == waiters.term
        {
            leadership.extend_timeouts(now, from, waiters);
        }
    }

    pub(crate) fn tick(&mut self, now: Duration, out: &mut Vec<Effect>) {
        self.values.expire(now);
        self.handed_over.retain(|_, handed| now < handed.expires_at());
        for leadership in self.leaderships.values_mut() {
            leadership.tick(&mut Step { now, lease: self.lease, values: &mut self.values, out });
        }
    }

    /// When to call `tick` next.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let leaderships = self.leaderships.values().filter_map(Leadership::deadline);
        leaderships
            .chain(self.handed_over.values().map(HandedOverValues::expires_at))
            .chain(self.values.next_expiry())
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

fn refuse(to: MemberId, id: u64, refusal: Refusal, out: &mut Vec<Effect>) {
    answer(to, id, reply::Result::Refused(refusal.into()), out);
}

fn answer(to: MemberId, id: u64, result: reply::Result, out: &mut Vec<Effect>) {
    out.push(Effect::Send { to, message: Kind::Reply(Reply { id, result: Some(result) }) });
}
