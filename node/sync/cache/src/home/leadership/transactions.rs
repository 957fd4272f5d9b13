//! Locks and updates several keys of a partition with one request.
//!
//! 1. The transaction *claims* all its keys in one step. Each key has a queue of claims, so any two transactions have the
//!    same order for all keys, and cannot deadlock.
//! 2. When its claims are the first, it asks for the [locks](super::locks) of all keys at once. They wait for earlier
//!    requests, and recall the lines of keys that may change.
//! 3. With all locks, its update runs as one [job](crate::job), after which the locks end. A transaction without an
//!    update keeps them, for later updates.
//!
//! An update of keys that nobody else uses skips the first two steps, because its job holds back other requests as a lock does.
//!
//! Updates that wait for the same durable key may [share](super::sharing) a job.
//!
//! A transaction's time runs from step 1. So those of a member that has crashed end together, whether they wait or not.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;

use super::Leadership;
use super::locks::{LOCKED, Locks};
use super::sharing::SharedJob;
use crate::home::{Request, Step, answer, refuse};
use crate::job::{Change, Done, Finished, Job, Task};
use crate::message::{BurstStep, Refusal, Transaction, Write, reply};
use crate::{Effect, LOCK_TIMEOUT};

pub(super) struct Claim {
    pub(super) keys: BTreeSet<String>,
    /// How many of the keys have an earlier claim.
    behind: usize,
    /// None when all keys are locked, or while it follows the job of another transaction.
    pub(super) waiting: Option<(Request, Transaction)>,
    /// The locks end with the first update.
    pub(super) is_single_update: bool,
}

impl Locks {
    /// Whether the next home needs them. Otherwise the member sends its request again.
    pub(super) fn outlast_home(&self) -> bool {
        self.claim.as_ref().is_none_or(|claim| claim.waiting.is_none() && !claim.is_single_update)
    }
}

impl Leadership {
    pub(super) fn transact(&mut self, step: &mut Step, id: &str, request: Request, encoded: Bytes) {
        match Transaction::decode(encoded) {
            Ok(burst) if burst.burst() == BurstStep::Lock => self.lock_burst(step, id, request, burst),
            Ok(burst) if burst.burst() == BurstStep::Cancel => self.cancel_burst(step, id, &request),
            Ok(transaction) if !transaction.keys.is_empty() && !transaction.is_locked => {
                self.claim(step, id, request, transaction);
            }
            Ok(transaction) if self.may_update(id, &transaction.keys) => {
                self.start_parts(step, id, &request, transaction);
            }
            _ => refuse(request.from, request.id, Refusal::Late, step.out),
        }
    }

    fn may_update(&self, id: &str, keys: &[String]) -> bool {
        let Some(locks) = self.locks.get(id) else { return false };
        let is_ready = |key: &String| {
            locks.keys.contains(key) && self.directory.get(key).is_some_and(|entry| !entry.has_job)
        };
        !keys.is_empty() && keys.iter().all(is_ready)
    }

    pub(super) fn claim(&mut self, step: &mut Step, id: &str, request: Request, transaction: Transaction) {
        // An earlier attempt may have left locks.
        self.unlock(step, id);

        let is_unused = |key: &String| !self.directory.contains_key(key) && !self.claims.contains_key(key);
        if transaction.update.is_some() && transaction.keys.iter().all(is_unused) {
            return self.start_parts(step, id, &request, transaction);
        }

        let keys: BTreeSet<String> = transaction.keys.iter().cloned().collect();
        let mut behind = 0;
        for key in &keys {
            let queue = self.claims.entry(key.clone()).or_default();
            behind += usize::from(!queue.is_empty());
            queue.push_back(id.to_owned());
        }

        let is_single_update = transaction.update.is_some();
        let until = if is_single_update { request.times_out_at } else { step.now + LOCK_TIMEOUT };
        let claim = Claim { keys, behind, waiting: Some((request, transaction)), is_single_update };
        self.locks.insert(id.to_owned(), Locks { until, claim: Some(claim), ..Locks::default() });
        self.ask_for_locks(step, id);
    }

    /// Does nothing while other claims are earlier.
    pub(super) fn ask_for_locks(&mut self, step: &mut Step, id: &str) {
        let claim = self.locks.get(id).and_then(|locks| locks.claim.as_ref());
        let Some(Claim { keys, behind: 0, waiting: Some((request, transaction)), is_single_update }) = claim
        else {
            return;
        };

        let write = Write { without_line: true, ..Write::default() };
        let lock = Request { write: Some(write), is_claimed: true, ..request.clone() };
        let only_read = transaction.only_read.iter().filter(|_| *is_single_update);
        let only_read: BTreeSet<_> = only_read.filter_map(|at| transaction.keys.get(*at as usize)).collect();
        let keys: Vec<_> = keys.iter().map(|key| (key.clone(), only_read.contains(key))).collect();
        for (key, keeps_lines) in keys {
            self.admit(step, Request { key, keeps_lines, ..lock.clone() });
        }
    }

    /// The key of a request from [`Self::ask_for_locks`] is free, and has no lines that must be recalled.
    pub(super) fn lock_claimed(&mut self, step: &mut Step, id: &str, lock: &Request) {
        let Some(locks) = self.locks.get_mut(id) else { return };
        let Some(claim) = &mut locks.claim else { return };
        if claim.waiting.as_ref().is_none_or(|(request, _)| request.id != lock.id) {
            return;
        }

        let entry = self.directory.entry(lock.key.clone()).or_default();
        if lock.keeps_lines {
            entry.is_locked = true;
        } else {
            entry.lock();
        }
        locks.keys.insert(lock.key.clone());

        let is_complete = locks.keys.len() == claim.keys.len();
        match claim.waiting.take_if(|_| is_complete) {
            Some((request, transaction)) if transaction.update.is_some() => {
                self.start_parts(step, id, &request, transaction);
            }
            Some((request, burst)) if burst.burst() == BurstStep::Lock => {
                self.complete_burst(step, id, &request, &burst);
            }
            Some((request, _)) => answer(request.from, request.id, LOCKED, step.out),
            None => {}
        }
    }

    /// Returns the transactions that have moved to the front for one of the keys.
    pub(super) fn withdraw(&mut self, step: &mut Step, id: &str, claim: Claim) -> BTreeSet<String> {
        if let Some((request, _)) = claim.waiting {
            refuse(request.from, request.id, Refusal::Late, step.out);
        }

        let mut unblocked = BTreeSet::new();
        for key in claim.keys {
            let Some(queue) = self.claims.get_mut(&key) else { continue };
            let Some(place) = queue.iter().position(|other| other == id) else { continue };
            queue.remove(place);

            let Some(next) = queue.front() else {
                self.claims.remove(&key);
                continue;
            };
            if place == 0
                && let Some(claim) = self.locks.get_mut(next).and_then(|locks| locks.claim.as_mut())
            {
                claim.behind -= 1;
                if claim.behind == 0 {
                    unblocked.insert(next.clone());
                }
            }
        }
        unblocked
    }

    fn start_parts(&mut self, step: &mut Step, id: &str, request: &Request, transaction: Transaction) {
        let own_parts = transaction.keys.len();
        let SharedJob { keys, requests, updates, .. } = self.take_followers(step, id, transaction.keys);

        let mut parts = Vec::with_capacity(keys.len());
        for key in keys {
            self.directory.entry(key.clone()).or_default().has_job = true;
            let seen = self.locks.get(id).and_then(|locks| locks.seen.get(&key)).cloned();
            parts.push(Job { seen, ..self.new_job(step, request, key, Task::Read) });
        }

        let task = Task::Update(transaction.update.unwrap_or_default());
        let whole = self.new_job(step, request, String::new(), task);
        let job = Job {
            times_out_at: requests.iter().map(|next| next.times_out_at).fold(request.times_out_at, Ord::min),
            parts,
            own_parts,
            next_updates: updates,
            followers: requests,
            transaction: Some(id.to_owned()),
            ..whole
        };
        step.out.push(Effect::Run(Box::new(job)));
    }

    pub(super) fn is_single_update(&self, id: &str) -> bool {
        let claim = self.locks.get(id).and_then(|locks| locks.claim.as_ref());
        claim.is_some_and(|claim| claim.is_single_update)
    }

    /// All values change before any other request runs.
    pub(super) fn apply_parts(&mut self, step: &mut Step, job: &Job, finished: Finished, parts: Vec<Done>) {
        let id = job.transaction.as_deref().unwrap_or_default();
        let is_single_update = self.is_single_update(id);

        let left = job.answer_followers(&finished, step.out).len();
        let result = match finished {
            Ok(whole) => {
                let has_effect = parts.iter().any(|done| done.change != Change::None);
                for (part, done) in job.parts.iter().zip(parts) {
                    self.store(step, part, &done);
                    if !is_single_update {
                        self.note_seen(id, part, done);
                    }
                }
                if has_effect {
                    self.stop_awaiting_writes(step, id);
                }
                reply::Result::Updated(whole.answer)
            }
            Err(refusal) => {
                for part in &job.parts {
                    self.drop_doubtful(step, part, refusal);
                }
                reply::Result::Refused(refusal.into())
            }
        };
        answer(job.from, job.id, result, step.out);

        for part in &job.parts {
            self.resume(step, &part.key);
        }
        self.release_followers(step, job, left);
        if is_single_update {
            self.unlock(step, id);
        }
    }

    fn note_seen(&mut self, id: &str, part: &Job, done: Done) {
        let Some(locks) = self.locks.get_mut(id) else { return };
        if done.change == Change::None && part.seen.is_some() {
            return;
        }
        match done.value {
            Some(value) => locks.seen.insert(part.key.clone(), (value, part.structure.clone())),
            None => locks.seen.remove(&part.key),
        };
    }
}
