//! The start of several scenarios: a SyncCluster under load, and locks with long TTLs that are never renewed.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::held_locks::HeldLocks;
use crate::load::LockLoad;
use crate::stage::Stage;
use crate::sync_cluster::Cluster;

const SOON: Duration = Duration::from_mins(1);

pub(super) struct Loaded {
    pub(super) cluster: Cluster,
    pub(super) load: LockLoad,
    pub(super) held_locks: HeldLocks,
}

impl Loaded {
    /// `retry_deadline` is that of the load's clients.
    pub(super) async fn create(stage: &Stage, retry_deadline: Duration) -> Result<Self> {
        let cluster = Cluster::create(stage, "locks", json!({"replicas": 3})).await?;
        let held_locks = HeldLocks::acquire(&cluster, Duration::from_mins(15)).await?;
        let load = LockLoad::start(&cluster.url().await?, retry_deadline)?;
        load.wait_served(SOON).await?;
        Ok(Self { cluster, load, held_locks })
    }

    /// Waits until all members are Ready and every client is served. Checks that no lock was lost.
    pub(super) async fn wait_recovered(&self, deadline: Duration) -> Result<()> {
        self.cluster.ready(deadline).await?;
        self.load.wait_served(SOON).await?;
        self.held_locks.check(&self.cluster).await
    }
}
