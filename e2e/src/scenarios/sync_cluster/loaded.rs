//! The start of several scenarios: a SyncCluster under load, and locks with long TTLs that are never renewed.

use std::time::Duration;

use anyhow::{Result, ensure};
use quartet_client::cache::Put;
use serde_json::{Value, json};

use super::held_locks::HeldLocks;
use crate::load::LockLoad;
use crate::stage::Stage;
use crate::sync_cluster::Cluster;

const SOON: Duration = Duration::from_mins(1);
const CACHED: u32 = 500;

pub(super) struct Loaded {
    pub(super) cluster: Cluster,
    pub(super) load: LockLoad,
    pub(super) held_locks: HeldLocks,
}

impl Loaded {
    /// `retry_deadline` is that of the load's clients.
    pub(super) async fn create(stage: &Stage, retry_deadline: Duration) -> Result<Self> {
        Self::with(stage, json!({"replicas": 3}), retry_deadline).await
    }

    pub(super) async fn with(stage: &Stage, spec: Value, retry_deadline: Duration) -> Result<Self> {
        let cluster = Cluster::create(stage, "locks", spec).await?;
        let held_locks = HeldLocks::acquire(&cluster, Duration::from_mins(15)).await?;
        let load = LockLoad::start(cluster.application(), &cluster.endpoint().await?, retry_deadline)?;
        load.wait_served(SOON).await?;
        Ok(Self { cluster, load, held_locks })
    }

    pub(super) async fn fill_cache(&self) -> Result<()> {
        let client = self.cluster.member(0).await?;
        for key in (0..CACHED).map(|key| key.to_string()) {
            client.cache_put(&Put::text(&key, &key)).await?;
        }
        Ok(())
    }

    /// Planned changes keep all values.
    pub(super) async fn check_cache(&self) -> Result<()> {
        let (client, mut kept) = (self.cluster.member(0).await?, 0);
        for key in (0..CACHED).map(|key| key.to_string()) {
            kept += u32::from(client.cache_get(&key).await?.and_then(|it| it.value) == Some(key));
        }
        ensure!(kept == CACHED, "the cache has kept {kept} of {CACHED} values");
        Ok(())
    }

    /// Waits until all members are Ready and every client is served. Checks that no lock was lost.
    pub(super) async fn wait_recovered(&self, deadline: Duration) -> Result<()> {
        self.cluster.ready(deadline).await?;
        self.load.wait_served(SOON).await?;
        self.held_locks.check(&self.cluster).await
    }
}
