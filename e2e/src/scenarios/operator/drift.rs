//! Other programs or users edit and delete the operator's objects.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, ResourceExt};
use quartet_client::admin::AdminError;
use serde_json::{Value, json};

use crate::scenarios::sync_cluster::held_locks::HeldLocks;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, small, volumes};
use crate::wait::until;

const READY: Duration = Duration::from_secs(90);
/// The documented maximum.
const RESTORE_MAX: Duration = Duration::from_secs(10);
const TTL: Duration = Duration::from_mins(30);
/// Time until the kubelet has updated the Secret in running pods.
const TOKEN_DEADLINE: Duration = Duration::from_secs(150);

struct Child {
    kind: String,
    api: Api<DynamicObject>,
    name: String,
    /// Merge patches that damage the object in different ways.
    edits: Vec<Value>,
}

fn children(stage: &Stage, cluster: &str) -> Result<Vec<Child>> {
    let (members, settings) = (format!("{cluster}-members"), format!("{cluster}-settings"));
    let all = json!([
        ["", "Service", cluster, [
            {"spec": {"selector": {"app.kubernetes.io/instance": "another"}}},
            {"spec": {"ports": [{"name": "http", "port": 9999, "targetPort": 9999}]}},
            {"spec": {"ports": [{"name": "http", "port": 8100, "targetPort": 8199}]}},
        ]],
        ["", "Service", members, [{"spec": {"publishNotReadyAddresses": false}}]],
        ["", "ConfigMap", settings, [{"data": {"QUARTET_LOCK_DEFAULT_TTL": "1s"}}, {"data": null}]],
        ["policy", "PodDisruptionBudget", cluster, [{"spec": {"minAvailable": 0}}]],
        ["networking.k8s.io", "NetworkPolicy", cluster, [
            {"spec": {"ingress": [{}]}},
            {"spec": {"podSelector": {"matchLabels": null}}},
        ]],
        ["apps", "StatefulSet", cluster, [
            {"spec": {"replicas": 5}},
            {"spec": {"updateStrategy": {"type": "RollingUpdate"}}},
            {"spec": {"template": {"spec": {"containers": [{"name": "sync", "image": "theirs", "args": ["sleep"]}]}}}},
        ]],
    ]);
    let all: Vec<(String, String, String, Vec<Value>)> = serde_json::from_value(all)?;
    let child = |(group, kind, name, mut edits): (String, String, String, Vec<Value>)| {
        edits.push(json!({"metadata": {"labels": null, "ownerReferences": null}}));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(&group, "v1", &kind));
        let api = Api::namespaced_with(stage.client.clone(), &stage.namespace, &resource);
        Child { kind, api, name, edits }
    };
    Ok(all.into_iter().map(child).collect())
}

pub(super) async fn put_back(stage: Stage) -> Result<()> {
    let cluster = Cluster::create_within(&stage, "demo", small(3), READY).await?;
    let held_locks = HeldLocks::acquire(&cluster, TTL).await?;
    let (claims, members) = (cluster.claims().await?, volumes(&cluster.status().await?));
    let mut longest = Duration::ZERO;
    for child in children(&stage, "demo")? {
        for edit in &child.edits {
            longest = longest.max(edited(&child, edit).await?);
        }
        longest = longest.max(deleted(&child, &DeleteParams::default()).await?);
    }
    longest = longest.max(accepted_specs(&stage).await?);
    cluster.ready(READY).await.context("after each child was edited and deleted")?;

    // The StatefulSet is deleted without its pods, or scaled to 0. The volumes must survive.
    let sets = children(&stage, "demo")?.pop().context("the StatefulSet")?;
    longest = longest.max(deleted(&sets, &DeleteParams::orphan()).await?);
    cluster.ready(READY).await.context("after the StatefulSet was deleted without its pods")?;
    longest = longest.max(edited(&sets, &json!({"spec": {"replicas": 0}})).await?);
    cluster.ready(READY).await.context("after the StatefulSet was scaled to none")?;
    println!("    restored after at most {longest:.1?}");

    // There are two more claims, which were created when the StatefulSet was scaled to 5. They are not deleted.
    let left = cluster.claims().await?;
    let lost: Vec<_> = claims.iter().filter(|(name, uid)| left.get(*name) != Some(uid)).collect();
    ensure!(lost.is_empty(), "volumes were lost: {lost:?}");
    let now = volumes(&cluster.ready(READY).await?);
    ensure!(now == members, "members {members:?} were replaced by {now:?}");
    held_locks.check_after_downtime(&cluster).await
}

/// Edits the object and waits until it is restored. Returns how long that took.
async fn edited(child: &Child, edit: &Value) -> Result<Duration> {
    let what = format!("{} {} to be restored after {edit}", child.kind, child.name);
    let before = child.api.get(&child.name).await?;
    let patch = PatchParams { field_manager: Some("foreign-hand".to_owned()), ..PatchParams::default() };
    let edited = child.api.patch(&child.name, &patch, &Patch::Merge(edit)).await.context(what.clone())?;
    ensure!(content(&edited) != content(&before), "{edit} does not change {} {}", child.kind, child.name);
    let started = Instant::now();
    until(&what, RESTORE_MAX, async || {
        let live = child.api.get(&child.name).await?;
        ensure!(live.uid() == before.uid(), "the object was replaced");
        ensure!(content(&live) == content(&before), "{}", differences(&content(&before), &content(&live)));
        Ok(())
    })
    .await?;
    Ok(started.elapsed())
}

/// Deletes the object and waits until an equal one exists. Returns how long that took.
async fn deleted(child: &Child, how: &DeleteParams) -> Result<Duration> {
    let before = child.api.get(&child.name).await?;
    child.api.delete(&child.name, how).await?;
    let started = Instant::now();
    until(&format!("{} {} to be recreated", child.kind, child.name), RESTORE_MAX, async || {
        let live = child.api.get(&child.name).await?;
        ensure!(live.uid() != before.uid(), "the old object still exists");
        let (was, is) = (stable(content(&before)), stable(content(&live)));
        ensure!(is == was, "{}", differences(&was, &is));
        Ok(())
    })
    .await?;
    Ok(started.elapsed())
}

/// Damages and deletes the ControllerRevision with the last accepted spec. Without it, a bad spec would stop repairs.
async fn accepted_specs(stage: &Stage) -> Result<Duration> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", "ControllerRevision"));
    let api = Api::<DynamicObject>::namespaced_with(stage.client.clone(), &stage.namespace, &resource);
    let revision = async || -> Result<DynamicObject> {
        let all = api.list(&ListParams::default()).await?.items;
        let ours = all.into_iter().find(|revision| revision.name_any().starts_with("demo-synccluster-"));
        ours.context("no revision contains the accepted spec")
    };
    let before = revision().await?;
    let mut longest = Duration::ZERO;
    let name = before.name_any();
    for edit in [
        json!({"metadata": {"labels": null}}),
        json!({"metadata": {"ownerReferences": null}}),
        json!({"metadata": {"labels": null, "ownerReferences": null}}),
    ] {
        api.patch(&name, &PatchParams::default(), &Patch::Merge(&edit)).await?;
        let started = Instant::now();
        until(&format!("the accepted spec to be restored after {edit}"), RESTORE_MAX, async || {
            let live = revision().await?;
            ensure!(live.labels() == before.labels(), "labels {:?}", live.labels());
            let owners = live.owner_references();
            ensure!(owners == before.owner_references(), "owners {owners:?}");
            Ok(())
        })
        .await?;
        longest = longest.max(started.elapsed());
    }
    let uid = revision().await?.uid();
    api.delete(&name, &DeleteParams::default()).await?;
    let started = Instant::now();
    until("the accepted spec to be recreated", RESTORE_MAX, async || {
        let live = revision().await?;
        ensure!(live.uid() != uid, "the old revision still exists");
        ensure!(live.data["data"] == before.data["data"], "the spec has changed");
        Ok(())
    })
    .await?;
    Ok(longest.max(started.elapsed()))
}

/// Damages and deletes the Secret of the admin token. Members must use the new token without a restart.
pub(super) async fn token(stage: Stage) -> Result<()> {
    let spec = json!({"replicas": 1, "storage": {"size": "64Mi"}});
    let cluster = Cluster::create_within(&stage, "demo", spec, READY).await?;
    let secrets = stage.api::<Secret>();
    let before = secrets.get("demo-admin").await?;
    let (lost, pod) = (cluster.admin_token().await?, cluster.target(0).await?);
    cluster.report(0).await.context("with the old token")?;
    secrets.delete("demo-admin", &DeleteParams::default()).await?;
    let made = until("a new token", RESTORE_MAX, async || {
        let live = secrets.get("demo-admin").await?;
        ensure!(live.uid() != before.uid(), "the Secret is the same");
        ensure!(live.data != before.data, "the token is the same");
        Ok(live)
    })
    .await?;
    for edit in [json!({"data": null}), json!({"metadata": {"labels": null, "ownerReferences": null}})] {
        let edited = secrets.patch("demo-admin", &PatchParams::default(), &Patch::Merge(&edit)).await?;
        let damaged = edited.data.is_none() || edited.owner_references().is_empty();
        ensure!(damaged, "{edit} does not change the Secret");
        until("the Secret to be restored", RESTORE_MAX, async || {
            let live = secrets.get("demo-admin").await?;
            let token = live.data.as_ref().and_then(|data| data.get("token"));
            ensure!(token.is_some_and(|token| token.0.len() >= 32), "no token");
            ensure!(live.labels() == made.labels(), "labels {:?}", live.labels());
            ensure!(live.owner_references() == made.owner_references(), "no owner");
            Ok(())
        })
        .await?;
    }
    // The Ready condition may be outdated, so ask the member which token it accepts.
    until("the new token to be accepted", TOKEN_DEADLINE, async || {
        cluster.report(0).await.map(drop).context("the member still rejects it")
    })
    .await?;
    let refused = cluster.report_with(0, &lost).await.err().context("the old token is still accepted")?;
    let refused = refused.downcast::<AdminError>()?;
    ensure!(matches!(refused, AdminError::Refused { status: 403, .. }), "{refused:?}");
    cluster.ready(READY).await.context("with the new token")?;
    cluster.refuses(None).await.context("after its Secret was emptied")?;
    ensure!(cluster.target(0).await? == pod, "the new token restarted the member");
    Ok(())
}

/// The object's content without the fields that the API server and other controllers manage.
fn content(object: &DynamicObject) -> Value {
    let mut data = object.data.clone();
    if let Some(fields) = data.as_object_mut() {
        fields.remove("status");
    }
    json!({
        "labels": object.labels(), "annotations": object.annotations(),
        "owners": object.owner_references(), "rest": data,
    })
}

/// Without the fields that are assigned at creation.
fn stable(mut content: Value) -> Value {
    if let Some(spec) = content["rest"]["spec"].as_object_mut() {
        spec.remove("clusterIP");
        spec.remove("clusterIPs");
    }
    content
}

fn differences(was: &Value, is: &Value) -> String {
    match (was, is) {
        (Value::Object(was), Value::Object(is)) => {
            let names: std::collections::BTreeSet<_> = was.keys().chain(is.keys()).collect();
            let differ = names.into_iter().filter(|name| was.get(*name) != is.get(*name));
            let parts = differ.map(|name| {
                let part = |all: &serde_json::Map<_, _>| all.get(name).cloned().unwrap_or_default();
                format!("{name}.{}", differences(&part(was), &part(is)))
            });
            parts.collect::<Vec<_>>().join(", ")
        }
        (was, is) => format!(" is {is}, was {was}"),
    }
}
