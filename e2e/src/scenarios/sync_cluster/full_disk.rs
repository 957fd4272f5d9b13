//! Full volumes: new locks are refused with the reason. Releases and renewals work, and locks expire.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use quartet_client::{ClientError, SyncClient};
use serde_json::json;

use super::held_locks::HeldLocks;
use super::partitioned;
use crate::faults::volume::SmallVolumes;
use crate::faults::{Fault, process};
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, exclusive, name_in};
use crate::told::Told;
use crate::wait::until;

const MEMBERS: u16 = 3;
const MEBIBYTES: u32 = 64;
const TTL: Duration = Duration::from_mins(5);
const SOON: Duration = Duration::from_secs(30);
/// The kubelet may delay the restart of containers.
const RESTART_DEADLINE: Duration = Duration::from_mins(1);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let volumes = SmallVolumes::create(&stage.client, "quartet-e2e-full", MEBIBYTES).await?;
    let mut spec = partitioned(MEMBERS);
    spec["storage"] = json!({"size": format!("{MEBIBYTES}Mi"), "storageClassName": volumes.class});
    let cluster = Cluster::create(&stage, "locks", spec).await?;
    let client = cluster.client().await?;
    let mut held = HeldLocks::acquire(&cluster, TTL).await?;

    one_full(&cluster, &client, &mut held).await?;
    cluster.ready(SOON).await?;
    all_full(&cluster, &client, held).await?;
    cluster.ready(SOON).await?;

    stage.clear().await?;
    volumes.delete(&stage.client).await
}

/// Only partitions that the full member leads refuse new locks.
async fn one_full(cluster: &Cluster, client: &SyncClient, held: &mut HeldLocks) -> Result<()> {
    let (victim, _) = cluster.leader().await?;
    let full = fill(cluster, victim).await?;
    for (partition, leader) in cluster.leaders().await? {
        if leader == victim {
            refused(cluster, client, partition).await?;
        } else {
            granted(client, &new_name(cluster, partition)).await?;
        }
    }
    held.renew(cluster).await?;
    full.heal().await?;
    for partition in 0..cluster.partitions() {
        granted(client, &new_name(cluster, partition)).await?;
    }
    Ok(())
}

async fn all_full(cluster: &Cluster, client: &SyncClient, mut held: HeldLocks) -> Result<()> {
    let full = try_join_all((0..MEMBERS).map(|ordinal| fill(cluster, ordinal))).await?;
    for partition in 0..cluster.partitions() {
        refused(cluster, client, partition).await?;
    }
    held.renew(cluster).await?;
    // Members must be able to restart with full volumes.
    let before = cluster.targets(MEMBERS).await?;
    try_join_all(before.iter().map(process::kill)).await?;
    // Until they are ready, the Service has no endpoints.
    try_join_all(
        before.iter().map(|target| cluster.stage.wait_pod(&target.pod, Some(target), RESTART_DEADLINE)),
    )
    .await?;
    until("all locks to be acquired again by their owner", RESTART_DEADLINE, async || {
        held.acquire_again(client).await
    })
    .await?;
    cluster
        .tells(Told::Degraded, &["locks-0, locks-1 and locks-2 are nearly full", "spec.storage.size"])
        .await?;
    held.release(client).await?;
    client.release_owner("newcomer").await.context("release all locks of an owner")?;
    for fault in full {
        fault.heal().await?;
    }
    // Members must notice the free space even though they write nothing while no lock is held.
    for partition in 0..cluster.partitions() {
        granted(client, &new_name(cluster, partition)).await?;
    }
    Ok(())
}

async fn fill(cluster: &Cluster, ordinal: u16) -> Result<Fault> {
    cluster.volume(ordinal).await?.fill().await
}

fn new_name(cluster: &Cluster, partition: u16) -> String {
    name_in(partition, cluster.partitions(), "new")
}

/// Waits until new locks are refused. A member notices a full disk within 2 s, because it writes the time while any
/// lock is held. Each attempt uses another resource, because acquiring a granted lock again is allowed.
async fn refused(cluster: &Cluster, client: &SyncClient, partition: u16) -> Result<()> {
    let mut tries = 0..;
    until(&format!("new locks of partition {partition} to be refused"), SOON, async || {
        let prefix = format!("try-{}", tries.next().unwrap_or(0));
        let name = name_in(partition, cluster.partitions(), &prefix);
        let answer = client.acquire(&exclusive(&name, "newcomer", TTL)).await;
        let Err(ClientError::Refused { status: 429, body }) = &answer else {
            anyhow::bail!("the answer is {answer:?}")
        };
        let error = &body.error;
        let is_expected = error.code == "no_space" && error.retryable && error.message.contains("disk");
        ensure!(is_expected, "{error:?}");
        Ok(())
    })
    .await
}

async fn granted(client: &SyncClient, name: &str) -> Result<()> {
    until(&format!("{name} to be granted"), SOON, async || {
        client.acquire(&exclusive(name, "newcomer", TTL)).await.map(drop).context("acquire")
    })
    .await
}
