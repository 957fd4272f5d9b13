//! A simulated cluster: members, network, clocks and elections, all controlled by the test.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::MemberId;

use super::counters::{COUNTER, Counters};
use crate::job::{Change, Done, DoneParts, Finished, Job, Task, Value};
use crate::message::{Kind, Message, Recalled, Refusal, Transaction};
use crate::structure::Structure;
use crate::{Cache, Effect, Limits, NewValue, Outcome, Response};

pub(super) const TIMEOUT: Duration = Duration::from_secs(8);
pub(super) const PARTITION: u32 = 0;
/// A durable key. An update adds 1 to it.
pub(super) const SUM: &str = "sum";

/// An update of such a key makes its argument a structure, and answers with the earlier one.
pub(super) const LARGE: &str = "large";

/// A rule that the simulation breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Broken {
    /// Homes treat every recall as answered immediately.
    IgnoreRecalls,
    /// A quorum confirms every home, even after another election.
    ConfirmAlways,
    /// The clock of a suspended member stops.
    StopClockWhileSuspended,
    /// A new home takes the values of the home before the previous one.
    FetchOlderValues,
}

pub(super) struct Node {
    pub(super) cache: Cache,
    pub(super) is_suspended: bool,
    /// Speed of the clock, in thousandths of real time.
    pub(super) speed: u64,
    suspended_us: u64,
    /// Until then, it gets no messages and learns of no election.
    pub(super) deaf_until_us: u64,
    term: u64,
}

#[derive(Debug)]
pub(super) enum Event {
    Deliver { from: u16, to: u16, kind: Kind },
    Confirmed { member: u16, term: u64, began_us: u64, since: Duration },
    Standing { member: u16, term: u64, leader: u16 },
    Wake { member: u16 },
    Run { member: u16, job: Box<Job> },
}

pub(super) struct Cluster {
    pub(super) now_us: u64,
    pub(super) nodes: Vec<Node>,
    events: BTreeMap<(u64, u64), Event>,
    planned: u64,
    /// Time and term of each election.
    elections: Vec<(u64, u64)>,
    pub(super) answers: BTreeMap<(u16, u64), Outcome>,
    pub(super) cut: BTreeSet<(u16, u16)>,
    /// Latency of the next message in microseconds; None loses it.
    pub(super) delay: Box<dyn FnMut() -> Option<u64>>,
    /// The bandwidth of each direction between two members.
    pub(super) bytes_per_second: u64,
    /// When each direction has sent all its messages.
    busy_until_us: BTreeMap<(u16, u16), u64>,
    pub(super) sent_bytes: u64,
    pub(super) broken: Option<Broken>,
    /// Whether new homes ask all members to invalidate older lines.
    pub(super) clears: bool,
    /// The idempotency key of writes.
    pub(super) once: Option<String>,
    /// Whether writers take no lines.
    pub(super) is_like_redis: bool,
    limits: Limits,
    restarts: u64,
    /// The value of [`SUM`] in the log, and the latest term whose home was confirmed.
    sum: u64,
    opened: u64,
    /// Writes to the log.
    pub(super) entries: u64,
    pub(super) counters: Counters,
}

pub(super) fn member(ordinal: u16) -> MemberId {
    MemberId { ordinal, incarnation: 1 }
}

fn cache(ordinal: u16, limits: Limits, first_id: u64) -> Cache {
    let is_durable = |_, key: &str| key == SUM || key.starts_with(COUNTER);
    Cache::new(member(ordinal), limits, first_id).with_durable_keys(Box::new(is_durable))
}

/// The answer has a line for each key, with the new version and the previous value.
fn set_all(job: &Job) -> DoneParts {
    let Task::Update(bytes) = &job.task else { panic!("{job:?}") };
    let mut lines = Vec::new();
    let mut parts = Vec::new();
    for part in &job.parts {
        let before = part.value.as_ref().map(|value| String::from_utf8_lossy(&value.bytes));
        lines.push(format!("{} {}", part.version, before.unwrap_or_default()));

        let value = Some(Value { bytes: bytes.clone(), expires_at: None, revision: 0 });
        let is_written = !bytes.is_empty();
        parts.push(Done {
            value,
            change: if is_written { Change::InMemory } else { Change::None },
            existed: true,
            answer: Bytes::new(),
            shared: Vec::new(),
        });
    }
    DoneParts { parts, answer: lines.join("\n").into(), shared: Vec::new() }
}

fn replace_structure(job: &mut Job) -> Done {
    let Task::Update(bytes) = &job.task else { panic!("{job:?}") };
    let before = job.structure.replace(Structure::new(bytes.clone()));

    let value = Some(Value { bytes: "head".into(), expires_at: None, revision: 0 });
    let answer = before.map_or_default(|structure| structure.encode());
    Done { value, change: Change::InMemory, existed: true, answer, shared: Vec::new() }
}

impl Cluster {
    pub(super) fn new(members: u16) -> Self {
        Self::with_memory(members, 1 << 20)
    }

    pub(super) fn with_memory(members: u16, bytes_max: usize) -> Self {
        let limits = Limits { bytes_max, lease: Duration::from_secs(2) };
        let node = |ordinal: u16| Node {
            cache: cache(ordinal, limits, u64::from(ordinal + 1) << 40),
            is_suspended: false,
            speed: 1000,
            suspended_us: 0,
            deaf_until_us: 0,
            term: 0,
        };
        Self {
            now_us: 0,
            nodes: (0..members).map(node).collect(),
            events: BTreeMap::new(),
            planned: 0,
            elections: vec![(0, 0)],
            answers: BTreeMap::new(),
            cut: BTreeSet::new(),
            delay: Box::new(|| Some(100)),
            bytes_per_second: u64::MAX,
            busy_until_us: BTreeMap::new(),
            sent_bytes: 0,
            broken: None,
            once: None,
            clears: false,
            is_like_redis: false,
            limits,
            restarts: 0,
            sum: 0,
            opened: 0,
            entries: 0,
            counters: Counters::default(),
        }
    }

    /// A cluster whose home is member 0, ready for writes.
    pub(super) fn with_home(members: u16) -> Self {
        let mut cluster = Self::new(members);
        cluster.elect(0);
        cluster.run_for(3_000_000);
        cluster
    }

    pub(super) fn clock(&self, ordinal: u16) -> Duration {
        let node = &self.nodes[usize::from(ordinal)];
        let seen_us = match self.broken {
            Some(Broken::StopClockWhileSuspended) => self.now_us - node.suspended_us,
            _ => self.now_us,
        };
        Duration::from_micros(1_000_000 * u64::from(ordinal) + seen_us * node.speed / 1000)
    }

    pub(super) fn plan(&mut self, after_us: u64, event: Event) {
        self.planned += 1;
        self.events.insert((self.now_us + after_us, self.planned), event);
    }

    /// A quorum elects this member. It knows immediately, the others later.
    pub(super) fn elect(&mut self, leader: u16) {
        let term = self.elections.len() as u64;
        self.elections.push((self.now_us, term));
        for member in 0..u16::try_from(self.nodes.len()).unwrap() {
            let delay = if member == leader { Some(0) } else { (self.delay)() };
            self.plan(delay.unwrap_or(500_000), Event::Standing { member, term, leader });
        }
    }

    pub(super) fn put(&mut self, at: u16, key: &str, value: &str) -> u64 {
        self.write(at, key, Some(value), None)
    }

    pub(super) fn write(&mut self, at: u16, key: &str, value: Option<&str>, ttl_ms: Option<u64>) -> u64 {
        let now = self.clock(at);
        let value = value.map(|value| Bytes::copy_from_slice(value.as_bytes()));
        let value = NewValue { value, ttl_ms, once: self.once.clone() };
        let write = if self.is_like_redis { Cache::write_around } else { Cache::write };
        let response = write(&mut self.nodes[usize::from(at)].cache, now, PARTITION, key, value, TIMEOUT);
        self.answer_id(at, response)
    }

    pub(super) fn get(&mut self, at: u16, key: &str) -> u64 {
        let now = self.clock(at);
        let response = self.nodes[usize::from(at)].cache.get(now, PARTITION, key, TIMEOUT);
        self.answer_id(at, response)
    }

    pub(super) fn increment(&mut self, at: u16) -> u64 {
        let now = self.clock(at);
        let response = self.nodes[usize::from(at)].cache.update(now, PARTITION, SUM, Bytes::new(), TIMEOUT);
        self.answer_id(at, response)
    }

    /// Locks the keys, or sets all to one value. See [`set_all`].
    pub(super) fn transact(
        &mut self,
        at: u16,
        id: &str,
        keys: &[&str],
        value: Option<u64>,
        is_locked: bool,
    ) -> u64 {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let transaction = Transaction {
            keys,
            update: value.map(|value| value.to_string().into()),
            is_locked,
            ..Transaction::default()
        };
        let now = self.clock(at);
        let response = self.nodes[usize::from(at)].cache.transact(now, PARTITION, id, &transaction, TIMEOUT);
        self.answer_id(at, response)
    }

    pub(super) fn renew_locks(&mut self, at: u16, id: &str) {
        let now = self.clock(at);
        self.nodes[usize::from(at)].cache.renew_locks(now, PARTITION, id);
        self.run_effects(at);
    }

    pub(super) fn unlock(&mut self, at: u16, id: &str) {
        let now = self.clock(at);
        self.nodes[usize::from(at)].cache.unlock(now, PARTITION, id);
        self.run_effects(at);
    }

    /// Reads the keys in one transaction. See [`set_all`].
    pub(super) fn read_all(&mut self, at: u16, id: &str, keys: &[&str]) -> u64 {
        let only_read = (0..).take(keys.len()).collect();
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let transaction =
            Transaction { keys, update: Some(Bytes::new()), only_read, ..Transaction::default() };
        let now = self.clock(at);
        let response = self.nodes[usize::from(at)].cache.transact(now, PARTITION, id, &transaction, TIMEOUT);
        self.answer_id(at, response)
    }

    /// See [`LARGE`].
    pub(super) fn swap_structure(&mut self, at: u16, key: &str, content: Bytes) -> Outcome {
        let now = self.clock(at);
        let response = self.nodes[usize::from(at)].cache.update(now, PARTITION, key, content, TIMEOUT);
        let id = self.answer_id(at, response);
        self.outcome(at, id)
    }

    /// Trusts the home's copy. Some copies expire at once, so that they are loaded again.
    fn run_job(&mut self, job: &Job) -> Finished {
        let mut sum = job.value.as_ref().map_or(self.sum, |copy| copy.revision - 1);
        let change = if job.task == Task::Read { Change::None } else { Change::Committed };
        let (answer, mut shared) = (Bytes::from((sum + 1).to_string()), Vec::new());
        if change == Change::Committed {
            if job.term < self.opened {
                return Err(Refusal::NotHome);
            }
            sum += 1;
            // Not all, so that some return to the queue.
            for _ in job.next_tasks().take(3) {
                sum += 1;
                shared.push(sum.to_string().into());
            }
            self.entries += 1;
            self.sum = sum;
        }
        let (bytes, expires_at) =
            (Bytes::from(sum.to_string()), self.now_us.is_multiple_of(4).then_some(Duration::ZERO));
        let value = Some(Value { bytes, expires_at, revision: sum + 1 });
        Ok(Done { value, change, existed: true, answer, shared })
    }

    /// Returns the ID to wait for.
    pub(super) fn answer_id(&mut self, at: u16, response: Response) -> u64 {
        let id = match response {
            Response::Waits(id) => id,
            Response::Done(outcome) => {
                self.planned += 1;
                self.answers.insert((at, self.planned), outcome);
                self.planned
            }
        };
        self.run_effects(at);
        id
    }

    /// Advances the time until the outcome is available.
    pub(super) fn outcome(&mut self, at: u16, id: u64) -> Outcome {
        for _ in 0..200_000 {
            if let Some(outcome) = self.answers.remove(&(at, id)) {
                return outcome;
            }
            self.run_for(1000);
        }
        panic!("no answer to {id}");
    }

    pub(super) fn suspend(&mut self, ordinal: u16, for_us: u64) {
        if !std::mem::replace(&mut self.nodes[usize::from(ordinal)].is_suspended, true) {
            self.nodes[usize::from(ordinal)].suspended_us += for_us;
            self.plan(for_us, Event::Wake { member: ordinal });
        }
    }

    /// Restarts the member with an empty state.
    pub(super) fn restart(&mut self, ordinal: u16) {
        self.restarts += 1;
        self.events.retain(|_, event| !matches!(event, Event::Run { member, .. } if *member == ordinal));
        let first_id = (self.restarts << 48) + (u64::from(ordinal) << 40);
        self.nodes[usize::from(ordinal)].cache = cache(ordinal, self.limits, first_id);
    }

    /// Handles the next event, or loses it if it is a message. False if there is none.
    pub(super) fn next_event(&mut self, loses: bool) -> bool {
        let Some(((at, _), event)) = self.events.pop_first() else { return false };
        self.now_us = self.now_us.max(at);
        if !(loses && matches!(event, Event::Deliver { .. })) {
            self.handle(event);
        }
        true
    }

    pub(super) fn run_for(&mut self, us: u64) {
        let until = self.now_us + us;
        loop {
            let event = self.events.first_key_value().map(|((at, _), _)| *at).filter(|at| *at <= until);
            let tick = (0..self.nodes.len()).filter_map(|at| Some((self.next_tick(at)?, at))).min();
            match (event, tick.filter(|(at, _)| *at <= until)) {
                (Some(event), tick) if tick.is_none_or(|(tick, _)| event <= tick) => {
                    self.now_us = self.now_us.max(event);
                    let (_, event) = self.events.pop_first().unwrap();
                    self.handle(event);
                }
                (_, Some((at, node))) => {
                    self.now_us = self.now_us.max(at);
                    let ordinal = u16::try_from(node).unwrap();
                    let now = self.clock(ordinal);
                    self.nodes[node].cache.tick(now);
                    self.run_effects(ordinal);
                }
                _ => break,
            }
        }
        self.now_us = until;
    }

    fn next_tick(&self, at: usize) -> Option<u64> {
        let node = &self.nodes[at];
        let deadline = node.cache.deadline().filter(|_| !node.is_suspended)?;
        let left = deadline.saturating_sub(self.clock(u16::try_from(at).unwrap()));
        Some(self.now_us + u64::try_from(left.as_micros()).unwrap() * 1000 / node.speed + 2)
    }

    fn handle(&mut self, event: Event) {
        let ordinal = match &event {
            Event::Deliver { to, .. } => *to,
            Event::Confirmed { member, .. } | Event::Standing { member, .. } | Event::Run { member, .. } => {
                *member
            }
            Event::Wake { member } => {
                self.nodes[usize::from(*member)].is_suspended = false;
                return;
            }
        };
        if self.nodes[usize::from(ordinal)].is_suspended {
            // The message waits in the socket of the suspended member.
            self.plan(10_000, event);
            return;
        }
        let node = &mut self.nodes[usize::from(ordinal)];
        let is_deaf = self.now_us < node.deaf_until_us;
        match event {
            Event::Deliver { .. } if is_deaf => return,
            Event::Standing { .. } if is_deaf => return self.plan(100_000, event),
            Event::Standing { term, .. } if term < node.term => return,
            Event::Standing { term, .. } => node.term = term,
            _ => {}
        }
        let (now, members) = (self.clock(ordinal), u16::try_from(self.nodes.len()).unwrap());
        let cache = &mut self.nodes[usize::from(ordinal)].cache;
        match event {
            Event::Deliver { from, kind, .. } => {
                cache.receive(now, member(from), Message::from(kind));
            }
            Event::Standing { term, leader, .. } => {
                cache.update_leader(now, PARTITION, Some((term, member(leader))));
                let previous =
                    term.saturating_sub(if self.broken == Some(Broken::FetchOlderValues) { 2 } else { 1 });
                cache.inherit(now, PARTITION, term, previous, (0..members).map(member).collect());
                if leader == ordinal && self.clears {
                    cache.clear(now, PARTITION, term, (0..members).map(member).collect());
                }
            }
            Event::Confirmed { term, began_us, since, .. } => {
                // A quorum that has elected another leader since does not confirm this one.
                let leads = self.elections.iter().all(|(at, other)| *other <= term || *at > began_us);
                let confirmed = leads || self.broken == Some(Broken::ConfirmAlways);
                cache.confirmed(now, PARTITION, term, confirmed.then_some(since));
                self.opened = self.opened.max(if confirmed { term } else { 0 });
            }
            Event::Wake { .. } => {}
            Event::Run { job, .. } if job.key.starts_with(COUNTER) => {
                cache.finish(now, &job, Ok(self.counters.read(&job)));
            }
            Event::Run { job, .. } if job.parts.iter().any(|part| part.key.starts_with(COUNTER)) => {
                let is_deposed = job.term < self.opened;
                let finished = if is_deposed { Err(Refusal::NotHome) } else { self.counters.update(&job) };
                cache.finish_parts(now, &job, finished);
            }
            Event::Run { job, .. } if !job.parts.is_empty() => {
                cache.finish_parts(now, &job, Ok(set_all(&job)));
            }
            Event::Run { mut job, .. } if job.key.starts_with(LARGE) => {
                let done = replace_structure(&mut job);
                cache.finish(now, &job, Ok(done));
            }
            Event::Run { job, .. } => {
                let finished = self.run_job(&job);
                self.nodes[usize::from(ordinal)].cache.finish(now, &job, finished);
            }
        }
        self.run_effects(ordinal);
    }

    pub(super) fn run_effects(&mut self, from: u16) {
        let since = self.clock(from);
        for effect in self.nodes[usize::from(from)].cache.take_effects() {
            match effect {
                Effect::Answer { id, outcome } => _ = self.answers.insert((from, id), outcome),
                Effect::Run(job) => {
                    let takes_us = (self.delay)().unwrap_or(100_000);
                    self.plan(takes_us, Event::Run { member: from, job });
                }
                Effect::Confirm { term, .. } => {
                    // The quorum answers some time between the start and the end of the round.
                    let round_us = (self.delay)().unwrap_or(100_000);
                    let began_us = self.now_us;
                    self.plan(round_us, Event::Confirmed { member: from, term, began_us, since });
                }
                Effect::Send { to, message } => self.send(from, to.ordinal, message),
            }
        }
    }

    fn send(&mut self, from: u16, to: u16, kind: Kind) {
        if let (Some(Broken::IgnoreRecalls), Kind::Recall(recall)) = (self.broken, &kind) {
            let (partition, term, key, number) =
                (recall.partition, recall.term, recall.key.clone(), recall.number);
            let answer = Kind::Recalled(Recalled { partition, term, key, number });
            self.plan(0, Event::Deliver { from: to, to: from, kind: answer });
        }
        if self.cut.contains(&(from, to))
            || (self.broken == Some(Broken::FetchOlderValues) && matches!(kind, Kind::Release(_)))
        {
            return;
        }

        let bytes = kind.encoded_len() as u64;
        self.sent_bytes += bytes;
        let busy_until_us = self.busy_until_us.entry((from, to)).or_default();
        *busy_until_us = self.now_us.max(*busy_until_us) + bytes * 1_000_000 / self.bytes_per_second;
        let queued_us = *busy_until_us - self.now_us;

        if let Some(delay) = (self.delay)() {
            self.plan(queued_us + delay, Event::Deliver { from, to, kind });
        }
    }
}
