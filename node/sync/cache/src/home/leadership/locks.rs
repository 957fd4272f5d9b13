//! Locks of transactions. While a key is locked, only the updates of its transaction run. It has no lines, unless the
//! transaction only reads it.
//!
//! A lock ends early if its member stops renewing it, or if its home crashes. The transaction's updates of that key are
//! then refused, so the clocks of members do not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::Leadership;
use super::transactions::Claim;
use crate::LOCK_TIMEOUT;
use crate::home::handed_over::HandedLocks;
use crate::home::{Request, Step, Values, answer, refuse};
use crate::job::Value;
use crate::message::{Refusal, Write, reply};
use crate::structure::Structure;

/// Locks beyond this size are not handed over.
const HANDED_BYTES_MAX: usize = 1 << 20;
/// See [`crate::Cache::lock`].
pub(super) const LOCKED: reply::Result = reply::Result::Updated(Bytes::from_static(b"locked"));

/// The locks of one transaction in this partition.
#[derive(Default)]
pub(super) struct Locks {
    pub(super) keys: BTreeSet<String>,
    pub(super) until: Duration,
    /// None if it has locked one key at a time, or at an earlier home.
    pub(super) claim: Option<Claim>,
    /// See [`crate::job::Job::seen`].
    pub(super) seen: BTreeMap<String, (Value, Option<Structure>)>,
    /// They belong to a [burst](super::bursts) whose writes have not arrived.
    pub(super) awaits_writes: bool,
}

impl Leadership {
    /// Handles the requests that need not wait for their key. Returns all others.
    pub(super) fn admit_to_transaction(&mut self, step: &mut Step, request: Request) -> Option<Request> {
        let (Some(transaction), Some(write)) = (&request.transaction, &request.write) else {
            return Some(request);
        };
        if let Some(encoded) = write.value.clone().filter(|_| request.key.is_empty()) {
            let id = transaction.clone();
            self.transact(step, &id, request, encoded);
            return None;
        }

        let locks = self.locks.get_mut(transaction);
        if request.key.is_empty() {
            match (locks, write.ttl_ms) {
                (Some(locks), Some(_)) => {
                    locks.until = lock_end(step.now, write);
                    self.notify_waiters(step, transaction);
                }
                _ => self.unlock(step, transaction),
            }
            answer(request.from, request.id, reply::Result::Updated(Bytes::new()), step.out);
        } else if write.value.is_none() {
            return Some(request);
        } else if locks.is_some_and(|locks| locks.keys.contains(&request.key))
            && self.directory.get(&request.key).is_some_and(|entry| !entry.has_job)
        {
            self.execute(step, request);
        } else {
            refuse(request.from, request.id, Refusal::Late, step.out);
        }
        None
    }

    /// Returns the request if it does not ask for a lock in time. All lines of its key must have been recalled.
    pub(super) fn grant_lock(&mut self, step: &mut Step, request: Request) -> Option<Request> {
        let (Some(transaction), Some(write @ Write { value: None, .. })) =
            (&request.transaction, &request.write)
        else {
            return Some(request);
        };
        if request.is_claimed {
            self.lock_claimed(step, transaction, &request);
            return None;
        }
        if step.now >= request.times_out_at {
            return Some(request);
        }
        self.add_lock(transaction.clone(), request.key.clone(), lock_end(step.now, write));
        answer(request.from, request.id, LOCKED, step.out);
        None
    }

    pub(super) fn add_lock(&mut self, transaction: String, key: String, until: Duration) {
        self.directory.entry(key.clone()).or_default().lock();
        let locks = self.locks.entry(transaction).or_default();
        locks.keys.insert(key);
        locks.until = until;
    }

    pub(super) fn expire_locks(&mut self, step: &mut Step) {
        while let Some((transaction, _)) = self.locks.iter().find(|(_, locks)| locks.until <= step.now) {
            self.unlock(step, &transaction.clone());
        }
    }

    /// Drops the values that a burst has locked, if their locks are not handed over.
    pub(super) fn locks_to_hand_over(&self, values: &mut Values) -> HandedLocks {
        let lasting = self.locks.iter().filter(|(_, locks)| locks.outlast_home());
        let all = lasting.flat_map(|(id, locks)| locks.keys.iter().map(|key| (key.clone(), id.clone())));
        let mut bytes = 0;
        let fitting = all.take_while(|(key, id)| {
            bytes += key.len() + id.len();
            bytes <= HANDED_BYTES_MAX
        });
        let mut handed = HandedLocks { keys: fitting.collect(), unwritten: Vec::new() };

        for (id, locks) in self.locks.iter().filter(|(_, locks)| locks.awaits_writes) {
            handed.unwritten.push(id.clone());
            for key in locks.keys.iter().filter(|key| !handed.keys.contains_key(*key)) {
                values.remove(self.partition, key);
            }
        }
        handed
    }

    pub(super) fn unlock(&mut self, step: &mut Step, transaction: &str) {
        let Some(Locks { keys, claim, awaits_writes, .. }) = self.locks.remove(transaction) else { return };
        if awaits_writes {
            for key in &keys {
                step.values.remove(self.partition, key);
            }
            self.resume_listings(step);
        }
        let unblocked = claim.map_or_default(|claim| self.withdraw(step, transaction, claim));

        for key in keys {
            let Some(entry) = self.directory.get_mut(&key) else { continue };
            entry.is_locked = false;
            for request in std::mem::take(&mut entry.queue) {
                self.ask(step, request);
            }
            self.schedule(&key, None);
        }
        for next in unblocked {
            self.ask_for_locks(step, &next);
        }
    }
}

fn lock_end(now: Duration, write: &Write) -> Duration {
    now.saturating_add(write.ttl_ms.map_or(LOCK_TIMEOUT, Duration::from_millis))
}
