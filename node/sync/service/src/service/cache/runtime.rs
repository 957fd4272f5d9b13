//! Runs the pure protocol of `quartet-cache` on this member: clock, messages between members, and waiting requests.

mod jobs;
mod log;
mod room;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::message::{Kind, Message};
use quartet_cache::{Cache, Effect, Failure, Limits, NewValue, Outcome, Response};
use quartet_client::cache::VALUE_BYTES_MAX;
use quartet_client::partition_of;
use quartet_member::{Shell, Standings};
use quartet_raft::{Index, MemberId, Role, Standing};
use quartet_replica::GroupId;
use tokio::sync::{Notify, Semaphore, oneshot};

use super::clock;
use crate::partition::Gauges;
use log::Log;

/// Enough for an election and for the expiry of leases from the previous home.
const TIMEOUT: Duration = Duration::from_secs(8);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a failed confirmation, which may have failed immediately.
const CONFIRM_AGAIN: Duration = Duration::from_millis(50);
/// Scripts that run at the same time.
const COMPUTING_MAX: usize = 2;

#[derive(Clone)]
pub(in crate::service) struct Runtime(Arc<Inner>);

struct Inner {
    shell: Shell,
    limits: Limits,
    state_bytes_max: u64,
    state: Mutex<State>,
    log: Arc<Log>,
    computing: Semaphore,
    /// Signals that the next deadline is earlier than before.
    rescheduled: Notify,
}

struct State {
    cache: Cache,
    waiting: HashMap<u64, oneshot::Sender<Outcome>>,
    /// When the worker wakes up next.
    wakes_at: Option<Duration>,
    /// Standings that the cache already knows.
    standings: Standings,
}

impl Runtime {
    pub(in crate::service) fn new(
        shell: Shell,
        limits: Limits,
        state_bytes_max: u64,
        gauges: Vec<Arc<Gauges>>,
    ) -> Self {
        let log = Arc::new(Log::new(shell.clone(), gauges));
        let state = State {
            cache: new_cache(shell.id(), limits, &log),
            waiting: HashMap::new(),
            wakes_at: None,
            standings: Standings::new(),
        };
        let (state, computing) = (Mutex::new(state), Semaphore::new(COMPUTING_MAX));
        let inner = Arc::new(Inner {
            shell,
            limits,
            state_bytes_max,
            state,
            log,
            computing,
            rescheduled: Notify::new(),
        });
        let weak: Weak<Inner> = Arc::downgrade(&inner);
        inner.shell.hear(Box::new(move |from, body| {
            if let Some(inner) = weak.upgrade() {
                Self(inner).receive(from, body);
            }
        }));
        Self(inner)
    }

    pub(in crate::service) fn value_bytes_max(&self) -> usize {
        VALUE_BYTES_MAX.min(self.0.limits.value_bytes_max())
    }

    /// None: call [`Self::get`].
    pub(in crate::service) fn hit(&self, key: &str) -> Option<Bytes> {
        self.0.state().cache.hit(clock::now(), key)
    }

    /// None if not all members support updates. Waits for that a little, because a new cluster needs a moment.
    pub(in crate::service) async fn update(
        &self,
        partition: u32,
        key: &str,
        update: Bytes,
    ) -> Option<Outcome> {
        let deadline = clock::now() + TIMEOUT / 2;
        while !self.0.log.is_supported(partition) {
            if clock::now() >= deadline {
                return None;
            }
            tokio::time::sleep(CONFIRM_AGAIN).await;
        }
        Some(self.request(|cache, now| cache.update(now, partition, key, update, TIMEOUT)).await)
    }

    pub(in crate::service) async fn get(&self, key: &str, bytes_max: usize) -> Outcome {
        let Some(partition) = self.partition(key) else { return Outcome::Failed(Failure::Unavailable) };
        match self
            .request(|cache, now| cache.get_up_to(now, partition, key, Some(bytes_max as u64), TIMEOUT))
            .await
        {
            Outcome::Found(found) if found.value.len() > bytes_max => {
                Outcome::Failed(Failure::TooLarge(found.value.len() as u64))
            }
            outcome => outcome,
        }
    }

    pub(in crate::service) async fn write(&self, key: &str, value: NewValue) -> Outcome {
        let Some(partition) = self.partition(key) else { return Outcome::Failed(Failure::Unavailable) };
        self.request(|cache, now| cache.write(now, partition, key, value, TIMEOUT)).await
    }

    /// Number of values whose home is this member, and of lines that were invalidated here by a write.
    pub(in crate::service) fn counted(&self) -> (usize, u64) {
        let state = self.0.state();
        (state.cache.items(), state.cache.invalidated())
    }

    pub(in crate::service) fn partition(&self, key: &str) -> Option<u32> {
        self.0.shell.groups().map(|partitions| u32::from(partition_of(key, partitions)))
    }

    async fn request(&self, request: impl FnOnce(&mut Cache, Duration) -> Response) -> Outcome {
        let waits = {
            let mut state = self.0.state();
            let response = request(&mut state.cache, clock::now());
            let waits = match response {
                Response::Done(outcome) => Err(outcome),
                Response::Waits(id) => {
                    let (sender, receiver) = oneshot::channel();
                    state.waiting.insert(id, sender);
                    Ok(receiver)
                }
            };
            self.run_effects(state);
            waits
        };
        match waits {
            Err(outcome) => outcome,
            // The sender is dropped if the member's data was reset.
            Ok(receiver) => receiver.await.unwrap_or(Outcome::Failed(Failure::Unknown)),
        }
    }

    fn receive(&self, from: MemberId, body: Bytes) {
        match Message::decode(body) {
            Ok(message) => self.step(|cache, now| cache.receive(now, from, message)),
            Err(error) => {
                tracing::warn!("ignoring a cache message from member {from} that cannot be decoded: {error}");
            }
        }
    }

    fn step(&self, step: impl FnOnce(&mut Cache, Duration)) {
        let mut state = self.0.state();
        step(&mut state.cache, clock::now());
        self.run_effects(state);
    }

    /// Executes all effects. Reports messages that could not be sent to the cache, which retries later.
    fn run_effects<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        loop {
            let mut messages = Vec::new();
            let mut effects = VecDeque::from(state.cache.take_effects());
            while let Some(effect) = effects.pop_front() {
                match effect {
                    Effect::Run(job) => {
                        self.start(&mut state.cache, job);
                        effects.extend(state.cache.take_effects());
                    }
                    Effect::Send { to, message } => messages.push((to, message)),
                    Effect::Confirm { partition, term } => self.confirm(partition, term),
                    Effect::Answer { id, outcome } => {
                        if let Some(sender) = state.waiting.remove(&id) {
                            // The client may have disconnected.
                            let _ = sender.send(outcome);
                        }
                    }
                }
            }
            let next = state.cache.deadline();
            if next.is_some() && (state.wakes_at.is_none() || next < state.wakes_at) {
                state.wakes_at = next;
                self.0.rescheduled.notify_one();
            }
            drop(state);
            let unsent: Vec<Kind> =
                messages.into_iter().filter_map(|(to, kind)| self.send(to, kind)).collect();
            if unsent.is_empty() {
                return;
            }
            state = self.0.state();
            for kind in unsent {
                state.cache.unsent(clock::now(), &kind);
            }
        }
    }

    /// Returns the message if it was not sent.
    fn send(&self, to: MemberId, kind: Kind) -> Option<Kind> {
        let message = Message { kind: Some(kind) };
        let is_sent = self.0.shell.tell(to, message.encode_to_vec().into());
        message.kind.filter(|_| !is_sent)
    }

    /// Confirms the leadership with a linearizable read, which needs a quorum. It counts only if this member is still
    /// the leader in the same term afterwards, since then it answered the read itself.
    fn confirm(&self, partition: u32, term: u64) {
        let this = self.clone();
        tokio::spawn(async move {
            let since = clock::now();
            let Ok(group) = u16::try_from(partition).map(GroupId) else { return };
            let answer = this.0.shell.query(group, Bytes::new(), CONFIRM_TIMEOUT).await;
            let standings = this.0.shell.standings();
            let leads = standings
                .borrow()
                .get(&group)
                .is_some_and(|standing| standing.role == Role::Leader && standing.term.0 == term);
            let confirmed = answer.is_ok() && leads && this.0.log.open(partition, term).await;
            if !confirmed {
                tokio::time::sleep(CONFIRM_AGAIN).await;
            }
            this.step(|cache, now| cache.confirmed(now, partition, term, confirmed.then_some(since)));
        });
    }

    /// Reports changes of leadership to the cache, and wakes it at its deadlines.
    pub(in crate::service) async fn work(self) {
        let mut standings = self.0.shell.standings();
        standings.mark_changed();
        let mut follows = true;
        loop {
            let wakes_at = {
                let mut state = self.0.state();
                state.wakes_at = state.cache.deadline();
                state.wakes_at
            };
            // Without a deadline it sleeps until it is notified.
            let left = wakes_at.map_or(Duration::MAX, |at| at.saturating_sub(clock::now()));
            tokio::select! {
                changed = standings.changed(), if follows => match changed {
                    Ok(()) => self.update_leaders(),
                    // The member has stopped.
                    Err(_) => follows = false,
                },
                () = self.0.rescheduled.notified() => {}
                () = tokio::time::sleep(left) => self.step(Cache::tick),
            }
        }
    }

    fn update_leaders(&self) {
        let mut state = self.0.state();
        let own = self.0.shell.id();
        if state.cache.own() != own {
            // The member's data was reset, and it is a new member now.
            state.cache = new_cache(own, self.0.limits, &self.0.log);
            self.0.log.forget();
            state.waiting.clear();
            state.standings.clear();
        }
        let standings = self.0.shell.standings().borrow().clone();
        let now = clock::now();
        let before = std::mem::replace(&mut state.standings, standings.clone());
        for group in before.keys().filter(|group| !standings.contains_key(group)) {
            state.cache.update_leader(now, u32::from(group.0), None);
        }
        let mut leads_new_term = false;
        for (group, standing) in
            standings.iter().filter(|(group, standing)| before.get(group) != Some(standing))
        {
            leads_new_term |= standing.role == Role::Leader;
            state.cache.update_leader(now, u32::from(group.0), leader(standing));
        }
        self.run_effects(state);
        if leads_new_term {
            tokio::spawn(self.clone().clear());
        }
    }

    /// If the members have never changed, all members that may hold lines of earlier homes are known. When all of them
    /// respond, the new home does not have to wait for old leases to expire.
    async fn clear(self) {
        let report = self.0.shell.report().await;
        self.step(|cache, now| {
            for group in &report.groups {
                if group.role == Role::Leader && group.configuration_index == FIRST_CONFIGURATION {
                    let members = group.configuration.members();
                    cache.clear(now, u32::from(group.group.0), group.term.0, members);
                }
            }
        });
    }
}

/// Log index of the first configuration.
const FIRST_CONFIGURATION: Index = Index(1);

/// A learner must not hold lines, because later leaders may not know it.
fn leader(standing: &Standing) -> Option<(u64, MemberId)> {
    standing.leader.filter(|_| standing.role != Role::Learner).map(|leader| (standing.term.0, leader))
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn new_cache(own: MemberId, limits: Limits, log: &Arc<Log>) -> Cache {
    let log = Arc::clone(log);
    let is_durable = move |partition, key: &str| log.keys(partition).is_some_and(|keys| keys.contains(key));
    Cache::new(own, limits, first_id()).with_durable_keys(Box::new(is_durable))
}

/// A random start, so that IDs differ from those of earlier runs of this member.
fn first_id() -> u64 {
    let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
    random >> 32 << 31
}
