//! Keeps requests from timing out behind a long transaction.
//!
//! Each step of a transaction has a timeout, after which it unlocks its keys. So one that renews its locks makes progress, or
//! ends soon. At each renewal, the home tells the members whose requests wait for it. The requests keep their places.
//!
//! A write gets a later timeout only when its member answers. So none is applied long after its member has given up.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use quartet_raft::MemberId;

use super::Leadership;
use crate::Effect;
use crate::home::{Request, Step};
use crate::message::{Kind, Waiters};

impl Leadership {
    /// The transaction has renewed its locks. That shows no progress while it waits in this partition itself.
    pub(super) fn notify_waiters(&mut self, step: &mut Step, transaction: &str) {
        let claim = self.locks.get(transaction).and_then(|locks| locks.claim.as_ref());
        if claim.is_some_and(|claim| claim.waiting.is_some()) {
            return;
        }

        let mut members = BTreeMap::<MemberId, Vec<u64>>::new();
        self.visit_waiters(transaction, |request| members.entry(request.from).or_default().push(request.id));

        for (to, ids) in members {
            let (partition, term) = (self.partition, self.term);
            let waiters =
                Waiters { partition, term, transaction: transaction.to_owned(), ids, timeout_ms: 0 };
            step.out.push(Effect::Send { to, message: Kind::Blocked(waiters) });
        }
    }

    /// Handles [`Kind::StillWaiting`].
    pub(crate) fn extend_timeouts(&mut self, now: Duration, from: MemberId, waiters: &Waiters) {
        let ids: HashSet<_> = waiters.ids.iter().collect();
        let times_out_at = now.saturating_add(Duration::from_millis(waiters.timeout_ms));

        self.visit_waiters(&waiters.transaction, |request| {
            if request.from == from && ids.contains(&request.id) {
                request.times_out_at = request.times_out_at.max(times_out_at);
            }
        });
    }

    /// Visits the requests that wait for the holder's keys, or for those of transactions that share a claim with it, and so on.
    fn visit_waiters(&mut self, holder: &str, mut visit: impl FnMut(&mut Request)) {
        let mut open = vec![holder.to_owned()];
        let mut seen_transactions = BTreeSet::new();
        let mut seen_keys = HashSet::new();

        while let Some(id) = open.pop() {
            let Some(locks) = self.locks.get_mut(&id).filter(|_| seen_transactions.insert(id)) else {
                continue;
            };

            for key in &locks.keys {
                for request in self.directory.get_mut(key).into_iter().flat_map(|entry| &mut entry.queue) {
                    match &request.transaction {
                        None => visit(request),
                        Some(other) if request.is_claimed => open.push(other.clone()),
                        // It locks one key at a time, in another order than claims. Its timeout ends a deadlock.
                        Some(_) => {}
                    }
                }
            }

            let Some(claim) = &mut locks.claim else { continue };
            for (key, queue) in claim.keys.iter().filter_map(|key| self.claims.get_key_value(key)) {
                if queue.len() > 1 && seen_keys.insert(key) {
                    open.extend(queue.iter().cloned());
                }
            }
            if let Some((request, _)) = &mut claim.waiting {
                visit(request);
                if claim.is_single_update {
                    locks.until = request.times_out_at;
                }
            }
        }
    }
}
