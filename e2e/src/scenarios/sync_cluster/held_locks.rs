//! Locks that are acquired before a fault and checked after it: holders, tokens and remaining times must be unchanged.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_client::SyncClient;
use quartet_client::lock::{Release, Renew};

use crate::sync_cluster::{Cluster, exclusive, name_in};
use crate::wait::until;

const OWNER: &str = "witness";
const DEADLINE: Duration = Duration::from_secs(30);
/// The cluster's time advances in steps, and a change of leader may lose one of them.
const SLACK: Duration = Duration::from_secs(30);

/// One lock in every partition.
pub(crate) struct HeldLocks {
    ttl: Duration,
    acquired: Instant,
    /// Names and tokens.
    locks: BTreeMap<String, u64>,
}

impl HeldLocks {
    pub(crate) async fn acquire(cluster: &Cluster, ttl: Duration) -> Result<Self> {
        let (client, acquired) = (cluster.client().await?, Instant::now());
        let mut locks = BTreeMap::new();
        for partition in 0..cluster.partitions() {
            let name = name_in(partition, cluster.partitions(), "witness");
            let grant = until("a lock to be granted", DEADLINE, async || {
                client.acquire(&exclusive(&name, OWNER, ttl)).await.context("acquire")
            })
            .await?;
            locks.insert(name, grant.fencing_token);
        }
        Ok(Self { ttl, acquired, locks })
    }

    /// Checks that all locks have their token and remaining time, and that no other client can acquire them.
    pub(crate) async fn check(&self, cluster: &Cluster) -> Result<()> {
        let latest = self.ttl.saturating_sub(self.acquired.elapsed()) + SLACK;
        for (name, left) in self.remaining(cluster).await? {
            ensure!(left <= latest, "{name}: {left:?} left, {latest:?} expected at most");
        }
        Ok(())
    }

    /// Like `check`, but the locks may be held longer, because the cluster's time stops while no member runs.
    pub(crate) async fn check_after_downtime(&self, cluster: &Cluster) -> Result<()> {
        self.remaining(cluster).await.map(drop)
    }

    /// Returns the remaining time of each lock, after checking holder and token.
    async fn remaining(&self, cluster: &Cluster) -> Result<BTreeMap<&str, Duration>> {
        let client = cluster.client().await?;
        let mut all = BTreeMap::new();
        for (name, token) in &self.locks {
            let status = until("the lock's holders", DEADLINE, async || {
                client.lock(name).await.context("get its holders")
            });
            let status = status.await?;
            let [holder] = status.holders.as_slice() else {
                anyhow::bail!("{name} must have one holder: {:?}", status.holders)
            };
            ensure!(
                holder.owner == OWNER && holder.fencing_token == *token,
                "{name} was granted with the token {token}: {holder:?}"
            );
            let left = Duration::from_millis(holder.expires_in_ms);
            let expected = self.ttl.saturating_sub(self.acquired.elapsed());
            ensure!(
                left <= self.ttl && left + Duration::from_secs(1) >= expected,
                "{name}: {left:?} left, expected {expected:?}"
            );
            all.insert(name.as_str(), left);
        }
        let name = self.locks.keys().next().context("no witness")?;
        let other = client.acquire(&exclusive(name, "other", self.ttl)).await;
        let code = other.as_ref().err().and_then(|error| error.code());
        ensure!(code == Some("held"), "another client acquires {name}: {other:?}");
        Ok(all)
    }

    /// Renews all locks with their tokens.
    pub(crate) async fn renew(&mut self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client().await?;
        let now = Instant::now();
        for (name, token) in &self.locks {
            let renew = Renew {
                resource: name.clone(),
                owner: OWNER.to_owned(),
                fencing_token: *token,
                ttl_ms: u64::try_from(self.ttl.as_millis()).ok(),
            };
            until("the lock to be renewed", DEADLINE, async || client.renew(&renew).await.context("renew"))
                .await?;
        }
        self.acquired = now;
        Ok(())
    }

    /// Acquires all locks again for their owner, which must return the same tokens.
    pub(crate) async fn acquire_again(&self, client: &SyncClient) -> Result<()> {
        for (name, token) in &self.locks {
            let grant =
                client.acquire(&exclusive(name, OWNER, self.ttl)).await.context("acquire a lock again")?;
            ensure!(grant.fencing_token == *token, "{name} has another token");
        }
        Ok(())
    }

    pub(crate) async fn release(self, client: &SyncClient) -> Result<()> {
        for (resource, token) in self.locks {
            let release = Release { resource, owner: OWNER.to_owned(), fencing_token: Some(token) };
            client.release(&release).await.with_context(|| format!("release {}", release.resource))?;
        }
        Ok(())
    }
}
