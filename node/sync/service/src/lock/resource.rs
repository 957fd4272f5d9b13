//! One resource: its holders, its queue, and the rule that grants the lock to the next waiter.

use std::collections::{BTreeMap, VecDeque};

use quartet_raft::{Index, LogTime};

use super::ledger::{Ledger, Name};
use super::message::{Cancelled, Claim, Granted, Held, Mode, Waiter, answer};
use super::table::Answers;

#[derive(Debug)]
pub(super) struct Resource {
    pub(super) name: Name,
    /// Mode of all holders. Meaningless without holders.
    pub(super) mode: Mode,
    pub(super) holders: BTreeMap<Name, Holder>,
    pub(super) queue: VecDeque<Place>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub(super) token: u64,
    pub(super) expires: LogTime,
}

/// An owner's place in the queue, with all its waiting requests. Never empty.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) owner: Name,
    pub(super) waits: Vec<Wait>,
}

#[derive(Debug)]
pub(super) struct Wait {
    pub(super) ticket: Index,
    pub(super) mode: Mode,
    pub(super) ttl_ms: u64,
    pub(super) deadline: LogTime,
    pub(super) request: Vec<u8>,
}

impl Place {
    /// The strongest requested mode.
    pub(super) fn mode(&self) -> Mode {
        if self.waits.iter().any(|wait| wait.mode == Mode::Exclusive) {
            Mode::Exclusive
        } else {
            Mode::Shared
        }
    }

    /// Lease requested by the latest request.
    fn ttl_ms(&self) -> u64 {
        self.waits.last().map_or(0, |wait| wait.ttl_ms)
    }
}

impl Resource {
    pub(super) fn new(name: Name) -> Self {
        Self { name, mode: Mode::Shared, holders: BTreeMap::new(), queue: VecDeque::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty()
    }

    /// Whether the owner already holds this mode or a stronger one.
    pub(super) fn covers(&self, owner: &str, mode: Mode) -> bool {
        self.holders.contains_key(owner) && (self.mode == mode || self.mode == Mode::Exclusive)
    }

    /// Whether the grant conflicts with no other owner's.
    pub(super) fn admits(&self, owner: &str, mode: Mode) -> bool {
        let others = self.holders.len() - usize::from(self.holders.contains_key(owner));
        others == 0 || (mode == Mode::Shared && self.mode == Mode::Shared)
    }

    /// The other owner that waits for an upgrade, if any. There is at most one, at the head.
    pub(super) fn upgrading(&self, asking: &str) -> Option<&Name> {
        let owner = &self.queue.front()?.owner;
        (&**owner != asking && self.holders.contains_key(owner)).then_some(owner)
    }

    pub(super) fn waits(&self) -> usize {
        self.queue.iter().map(|place| place.waits.len()).sum()
    }

    /// Grants the lock under a new token. Replaces the owner's earlier grant.
    pub(super) fn grant(&mut self, owner: &Name, mode: Mode, ttl_ms: u64, ledger: &mut Ledger) -> Granted {
        let token = ledger.next_token();
        let expires = ledger.after(ttl_ms);
        if let Some(before) = self.holders.insert(owner.clone(), Holder { token, expires }) {
            ledger.end_lease(before.token, before.expires);
        }
        self.mode = mode;
        ledger.begin_lease(token, expires, &self.name, owner);
        Granted { mode: mode.into(), token, expires_in_ms: ttl_ms }
    }

    /// None if the owner does not hold the lock, or holds it under another token.
    pub(super) fn renew(
        &mut self,
        owner: &str,
        token: Option<u64>,
        ttl_ms: u64,
        ledger: &mut Ledger,
    ) -> Option<Granted> {
        let holder = self.holders.get_mut(owner)?;
        if token.is_some_and(|token| token != holder.token) {
            return None;
        }
        let expires = ledger.after(ttl_ms);
        ledger.move_lease(holder.token, holder.expires, expires);
        holder.expires = expires;
        Some(Granted { mode: self.mode.into(), token: holder.token, expires_in_ms: ttl_ms })
    }

    /// False if the owner does not hold the lock, or holds it under another token.
    pub(super) fn release(&mut self, owner: &str, token: Option<u64>, ledger: &mut Ledger) -> bool {
        let Some(holder) = self.holders.get(owner).copied() else { return false };
        if token.is_some_and(|token| token != holder.token) {
            return false;
        }
        self.holders.remove(owner);
        ledger.end_lease(holder.token, holder.expires);
        self.unlink_if_gone(owner, ledger);
        true
    }

    /// An upgrade waits at the head, because no other waiter can be served before its shared grant ends.
    pub(super) fn enqueue(&mut self, owner: &Name, wait: Wait, ledger: &mut Ledger) {
        ledger.begin_wait(wait.ticket, wait.deadline, &self.name, owner);
        if let Some(place) = self.queue.iter_mut().find(|place| place.owner == *owner) {
            place.waits.push(wait);
            return;
        }
        let place = Place { owner: owner.clone(), waits: vec![wait] };
        if self.holders.contains_key(owner) {
            self.queue.push_front(place);
        } else {
            self.queue.push_back(place);
        }
    }

    /// Removes the first matching wait.
    pub(super) fn dequeue(&mut self, matches: impl Fn(&Wait) -> bool, ledger: &mut Ledger) -> Option<Wait> {
        let (at, within) = self
            .queue
            .iter()
            .enumerate()
            .find_map(|(at, place)| place.waits.iter().position(&matches).map(|within| (at, within)))?;
        let place = self.queue.get_mut(at)?;
        let wait = place.waits.remove(within);
        ledger.end_wait(wait.ticket, wait.deadline);
        if place.waits.is_empty()
            && let Some(place) = self.queue.remove(at)
        {
            self.unlink_if_gone(&place.owner, ledger);
        }
        Some(wait)
    }

    /// Cancels all waits of an owner. Returns their number.
    pub(super) fn cancel(&mut self, owner: &str, ledger: &mut Ledger, answers: &mut Answers) -> u64 {
        let Some(at) = self.queue.iter().position(|place| &*place.owner == owner) else { return 0 };
        let Some(place) = self.queue.remove(at) else { return 0 };
        let mut cancelled = 0;
        for wait in place.waits {
            ledger.end_wait(wait.ticket, wait.deadline);
            answers.push((wait.ticket, answer::Kind::Cancelled(Cancelled { by_owner: true })));
            cancelled += 1;
        }
        self.unlink_if_gone(owner, ledger);
        cancelled
    }

    /// Grants the lock to the head of the queue as long as that is possible. Nothing overtakes the head.
    pub(super) fn serve(&mut self, ledger: &mut Ledger, answers: &mut Answers) {
        while let Some(place) = self.queue.front() {
            if !self.admits(&place.owner, place.mode()) {
                return;
            }
            let Some(place) = self.queue.pop_front() else { return };
            let granted = self.grant(&place.owner, place.mode(), place.ttl_ms(), ledger);
            for wait in place.waits {
                ledger.end_wait(wait.ticket, wait.deadline);
                answers.push((wait.ticket, answer::Kind::Granted(granted.clone())));
            }
        }
    }

    fn unlink_if_gone(&self, owner: &str, ledger: &mut Ledger) {
        if !self.holders.contains_key(owner) && !self.queue.iter().any(|place| &*place.owner == owner) {
            ledger.unlink(owner, &self.name);
        }
    }

    /// Oldest grant first.
    pub(super) fn claims(&self, now: LogTime) -> Vec<Claim> {
        let mut claims: Vec<_> = self
            .holders
            .iter()
            .map(|(owner, holder)| Claim {
                owner: owner.to_string(),
                mode: self.mode.into(),
                token: holder.token,
                expires_in_ms: holder.expires.0.saturating_sub(now.0),
            })
            .collect();
        claims.sort_by_key(|claim| claim.token);
        claims
    }

    /// The answer to a refused request. Bounded, because it is stored with the idempotency key.
    pub(super) fn held(&self, ledger: &Ledger) -> Held {
        const NAMED_MAX: usize = 8;
        let mut holders = self.claims(ledger.now);
        holders.truncate(NAMED_MAX);
        Held { holders }
    }

    pub(super) fn waiters(&self) -> Vec<Waiter> {
        let waiter = |place: &Place| Waiter { owner: place.owner.to_string(), mode: place.mode().into() };
        self.queue.iter().map(waiter).collect()
    }
}
