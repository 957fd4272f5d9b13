//! Locks several keys at their homes, so that no other client sees or changes them between the steps of a command.

use std::collections::BTreeSet;

use bytes::Bytes;
use quartet_cache::{LOCK_TIMEOUT, Outcome};
use tokio::task::JoinHandle;

use super::{Access, Runtime};

/// Unlocks the keys when it is dropped.
pub(in crate::service) struct LockedKeys {
    runtime: Runtime,
    transaction: String,
    partitions: BTreeSet<u32>,
    renewals: JoinHandle<()>,
    /// False during an upgrade, if a home has no locks yet.
    pub(in crate::service) is_enforced: bool,
}

impl Runtime {
    /// None if a key was not locked in time.
    pub(in crate::service) async fn lock(&self, names: BTreeSet<&str>) -> Option<LockedKeys> {
        let partitions = names.iter().map(|name| self.partition(name)).collect::<Option<BTreeSet<_>>>()?;
        let transaction = uuid::Uuid::new_v4().simple().to_string();
        let renewals = tokio::spawn(self.clone().renew_locks(transaction.clone(), partitions.clone()));
        let mut locked =
            LockedKeys { runtime: self.clone(), transaction, partitions, renewals, is_enforced: true };
        for name in names {
            let (partition, lock) = (self.partition(name)?, Access::Lock(locked.transaction.clone()));
            self.supports_updates(partition).await.then_some(())?;
            let Outcome::Updated(answer) = self.request(partition, name, lock).await else { return None };
            locked.is_enforced &= !answer.is_empty();
        }
        Some(locked)
    }

    async fn renew_locks(self, transaction: String, partitions: BTreeSet<u32>) {
        loop {
            tokio::time::sleep(LOCK_TIMEOUT / 8).await;
            self.step(|cache, now| {
                for partition in &partitions {
                    cache.renew_locks(now, *partition, &transaction);
                }
            });
        }
    }
}

impl LockedKeys {
    pub(in crate::service) fn update(&self, program: Bytes) -> Access {
        Access::UpdateLocked(self.transaction.clone(), program)
    }
}

impl Drop for LockedKeys {
    fn drop(&mut self) {
        self.renewals.abort();
        self.runtime.step(|cache, now| {
            for partition in &self.partitions {
                cache.unlock(now, *partition, &self.transaction);
            }
        });
    }
}
