//! The client side of a member: the lines that it holds, and its requests to homes.

mod held;
mod patience;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quartet_raft::MemberId;
use xxhash_rust::xxh3::xxh3_64;

use crate::lru::Lru;
use crate::message::{Ask, Get, Kind, Recall, Recalled, Refusal, Reply, Write, ask, reply};
use crate::pending::{Attempt, Leader, NewValue, Pending};
use crate::reads::UnreportedReads;
use crate::shared_lease::Lease;
use crate::{Effect, Failure, Limits, Outcome, State};
use held::Line;
use patience::Patience;

/// Pause before a retry, if the home does not lead yet or cannot be reached.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// How long to wait for the answer of an earlier home, which may still arrive.
const LATE_ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
const PENDING_MAX: usize = 1 << 14;

pub(crate) struct Lines {
    held: Lru<Line>,
    reads: UnreportedReads,
    homes: BTreeMap<u32, Leader>,
    /// A term for each partition. Everything that was granted before this term is invalid.
    cleared: BTreeMap<u32, u64>,
    /// For each partition, the term of the last home that has said that it still answers.
    finishing: BTreeMap<u32, u64>,
    shared_leases: BTreeMap<u32, Lease>,
    /// The open requests, by the ID of the latest attempt.
    pending: BTreeMap<u64, Pending>,
    /// For the ID of each earlier attempt, that of the latest one.
    latest_ids: BTreeMap<u64, u64>,
    patience: Patience,
    /// The hash of the key, and the ID.
    by_key: BTreeSet<(u64, u64)>,
    timers: BTreeSet<(Duration, u64)>,
    next_id: u64,
    /// Size of the values that are being written.
    pending_bytes: usize,
    bytes_max: usize,
    invalidated: u64,
}

#[derive(Debug)]
pub enum Response {
    Done(Outcome),
    /// The outcome follows as an [`Effect::Answer`] with this ID.
    Waits(u64),
}

impl Lines {
    /// `first_id`: see [`crate::Cache::new`].
    pub(crate) fn new(limits: Limits, bytes_max: usize, first_id: u64) -> Self {
        Self {
            held: Lru::new(bytes_max),
            reads: UnreportedReads::default(),
            homes: BTreeMap::new(),
            cleared: BTreeMap::new(),
            finishing: BTreeMap::new(),
            shared_leases: BTreeMap::new(),
            pending: BTreeMap::new(),
            latest_ids: BTreeMap::new(),
            patience: Patience::default(),
            by_key: BTreeSet::new(),
            timers: BTreeSet::new(),
            next_id: first_id,
            pending_bytes: 0,
            bytes_max: limits.bytes_max,
            invalidated: 0,
        }
    }

    /// Number of lines that were invalidated by a write or an eviction.
    pub(crate) fn invalidated(&self) -> u64 {
        self.invalidated
    }

    /// Invalidates all lines of earlier terms, even those still on their way.
    pub(crate) fn invalidate_older(&mut self, partition: u32, than: u64) {
        let cleared = self.cleared.entry(partition).or_default();
        *cleared = than.max(*cleared);
    }

    /// Whether a later home has invalidated lines of this term.
    pub(crate) fn is_invalidated(&self, partition: u32, term: u64) -> bool {
        self.cleared.get(&partition).is_some_and(|cleared| term < *cleared)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.held.bytes()
    }

    pub(crate) fn limit(&mut self, bytes_max: usize) {
        self.held.limit(bytes_max);
    }

    /// `now` must be read after the request arrived, so that leases have expired if the member was suspended.
    ///
    /// With a `timeout` of zero, only a line can answer.
    pub(crate) fn get(
        &mut self,
        now: Duration,
        partition: u32,
        key: &str,
        bytes_max: Option<u64>,
        timeout: Duration,
        out: &mut Vec<Effect>,
    ) -> Response {
        if let Some((found, renews)) = self.read_line(now, key) {
            if renews {
                let renewal =
                    Pending { bytes_max, ..Pending::new(partition, key, None, now + crate::LEASE_MAX / 2) };
                // If too many requests are pending, a client will have to wait when the lease expires.
                let _ = self.begin(now, renewal, false, out);
            }
            return Response::Done(Outcome::Found(found));
        }
        if timeout.is_zero() {
            return Response::Done(Outcome::Failed(Failure::Unavailable));
        }
        self.begin(now, Pending { bytes_max, ..Pending::new(partition, key, None, now + timeout) }, true, out)
    }

    pub(crate) fn write(&mut self, now: Duration, write: Pending, out: &mut Vec<Effect>) -> Response {
        // The write may evict values, so its home must know of the reads before it.
        self.report_reads(self.homes.get(&write.partition).map(|home| home.member), out);
        self.begin(now, write, true, out)
    }

    pub(crate) fn reads_due_at(&self) -> Option<Duration> {
        self.reads.due_at
    }

    /// Sends the unreported reads to one member, or with None to all.
    fn report_reads(&mut self, to: Option<MemberId>, out: &mut Vec<Effect>) {
        let home = |partition: u32| self.homes.get(&partition).copied();
        for (partition, key) in self.reads.take(|it| to.is_none() || home(it).map(|home| home.member) == to) {
            let Some(Leader { term, member }) = home(partition) else { continue };
            let ask = Ask { partition, term, id: self.next_id, key, what: None };
            self.next_id += 1;
            out.push(Effect::Send { to: member, message: Kind::Ask(ask) });
        }
    }

    fn begin(&mut self, now: Duration, mut pending: Pending, waits: bool, out: &mut Vec<Effect>) -> Response {
        if self.pending.len() >= PENDING_MAX || self.pending_bytes + pending.bytes() > self.bytes_max {
            return Response::Done(Outcome::Failed(Failure::Full));
        }
        let id = self.next_id;
        pending.waiter = waits.then_some(id);
        self.ask(now, pending, out);
        Response::Waits(id)
    }

    /// Repeats a read, or sends a request that is not sent yet. An answer to the attempt `id` still counts.
    fn ask_again(&mut self, now: Duration, id: u64, mut pending: Pending, out: &mut Vec<Effect>) {
        if let Some(sent) = pending.sent {
            pending.earlier.push(Attempt { id, sent });
        }
        self.ask(now, pending, out);
    }

    /// Sends the request to the home with a new ID, if there is a home.
    fn ask(&mut self, now: Duration, mut pending: Pending, out: &mut Vec<Effect>) {
        let id = self.next_id;
        self.next_id += 1;
        let leader = self.homes.get(&pending.partition).copied();
        if pending.earlier.is_empty() {
            pending.recalled = 0;
        }
        pending.sent = leader.map(|leader| (now, leader));
        pending.wake = pending.deadline;
        if let Some(leader) = leader {
            let what = match &pending.write {
                None => {
                    pending.wake =
                        pending.deadline.min(now + self.patience.for_read(leader.member, &pending));
                    if pending.earlier.is_empty() {
                        pending.have =
                            self.held.peek(&pending.key).map(|line| (line.version, line.value.clone()));
                    }
                    ask::What::Get(Get {
                        have: pending.have.as_ref().map(|(version, _)| *version),
                        bytes_max: pending.bytes_max,
                        is_tenant: true,
                    })
                }
                Some(NewValue { value, ttl_ms, once }) => {
                    let dropped = self.drop_line(&pending.key);
                    let left = pending.deadline.saturating_sub(now).as_millis();
                    let timeout_ms = u64::try_from(left).unwrap_or(u64::MAX);
                    let (value, ttl_ms, once) = (value.clone(), *ttl_ms, once.clone());
                    let write = Write {
                        value,
                        ttl_ms,
                        dropped,
                        timeout_ms,
                        once,
                        without_line: pending.without_line,
                    };
                    if pending.is_update { ask::What::Update(write) } else { ask::What::Write(write) }
                }
            };
            let (partition, key) = (pending.partition, pending.key.clone());
            let ask = Ask { partition, term: leader.term, id, key, what: Some(what) };
            out.push(Effect::Send { to: leader.member, message: Kind::Ask(ask) });
        }
        self.insert(id, pending);
    }

    /// Gives up this member's own line before a write. Returns None if another line may be on its way here: then the
    /// home has to recall it.
    fn drop_line(&mut self, key: &str) -> Option<u64> {
        let line = self.held.remove(key)?;
        self.pending_for(key).is_empty().then_some(line.id)
    }

    fn insert(&mut self, id: u64, pending: Pending) {
        self.pending_bytes += pending.bytes();
        self.by_key.insert((xxh3_64(pending.key.as_bytes()), id));
        self.timers.insert((pending.wake, id));
        self.latest_ids.extend(pending.earlier.iter().map(|attempt| (attempt.id, id)));
        self.pending.insert(id, pending);
    }

    fn remove(&mut self, id: u64) -> Option<Pending> {
        let pending = self.pending.remove(&id)?;
        self.pending_bytes -= pending.bytes();
        self.by_key.remove(&(xxh3_64(pending.key.as_bytes()), id));
        self.timers.remove(&(pending.wake, id));
        for attempt in &pending.earlier {
            self.latest_ids.remove(&attempt.id);
        }
        Some(pending)
    }

    /// Removes the request, with `sent` set to the attempt that is answered.
    fn remove_answered(&mut self, reply: &Reply) -> Option<Pending> {
        let Some(&latest) = self.latest_ids.get(&reply.id) else { return self.remove(reply.id) };
        if matches!(reply.result, Some(reply::Result::Refused(_))) {
            // The latest attempt may still succeed.
            return None;
        }

        let mut pending = self.remove(latest)?;
        pending.sent =
            pending.earlier.iter().find(|attempt| attempt.id == reply.id).map(|attempt| attempt.sent);
        Some(pending)
    }

    fn pending_for(&self, key: &str) -> Vec<u64> {
        let hash = xxh3_64(key.as_bytes());
        let ids = self.by_key.range((hash, 0)..=(hash, u64::MAX)).map(|(_, id)| *id);
        ids.filter(|id| self.pending.get(id).is_some_and(|pending| pending.key == key)).collect()
    }

    pub(crate) fn reply(&mut self, now: Duration, reply: Reply, out: &mut Vec<Effect>) {
        let Some(pending) = self.remove_answered(&reply) else { return };
        self.patience.record_answer(now, &pending);

        let (waiter, id) = (pending.waiter, reply.id);
        let outcome = match reply.result {
            Some(reply::Result::Found(granted)) => match self.line_from_grant(now, id, &pending, granted) {
                Some(found) => Outcome::Found(found),
                None => return self.retry(now, pending, out),
            },
            Some(reply::Result::Missing(())) => {
                self.held.remove(&pending.key);
                Outcome::Missing
            }
            Some(reply::Result::Written(written)) => {
                if let Some(value) = pending.write.as_ref().and_then(|write| write.value.clone()) {
                    let line = (written.version, State::Modified, value);
                    self.install(now, id, &pending, line, written.lease_ms, None);
                }
                Outcome::Written { version: written.version, existed: written.existed }
            }
            Some(reply::Result::Updated(answer)) => Outcome::Updated(answer),
            Some(reply::Result::TooLarge(bytes)) => Outcome::Failed(Failure::TooLarge(bytes)),
            Some(reply::Result::Refused(refusal)) => match Refusal::try_from(refusal) {
                Ok(Refusal::NotHome) => return self.retry(now, pending, out),
                Ok(Refusal::Full) => Outcome::Failed(Failure::Full),
                Ok(Refusal::Late) => Outcome::Failed(Failure::Unavailable),
                Ok(Refusal::Unknown) | Err(_) => Outcome::Failed(pending.failure()),
            },
            None => Outcome::Failed(pending.failure()),
        };
        out.extend(waiter.map(|id| Effect::Answer { id, outcome }));
    }

    /// Retries a request that was not applied.
    fn retry(&mut self, now: Duration, mut pending: Pending, out: &mut Vec<Effect>) {
        if pending.waiter.is_none() {
            return;
        }
        let known = self.homes.get(&pending.partition).copied();
        if known.is_some() && known != pending.sent.map(|(_, leader)| leader) {
            return self.ask(now, pending, out);
        }
        pending.sent = None;
        pending.wake = pending.deadline.min(now + RETRY_AFTER);
        let id = self.next_id;
        self.next_id += 1;
        self.insert(id, pending);
    }

    /// The request was not sent.
    pub(crate) fn unsent(&mut self, now: Duration, id: u64, out: &mut Vec<Effect>) {
        if let Some(pending) = self.remove(id) {
            self.retry(now, pending, out);
        }
    }

    /// Gives up the line before answering, including one that is still on its way.
    pub(crate) fn recall(&mut self, from: MemberId, recall: Recall, out: &mut Vec<Effect>) {
        let Recall { partition, term, key, version, share, number } = recall;
        if let Some(line) = self.held.peek_mut(&key)
            && line.version <= version
        {
            if share {
                line.state = State::Shared;
            } else {
                self.held.remove(&key);
                self.invalidated += 1;
            }
        }
        for id in self.pending_for(&key) {
            if let Some(pending) = self.pending.get_mut(&id) {
                pending.recalled = pending.recalled.max(version);
            }
        }
        let recalled = Recalled { partition, term, key, number };
        out.push(Effect::Send { to: from, message: Kind::Recalled(recalled) });
    }

    /// Sets the leader of the partition, as far as this member knows.
    pub(crate) fn set_home(
        &mut self,
        now: Duration,
        partition: u32,
        home: Option<(u64, MemberId)>,
        out: &mut Vec<Effect>,
    ) {
        let leader = home.map(|(term, member)| Leader { term, member });
        let before = match leader {
            Some(leader) => self.homes.insert(partition, leader),
            None => self.homes.remove(&partition),
        };
        if before == leader {
            return;
        }
        let affected = self.pending.iter().filter(|(_, pending)| pending.partition == partition);
        for id in affected.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(mut pending) = self.remove(id) else { continue };
            let may_be_applied = pending.write.is_some() && pending.sent.is_some();
            if may_be_applied {
                // The deadline stays, for the case that the earlier home refuses the write.
                if !self.is_answer_promised(&pending) {
                    pending.wake = pending.wake.min(now + LATE_ANSWER_TIMEOUT);
                }
                self.insert(id, pending);
            } else if pending.sent.is_some_and(|(_, asked)| leader.is_none_or(|leader| leader == asked)) {
                // The leader's heartbeats may only be late, behind its answers.
                self.insert(id, pending);
            } else {
                self.ask_again(now, id, pending, out);
            }
        }
    }

    pub(crate) fn tick(&mut self, now: Duration, out: &mut Vec<Effect>) {
        if self.reads.due_at.is_some_and(|at| at <= now) {
            self.report_reads(None, out);
        }
        while let Some((at, id)) = self.timers.first().copied()
            && at <= now
            && let Some(pending) = self.remove(id)
        {
            if let Some(wake) = self.patience.extension(now, &pending) {
                self.insert(id, Pending { wake, ..pending });
            } else if pending.deadline > now && pending.failure() != Failure::Unknown {
                self.ask_again(now, id, pending, out);
            } else if let Some(id) = pending.waiter {
                out.push(Effect::Answer { id, outcome: Outcome::Failed(pending.failure()) });
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.timers.first().map(|(at, _)| *at).into_iter().chain(self.reads.due_at).min()
    }
}
