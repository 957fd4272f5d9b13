//! Decides which sessions may use the instances, so that no instance gets too many connections. No IO.
//!
//! A slot counts on one shard, or on all. Slots for all shards leave some room on each, which only slots for that shard can
//! use. So transactions that wait for a lock do not keep statements from other shards.
//!
//! A session that waits counts as if it had its slot. Later ones can pass it, but never delay it.

use std::collections::VecDeque;

use tokio::sync::oneshot;

/// The instances to which a slot allows one connection each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Shard(u16),
    /// All, beyond the limits. There is one such slot, with which a user can find out why the pool is full.
    Reserve,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    /// Of slots for all shards.
    pub(super) all: usize,
    /// Of all slots that count on a shard.
    pub(super) per_shard: usize,
}

#[derive(Default)]
pub(super) struct Slots {
    limits: Limits,
    taken: Counts,
    /// In the order of arrival.
    waiting: VecDeque<Waiter>,
}

#[derive(Clone, Default)]
struct Counts {
    all: usize,
    by_shard: Vec<usize>,
    reserve: usize,
}

struct Waiter {
    scope: Scope,
    may_use_reserve: bool,
    granted: oneshot::Sender<Scope>,
}

impl Slots {
    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    /// Slots beyond lower limits stay until they are returned.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
        self.admit();
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// False if the session must [`Self::queue`].
    pub(super) fn try_take(&mut self, scope: Scope) -> bool {
        let is_free = !self.has_waiters() && self.taken.has_room(scope, self.limits);
        *self.taken.of(scope) += usize::from(is_free);
        is_free
    }

    /// The receiver gets the scope of the slot. It must be passed to [`Self::withdraw`] in any case.
    pub(super) fn queue(&mut self, scope: Scope, may_use_reserve: bool) -> oneshot::Receiver<Scope> {
        let (granted, receiver) = oneshot::channel();
        self.waiting.push_back(Waiter { scope, may_use_reserve, granted });
        self.admit();
        receiver
    }

    /// Ends a wait. Takes back a slot that was granted, but not received.
    pub(super) fn withdraw(&mut self, receiver: &mut oneshot::Receiver<Scope>) {
        receiver.close();
        match receiver.try_recv() {
            Ok(scope) => self.give_back(scope),
            Err(_) => self.admit(),
        }
    }

    pub(super) fn give_back(&mut self, scope: Scope) {
        *self.taken.of(scope) -= 1;
        self.admit();
    }

    /// Turns a slot into one for all shards, if there is room or `by_force`. Returns whether it has.
    pub(super) fn widen(&mut self, scope: Scope, by_force: bool) -> bool {
        *self.taken.of(scope) -= 1;
        let widens = by_force || (!self.has_waiters() && self.taken.has_room(Scope::All, self.limits));
        *self.taken.of(if widens { Scope::All } else { scope }) += 1;
        widens
    }

    fn admit(&mut self) {
        if !self.has_waiters() {
            return;
        }

        let mut claimed = self.taken.clone();
        for _ in 0..self.waiting.len() {
            let Some(waiter) = self.waiting.pop_front().filter(|waiter| !waiter.granted.is_closed()) else {
                continue;
            };
            let scope = if claimed.has_room(waiter.scope, self.limits) {
                waiter.scope
            } else if waiter.may_use_reserve && claimed.has_room(Scope::Reserve, self.limits) {
                Scope::Reserve
            } else {
                if waiter.scope != Scope::All || claimed.all < self.limits.all {
                    *claimed.of(waiter.scope) += 1;
                }
                self.waiting.push_back(waiter);
                continue;
            };

            if waiter.granted.send(scope).is_ok() {
                *claimed.of(scope) += 1;
                *self.taken.of(scope) += 1;
            }
        }
    }
}

impl Counts {
    fn of(&mut self, scope: Scope) -> &mut usize {
        match scope {
            Scope::All => &mut self.all,
            Scope::Reserve => &mut self.reserve,
            Scope::Shard(shard) => {
                let at = usize::from(shard);
                self.by_shard.resize(self.by_shard.len().max(at + 1), 0);
                &mut self.by_shard[at]
            }
        }
    }

    fn has_room(&self, scope: Scope, limits: Limits) -> bool {
        let has_room_beside = |own: Option<&usize>| self.all + own.unwrap_or(&0) < limits.per_shard;
        match scope {
            Scope::All => self.all < limits.all && has_room_beside(self.by_shard.iter().max()),
            Scope::Shard(shard) => has_room_beside(self.by_shard.get(usize::from(shard))),
            Scope::Reserve => self.reserve == 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    const SHARDS: u16 = 3;
    const LIMITS: Limits = Limits { all: 4, per_shard: 5 };

    /// A session that has a slot, or waits for one.
    struct Session {
        wanted: Scope,
        receiver: oneshot::Receiver<Scope>,
        granted: Option<Scope>,
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        /// The oracle is one queue for all shards, in which the first `LIMITS.all` sessions have a slot.
        #[test]
        fn no_instance_is_overloaded_and_nobody_waits_longer_than_in_one_queue(
            steps in prop::collection::vec((0..5_u8, 0..=SHARDS, any::<bool>(), any::<prop::sample::Index>()), 0..200),
        ) {
            let mut slots = Slots::default();
            slots.set_limits(LIMITS);
            // In the order of their arrival.
            let mut sessions: Vec<Session> = Vec::new();

            for (action, shard, may_use_reserve, index) in steps {
                if action < 3 {
                    let wanted = if shard == SHARDS { Scope::All } else { Scope::Shard(shard) };
                    sessions.push(Session { wanted, receiver: slots.queue(wanted, may_use_reserve), granted: None });
                } else if !sessions.is_empty() {
                    let mut session = sessions.remove(index.index(sessions.len()));
                    match session.granted {
                        Some(scope) => slots.give_back(scope),
                        None => slots.withdraw(&mut session.receiver),
                    }
                }
                for session in &mut sessions {
                    session.granted = session.granted.or_else(|| session.receiver.try_recv().ok());
                }

                let count = |scope| sessions.iter().filter(|session| session.granted == Some(scope)).count();
                prop_assert!(count(Scope::Reserve) <= 1);
                for shard in (0..SHARDS).map(Scope::Shard) {
                    prop_assert!(count(Scope::All) + count(shard) <= LIMITS.per_shard);
                    let first = sessions.iter().find(|session| session.wanted == shard);
                    prop_assert!(first.is_none_or(|session| session.granted.is_some()));
                }
                prop_assert!(sessions.iter().take(LIMITS.all).all(|session| session.granted.is_some()));
            }
        }
    }
}
