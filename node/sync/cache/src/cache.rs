//! One member of the cache: its lines, and its part as the home of keys.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_raft::MemberId;

use crate::home::Home;
use crate::job::{DoneParts, Finished, IsDeclared, IsDurable, Job};
use crate::lines::{Lines, Response};
use crate::message::{BurstStep, Clear, Kind, Message, Recalled, Refusal, Transaction};
use crate::pending::Pending;
use crate::{LOCK_TIMEOUT, Limits, NewValue, Outcome, millis};

#[derive(Debug, PartialEq)]
pub enum Effect {
    /// If the message cannot be sent, the caller must call [`Cache::unsent`].
    Send { to: MemberId, message: Kind },
    /// Asks a quorum to confirm that this member leads the partition in this term. The caller reports the result with
    /// [`Cache::confirmed`].
    Confirm { partition: u32, term: u64 },
    /// The outcome of a request that [`Response::Waits`].
    Answer { id: u64, outcome: Outcome },
    /// The caller reports the result with [`Cache::finish`].
    Run(Box<Job>),
}

pub struct Cache {
    own: MemberId,
    lines: Lines,
    home: Home,
    /// The effects of the current call, including messages to this member itself.
    effects: Vec<Effect>,
    /// Reused by each call.
    unsorted: VecDeque<Effect>,
    for_caller: Vec<Effect>,
}

impl Cache {
    /// `first_id`: a random start, so that IDs differ from those of earlier runs of this member.
    pub fn new(own: MemberId, limits: Limits, first_id: u64) -> Self {
        let half = limits.bytes_max / 2;
        Self {
            own,
            lines: Lines::new(limits, half, first_id),
            home: Home::new(limits),
            effects: Vec::new(),
            unsorted: VecDeque::new(),
            for_caller: Vec::new(),
        }
    }

    /// `is_durable` must know the whole log when a home is confirmed, and each change before its job is finished.
    #[must_use]
    pub fn with_durable_keys(mut self, is_durable: IsDurable) -> Self {
        self.home.set_durable_keys(is_durable);
        self
    }

    /// Every write of these keys becomes a [`Job`], so that the caller can make them durable.
    #[must_use]
    pub fn with_declared_keys(mut self, is_declared: IsDeclared) -> Self {
        self.home.set_declared_keys(is_declared);
        self
    }

    pub fn own(&self) -> MemberId {
        self.own
    }

    /// Number of values whose home is this member.
    pub fn items(&self) -> usize {
        self.home.items()
    }

    /// The size of the values and lines on this member, as counted towards its limit.
    pub fn bytes(&self) -> usize {
        self.home.bytes() + self.lines.bytes()
    }

    /// Number of values that this member has dropped as their home, to make room.
    pub fn evictions(&self) -> u64 {
        self.home.evictions()
    }

    /// Number of lines of this member that a write or an eviction has invalidated.
    pub fn invalidated(&self) -> u64 {
        self.lines.invalidated()
    }

    /// A faster [`Self::get`] without effects. None: call that.
    pub fn hit(&mut self, now: Duration, key: &str) -> Option<Bytes> {
        self.borrow_hit(now, key).cloned()
    }

    /// Like [`Self::hit`].
    pub fn borrow_hit(&mut self, now: Duration, key: &str) -> Option<&Bytes> {
        self.lines.hit(now, key).or_else(|| self.home.hit(now, key))
    }

    /// Loads what a [hit](Self::hit) needs into the processor's cache. Called for several keys in a row, the waits for
    /// memory overlap.
    pub fn prepare_hit(&self, key: &str) {
        let value = self.lines.peek(key).or_else(|| self.home.peek(key));
        std::hint::black_box(value.and_then(|value| value.first().copied()));
    }

    /// The part of [`Self::deadline`] that [`Self::hit`] can change.
    pub fn reads_due_at(&self) -> Option<Duration> {
        self.lines.reads_due_at()
    }

    pub fn get(&mut self, now: Duration, partition: u32, key: &str, timeout: Duration) -> Response {
        self.get_up_to(now, partition, key, None, timeout)
    }

    /// A value above `bytes_max` is not sent to this member. It is still found if this member has it.
    pub fn get_up_to(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        bytes_max: Option<u64>,
        timeout: Duration,
    ) -> Response {
        let response = self.lines.get(now, partition, key, bytes_max, timeout, &mut self.effects);
        self.deliver_to_self(now);
        response
    }

    pub fn write(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        value: NewValue,
        timeout: Duration,
    ) -> Response {
        let write = Pending::new(partition, key, Some(value), now + timeout);
        let response = self.lines.write(now, write, &mut self.effects);
        self.deliver_to_self(now);
        response
    }

    /// A cheaper [`Self::write`], after which this member holds no line.
    pub fn write_around(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        value: NewValue,
        timeout: Duration,
    ) -> Response {
        let write =
            Pending { without_line: true, ..Pending::new(partition, key, Some(value), now + timeout) };
        let response = self.lines.write(now, write, &mut self.effects);
        self.deliver_to_self(now);
        response
    }

    /// Reads and changes a value in one step: the home recalls all lines, and passes `update` to a [`Job`].
    pub fn update(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        update: Bytes,
        timeout: Duration,
    ) -> Response {
        let value = NewValue { value: Some(update), ..NewValue::default() };
        self.send_update(now, partition, key, value, timeout)
    }

    /// Makes all requests for the key wait, except the transaction's [`Self::update_locked`]. To avoid deadlocks, lock
    /// keys in their order.
    ///
    /// Remove after 0.8, with the home's part: only members of 0.7.0 lock single keys. The empty key still renews locks.
    pub fn lock(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        transaction: &str,
        timeout: Duration,
    ) -> Response {
        let value =
            NewValue { value: None, ttl_ms: Some(millis(LOCK_TIMEOUT)), once: Some(transaction.into()) };
        self.send_update(now, partition, key, value, timeout)
    }

    /// Like [`Self::update`], but fails without effect if the transaction has lost its lock.
    pub fn update_locked(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        transaction: &str,
        update: Bytes,
        timeout: Duration,
    ) -> Response {
        let value = NewValue { value: Some(update), ttl_ms: None, once: Some(transaction.into()) };
        self.send_update(now, partition, key, value, timeout)
    }

    /// Locks or updates several keys of a partition together. To avoid deadlocks, a transaction locks keys only once in each
    /// partition, and in the order of the partitions.
    pub fn transact(
        &mut self,
        now: Duration,
        partition: u32,
        id: &str,
        transaction: &Transaction,
        timeout: Duration,
    ) -> Response {
        self.update_locked(now, partition, "", id, transaction.encode_to_vec().into(), timeout)
    }

    /// Restarts the [`LOCK_TIMEOUT`] of a transaction in one partition, and the timeouts of the requests that wait for it.
    /// So the caller must end a transaction that makes no progress.
    pub fn renew_locks(&mut self, now: Duration, partition: u32, transaction: &str) {
        self.lock(now, partition, "", transaction, LOCK_TIMEOUT);
    }

    /// Ends all locks of a transaction in one partition.
    pub fn unlock(&mut self, now: Duration, partition: u32, transaction: &str) {
        let value = NewValue { once: Some(transaction.into()), ..NewValue::default() };
        self.send_update(now, partition, "", value, LOCK_TIMEOUT);
    }

    /// Like [`Self::unlock`], for a burst that has sent no writes. See [`BurstStep::Cancel`].
    pub fn cancel_burst(&mut self, now: Duration, partition: u32, transaction: &str) {
        let cancel = Transaction { burst: BurstStep::Cancel.into(), ..Transaction::default() };
        self.transact(now, partition, transaction, &cancel, LOCK_TIMEOUT);
    }

    fn send_update(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        value: NewValue,
        timeout: Duration,
    ) -> Response {
        let write = Pending {
            is_update: true,
            without_line: true,
            ..Pending::new(partition, key, Some(value), now + timeout)
        };
        let response = self.lines.write(now, write, &mut self.effects);
        self.deliver_to_self(now);
        response
    }

    pub fn finish(&mut self, now: Duration, job: &Job, finished: Finished) {
        self.home.finish(now, job, finished, Vec::new(), &mut self.effects);
        self.deliver_to_self(now);
    }

    pub fn finish_parts(&mut self, now: Duration, job: &Job, finished: Result<DoneParts, Refusal>) {
        let (finished, parts) = match finished.map(DoneParts::split) {
            Ok((whole, parts)) => (Ok(whole), parts),
            Err(refusal) => (Err(refusal), Vec::new()),
        };
        self.home.finish(now, job, finished, parts, &mut self.effects);
        self.deliver_to_self(now);
    }

    /// Keys of a partition whose values this member has as their home.
    pub fn stored_keys(&self, now: Duration, partition: u32) -> impl Iterator<Item = &str> {
        self.home.stored_keys(now, partition)
    }

    /// Keeps the [stored keys](Self::stored_keys) with these positions sorted for a few seconds, instead of earlier ones.
    pub fn sort_keys(
        &mut self,
        now: Duration,
        partition: u32,
        positions: Range<u64>,
        position: fn(&str) -> u64,
    ) {
        self.home.sort_keys(now, partition, positions, position);
    }

    /// The stored keys by position, from `from` to the end of the [sorted](Self::sort_keys) positions, and that end.
    /// None if `from` is not one of them.
    pub fn sorted_keys(
        &self,
        now: Duration,
        partition: u32,
        from: u64,
    ) -> Option<(impl Iterator<Item = (u64, &str)>, u64)> {
        self.home.sorted_keys(now, partition, from)
    }

    /// Keys of a partition that may be in lines, even if the home has evicted them.
    pub fn lent_keys(&self, partition: u32) -> impl Iterator<Item = &str> {
        self.home.lent_keys(partition)
    }

    pub fn receive(&mut self, now: Duration, from: MemberId, message: Message) {
        for kind in message.kind.into_iter().chain(message.more.into_iter().filter_map(|it| it.kind)) {
            self.handle(now, from, kind);
            self.deliver_to_self(now);
        }
    }

    /// Call this if a message was not sent. Requests are then retried. Homes repeat their messages anyway.
    pub fn unsent(&mut self, now: Duration, message: &Kind) {
        if let Kind::Ask(ask) = message {
            self.lines.unsent(now, ask.id, &mut self.effects);
            self.deliver_to_self(now);
        }
    }

    /// Reports the partition's leader and its term.
    pub fn update_leader(&mut self, now: Duration, partition: u32, leader: Option<(u64, MemberId)>) {
        match leader {
            Some((term, member)) if member == self.own && !self.lines.is_invalidated(partition, term) => {
                self.home.lead(now, partition, term, &mut self.effects);
            }
            _ => self.home.step_down(now, partition, &mut self.effects),
        }
        self.lines.set_home(now, partition, leader, &mut self.effects);
        self.deliver_to_self(now);
    }

    /// Lets a new home fetch the values of the previous one, which is among `members`. No leader between `previous_term`
    /// and `term` may ever be confirmed. Without this call, the home starts late and empty.
    pub fn inherit(
        &mut self,
        now: Duration,
        partition: u32,
        term: u64,
        previous_term: u64,
        mut members: BTreeSet<MemberId>,
    ) {
        members.insert(self.own);
        if let Some((leadership, mut step)) = self.home.step(now, partition, term, &mut self.effects) {
            leadership.begin_handover(&mut step, previous_term, members);
        }
        self.deliver_to_self(now);
    }

    /// Whether a new home is expected to fetch values from this member.
    pub fn is_handing_over(&self, now: Duration) -> bool {
        self.home.is_handing_over(now)
    }

    /// Half of the memory is for the values of this member's equal share of the partitions. A member that leads more,
    /// because it stands in for another one, takes their room from its lines. The home of the only partition needs no lines,
    /// so its values get all of the memory.
    pub fn set_cluster_size(&mut self, partitions: usize, members: usize) {
        self.home.set_cluster_size(partitions, members);
    }

    /// Lets a new home start early. Call this only if these are all members that ever existed.
    pub fn clear(&mut self, now: Duration, partition: u32, term: u64, members: BTreeSet<MemberId>) {
        if let Some((leadership, mut step)) = self.home.step(now, partition, term, &mut self.effects) {
            leadership.clear(&mut step, members);
        }
        self.deliver_to_self(now);
    }

    /// `since`: the start of the round, or None if there was no quorum.
    pub fn confirmed(&mut self, now: Duration, partition: u32, term: u64, since: Option<Duration>) {
        if let Some((leadership, mut step)) = self.home.step(now, partition, term, &mut self.effects) {
            leadership.confirmed(&mut step, since);
        }
        self.deliver_to_self(now);
    }

    pub fn tick(&mut self, now: Duration) {
        self.home.tick(now, &mut self.effects);
        self.lines.tick(now, &mut self.effects);
        self.deliver_to_self(now);
    }

    /// When to call `tick` next.
    pub fn deadline(&self) -> Option<Duration> {
        self.home.deadline().into_iter().chain(self.lines.deadline()).min()
    }

    /// Returns the effects of all calls since the last time.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        self.lines.limit(self.home.bytes_for_lines());
        std::mem::take(&mut self.for_caller)
    }

    fn handle(&mut self, now: Duration, from: MemberId, kind: Kind) {
        match kind {
            Kind::Ask(ask) => self.home.ask(now, from, ask, &mut self.effects),
            Kind::Recalled(Recalled { partition, term, key, number }) => {
                if let Some((leadership, mut step)) = self.home.step(now, partition, term, &mut self.effects)
                {
                    leadership.recalled(&mut step, from, &key, number);
                }
            }
            Kind::Reply(reply) => self.lines.reply(now, reply, &mut self.effects),
            Kind::Recall(recall) => self.lines.recall(from, recall, &mut self.effects),
            Kind::Blocked(waiters) => self.lines.wait_longer(now, from, waiters, &mut self.effects),
            Kind::Finishing(home) => self.lines.await_earlier_home(home),
            Kind::StillWaiting(waiters) => self.home.extend_timeouts(now, from, &waiters),
            Kind::Clear(clear) => {
                self.end_earlier_terms(now, clear.partition, clear.term);
                self.effects.push(Effect::Send { to: from, message: Kind::Cleared(clear) });
            }
            Kind::Fetch(fetch) => {
                self.end_earlier_terms(now, fetch.partition, fetch.term);
                self.effects
                    .push(Effect::Send { to: from, message: Kind::Fetched(self.home.fetch(now, fetch)) });
            }
            Kind::Fetched(fetched) => {
                if let Some((leadership, mut step)) =
                    self.home.step(now, fetched.fetch.partition, fetched.fetch.term, &mut self.effects)
                {
                    leadership.fetched(&mut step, from, fetched);
                }
            }
            Kind::Release(fetch) => self.home.release(fetch.partition, fetch.term),
            Kind::Cleared(Clear { partition, term, round }) => {
                if let Some((leadership, mut step)) = self.home.step(now, partition, term, &mut self.effects)
                {
                    leadership.cleared(&mut step, from, round);
                }
            }
        }
    }

    fn end_earlier_terms(&mut self, now: Duration, partition: u32, term: u64) {
        self.home.step_down_if_older(now, partition, term, &mut self.effects);
        self.lines.invalidate_older(partition, term);
    }

    /// Handles the messages that this member sent to itself.
    fn deliver_to_self(&mut self, now: Duration) {
        loop {
            self.home.recall_evicted(now, &mut self.effects);
            self.unsorted.extend(self.effects.drain(..));
            match self.unsorted.pop_front() {
                Some(Effect::Send { to, message }) if to == self.own => self.handle(now, to, message),
                Some(other) => self.for_caller.push(other),
                None => return,
            }
        }
    }
}
