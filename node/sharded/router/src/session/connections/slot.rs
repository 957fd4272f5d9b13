//! Gets the session a slot of the pool for the shards that it needs.
//!
//! A transaction needs all shards, because it may go on to any, and must not wait for the pool then. So does a statement
//! whose code may leave state behind. Other statements need only their own shard.
//!
//! A session never waits for the pool while it has a slot. If its slot is for another shard, it widens it, or returns it first.

use super::Connections;
use crate::shards::connection::Result;
use crate::shards::pool::Scope;

impl Connections {
    /// Until the session is idle again, it may use the reserve of a full pool.
    pub(crate) fn allow_reserve(&mut self) {
        self.may_use_reserve = true;
    }

    pub(crate) fn has_reserve(&self) -> bool {
        self.slot.as_ref().is_some_and(|slot| slot.scope() == Scope::Reserve)
    }

    /// For what every shard can answer. If possible, one that needs no other slot.
    pub(crate) fn nearest_shard(&self) -> u16 {
        match self.slot.as_ref().map(crate::shards::pool::Slot::scope) {
            Some(Scope::Shard(shard)) if self.context.router.shards.topology.primary(shard).is_some() => {
                shard
            }
            _ => self.context.any_shard(),
        }
    }

    pub(super) async fn take_slot(&mut self, mut scope: Scope) -> Result<()> {
        if self.may_leave_state() || self.context.router.shards.count() == 1 {
            scope = Scope::All;
        }
        if let Some(slot) = &self.slot {
            let is_sufficient = slot.scope() == scope || !matches!(slot.scope(), Scope::Shard(_));
            if is_sufficient || Box::pin(self.widen_or_return_slot(scope)).await {
                return Ok(());
            }
        }

        let router = &self.context.router;
        let interrupts = &self.context.handle.interrupts;
        let may_use_reserve = self.may_use_reserve && !self.must_stay();
        let within = router.shards.topology.primary_timeout;
        self.slot = Some(router.pool.slot(scope, may_use_reserve, within, interrupts).await?);
        Ok(())
    }

    /// Returns whether the session now has a slot for all shards. Otherwise it has none.
    async fn widen_or_return_slot(&mut self, wanted: Scope) -> bool {
        let is_kept = self.leftovers.is_kept;
        if (is_kept || wanted == Scope::All) && self.widen_slot(false) {
            return true;
        }
        // For example, a trigger has run LISTEN. The sessions that it would wait for may be waiting for this one.
        if is_kept && self.has_state_on_shard().await {
            return self.widen_slot(true);
        }

        self.leftovers.is_kept = false;
        self.return_connections(self.leftovers.is_empty());
        false
    }

    fn widen_slot(&mut self, by_force: bool) -> bool {
        self.slot.as_mut().is_some_and(|slot| slot.widen(by_force))
    }
}
