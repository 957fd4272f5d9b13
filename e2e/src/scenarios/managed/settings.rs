//! Fields that a cloud or a platform needs. The resources are hibernated, because only their objects matter.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::all_kinds::AllKinds;
use crate::stage::Stage;
use crate::wait::until;

const SOON: Duration = Duration::from_mins(1);
const SERVICES: [&str; 4] = ["demo", "files", "shop", "store"];
const OURS: &str = "service.beta.kubernetes.io/quartet-test";
const OF_CLOUD: &str = "cloud.test/status";
const CLASS: &str = "e2e-managed-settings";

pub(super) async fn changed_and_removed(stage: Stage) -> Result<()> {
    let all = AllKinds::apply(&stage, &json!({"hibernated": true})).await?;
    services(&stage, &all).await?;
    policies(&stage, &all).await?;
    priority(&stage, &all).await
}

async fn services(stage: &Stage, all: &AllKinds) -> Result<()> {
    let set = |kind: &str, value: Value| json!({"service": {"type": kind, "metadata": {"annotations": {OURS: value}}}});
    let first = wait_services(stage, "ClusterIP", None).await?;
    all.change(&set("NodePort", json!("one"))).await?;
    let allocated = wait_services(stage, "NodePort", Some("one")).await?;
    for name in SERVICES {
        let cloud = PatchParams { field_manager: Some("cloud".to_owned()), ..PatchParams::default() };
        let patch = json!({"metadata": {"annotations": {OF_CLOUD: "ready"}}, "spec": {"sessionAffinity": "ClientIP"}});
        stage.api::<Service>().patch(name, &cloud, &Patch::Merge(patch)).await?;
    }
    all.change(&set("loadbalancer", json!("two"))).await?;
    let changed = wait_services(stage, "LoadBalancer", Some("two")).await?;
    for (before, after) in allocated.iter().zip(&changed) {
        let ports = |service: &Service| service.spec.clone().and_then(|spec| spec.ports);
        ensure!(ports(before) == ports(after), "the node ports of {} have changed", after.name_any());
    }
    let others = stage.api::<Service>().list(&ListParams::default()).await?;
    for service in others.iter().filter(|service| !SERVICES.contains(&service.name_any().as_str())) {
        ensure!(json!(service.spec)["type"] == "ClusterIP", "{} is exposed, too", service.name_any());
    }
    all.change(&json!({"service": null})).await?;
    for (before, after) in first.iter().zip(wait_services(stage, "ClusterIP", None).await?) {
        let (old, new) = (json!(before.spec), json!(after.spec));
        ensure!(old["clusterIP"] == new["clusterIP"] && old["ports"] == new["ports"], "{old} became {new}");
        let is_kept = after.annotations().contains_key(OF_CLOUD) && new["sessionAffinity"] == "ClientIP";
        ensure!(is_kept, "{} has lost the fields of the cloud", after.name_any());
    }
    Ok(())
}

async fn wait_services(stage: &Stage, kind: &str, annotation: Option<&str>) -> Result<Vec<Service>> {
    until(&format!("Services of type {kind} with the annotation {annotation:?}"), SOON, async || {
        let mut all = Vec::new();
        for name in SERVICES {
            let service = stage.api::<Service>().get(name).await?;
            let has_annotation = service.annotations().get(OURS).map(String::as_str) == annotation;
            ensure!(json!(service.spec)["type"] == kind && has_annotation, "{}", json!(service));
            all.push(service);
        }
        Ok(all)
    })
    .await
}

async fn policies(stage: &Stage, all: &AllKinds) -> Result<()> {
    // One for each Raft group and shard, one for the topology, and two for the GaleraCluster.
    for (enabled, wanted) in [(true, 8), (false, 0), (true, 8)] {
        all.change(&json!({"networkPolicy": {"enabled": enabled}})).await?;
        until(&format!("{wanted} NetworkPolicies"), SOON, async || {
            let ours = ListParams::default().labels("app.kubernetes.io/managed-by=quartet");
            let found = stage.api::<NetworkPolicy>().list(&ours).await?.items.len();
            ensure!(found == wanted, "{found}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn priority(stage: &Stage, all: &AllKinds) -> Result<()> {
    all.change(&json!({"scheduling": {"priorityClassName": CLASS}})).await?;
    let parts = ["spec.scheduling.priorityClassName", "not found"];
    all.sync.condition_message("Accepted", "False", "SpecInvalid", &parts, SOON).await?;
    // It is deleted together with the namespace.
    let namespace = Api::<Namespace>::all(stage.client.clone()).get(&stage.namespace).await?;
    let owner =
        json!({"apiVersion": "v1", "kind": "Namespace", "name": stage.namespace, "uid": namespace.uid()});
    let class = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 1,
        "metadata": {"name": CLASS, "ownerReferences": [owner]},
    });
    stage.apply(&class.to_string()).await?;
    wait_class(stage, &json!(CLASS)).await?;
    all.change(&json!({"scheduling": {"priorityClassName": null}})).await?;
    wait_class(stage, &Value::Null).await
}

async fn wait_class(stage: &Stage, wanted: &Value) -> Result<()> {
    until(&format!("the PriorityClass {wanted} in all templates"), SOON, async || {
        let sets = stage.api::<StatefulSet>().list(&ListParams::default()).await?;
        let mut specs: BTreeMap<_, _> = sets.iter().map(|set| (set.name_any(), json!(set.spec))).collect();
        let proxies = stage.api::<Deployment>().get("shop-proxy").await.context("get the proxies")?;
        specs.insert(proxies.name_any(), json!(proxies.spec));
        ensure!(specs.len() == 7, "{:?}", specs.keys());
        for (name, spec) in specs {
            ensure!(spec["template"]["spec"]["priorityClassName"] == *wanted, "not in {name}");
        }
        Ok(())
    })
    .await
}
