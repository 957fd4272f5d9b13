//! A user's objects have the names of the operator's objects.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use serde_json::json;

use crate::objects;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, small};
use crate::wait::{throughout, until};

const SOON: Duration = Duration::from_secs(30);
/// The operator is not notified when such an object is deleted. It checks every 30 s.
const READY: Duration = Duration::from_secs(90);
const OBSERVED: Duration = Duration::from_secs(5);
const OPERATOR: &str = "quartet-operator";

/// All children except the headless Service, which the operator must still create.
const THEIRS: &str = r#"
{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "demo-settings"}, "data": {"mine": "yes"}}
---
{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "demo-admin"}, "data": {"token": "bWluZQ=="}}
---
{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "demo"}, "spec": {"ports": [{"port": 80}]}}
---
{"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "demo"},
 "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "mine"}}}}
---
{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "demo"},
 "spec": {"podSelector": {"matchLabels": {"app": "mine"}}}}
---
{"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "demo"}, "spec": {
 "replicas": 0, "serviceName": "demo", "selector": {"matchLabels": {"app": "mine"}},
 "template": {"metadata": {"labels": {"app": "mine"}}, "spec": {"containers": [{"name": "mine", "image": "mine"}]}}}}
"#;

pub(super) async fn left_alone(stage: Stage) -> Result<()> {
    let theirs = stage.apply(THEIRS).await?;
    let cluster = Cluster::apply(&stage, "demo", small(3)).await?;
    cluster
        .condition_message("Degraded", "True", "NameTaken", &["does not belong to this resource"], SOON)
        .await?;
    cluster.condition("Ready", "False", "NameTaken", SOON).await?;
    until("an event for each object", SOON, async || {
        let events = events(&stage).await?;
        for object in &theirs {
            let title = objects::title(object);
            ensure!(events.iter().any(|note| note.contains(&title)), "none for {title}: {events:?}");
        }
        Ok(())
    })
    .await?;
    until("the headless Service", SOON, async || {
        stage.api::<Service>().get("demo-members").await.map(drop).context("other children are not created")
    })
    .await?;
    throughout("the user's objects are unchanged", OBSERVED, async || untouched(&stage, &theirs).await)
        .await?;

    for object in &theirs {
        let api = objects::api_of(&stage.client, object, &stage.namespace).await?;
        api.delete(&object.name_any(), &DeleteParams::default()).await?;
    }
    cluster.ready(READY).await.context("after the user's objects were deleted")?;
    Ok(())
}

const CLAIM: &str = r#"
{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-demo-1"},
 "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}}}
"#;

/// A StatefulSet mounts any claim with the right name, so the operator must not create the pod.
pub(super) async fn claim_left_alone(stage: Stage) -> Result<()> {
    let theirs = stage.apply(CLAIM).await?;
    let cluster = Cluster::apply(&stage, "demo", small(3)).await?;
    cluster
        .condition_message("Degraded", "True", "NameTaken", &["PersistentVolumeClaim data-demo-1"], SOON)
        .await?;
    throughout("the user's claim is not mounted", OBSERVED, async || {
        ensure!(stage.api::<Pod>().get_opt("demo-1").await?.is_none(), "demo-1 mounts it");
        untouched(&stage, &theirs).await
    })
    .await?;

    // The solution that the message describes: label the claim.
    let labels = json!({"app.kubernetes.io/name": "synccluster", "app.kubernetes.io/instance": "demo"});
    let labelled = Patch::Merge(json!({"metadata": {"labels": labels}}));
    stage.api::<PersistentVolumeClaim>().patch("data-demo-1", &PatchParams::default(), &labelled).await?;
    cluster.ready(READY).await.context("after the claim was labelled")?;
    Ok(())
}

async fn events(stage: &Stage) -> Result<Vec<String>> {
    let events = stage.api::<Event>().list(&ListParams::default()).await?.items;
    let taken = events.into_iter().filter(|event| event.reason.as_deref() == Some("NameTaken"));
    Ok(taken.filter_map(|event| event.note).collect())
}

/// Checks that the objects are unchanged and that the operator never wrote any field.
async fn untouched(stage: &Stage, theirs: &[DynamicObject]) -> Result<()> {
    for before in theirs {
        let title = objects::title(before);
        let api = objects::api_of(&stage.client, before, &stage.namespace).await?;
        let live = api.get(&before.name_any()).await?;
        let writers: Vec<_> =
            live.managed_fields().iter().filter_map(|entry| entry.manager.as_deref()).collect();
        ensure!(!writers.contains(&OPERATOR), "{title} was written by {writers:?}");
        let content = |object: &DynamicObject| {
            (
                object.uid(),
                object.labels().clone(),
                object.owner_references().to_vec(),
                object.data["spec"].clone(),
                object.data["data"].clone(),
            )
        };
        ensure!(content(&live) == content(before), "{title} has changed");
    }
    Ok(())
}
