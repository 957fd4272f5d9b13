//! Hibernated and paused clusters.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use kube::api::DeleteParams;
use serde_json::json;

use crate::scenarios::sync_cluster::held_locks::HeldLocks;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, small, volumes};
use crate::wait::{throughout, until};

const READY: Duration = Duration::from_secs(90);
const HIBERNATION_DEADLINE: Duration = Duration::from_secs(90);
const SOON: Duration = Duration::from_secs(20);
const TTL: Duration = Duration::from_mins(15);
/// The maximum time until the operator recreates a deleted object when it is not paused.
const OBSERVED: Duration = Duration::from_secs(10);

pub(super) async fn hibernated(stage: Stage) -> Result<()> {
    let cluster = Cluster::create_within(&stage, "sleeper", small(3), READY).await?;
    let held_locks = HeldLocks::acquire(&cluster, TTL).await?;
    let claims = cluster.claims().await?;
    let awake = cluster.status().await?;

    cluster.change(json!({"hibernated": true})).await?;
    cluster.condition("Ready", "False", "Hibernated", HIBERNATION_DEADLINE).await?;
    ensure!(cluster.pods().await?.is_empty(), "pods are running in hibernation");
    ensure!(cluster.claims().await? == claims, "hibernation changed the volumes");
    // The status must keep the members, so that a changed number of replicas does not lead to a new cluster.
    let asleep = cluster.status().await?;
    ensure!(volumes(&asleep) == volumes(&awake), "{:?}", asleep.members);

    cluster.change(json!({"hibernated": false})).await?;
    let back = cluster.ready(READY).await?;
    ensure!(volumes(&back) == volumes(&awake), "the members were replaced: {:?}", back.members);
    ensure!(back.cluster_id == awake.cluster_id, "the cluster ID has changed");
    held_locks.check_after_downtime(&cluster).await.context("after hibernation")
}

pub(super) async fn paused(stage: Stage) -> Result<()> {
    let spec = json!({"replicas": 1, "storage": {"size": "64Mi"}});
    let cluster = Cluster::create_within(&stage, "paused", spec, READY).await?;
    cluster.change(json!({"paused": true})).await?;
    cluster.condition("Ready", "Unknown", "Paused", SOON).await?;

    let services = stage.api::<Service>();
    services.delete("paused", &DeleteParams::default()).await?;
    cluster.change(json!({"replicas": 3})).await?;
    cluster.condition("Ready", "Unknown", "Paused", SOON).await.context("with the new generation")?;
    throughout("the operator changes nothing", OBSERVED, async || {
        ensure!(services.get_opt("paused").await?.is_none(), "the Service was recreated");
        let set = stage.api::<StatefulSet>().get("paused").await?;
        ensure!(set.spec.and_then(|spec| spec.replicas) == Some(1), "the StatefulSet was scaled");
        Ok(())
    })
    .await?;

    cluster.change(json!({"paused": false})).await?;
    until("the Service to be recreated", SOON, async || {
        services.get("paused").await.map(drop).context("not found")
    })
    .await?;
    let status = cluster.ready(READY).await?;
    ensure!(status.member_summary.as_deref() == Some("3/3"), "{:?}", status.member_summary);
    Ok(())
}
