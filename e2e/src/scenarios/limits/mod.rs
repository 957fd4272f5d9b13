//! Defaults at their limits: the smallest manifest of a kind, on volumes that really have the default size, is filled
//! until it refuses. Then all members are killed, and the data is read, deleted and written again.
//!
//! A kind implements [`Filled`] in its own file and has an entry in [`SCENARIOS`].

pub(super) mod galera_cluster;
mod sharded_database;
mod storage_cluster;
pub(crate) mod sync_cluster;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::Scenario;
use crate::faults::process;
use crate::faults::target::Target;
use crate::faults::volume::SmallVolumes;
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::wait::until;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "limits-sharded" = run::<sharded_database::Rows>, on_kind, exclusive, within_mins(30), never_in_turn:
        "a default ShardedDatabase filled until it refuses, then killed: all rows are read, deleting makes room";
    "limits-sync" = run::<sync_cluster::Backlog>, on_kind, exclusive, within_mins(30), never_in_turn:
        "a default SyncCluster filled until it refuses, then killed: locks work, every message is delivered";
    "limits-galera" = run::<galera_cluster::Rows>, on_kind, exclusive, within_mins(30), never_in_turn:
        "a default GaleraCluster filled until it is read-only, then killed: all rows are there, a drop frees space";
    "limits-storage" = run::<storage_cluster::Files>, on_kind, exclusive, within_mins(30), never_in_turn:
        "a default StorageCluster filled until memory and volumes refuse, then killed; needs 15 GiB of disk";
};

/// Includes the kubelet's delay, and reading a full volume.
const RESTART_DEADLINE: Duration = Duration::from_mins(5);

/// The acknowledged data of a cluster that refuses more.
trait Filled: Sized {
    type Kind: Kind;
    /// The default of `storage.size`.
    const MEBIBYTES: u32 = 1024;
    /// The number of claims of the smallest manifest, divided by the three workers and rounded up.
    const VOLUMES_PER_HOST: u32 = 1;

    /// The smallest spec that uses this StorageClass.
    fn spec(class: &str) -> Value {
        json!({"storage": {"storageClassName": class}})
    }

    /// Writes until the cluster refuses. Checks the refusal, and everything that must still work.
    async fn fill(cluster: &Subject<Self::Kind>) -> Result<Self>;

    /// Checks that all acknowledged data is there.
    async fn read(&mut self, cluster: &Subject<Self::Kind>) -> Result<()>;

    /// Deletes data, as a user would to get space back.
    async fn delete(&mut self, cluster: &Subject<Self::Kind>) -> Result<()>;

    /// Waits until writes are accepted again, and reads them back.
    async fn write_again(&mut self, cluster: &Subject<Self::Kind>) -> Result<()>;
}

async fn run<F: Filled>(stage: Stage) -> Result<()> {
    let class = format!("quartet-{}", stage.namespace);
    let volumes = SmallVolumes::create_many(&stage.client, &class, F::MEBIBYTES, F::VOLUMES_PER_HOST).await?;
    let cluster = Subject::<F::Kind>::create(&stage, "full", F::spec(&class)).await?;

    let before = containers(&cluster).await?;
    let mut filled = step("filled", F::fill(&cluster)).await?;
    ensure!(containers(&cluster).await? == before, "a container restarted while the cluster was filled");

    step("restarted", restart(&cluster)).await?;
    let before = containers(&cluster).await?;
    step("read", filled.read(&cluster)).await?;
    step("deleted", filled.delete(&cluster)).await?;
    step("written again", filled.write_again(&cluster)).await?;
    cluster.ready(RESTART_DEADLINE).await?;
    ensure!(containers(&cluster).await? == before, "a container restarted while the cluster was full");

    stage.clear().await?;
    volumes.delete(&stage.client).await
}

async fn step<T>(name: &'static str, work: impl Future<Output = Result<T>>) -> Result<T> {
    let started = Instant::now();
    let result = work.await.with_context(|| format!("step \"{name}\""))?;
    println!("    {name} after {:.1?}", started.elapsed());
    Ok(result)
}

/// Kills all pods that have a volume at once, and waits until the cluster serves again. It may report that it is full.
async fn restart<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    let has_claim = |pod: &&Pod| {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.any(|volume| volume.persistent_volume_claim.is_some())
    };
    let members: Vec<_> =
        cluster.pods().await?.iter().filter(has_claim).map(Target::of).collect::<Result<_>>()?;
    ensure!(!members.is_empty(), "no pod has a volume");
    try_join_all(members.iter().map(process::kill)).await?;
    let stage = &cluster.stage;
    try_join_all(members.iter().map(|old| stage.wait_pod(&old.pod, Some(old), RESTART_DEADLINE))).await?;
    try_join_all(members.iter().map(|old| cluster.tells_of_kill(&old.pod))).await?;
    Ok(())
}

/// The ID of each pod's container.
async fn containers<K: Kind>(cluster: &Subject<K>) -> Result<BTreeMap<String, String>> {
    until("all containers to run", Duration::from_secs(30), async || {
        let container = |pod: &Pod| Ok((pod.name_any(), Target::of(pod)?.container_id));
        cluster.pods().await?.iter().map(container).collect()
    })
    .await
}
