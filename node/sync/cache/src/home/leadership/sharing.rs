//! Lets [transactions](super::transactions) that wait for the same durable key share one job, and so one entry of the log.
//!
//! A transaction with a single update may *follow* a job if each earlier claim of its keys belongs to that job, and if no key
//! needs a recall or is in other use. So it passes nobody, and the job holds back other requests for its keys as its locks would.
//!
//! A follower keeps its claim, but its request moves into the job. Only the job's end can answer it, because any other refusal
//! would say that it had no effect. If the job has not done it, the request returns to the claim.

use std::collections::HashMap;

use super::Leadership;
use super::jobs::{FOLLOWER_TIME_MIN, FOLLOWERS_MAX};
use crate::home::{Request, Step, refuse};
use crate::job::{Job, NextUpdate};
use crate::message::Refusal;

/// No transaction follows if the job would then have more keys.
const KEYS_MAX: usize = 1024;

/// A job while its followers are chosen.
pub(super) struct SharedJob {
    /// Those of the first transaction come first.
    pub(super) keys: Vec<String>,
    pub(super) requests: Vec<Request>,
    pub(super) updates: Vec<NextUpdate>,
    uses: HashMap<String, KeyUse>,
}

struct KeyUse {
    position: usize,
    /// So many claims at the front of the key's queue belong to the job.
    claims: usize,
}

impl SharedJob {
    /// Counts one more claim of the key, and returns its position.
    fn add_claim(&mut self, key: &str) -> usize {
        let key_use = self.uses.entry(key.to_owned()).or_insert_with(|| {
            self.keys.push(key.to_owned());
            KeyUse { position: self.keys.len() - 1, claims: 0 }
        });
        key_use.claims += 1;
        key_use.position
    }

    fn claims_of(&self, key: &str) -> usize {
        self.uses.get(key).map_or(0, |key_use| key_use.claims)
    }
}

impl Leadership {
    /// Chooses the followers of the transaction `id`, which is about to update these keys.
    pub(super) fn take_followers(&mut self, step: &Step, id: &str, keys: Vec<String>) -> SharedJob {
        let mut job = SharedJob { keys, requests: Vec::new(), updates: Vec::new(), uses: HashMap::new() };
        if !self.is_single_update(id) {
            return job;
        }

        let is_awaited = |key: &&String| self.claims.get(*key).is_some_and(|queue| queue.len() > 1);
        let awaited = job.keys.iter().filter(is_awaited);
        let awaited: Vec<_> =
            awaited.filter(|key| step.values.is_durable(self.partition, key)).cloned().collect();
        if awaited.is_empty() {
            return job;
        }

        for key in std::mem::take(&mut job.keys) {
            job.add_claim(&key);
        }
        for key in awaited {
            while job.requests.len() < FOLLOWERS_MAX
                && let Some(next) = self.next_claim(&job, &key).cloned()
                && self.may_follow(step, &job, &next)
                && let Some(claim) = self.locks.get_mut(&next).and_then(|locks| locks.claim.as_mut())
                && let Some((request, transaction)) = claim.waiting.take()
            {
                let positions = transaction.keys.iter().map(|key| job.add_claim(key)).collect();
                job.requests.push(request);
                job.updates.push(NextUpdate { transaction, positions });
            }
        }
        job
    }

    /// Ends the claims of the job's followers, except for the last `left`, which it has not done.
    pub(super) fn release_followers(&mut self, step: &mut Step, job: &Job, left: usize) {
        let done = job.followers.len() - left;

        // From the end, so that no follower moves to the front before its request is back.
        for (at, (request, next)) in job.followers.iter().zip(&job.next_updates).enumerate().rev() {
            let id = request.transaction.as_deref().unwrap_or_default();
            if at < done {
                self.unlock(step, id);
            } else if let Some(claim) = self.locks.get_mut(id).and_then(|locks| locks.claim.as_mut()) {
                claim.waiting = Some((request.clone(), next.transaction.clone()));
                // The claims before it may have expired during the job.
                self.ask_for_locks(step, id);
            } else {
                refuse(request.from, request.id, Refusal::Late, step.out);
            }
        }
    }

    /// The first transaction in the key's queue that is not in the job.
    fn next_claim(&self, job: &SharedJob, key: &str) -> Option<&String> {
        self.claims.get(key)?.get(job.claims_of(key))
    }

    fn may_follow(&self, step: &Step, job: &SharedJob, id: &str) -> bool {
        let claim = self.locks.get(id).and_then(|locks| locks.claim.as_ref());
        let Some((request, transaction)) = claim.and_then(|claim| claim.waiting.as_ref()) else {
            return false;
        };

        let is_available = |(position, key): (u32, &String)| {
            let is_next = self.next_claim(job, key).is_some_and(|next| next == id);
            let Some(entry) = self.directory.get(key) else { return is_next };

            let is_free = job.claims_of(key) > 0 || !entry.is_busy();
            let needs_recall = !entry.holders.is_empty() && !transaction.only_read.contains(&position);
            is_next && is_free && !needs_recall
        };

        transaction.update.is_some()
            && request.times_out_at >= step.now + FOLLOWER_TIME_MIN
            && job.keys.len() + transaction.keys.len() <= KEYS_MAX
            && (0..).zip(&transaction.keys).all(is_available)
    }
}
