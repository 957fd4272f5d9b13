//! The home of one partition in one term.

mod bursts;
mod changes;
mod grants;
mod handover;
mod jobs;
mod locks;
mod sharing;
mod transactions;
mod waiters;
mod writes;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use quartet_raft::MemberId;

use super::clearing::Clearing;
use super::directory::{ActiveRequest, Entry, Request};
use super::handed_over::HandedOverValues;
use super::idempotency::IdempotencyKeys;
use super::{Step, Values, answer, refuse};
use crate::job::{Done, Job};
use crate::message::{Finishing, Kind, Recall, Refusal, reply};
use crate::shared_lease::SharedLeases;
use crate::{Effect, LEASE_MAX, State, VERSION_BITS, reads};
use changes::ChangeCounts;
use handover::Handover;
use locks::Locks;

/// Pause before a recall is repeated.
const RECALL_RETRY: Duration = Duration::from_millis(100);
/// Limits: keys in the directory, and requests that wait for one key or for a quorum.
const DIRECTORY_MAX: usize = 1 << 20;
const WAITING_MAX: usize = 1 << 14;

pub(crate) struct Leadership {
    partition: u32,
    pub(super) term: u64,
    /// The time by which all leases of earlier homes have expired.
    opens_at: Duration,
    /// Lets the home open earlier.
    clearing: Option<Clearing>,
    /// Start of the last round in which a quorum confirmed this leadership.
    confirmed: Option<Duration>,
    confirming: bool,
    writes: u64,
    /// The members that have sent requests.
    senders: BTreeSet<MemberId>,
    change_counts: ChangeCounts,
    recalls: u64,
    directory: HashMap<String, Entry>,
    shared_leases: SharedLeases,
    /// All requests wait until it is complete.
    handover: Option<Handover>,
    /// Requests that wait for a quorum, or until the home opens.
    waiting: VecDeque<Request>,
    /// Keys whose request is no longer blocked by other lines, but waits for a quorum.
    unblocked: BTreeSet<String>,
    /// Jobs that outlasted the confirmation of this leadership, and wait for the next one. With the results of their parts.
    unconfirmed: Vec<(Job, Done, Vec<Done>)>,
    timers: BTreeSet<(Duration, String)>,
    idempotency_keys: IdempotencyKeys,
    /// The locks of each transaction.
    locks: BTreeMap<String, Locks>,
    /// For each key, the [`transactions`] that have claimed it, the earliest first.
    claims: HashMap<String, VecDeque<String>>,
    /// Listings that wait for the writes of [`bursts`].
    listings: Vec<Request>,
}

impl Leadership {
    pub(super) fn new(partition: u32, term: u64, opens_at: Duration) -> Self {
        Self {
            partition,
            term,
            opens_at,
            clearing: None,
            confirmed: None,
            confirming: false,
            writes: 0,
            senders: BTreeSet::new(),
            change_counts: ChangeCounts::new(),
            recalls: 0,
            directory: HashMap::new(),
            shared_leases: SharedLeases::default(),
            handover: Some(Handover::new(partition, term, opens_at)),
            waiting: VecDeque::new(),
            unblocked: BTreeSet::new(),
            unconfirmed: Vec::new(),
            timers: BTreeSet::new(),
            idempotency_keys: IdempotencyKeys::default(),
            locks: BTreeMap::new(),
            claims: HashMap::new(),
            listings: Vec::new(),
        }
    }

    /// Refuses all waiting requests. The caller adds the values to the result.
    pub(super) fn close(self, now: Duration, values: &mut Values, out: &mut Vec<Effect>) -> HandedOverValues {
        let locks = self.locks_to_hand_over(values);
        let finished: usize = self.unconfirmed.iter().map(|(job, ..)| job.parts.len().max(1)).sum();
        let jobs = self.directory.values().filter(|entry| entry.has_job).count().saturating_sub(finished);
        if jobs > 0 {
            let message = Kind::Finishing(Finishing { partition: self.partition, term: self.term });
            out.extend(self.senders.iter().map(|to| Effect::Send { to: *to, message: message.clone() }));
        }
        for (job, done, _) in self.unconfirmed {
            job.finish_without_home(Ok(done), out);
        }
        let entries = self.directory.into_values();
        let queued = entries
            .flat_map(|entry| entry.active.and_then(|active| active.request).into_iter().chain(entry.queue));
        let claiming = self.locks.into_values().filter_map(|locks| Some(locks.claim?.waiting?.0));
        let all = queued.chain(self.waiting).chain(self.listings).chain(claiming);
        let mut requests: Vec<_> = all.map(|request| (request.from, request.id)).collect();
        // The order of the directory is random.
        requests.sort_unstable();
        requests.dedup();
        for (from, id) in requests {
            refuse(from, id, Refusal::NotHome, out);
        }
        HandedOverValues::new(now, jobs, self.handover.map(|it| it.earlier_term()), locks)
    }

    /// Whether this member may read the stored value without a line, and without confirming its leadership.
    pub(super) fn serves(&self, now: Duration, key: &str) -> bool {
        let age_max = LEASE_MAX / if self.confirming { 2 } else { 4 };
        self.confirmed.is_some_and(|since| now <= since + age_max)
            && self.handover.is_none()
            && !self.directory.get(key).is_some_and(|entry| entry.has_job || entry.is_locked)
    }

    /// Marks values as used, except while older ones still arrive from the previous home.
    pub(super) fn count_reads(&self, step: &mut Step, report: &str) {
        for key in reads::keys(report).take_while(|_| self.handover.is_none()) {
            step.values.get(step.now, self.partition, key);
        }
    }

    pub(crate) fn clear(&mut self, step: &mut Step, members: BTreeSet<MemberId>) {
        if step.now >= self.opens_at || self.clearing.is_some() {
            return;
        }
        let clearing = self.clearing.insert(Clearing::new(members));
        clearing.ask(step.now, self.partition, self.term, step.out);
    }

    pub(crate) fn cleared(&mut self, step: &mut Step, from: MemberId, round: u32) {
        let Some(clearing) = &mut self.clearing else { return };
        if !clearing.answered(from, round) {
            return;
        }
        if clearing.next_round() {
            clearing.ask(step.now, self.partition, self.term, step.out);
            return;
        }
        self.clearing = None;
        self.opens_at = self.opens_at.min(step.now);
        self.open(step);
    }

    fn open(&mut self, step: &mut Step) {
        for request in std::mem::take(&mut self.waiting) {
            self.ask(step, request);
        }
    }

    pub(super) fn ask(&mut self, step: &mut Step, request: Request) {
        let age = self.confirmed.map(|since| step.now.saturating_sub(since));
        // Renewed early, so that leases are long and no request waits for a quorum while there is traffic.
        if age.is_none_or(|age| age > LEASE_MAX / 4) {
            self.confirm(step.out);
        }
        if age.is_some_and(|age| age < LEASE_MAX / 2) {
            self.admit(step, request);
        } else {
            self.wait(step, request);
        }
    }

    fn wait(&mut self, step: &mut Step, request: Request) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(request);
        } else if request.write.is_some() {
            // Reads are repeated anyway.
            refuse(request.from, request.id, Refusal::Full, step.out);
        }
    }

    fn confirm(&mut self, out: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.confirming, true) {
            out.push(Effect::Confirm { partition: self.partition, term: self.term });
        }
    }

    pub(crate) fn confirmed(&mut self, step: &mut Step, since: Option<Duration>) {
        self.confirming = false;
        self.confirmed = self.confirmed.max(since);
        if !self.may_act(step.now) {
            if self.handover.is_some()
                || !self.waiting.is_empty()
                || !self.unblocked.is_empty()
                || !self.unconfirmed.is_empty()
            {
                self.confirm(step.out);
            }
            return;
        }
        self.start_fetching(step);
        for (job, done, parts) in std::mem::take(&mut self.unconfirmed) {
            let finished = if step.now < job.times_out_at { Ok(done) } else { Err(Refusal::Late) };
            self.finish_job(step, &job, finished, parts);
        }
        for key in std::mem::take(&mut self.unblocked) {
            self.finish(step, &key);
        }
        for request in std::mem::take(&mut self.waiting) {
            self.admit(step, request);
        }
    }

    /// Whether no other home can be active yet.
    fn may_act(&self, now: Duration) -> bool {
        self.confirmed.is_some_and(|since| now < since + LEASE_MAX)
    }

    fn admit(&mut self, step: &mut Step, request: Request) {
        self.senders.insert(request.from);

        // Until it opens, the home has only values that no other home can change any more.
        let is_early = step.now < self.opens_at
            && (request.write.is_some() || step.values.is_durable(self.partition, &request.key));
        if is_early || self.handover.is_some() {
            return self.wait(step, request);
        }
        let Some(request) = self.admit_to_transaction(step, request) else { return };
        let Some(request) = self.admit_listing(request) else { return };
        match self.directory.get_mut(&request.key) {
            Some(entry) if entry.is_busy() && entry.queue.len() < WAITING_MAX => {
                entry.queue.push_back(request);
            }
            Some(entry) if entry.is_busy() => {
                refuse(request.from, request.id, Refusal::Full, step.out);
            }
            None if request.write.as_ref().is_some_and(|write| write.without_line) => {
                self.execute(step, request);
            }
            _ => self.begin(step, request),
        }
    }

    /// Executes the request and those queued behind it, until one needs a recall.
    fn begin(&mut self, step: &mut Step, request: Request) {
        let key = request.key.clone();
        // A value that was evicted here may still be in lines. Their versions are at most this one.
        let newest = self.version();
        let mut next = Some(request);
        while let Some(request) = next {
            let entry = self.directory.entry(key.clone()).or_default();
            entry.expire(step.now, &self.shared_leases);
            let unanswered = entry.conflicting_holders(&request);
            let known = step.values.get(step.now, self.partition, &key).map(|stored| stored.version);
            if !unanswered.is_empty() && (request.write.is_some() || known.is_some()) {
                self.recalls += 1;
                let version = known.unwrap_or(newest);
                let share = request.write.is_none();
                entry.active = Some(Box::new(ActiveRequest {
                    request: Some(request),
                    number: self.recalls,
                    version,
                    share,
                    unanswered,
                }));
                self.recall(step, &key);
                return;
            }
            self.execute(step, request);
            next = self.next_request(&key);
        }
        self.schedule(&key, None);
    }

    fn next_request(&mut self, key: &str) -> Option<Request> {
        self.directory.get_mut(key).filter(|entry| !entry.is_busy())?.queue.pop_front()
    }

    pub(super) fn lent_keys(&self) -> impl Iterator<Item = &str> {
        self.directory.iter().filter(|(_, entry)| !entry.holders.is_empty()).map(|(key, _)| key.as_str())
    }

    fn recall(&mut self, step: &mut Step, key: &str) {
        let Some(active) = self.directory.get(key).and_then(|entry| entry.active.as_ref()) else { return };
        for to in &active.unanswered {
            let recall = Recall {
                partition: self.partition,
                term: self.term,
                key: key.to_owned(),
                version: active.version,
                share: active.share,
                number: active.number,
            };
            step.out.push(Effect::Send { to: *to, message: Kind::Recall(recall) });
        }
        self.schedule(key, Some(step.now + RECALL_RETRY));
    }

    pub(crate) fn recalled(&mut self, step: &mut Step, from: MemberId, key: &str, number: u64) {
        let Some(entry) = self.directory.get_mut(key) else { return };
        let Some(active) = entry.active.as_mut().filter(|active| active.number == number) else { return };
        if !active.unanswered.remove(&from) {
            return;
        }
        if !active.share {
            entry.holders.retain(|holder| holder.member != from);
        } else if let Some(holder) = entry.holders.iter_mut().find(|holder| holder.member == from) {
            holder.state = State::Shared;
        }
        if active.unanswered.is_empty() {
            self.finish(step, key);
        }
    }

    /// No line blocks the active request any more. Checks the leadership again, because this member may have been
    /// suspended in the meantime.
    fn finish(&mut self, step: &mut Step, key: &str) {
        if !self.may_act(step.now) {
            self.unblocked.insert(key.to_owned());
            self.confirm(step.out);
            return;
        }
        let Some(entry) = self.directory.get_mut(key) else { return };
        let Some(active) = entry.active.take() else { return };
        if let Some(request) = active.request {
            self.execute(step, request);
        }
        match self.next_request(key) {
            Some(next) => self.begin(step, next),
            None => self.schedule(key, None),
        }
    }

    fn execute(&mut self, step: &mut Step, request: Request) {
        let Some(request) = self.grant_lock(step, request) else { return };
        let Some(request) = self.start_job(step, request) else { return };
        let Request { from, id, key, write, get, times_out_at, .. } = request;
        let result = match write {
            Some(_) if step.now >= times_out_at => reply::Result::Refused(Refusal::Late.into()),
            Some(write) => match self.write_once(step, from, id, &key, write) {
                Some(written) => reply::Result::Written(written),
                None => reply::Result::Refused(Refusal::Full.into()),
            },
            None => self.grant(step, from, id, &key, &get).unwrap_or(reply::Result::Missing(())),
        };
        answer(from, id, result, step.out);
    }

    fn version(&self) -> u64 {
        (self.term << VERSION_BITS) + self.writes
    }

    /// Schedules the next check of a key, at `at` or earlier. Removes it from the directory if it has no holders and no
    /// requests.
    fn schedule(&mut self, key: &str, at: Option<Duration>) {
        let Some(entry) = self.directory.get_mut(key) else { return };
        let next = entry.next_expiry(&self.shared_leases).into_iter().chain(at).min();
        // An earlier timer is rescheduled when it fires, so that not every use needs a new one.
        if !entry.is_idle() && (next.is_none() || entry.wake.is_some_and(|wake| Some(wake) <= next)) {
            return;
        }
        if let Some(before) = entry.wake.take() {
            self.timers.remove(&(before, key.to_owned()));
        }
        if entry.is_idle() {
            self.directory.remove(key);
        } else if let Some(at) = next {
            entry.wake = next;
            self.timers.insert((at, key.to_owned()));
        }
    }

    pub(super) fn tick(&mut self, step: &mut Step) {
        self.tick_handover(step);
        self.expire_locks(step);
        if step.now >= self.opens_at {
            self.clearing = None;
            if !self.confirming && self.handover.is_none() {
                self.open(step);
            }
        } else if let Some(clearing) = self.clearing.as_mut().filter(|clearing| clearing.retry_at <= step.now)
        {
            clearing.ask(step.now, self.partition, self.term, step.out);
        }
        while let Some((at, _)) = self.timers.first()
            && *at <= step.now
            && let Some((_, key)) = self.timers.pop_first()
        {
            let Some(entry) = self.directory.get_mut(&key) else { continue };
            entry.wake = None;
            entry.expire(step.now, &self.shared_leases);
            match &entry.active {
                None => self.schedule(&key, None),
                Some(active) if active.unanswered.is_empty() => self.finish(step, &key),
                Some(active) => {
                    for member in &active.unanswered {
                        self.shared_leases.suspend(*member, step.now + 2 * RECALL_RETRY);
                    }
                    self.recall(step, &key);
                }
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let opening = (!self.waiting.is_empty() && !self.confirming).then_some(self.opens_at);
        let opening = self.handover.as_ref().map(Handover::deadline).or(opening);
        let clearing = self.clearing.as_ref().map(|clearing| clearing.retry_at);
        let locks = self.locks.values().map(|locks| locks.until);
        opening.into_iter().chain(clearing).chain(locks).chain(self.timers.first().map(|(at, _)| *at)).min()
    }
}
