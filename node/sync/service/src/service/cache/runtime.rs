//! Runs the pure protocol of `quartet-cache` on this member: clock, messages between members, and waiting requests.

mod declared;
mod draft;
mod jobs;
mod large;
mod leaders;
mod locks;
mod log;
mod room;
mod runs;
mod sharing;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::message::{Kind, Message, Transaction};
use quartet_cache::{Cache, Effect, Failure, Limits, NewValue, Outcome, Response};
use quartet_client::cache::VALUE_BYTES_MAX;
use quartet_client::partition_of;
use quartet_member::{Shell, Standings};
use quartet_raft::MemberId;
use quartet_redis::declared::{DeclaredKeys, Durability};
use tokio::sync::{Notify, Semaphore, oneshot};

use super::clock;
use crate::partition::{Gauges, STRUCTURE_LEVEL};
use crate::service::level::HANDOVER_VERSION;
pub(in crate::service) use locks::LockedKeys;
use log::Log;
use room::Room;

/// Enough for an election and for the expiry of leases from the previous home.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Messages to one member are sent together up to this size.
const BUNDLE_BYTES: usize = 32 << 10;
/// Pause after a failed confirmation, which may have failed immediately.
const CONFIRM_AGAIN: Duration = Duration::from_millis(50);
/// Scripts that run at the same time.
const COMPUTING_MAX: usize = 2;

pub(in crate::service) struct Request<'a> {
    pub(in crate::service) partition: u32,
    pub(in crate::service) key: &'a str,
    pub(in crate::service) access: Access,
}

pub(in crate::service) enum Access {
    /// A value of up to so many bytes, or any that this member has.
    Read(usize),
    Write(NewValue),
    /// See [`Cache::write_around`].
    WriteAround(NewValue),
    /// Needs [`Runtime::supports_updates`].
    Update(Bytes),
    /// Locks the key for this transaction.
    Lock(String),
    /// See [`Cache::update_locked`].
    UpdateLocked(String, Bytes),
    /// See [`Cache::transact`]. Needs [`Runtime::supports_transactions`].
    Transact(String, Transaction),
}

/// See the methods of [`Cache`] with these names.
#[derive(Clone, Copy)]
pub(in crate::service) struct Counts {
    pub(in crate::service) items: usize,
    pub(in crate::service) bytes: usize,
    pub(in crate::service) invalidated: u64,
    pub(in crate::service) evictions: u64,
}

#[derive(Clone)]
pub(in crate::service) struct Runtime(Arc<Inner>);

struct Inner {
    shell: Shell,
    limits: Limits,
    room: Room,
    declared: DeclaredKeys,
    state: Mutex<State>,
    log: Arc<Log>,
    computing: Semaphore,
    /// Signals that the next deadline is earlier than before.
    rescheduled: Notify,
    started_at: Duration,
}

struct State {
    cache: Cache,
    waiting: HashMap<u64, oneshot::Sender<Outcome>>,
    /// When the worker wakes up next.
    wakes_at: Option<Duration>,
    /// Standings that the cache already knows.
    standings: Standings,
    /// When a transaction of this member has last taken or renewed locks.
    locked_at: Option<Duration>,
}

impl Runtime {
    pub(in crate::service) fn new(
        shell: Shell,
        limits: Limits,
        state_bytes_max: u64,
        declared: DeclaredKeys,
        gauges: Vec<Arc<Gauges>>,
    ) -> Self {
        let log = Arc::new(Log::new(shell.clone(), gauges));
        let state = State {
            cache: new_cache(shell.id(), limits, &log, &declared),
            waiting: HashMap::new(),
            wakes_at: None,
            standings: Standings::new(),
            locked_at: None,
        };
        let (state, computing) = (Mutex::new(state), Semaphore::new(COMPUTING_MAX));
        let inner = Arc::new(Inner {
            shell,
            limits,
            room: Room::new(state_bytes_max),
            declared,
            state,
            log,
            computing,
            rescheduled: Notify::new(),
            started_at: clock::now(),
        });
        Self(inner)
    }

    pub(in crate::service) fn value_bytes_max(&self) -> usize {
        VALUE_BYTES_MAX.min(self.0.limits.value_bytes_max())
    }

    /// None: call [`Self::get`].
    pub(in crate::service) fn hit(&self, key: &str) -> Option<Bytes> {
        let mut state = self.0.state();
        let (value, due_at) = (state.cache.hit(clock::now(), key), state.cache.reads_due_at());
        self.wake_by(&mut state, due_at);
        value
    }

    /// Passes the [hits](Self::hit) of the first keys to `take`, until it returns false. Returns how many it has taken.
    pub(in crate::service) fn hits(&self, keys: &[&str], mut take: impl FnMut(&[u8]) -> bool) -> usize {
        let mut state = self.0.state();
        let now = clock::now();
        if keys.len() > 1 {
            keys.iter().for_each(|key| state.cache.prepare_hit(key));
        }

        let is_taken = |key: &&&str| state.cache.borrow_hit(now, key).is_some_and(|value| take(value));
        let taken = keys.iter().take_while(is_taken).count();

        let due_at = state.cache.reads_due_at();
        self.wake_by(&mut state, due_at);
        taken
    }

    /// Whether all members do. Waits for that a little, because a new cluster needs a moment.
    pub(in crate::service) async fn supports_updates(&self, partition: u32) -> bool {
        let deadline = clock::now() + TIMEOUT / 2;
        while !self.0.log.is_supported(partition) {
            if clock::now() >= deadline {
                return false;
            }
            tokio::time::sleep(CONFIRM_AGAIN).await;
        }
        true
    }

    /// Whether all members support large collections, and runs of pipelines.
    pub(in crate::service) fn supports_structures(&self, partition: u32) -> bool {
        self.0.log.has_level(partition, STRUCTURE_LEVEL)
    }

    /// None if not all members support updates.
    pub(in crate::service) async fn update(
        &self,
        partition: u32,
        key: &str,
        update: Bytes,
    ) -> Option<Outcome> {
        if !self.supports_updates(partition).await {
            return None;
        }
        Some(self.request(partition, key, Access::Update(update)).await)
    }

    pub(in crate::service) async fn get(&self, key: &str, bytes_max: usize) -> Outcome {
        let Some(partition) = self.partition(key) else { return Outcome::Failed(Failure::Unavailable) };
        match self.request(partition, key, Access::Read(bytes_max)).await {
            Outcome::Found(found) if found.value.len() > bytes_max => {
                Outcome::Failed(Failure::TooLarge(found.value.len() as u64))
            }
            outcome => outcome,
        }
    }

    pub(in crate::service) async fn write(&self, key: &str, value: NewValue) -> Outcome {
        let Some(partition) = self.partition(key) else { return Outcome::Failed(Failure::Unavailable) };
        self.request(partition, key, Access::Write(value)).await
    }

    pub(in crate::service) fn counted(&self) -> Counts {
        let cache = &self.0.state().cache;
        Counts {
            items: cache.items(),
            bytes: cache.bytes(),
            invalidated: cache.invalidated(),
            evictions: cache.evictions(),
        }
    }

    pub(in crate::service) fn partition(&self, key: &str) -> Option<u32> {
        self.0.shell.groups().map(|partitions| u32::from(partition_of(key, partitions)))
    }

    pub(in crate::service) async fn request(&self, partition: u32, key: &str, access: Access) -> Outcome {
        self.request_all(vec![Request { partition, key, access }])
            .await
            .pop()
            .unwrap_or(Outcome::Failed(Failure::Unknown))
    }

    /// The requests take effect in any order. Those for one member travel together.
    pub(in crate::service) async fn request_all(&self, requests: Vec<Request<'_>>) -> Vec<Outcome> {
        let mut waits = Vec::with_capacity(requests.len());
        {
            let (mut state, now) = (self.0.state(), clock::now());
            for Request { partition, key, access } in requests {
                let response = match access {
                    Access::Read(bytes) => {
                        state.cache.get_up_to(now, partition, key, Some(bytes as u64), TIMEOUT)
                    }
                    Access::Write(value) => state.cache.write(now, partition, key, value, TIMEOUT),
                    Access::WriteAround(value) => {
                        state.cache.write_around(now, partition, key, value, TIMEOUT)
                    }
                    Access::Update(update) => state.cache.update(now, partition, key, update, TIMEOUT),
                    Access::Lock(id) => state.cache.lock(now, partition, key, &id, TIMEOUT),
                    Access::UpdateLocked(id, update) => {
                        state.cache.update_locked(now, partition, key, &id, update, TIMEOUT)
                    }
                    Access::Transact(id, transaction) => {
                        state.cache.transact(now, partition, &id, &transaction, TIMEOUT)
                    }
                };
                waits.push(match response {
                    Response::Done(outcome) => Err(outcome),
                    Response::Waits(id) => {
                        let (sender, receiver) = oneshot::channel();
                        state.waiting.insert(id, sender);
                        Ok(receiver)
                    }
                });
            }
            self.run_effects(state);
        }
        let mut outcomes = Vec::with_capacity(waits.len());
        for waits in waits {
            outcomes.push(match waits {
                Err(outcome) => outcome,
                // The sender is dropped if the member's data was reset.
                Ok(receiver) => receiver.await.unwrap_or(Outcome::Failed(Failure::Unknown)),
            });
        }
        outcomes
    }

    pub(in crate::service) fn receive(&self, from: MemberId, body: Bytes) {
        // A value in a bundle is copied, or it would keep the others in memory.
        let message =
            if body.len() <= 2 * BUNDLE_BYTES { Message::decode(&*body) } else { Message::decode(body) };
        match message {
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
            let mut effects = VecDeque::from(state.cache.take_effects());
            let sends = effects.iter().filter(|it| matches!(it, Effect::Send { .. })).count();
            let (mut messages, mut answers) =
                (Vec::with_capacity(sends), Vec::with_capacity(effects.len() - sends));
            while let Some(effect) = effects.pop_front() {
                match effect {
                    Effect::Run(job) => {
                        self.start(&mut state.cache, job);
                        effects.extend(state.cache.take_effects());
                    }
                    Effect::Send { to, message } => messages.push((to, message)),
                    Effect::Confirm { partition, term } => self.confirm(partition, term),
                    Effect::Answer { id, outcome } => {
                        answers.extend(state.waiting.remove(&id).map(|sender| (sender, outcome)));
                    }
                }
            }
            let next = state.cache.deadline();
            self.wake_by(&mut state, next);
            drop(state);
            // A pipeline waits for its first answer first, so in this order it wakes once.
            for (sender, outcome) in answers.into_iter().rev() {
                // The client may have disconnected.
                let _ = sender.send(outcome);
            }
            let unsent = self.send(messages);
            if unsent.is_empty() {
                return;
            }
            state = self.0.state();
            for kind in unsent {
                state.cache.unsent(clock::now(), &kind);
            }
        }
    }

    /// Makes the worker wake up at this time or earlier.
    fn wake_by(&self, state: &mut State, time: Option<Duration>) {
        if time.is_some() && (state.wakes_at.is_none() || time < state.wakes_at) {
            state.wakes_at = time;
            self.0.rescheduled.notify_one();
        }
    }

    /// Returns the messages that were not sent.
    fn send(&self, mut messages: Vec<(MemberId, Kind)>) -> Vec<Kind> {
        let versions = (messages.len() > 1).then(|| self.0.shell.versions());
        // This sort moves each large message once.
        messages.sort_by_cached_key(|(to, _)| *to);
        let (mut messages, mut unsent) = (messages.into_iter().peekable(), Vec::new());
        while let Some((to, kind)) = messages.next() {
            let reads_bundles = versions.as_ref().and_then(|it| it.get(&to)) >= Some(&HANDOVER_VERSION);
            let (mut bytes, mut message) = (kind.encoded_len(), Message::from(kind));
            while let Some((_, more)) = messages.next_if(|(member, more)| {
                bytes += more.encoded_len();
                reads_bundles && *member == to && bytes <= BUNDLE_BYTES
            }) {
                if message.more.is_empty() {
                    message.more.reserve(messages.len().min(63) + 1);
                }
                message.more.push(more.into());
            }
            if !self.0.shell.tell(to, message.encode_to_vec().into()) {
                unsent.extend(
                    message.kind.into_iter().chain(message.more.into_iter().filter_map(|it| it.kind)),
                );
            }
        }
        unsent
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn new_cache(own: MemberId, limits: Limits, log: &Arc<Log>, declared: &DeclaredKeys) -> Cache {
    let (log, declared) = (Arc::clone(log), declared.clone());
    let is_declared = move |key: &str| declared.durability(key) == Some(Durability::Durable);
    let is_durable = move |partition, key: &str| log.keys(partition).is_some_and(|keys| keys.contains(key));
    Cache::new(own, limits, first_id())
        .with_durable_keys(Box::new(is_durable))
        .with_declared_keys(Box::new(is_declared))
}

/// A random start, so that IDs differ from those of earlier runs of this member.
fn first_id() -> u64 {
    let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
    random >> 32 << 31
}
