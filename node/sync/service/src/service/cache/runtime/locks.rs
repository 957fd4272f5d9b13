//! Locks several keys at their homes, so that no other client sees or changes them between the steps of a command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quartet_cache::Outcome;
use quartet_cache::message::{BurstStep, Transaction};
use tokio::task::JoinHandle;

use super::{Access, Request, Runtime, clock};
use crate::partition::RELEASED_LEVEL;

const RENEW_AFTER: Duration = Duration::from_millis(500);
/// Readers wait for the locks that a burst already has, so it does not wait long for the others.
const BURST_LOCK_TIME: Duration = Duration::from_millis(100);

/// Unlocks the keys when it is dropped.
pub(in crate::service) struct LockedKeys {
    runtime: Runtime,
    transaction: String,
    partitions: BTreeSet<u32>,
    renewals: JoinHandle<()>,
    /// They belong to a burst that has not got all its locks, and so has sent no writes.
    is_incomplete_burst: bool,
}

impl Runtime {
    /// Runs an update of several keys at their home. Without `locked`, they are locked only for that.
    pub(in crate::service) async fn update_together(
        &self,
        partition: u32,
        keys: Vec<String>,
        update: Bytes,
        locked: Option<&LockedKeys>,
    ) -> Outcome {
        let id = locked.map_or_else(new_transaction_id, |locked| locked.transaction.clone());
        let transaction =
            Transaction { keys, update: Some(update), is_locked: locked.is_some(), ..Transaction::default() };
        self.request(partition, "", Access::Transact(id, transaction)).await
    }

    /// Locks the keys of the transaction only for its update.
    pub(in crate::service) async fn update_once(&self, partition: u32, transaction: Transaction) -> Outcome {
        self.request(partition, "", Access::Transact(new_transaction_id(), transaction)).await
    }

    /// Locks the keys of each partition together. None if some were not locked in time.
    pub(in crate::service) async fn lock_together(
        &self,
        names: BTreeMap<u32, Vec<String>>,
    ) -> Option<LockedKeys> {
        let locked = self.begin_transaction(names.keys().copied().collect());
        for (partition, keys) in names {
            let lock =
                Access::Transact(locked.transaction.clone(), Transaction { keys, ..Transaction::default() });
            let Outcome::Updated(_) = self.request(partition, "", lock).await else { return None };
        }
        Some(locked)
    }

    /// Locks the keys of all partitions at once. None if a home refuses or is slow.
    ///
    /// The caller must write all keys, because the homes drop their values otherwise.
    pub(in crate::service) async fn lock_burst(
        &self,
        names: BTreeMap<u32, Vec<String>>,
    ) -> Option<LockedKeys> {
        if !names.keys().all(|partition| self.0.log.has_level(*partition, RELEASED_LEVEL)) {
            return None;
        }
        let deadline = clock::now() + BURST_LOCK_TIME;
        let mut locked = self.begin_transaction(names.keys().copied().collect());
        locked.is_incomplete_burst = true;

        let request = |(partition, keys)| {
            let burst = Transaction { keys, burst: BurstStep::Lock.into(), ..Transaction::default() };
            Request {
                partition,
                key: "",
                access: Access::LockBurst(locked.transaction.clone(), burst, BURST_LOCK_TIME),
            }
        };
        let outcomes = self.request_all(names.into_iter().map(request).collect()).await;

        let is_granted =
            |outcome: &Outcome| matches!(outcome, Outcome::Updated(answer) if !answer.is_empty());
        if !outcomes.iter().all(is_granted) || clock::now() > deadline {
            tracing::debug!("a burst did not get its locks, so its writes go one after the other");
            return None;
        }
        locked.is_incomplete_burst = false;
        Some(locked)
    }

    /// True while a transaction of this member has locks, and for a moment after that.
    pub(super) fn has_locked_recently(&self) -> bool {
        self.0.state().locked_at.is_some_and(|at| clock::now() < at + 2 * RENEW_AFTER)
    }

    fn begin_transaction(&self, partitions: BTreeSet<u32>) -> LockedKeys {
        self.0.state().locked_at = Some(clock::now());
        let transaction = new_transaction_id();
        let renewals = tokio::spawn(self.clone().renew_locks(transaction.clone(), partitions.clone()));
        LockedKeys { runtime: self.clone(), transaction, partitions, renewals, is_incomplete_burst: false }
    }

    async fn renew_locks(self, transaction: String, partitions: BTreeSet<u32>) {
        loop {
            tokio::time::sleep(RENEW_AFTER).await;
            self.0.state().locked_at = Some(clock::now());
            self.step(|cache, now| {
                for partition in &partitions {
                    cache.renew_locks(now, *partition, &transaction);
                }
            });
        }
    }
}

fn new_transaction_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

impl Drop for LockedKeys {
    fn drop(&mut self) {
        self.renewals.abort();
        self.runtime.step(|cache, now| {
            for partition in &self.partitions {
                if self.is_incomplete_burst {
                    cache.cancel_burst(now, *partition, &self.transaction);
                } else {
                    cache.unlock(now, *partition, &self.transaction);
                }
            }
        });
    }
}
