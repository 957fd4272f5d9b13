//! Gives the participants of a transaction snapshots that belong together.
//!
//! They take them while the [`Gate`] is closed, so none sees half of a commit over several shards.

use super::Transaction;
use super::participants::{Isolation, Needs};
use crate::commit::gate::Gate;
use crate::session::connections::RunOn;
use crate::shards::connection::{Result, lock_on_each, on_each};

impl Transaction {
    /// Gives all requests of a transaction with one query the same snapshot, which [`Self::enter`] then takes.
    ///
    /// As in PostgreSQL, the locks come first: an earlier snapshot would find a table empty that was rewritten meanwhile.
    pub(crate) async fn lock_for_snapshot(
        &mut self,
        shards: &[u16],
        run_on: RunOn,
        tables: &str,
    ) -> Result<()> {
        let connections = self.enter(shards, run_on, Needs::NOTHING).await?;

        let mut level = "";
        if let Some(transaction) =
            self.open.as_mut().filter(|open| open.isolation == Isolation::ReadCommitted)
        {
            transaction.isolation = Isolation::RepeatableRead;
            level = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; ";
        }

        // The estimates for fetched rows are too rough to decide on compiling.
        let first = format!("{level}SET LOCAL jit = off");
        let lock = format!("LOCK {tables} IN ACCESS SHARE MODE");
        lock_on_each(&mut self.connections.several(&connections), &first, &lock).await
    }

    /// For REPEATABLE READ and SERIALIZABLE: takes the snapshot on all shards at once, because any may be used later.
    pub(super) async fn take_snapshot(&mut self) -> Result<()> {
        let router = self.context.router.clone();
        let shards = router.shards.count();
        let is_due = self
            .open
            .as_ref()
            .is_some_and(|open| !open.has_snapshot && open.isolation != Isolation::ReadCommitted);
        if !is_due || self.context.direct.is_some() || shards == 1 {
            return Ok(());
        }

        let may_spread = self.open.as_ref().is_some_and(|open| !open.is_single_statement());
        let is_included = |shard: &u16| {
            self.participant(*shard).is_some()
                || (may_spread && router.shards.topology.primary(*shard).is_some())
        };
        let included: Vec<u16> = (0..shards).filter(is_included).collect();
        let connections = self.join(&included, RunOn::Primary).await?;

        let mut instances = self.connections.several(&connections);
        let targets: Vec<_> = instances.iter().map(|instance| instance.target.clone()).collect();
        let gate =
            Gate::close(&router.shards, &self.context.database, &targets, &self.context.handle.interrupts)
                .await?;
        let taken = on_each(&mut instances, "SELECT").await.and(gate.open().await);

        if let Some(transaction) = &mut self.open {
            transaction.has_snapshot = true;
            if taken.is_err() {
                // A savepoint must not bring back snapshots that may not belong together.
                transaction.steps.clear();
            }
        }
        taken
    }
}
