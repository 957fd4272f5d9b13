//! A *burst* writes evictable keys of several partitions at once, although clients must see the writes in their order.
//!
//! Its sender locks the keys at all homes, then sends the writes, and unlocks when all homes have answered. The locks are those
//! of [transactions](super::transactions), with three more rules:
//!
//! - A burst never waits for another transaction. It asks all partitions at once, so waiting could cause a deadlock.
//! - If its locks end before its writes have arrived, the values are dropped. Another home may have applied later writes, and
//!   an old value beside them would break the order. That is why a burst has no durable keys.
//! - Listings wait for its writes. They ignore locks, and could show a later write without an earlier one.

use bytes::Bytes;

use super::Leadership;
use super::locks::LOCKED;
use crate::home::{Request, Step, answer};
use crate::message::{Transaction, reply};

/// The answer to a burst that gets no locks, or gives them up.
const NOT_LOCKED: reply::Result = reply::Result::Updated(Bytes::new());

impl Leadership {
    pub(super) fn lock_burst(&mut self, step: &mut Step, id: &str, request: Request, burst: Transaction) {
        let is_free = |key: &String| {
            !self.claims.contains_key(key)
                && !self.directory.get(key).is_some_and(|entry| entry.is_locked)
                && step.values.is_evictable(self.partition, key)
        };
        // Overlapping bursts could otherwise hold back a listing for ever.
        let is_welcome = self.listings.is_empty() && step.now < request.times_out_at;

        if is_welcome && !burst.keys.is_empty() && burst.keys.iter().all(is_free) {
            self.claim(step, id, request, burst);
        } else {
            answer(request.from, request.id, NOT_LOCKED, step.out);
        }
    }

    /// Answers a burst that has got its last lock. A key may have become durable while the burst waited for it.
    pub(super) fn complete_burst(
        &mut self,
        step: &mut Step,
        id: &str,
        request: &Request,
        burst: &Transaction,
    ) {
        if !burst.keys.iter().all(|key| step.values.is_evictable(self.partition, key)) {
            return self.cancel_burst(step, id, request);
        }
        if let Some(locks) = self.locks.get_mut(id) {
            locks.awaits_writes = true;
        }
        answer(request.from, request.id, LOCKED, step.out);
    }

    pub(super) fn cancel_burst(&mut self, step: &mut Step, id: &str, request: &Request) {
        self.stop_awaiting_writes(step, id);
        self.unlock(step, id);
        answer(request.from, request.id, NOT_LOCKED, step.out);
    }

    /// From now on, the values stay when the locks end.
    pub(super) fn stop_awaiting_writes(&mut self, step: &mut Step, id: &str) {
        if self.locks.get_mut(id).is_some_and(|locks| std::mem::take(&mut locks.awaits_writes)) {
            self.resume_listings(step);
        }
    }

    /// Returns the request, unless it is a listing that has to wait. A listing is an update of the empty key.
    pub(super) fn admit_listing(&mut self, request: Request) -> Option<Request> {
        if request.key.is_empty() && self.locks.values().any(|locks| locks.awaits_writes) {
            self.listings.push(request);
            return None;
        }
        Some(request)
    }

    /// Those that must still wait return to the list.
    pub(super) fn resume_listings(&mut self, step: &mut Step) {
        for request in std::mem::take(&mut self.listings) {
            self.ask(step, request);
        }
    }
}
