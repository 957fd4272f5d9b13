//! Deletion with both deletion policies, and recreation with the same name.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::OPERATOR_NAMESPACE;
use crate::inventory::{Inventory, inventory};
use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::scenarios::sync_cluster::held_locks::HeldLocks;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, small};
use crate::wait::until;

const READY: Duration = Duration::from_secs(90);
/// Members stop gracefully, and volumes are deleted later.
const DELETION_DEADLINE: Duration = Duration::from_secs(90);
const SOON: Duration = Duration::from_secs(20);
/// Several times, because different old objects may still exist when the new resource is created.
const RECREATIONS: u32 = 3;
const TTL: Duration = Duration::from_mins(15);

pub(super) async fn retained_and_deleted(stage: Stage) -> Result<()> {
    let before = inventory(&stage).await?;
    let cluster = Cluster::create_within(&stage, "kept", small(3), READY).await?;
    columns(&stage).await?;
    let held_locks = HeldLocks::acquire(&cluster, TTL).await?;
    let id = cluster.status().await?.cluster_id;
    let claims = cluster.claims().await?;
    ensure!(claims.len() == 3, "unexpected claims: {claims:?}");

    cluster.delete(DELETION_DEADLINE).await?;
    let kept: BTreeSet<_> = claims.keys().map(|name| format!("PersistentVolumeClaim {name}")).collect();
    only(&stage, &before, &kept).await.context("Retain")?;
    ensure!(cluster.claims().await? == claims, "the claims were replaced");

    // A new resource with the same name is the same cluster with the same locks.
    let again = Cluster::create_within(&stage, "kept", small(3), READY).await;
    let cluster = again.context("recreated on its volumes")?;
    ensure!(cluster.claims().await? == claims, "the claims were replaced");
    let again = cluster.status().await?.cluster_id;
    ensure!(again == id, "cluster {id:?} was recreated as {again:?}");
    held_locks.check_after_downtime(&cluster).await?;

    let volumes = volumes_of(&stage).await?;
    ensure!(volumes.len() == 3, "unexpected volumes: {volumes:?}");
    cluster.change(json!({"deletionPolicy": "Delete"})).await?;
    owned(&stage, true).await?;
    let (cluster, volumes) = recreated(&stage, cluster, volumes).await?;
    let cluster = policy_reverted(&stage, cluster, &before, &kept).await?;
    cluster.delete(DELETION_DEADLINE).await?;
    only(&stage, &before, &BTreeSet::new()).await.context("Delete")?;
    until("the volumes to be deleted", DELETION_DEADLINE, async || {
        let api = Api::<PersistentVolume>::all(stage.client.clone());
        for name in &volumes {
            ensure!(api.get_opt(name).await?.is_none(), "{name} still exists");
        }
        Ok(())
    })
    .await
}

/// A spec whose volumes are deleted with the resource.
fn with_volumes() -> Value {
    let mut spec = small(3);
    spec["deletionPolicy"] = json!("Delete");
    spec
}

/// Deletes the resource with its volumes and recreates it immediately, while old members and volumes are still being
/// deleted. The new cluster must be empty. Returns it and the names of all volumes so far.
async fn recreated(
    stage: &Stage,
    mut cluster: Cluster,
    mut volumes: Vec<String>,
) -> Result<(Cluster, Vec<String>)> {
    for _ in 0..RECREATIONS {
        let before = cluster.status().await?.cluster_id;
        cluster.delete(DELETION_DEADLINE).await?;
        let made = Cluster::create_within(stage, "kept", with_volumes(), READY + DELETION_DEADLINE).await;
        cluster = made.context("recreated during the deletion")?;
        let id = cluster.status().await?.cluster_id;
        ensure!(id.is_some() && id != before, "cluster {before:?} was recreated as {id:?}");
        volumes.extend(volumes_of(stage).await?);
    }
    Ok((cluster, volumes))
}

/// Changes the policy back to Retain: the volumes survive the deletion, and the next resource uses them.
async fn policy_reverted(
    stage: &Stage,
    cluster: Cluster,
    before: &Inventory,
    kept: &Inventory,
) -> Result<Cluster> {
    cluster.change(json!({"deletionPolicy": "Retain"})).await?;
    owned(stage, false).await?;
    let id = cluster.status().await?.cluster_id;
    cluster.delete(DELETION_DEADLINE).await?;
    only(stage, before, kept).await.context("Retain after Delete")?;
    let made = Cluster::create_within(stage, "kept", with_volumes(), READY).await;
    let cluster = made.context("recreated with Delete")?;
    ensure!(cluster.status().await?.cluster_id == id, "the cluster ID {id:?} has changed");
    owned(stage, true).await?;
    Ok(cluster)
}

/// Waits until all claims have owners, so that they are deleted with them, or until none has.
async fn owned(stage: &Stage, wanted: bool) -> Result<()> {
    until("owners of claims", SOON, async || {
        for claim in stage.api::<PersistentVolumeClaim>().list(&kube::api::ListParams::default()).await? {
            let owners = claim.owner_references();
            ensure!(owners.is_empty() != wanted, "{} has the owners {owners:?}", claim.name_any());
        }
        Ok(())
    })
    .await
}

/// Waits until the namespace contains exactly these objects.
async fn only(stage: &Stage, before: &Inventory, kept: &Inventory) -> Result<()> {
    let wanted: BTreeSet<_> = before.union(kept).cloned().collect();
    until("only the expected objects", DELETION_DEADLINE, async || {
        let now = inventory(stage).await?;
        let (missing, unexpected) = (&wanted - &now, &now - &wanted);
        ensure!(
            missing.is_empty() && unexpected.is_empty(),
            "missing: {missing:?}, unexpected: {unexpected:?}"
        );
        Ok(())
    })
    .await
}

async fn volumes_of(stage: &Stage) -> Result<Vec<String>> {
    let claims = stage.api::<PersistentVolumeClaim>().list(&kube::api::ListParams::default()).await?;
    Ok(claims.items.into_iter().filter_map(|claim| claim.spec?.volume_name).collect())
}

/// Checks the columns of `kubectl get`.
async fn columns(stage: &Stage) -> Result<()> {
    let kubectl = Kubectl::for_stage(&Paths::find()?, stage).await?;
    let output = kubectl.run().args(["get", "synccluster"]).text().await?;
    let mut lines = output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let (titles, row) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    ensure!(
        titles == ["NAME", "READY", "REASON", "MEMBERS", "LEADER", "VERSION", "AGE", "PROBLEM"],
        "columns:\n{output}"
    );
    // LEADER contains a space: `kept-1 (1/1)`. PROBLEM is empty.
    let [name, ready, reason, members, leader, led, version, age] = row.as_slice() else {
        anyhow::bail!("the number of values differs from that of columns:\n{output}");
    };
    let all = (*name, *ready, *reason, *members) == ("kept", "True", "AllMembersReady", "3/3");
    ensure!(all && leader.starts_with("kept-"), "values:\n{output}");
    ensure!(*led == "(1/1)" && version.contains('.') && !age.is_empty(), "values:\n{output}");
    let wide = kubectl.run().args(["get", "sync", "-o", "wide"]).text().await?;
    ensure!(wide.contains("MESSAGE"), "no MESSAGE with the short name and `-o wide`:\n{wide}");
    plan_is_settled(stage, &kubectl).await
}

/// Runs `quartet-operator plan` in the operator's pod.
async fn plan_is_settled(stage: &Stage, kubectl: &Kubectl) -> Result<()> {
    let operator = ["exec", "--namespace", OPERATOR_NAMESPACE, "deployment/quartet-operator", "--"];
    let plan = ["/quartet-operator", "plan", "synccluster/kept", "--namespace", &stage.namespace];
    until("a plan with nothing left to do", SOON, async || {
        let output = kubectl.run().args(operator).args(plan).text().await?;
        ensure!(output.starts_with("Settled: ") && !output.contains("\napply "), "{output}");
        Ok(())
    })
    .await
}
