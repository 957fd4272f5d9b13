//! Specs that cannot take effect: they are refused with the field's name, and the last accepted spec stays in effect.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::cluster::ready::pod_is_ready;
use crate::inventory::inventory;
use crate::load::{LockLoad, RETRY_DEADLINE};
use crate::stage::Stage;
use crate::subject::is;
use crate::sync_cluster::Cluster;
use crate::wait::{throughout, until};

const READY: Duration = Duration::from_secs(90);
const SOON: Duration = Duration::from_secs(20);
/// Longer than a rollout of three members.
const OBSERVED: Duration = Duration::from_secs(15);

/// Name of the cluster, part of the spec, expected reason and field.
fn bad() -> [(&'static str, Value, &'static str, &'static str); 8] {
    let amounts =
        |requests: Value, limits: Value| json!({"resources": {"requests": requests, "limits": limits}});
    let label = |key: &str| json!({"podTemplate": {"metadata": {"labels": {key: "mine"}}}});
    [
        (
            "class",
            json!({"storage": {"storageClassName": "nowhere"}}),
            "StorageClassNotFound",
            "spec.storage.storageClassName",
        ),
        (
            "request",
            amounts(json!({"cpu": "2"}), json!({"cpu": "1"})),
            "ResourcesImpossible",
            "spec.resources.requests.cpu",
        ),
        (
            "zero",
            amounts(json!({}), json!({"memory": "0"})),
            "ResourcesImpossible",
            "spec.resources.limits.memory",
        ),
        ("image", json!({"image": "not an image"}), "ImageInvalid", "spec.image"),
        ("reserved", label("app.kubernetes.io/name"), "ReservedKey", "spec.podTemplate.metadata.labels"),
        ("revision", label("controller-revision-hash"), "ReservedKey", "spec.podTemplate.metadata.labels"),
        ("label", label("not a key"), "SpecInvalid", "spec.podTemplate.metadata.labels"),
        (
            "selector",
            json!({"scheduling": {"nodeSelector": {"disk": "not a value"}}}),
            "SpecInvalid",
            "spec.scheduling.nodeSelector",
        ),
    ]
}

pub(super) async fn refused(stage: Stage) -> Result<()> {
    let before = inventory(&stage).await?;
    let made = try_join_all(bad().map(|(name, spec, reason, field)| {
        let stage = &stage;
        async move {
            let mut whole = json!({"replicas": 1});
            if let (Some(whole), Some(fields)) = (whole.as_object_mut(), spec.as_object()) {
                whole.extend(fields.clone());
            }
            let cluster = Cluster::apply(stage, name, whole).await?;
            for kind in ["Accepted", "Ready"] {
                cluster.condition_message(kind, "False", reason, &[field], SOON).await?;
            }
            anyhow::Ok(cluster)
        }
    }))
    .await?;
    let now = inventory(&stage).await?;
    let children: Vec<_> =
        now.difference(&before).filter(|thing| !thing.starts_with("SyncCluster ")).collect();
    ensure!(children.is_empty(), "objects of refused specs were created: {children:?}");
    // With a corrected spec, the clusters are created.
    for (name, correction) in
        [("image", json!({"image": null})), ("class", json!({"storage": {"storageClassName": null}}))]
    {
        let corrected = made.iter().find(|cluster| cluster.name == name).context("no such cluster")?;
        corrected.change(correction).await?;
        corrected.ready(READY).await?;
    }
    Ok(())
}

pub(super) async fn last_accepted(stage: Stage) -> Result<()> {
    let spec = json!({"replicas": 3, "storage": {"size": "64Mi"}});
    let cluster = Cluster::create_within(&stage, "demo", spec, READY).await?;
    let load = LockLoad::start(cluster.application(), &cluster.endpoint().await?, RETRY_DEADLINE)?;
    load.wait_served(SOON).await?;

    // No part of a refused spec takes effect, and lost objects are recreated according to the last accepted one.
    cluster.change(json!({"replicas": 5, "image": "not an image"})).await?;
    cluster.condition("Accepted", "False", "ImageInvalid", SOON).await?;
    let pods = stage.api::<Pod>();
    let lost = pods.get("demo-1").await?;
    pods.delete("demo-1", &DeleteParams::default()).await?;
    stage.api::<Service>().delete("demo-members", &DeleteParams::default()).await?;
    until("lost objects to be recreated", READY, async || {
        let pod = pods.get("demo-1").await?;
        ensure!(pod.uid() != lost.uid() && pod_is_ready(&pod), "demo-1 is not Ready again");
        stage.api::<Service>().get("demo-members").await?;
        Ok(())
    })
    .await?;
    let kept = cluster.wait_status("repaired", SOON, |status| {
        is(status, "Available", "True", "Serving")?;
        is(status, "MembershipStable", "True", "AllMembersVote")?;
        is(status, "Ready", "False", "ImageInvalid")?;
        // The status is updated slightly after the pod is ready.
        ensure!(status.ready_replicas == 3, "{} members are ready", status.ready_replicas);
        Ok(())
    });
    kept.await?;
    ensure!(cluster.pods().await?.len() == 3, "a refused spec added members");
    cluster.change(json!({"replicas": 3, "image": null})).await?;
    cluster.ready(READY).await?;

    // An accepted spec whose rollout cannot succeed affects only one member.
    cluster.change(json!({"image": "quartet-node:there-is-no-such-tag"})).await?;
    until("a pod that cannot start", READY, async || {
        let stuck = cluster.pods().await?.iter().filter(|pod| !pod_is_ready(pod)).count();
        ensure!(stuck > 0, "all pods are ready");
        Ok(())
    })
    .await?;
    throughout("at most one member is unavailable", OBSERVED, async || {
        let ready = cluster.pods().await?.iter().filter(|pod| pod_is_ready(pod)).count();
        ensure!(ready >= 2, "{ready} members are Ready");
        Ok(())
    })
    .await?;
    load.wait_served(SOON).await.context("during the stuck rollout")?;
    let waiting = cluster.wait_status("the waiting rollout", SOON, |status| {
        is(status, "Available", "True", "Serving")?;
        is(status, "Ready", "False", "RolloutWaiting").map(drop)
    });
    waiting.await?;
    cluster.change(json!({"image": null})).await?;
    cluster.ready(READY).await.context("after the image was reverted")?;
    let report = load.stop().await?;
    report.refused_only_with(&["503", "unreachable", "no response"])?;
    report.check()
}
