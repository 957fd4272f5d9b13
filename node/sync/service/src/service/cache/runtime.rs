//! Carries a request from the member that took it to the home of its key, to the log if necessary, and back.
//!
//! The protocol is in [`Cache`], which is pure: it has no clock, no network and no log, and does not know Redis. A call
//! changes its state and leaves *effects*, such as "send this message". The [`Runtime`] keeps this member's `Cache` behind
//! one mutex, and executes the effects after each call.
//!
//! # The path of a request
//!
//! 1. **Request.** [`Runtime::request_all`] passes it to the `Cache`, and waits for its outcome. A read ends here if this
//!    member has a valid line. [`Runtime::hit`] is a shortcut for that case.
//! 2. **Message.** The `Cache` leaves the effect `Send`: [`effects`]. The message travels to the home, whose runtime passes
//!    it to its own `Cache`: [`messages`]. If this member is the home, the `Cache` skips this step.
//! 3. **Job.** Before a write, the home has the other members' lines deleted. Its `Cache` does plain reads and writes in
//!    memory by itself, and continues with step 8. For an update, or a request that needs the log, it leaves the effect
//!    `Run` with a job: [`jobs`]. Other requests for the key wait until the job is finished.
//! 4. **Draft.** The job's program runs on a draft of the key: [`draft`]. A value that the home's memory lacks is first
//!    loaded from the log. A quick program runs at once, and any other on another thread: [`computing`]. If the change
//!    needs no log, step 7 follows.
//! 5. **Room.** The home decides whether the change goes into the log, stays in memory, or is refused: [`durability`].
//!    That depends on how full the room is: [`room`].
//! 6. **Log.** The home writes the change, and waits until it is committed: [`log`]. Writes that wait for the same key may
//!    share the entry: [`sharing`].
//! 7. **Finish.** [`jobs`] passes the result to [`Cache::finish`], which stores the new value in the home's memory.
//! 8. **Answer.** The reply travels back as in step 2. The `Cache` of the first member leaves the effect `Answer`, which
//!    wakes `request_all`.
//!
//! Two kinds of jobs take another way from step 4 to step 7: those for several keys ([`runs`]), and those that list keys
//! ([`scan`]).
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | home | the leader of a key's partition; it has the value, and knows who has a line |
//! | line | a value on a member that has asked for it, valid as long as its lease |
//! | update | a request that reads and changes a value in one step at its home, such as `INCR` |
//! | program | the Redis commands of an update for one key, which the `Cache` carries as bytes |
//! | run | a list of commands for several keys of one partition |
//! | burst | many plain writes that go to the homes of several partitions at once, under locks |
//! | job | a request that the home's `Cache` hands to the runtime |
//! | draft | a key as a job would leave it; dropping the draft undoes the job |
//! | slot | the part of a draft that commands read and change: the value and its TTL |
//! | structure, head | a large collection keeps its elements in a structure; its value is only a head, without them |
//! | log | the Raft log of a partition, and the state that it has built |
//! | durable, evictable | a durable key is in the log; an evictable key is only in memory, and may be lost |
//! | durable until a TTL | with one partition: the key is durable only because it has no TTL, and evictable when it gets one |
//! | declared | the key matches `cache.durableKeys` or `cache.evictableKeys` |
//! | room, reserve | the bytes that the durable keys of a partition may use, and the extra bytes for some of them |
//! | fill | a `SET NX` that stores cached data instead of taking a lock: see [`quartet_redis::purpose::Fills`] |
//!
//! # The other modules
//!
//! [`locks`] locks keys for a command that needs several requests. [`large`] converts large collections between the
//! `Cache` and a slot. Two modules work in the background: [`leaders`] tells the `Cache` about leaders and deadlines, and
//! [`declared`] converts keys that are older than their declaration. [`waiters`] wakes blocking pops.

mod computing;
mod declared;
mod draft;
mod durability;
mod effects;
mod jobs;
mod large;
mod leaders;
mod locks;
mod log;
mod messages;
mod room;
mod runs;
mod scan;
mod sharing;
mod waiters;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quartet_cache::message::Transaction;
use quartet_cache::{Cache, Failure, Limits, NewValue, Outcome, Response};
use quartet_client::cache::VALUE_BYTES_MAX;
use quartet_client::partition_of;
use quartet_member::{Shell, Standings};
use quartet_raft::MemberId;
use quartet_redis::declared::{DeclaredKeys, Durability};
use quartet_replica::wire;
use tokio::sync::{Notify, oneshot};

use super::clock;
use crate::partition::{Gauges, LIST_LEVEL, RELEASED_LEVEL, STRUCTURE_LEVEL};
use crate::service::replicated::Scope;
pub(in crate::service) use locks::LockedKeys;
use log::Log;
use room::DurableRoom;

/// Enough for an election and for the expiry of leases from the previous home.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Pause after a failed confirmation, which may have failed immediately.
const CONFIRM_AGAIN: Duration = Duration::from_millis(50);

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
    /// See [`Cache::transact`]. Needs [`Runtime::supports_updates`].
    Transact(String, Transaction),
    /// Locks the keys of a burst, and gives up after this time.
    LockBurst(String, Transaction, Duration),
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
    room: DurableRoom,
    declared: DeclaredKeys,
    state: Mutex<State>,
    log: Arc<Log>,
    waiters: Mutex<waiters::Waiters>,
    /// The threads of [`Runtime::compute`].
    computing: computing::Threads,
    /// Signals that the next deadline is earlier than before.
    rescheduled: Notify,
}

struct State {
    cache: Cache,
    /// The requests of this member that have no outcome yet, by their ID in the cache.
    waiting: HashMap<u64, oneshot::Sender<Outcome>>,
    /// When [`Runtime::work`] wakes up next.
    wakes_at: Option<Duration>,
    /// Standings that the cache already knows.
    standings: Standings,
    /// When a transaction of this member has last taken or renewed locks.
    locked_at: Option<Duration>,
}

/// A request that the cache has taken.
enum Submitted {
    Done(Outcome),
    Waits(oneshot::Receiver<Outcome>, Option<Scope>),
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
        let inner = Arc::new(Inner {
            shell,
            limits,
            room: DurableRoom::new(state_bytes_max),
            declared,
            state: Mutex::new(state),
            log,
            waiters: Mutex::default(),
            computing: computing::Threads::new(),
            rescheduled: Notify::new(),
        });
        Self(inner)
    }

    /// The value, if this member can read it without a request. Otherwise call [`Self::get`].
    pub(in crate::service) fn hit(&self, key: &str) -> Option<Bytes> {
        let mut state = self.0.state();
        let value = state.cache.hit(clock::now(), key);

        let due_at = state.cache.reads_due_at();
        self.wake_by(&mut state, due_at);
        value
    }

    /// Passes the [hits](Self::hit) of the first keys to `take`, until it returns false. Returns how many it has taken.
    pub(in crate::service) fn hits(&self, keys: &[&str], mut take: impl FnMut(&[u8]) -> bool) -> usize {
        let mut state = self.0.state();
        let now = clock::now();
        if keys.len() > 1 {
            for key in keys {
                state.cache.prepare_hit(key);
            }
        }

        let is_taken = |key: &&&str| state.cache.borrow_hit(now, key).is_some_and(|value| take(value));
        let taken = keys.iter().take_while(is_taken).count();

        let due_at = state.cache.reads_due_at();
        self.wake_by(&mut state, due_at);
        taken
    }

    /// The values of all keys at one moment, if this member can read each without waiting. A run recalls the lines of all
    /// its keys before it changes one, so these values never show half of it.
    pub(in crate::service) fn held_values(&self, keys: &[&str]) -> Option<Vec<Bytes>> {
        let partitions = self.0.shell.groups()?;
        let mut state = self.0.state();
        let now = clock::now();
        let read = |key: &&str| {
            if let Some(value) = state.cache.hit(now, key) {
                return Some(value);
            }
            // A line that is due for renewal is no hit. Its renewal accepts no new value, because nobody has memory for one.
            match state.cache.get_up_to(
                now,
                partition_of(key, partitions).into(),
                key,
                Some(0),
                Duration::ZERO,
            ) {
                Response::Done(Outcome::Found(found)) => Some(found.value),
                _ => None,
            }
        };
        let values = keys.iter().map(read).collect();

        self.run_effects(state);
        values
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

    /// None without [`Self::supports_updates`].
    pub(in crate::service) async fn update(
        &self,
        partition: u32,
        key: &str,
        update: Bytes,
    ) -> Option<Outcome> {
        if !self.supports_updates().await {
            return None;
        }
        Some(self.request(partition, key, Access::Update(update)).await)
    }

    pub(in crate::service) async fn request(&self, partition: u32, key: &str, access: Access) -> Outcome {
        self.request_all(vec![Request { partition, key, access }])
            .await
            .pop()
            .unwrap_or(Outcome::Failed(Failure::Unknown))
    }

    /// The requests take effect in any order. Those for one member travel together.
    pub(in crate::service) async fn request_all(&self, requests: Vec<Request<'_>>) -> Vec<Outcome> {
        let times_out_at = clock::now() + TIMEOUT;
        let submitted = self.submit_all(requests);

        let mut outcomes = Vec::with_capacity(submitted.len());
        for request in submitted {
            let outcome = match request {
                Submitted::Done(outcome) => outcome,
                Submitted::Waits(receiver, scope) => {
                    // The sender is dropped if the member's data was reset.
                    let outcome = receiver.await.unwrap_or(Outcome::Failed(Failure::Unknown));
                    if let Some(scope) = scope {
                        scope.record(&self.0.shell, failure_of_cluster(&outcome, times_out_at));
                    }
                    outcome
                }
            };
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Executes the effects only after the last request, so that their messages can be bundled.
    fn submit_all(&self, requests: Vec<Request<'_>>) -> Vec<Submitted> {
        let mut submitted = Vec::with_capacity(requests.len());
        let mut state = self.0.state();
        let now = clock::now();
        for request in requests {
            submitted.push(state.submit(now, request));
        }

        self.run_effects(state);
        submitted
    }

    /// None while the number of partitions is not known.
    pub(in crate::service) fn partition(&self, key: &str) -> Option<u32> {
        self.0.shell.groups().map(|partitions| u32::from(partition_of(key, partitions)))
    }

    pub(in crate::service) fn has_one_partition(&self) -> bool {
        self.0.shell.groups() == Some(1)
    }

    /// False while the number of partitions is not known.
    pub(in crate::service) fn has_several_partitions(&self) -> bool {
        self.0.shell.groups() > Some(1)
    }

    pub(in crate::service) fn eviction_policy(&self) -> &'static str {
        self.0.declared.eviction_policy(self.has_one_partition())
    }

    pub(in crate::service) fn value_bytes_max(&self) -> usize {
        VALUE_BYTES_MAX.min(self.0.limits.value_bytes_max())
    }

    /// Whether the logs have the level for updates and transactions.
    pub(in crate::service) async fn supports_updates(&self) -> bool {
        self.reaches_level(RELEASED_LEVEL).await
    }

    /// Whether the logs have the level for lists, and the other commands that need one partition.
    pub(in crate::service) async fn supports_lists(&self) -> bool {
        self.reaches_level(LIST_LEVEL).await
    }

    /// Whether those commands work now.
    pub(in crate::service) fn has_lists(&self) -> bool {
        self.has_one_partition() && self.0.log.has_level(0, LIST_LEVEL)
    }

    /// Waits a little, because a new cluster and a member that has just started need a moment.
    async fn reaches_level(&self, level: u32) -> bool {
        let deadline = clock::now() + TIMEOUT / 2;
        let has_level = |partition: u16| self.0.log.has_level(partition.into(), level);
        while !self.0.shell.groups().is_some_and(|partitions| (0..partitions).all(has_level)) {
            if clock::now() >= deadline {
                return false;
            }
            tokio::time::sleep(CONFIRM_AGAIN).await;
        }
        true
    }

    /// Whether the log has the level for large collections, and for runs of pipelines.
    pub(in crate::service) fn supports_structures(&self, partition: u32) -> bool {
        self.0.log.has_level(partition, STRUCTURE_LEVEL)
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
}

impl State {
    fn submit(&mut self, now: Duration, request: Request<'_>) -> Submitted {
        let Request { partition, key, access } = request;
        let scope = match access {
            Access::Read(_) => Some(Scope::Reads(partition)),
            // No command fails if this does.
            Access::LockBurst(..) => None,
            _ => Some(Scope::Writes(partition)),
        };

        let cache = &mut self.cache;
        let response = match access {
            Access::Read(bytes_max) => cache.get_up_to(now, partition, key, Some(bytes_max as u64), TIMEOUT),
            Access::Write(value) => cache.write(now, partition, key, value, TIMEOUT),
            Access::WriteAround(value) => cache.write_around(now, partition, key, value, TIMEOUT),
            Access::Update(update) => cache.update(now, partition, key, update, TIMEOUT),
            Access::Transact(id, transaction) => cache.transact(now, partition, &id, &transaction, TIMEOUT),
            Access::LockBurst(id, burst, timeout) => cache.transact(now, partition, &id, &burst, timeout),
        };

        match response {
            Response::Done(outcome) => Submitted::Done(outcome),
            Response::Waits(id) => {
                let (sender, receiver) = oneshot::channel();
                self.waiting.insert(id, sender);
                Submitted::Waits(receiver, scope)
            }
        }
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// None for any answer of the key's home, even a refusal. `Unavailable` before the timeout is such an answer: the request
/// has too little time left, as after waiting behind slow scripts.
fn failure_of_cluster(outcome: &Outcome, times_out_at: Duration) -> Option<wire::Failure> {
    match outcome {
        Outcome::Failed(Failure::Unavailable) if clock::now() >= times_out_at => {
            Some(wire::Failure::Unavailable)
        }
        Outcome::Failed(Failure::Unknown) => Some(wire::Failure::Unknown),
        _ => None,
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
