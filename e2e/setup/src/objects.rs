//! Functions for Kubernetes objects of any kind.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt, discovery};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::wait::until;

/// Field manager of the tests.
pub const MANAGER: &str = "quartet-e2e";

/// Applies every document with server-side apply. `namespace` is the default.
pub async fn apply(client: &Client, namespace: &str, yaml: &str) -> Result<Vec<DynamicObject>> {
    let parameters = PatchParams::apply(MANAGER).force();
    let mut applied = Vec::new();
    for object in documents(yaml)? {
        let api = api_of(client, &object, namespace).await?;
        let done = api.patch(&object.name_any(), &parameters, &Patch::Apply(&object)).await;
        applied.push(done.with_context(|| format!("apply {}", title(&object)))?);
    }
    Ok(applied)
}

/// The documents of all YAML files in a folder, in the order of their names.
pub fn read_folder(folder: &Path) -> Result<String> {
    let read = || -> std::io::Result<Vec<String>> {
        let mut files = std::fs::read_dir(folder)?
            .map(|entry| entry.map(|it| it.path()))
            .collect::<Result<Vec<_>, _>>()?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "yaml"));
        files.sort();
        files.iter().map(std::fs::read_to_string).collect()
    };
    Ok(read().with_context(|| format!("read {}", folder.display()))?.join("\n---\n"))
}

pub fn documents(yaml: &str) -> Result<Vec<DynamicObject>> {
    let values = serde_norway::Deserializer::from_str(yaml).map(Value::deserialize);
    let values: Vec<_> = values.collect::<Result<_, _>>().context("read YAML")?;
    let objects = values.into_iter().filter(|value| !value.is_null()).map(serde_json::from_value);
    objects.collect::<Result<_, _>>().context("an object needs apiVersion, kind and metadata")
}

/// The API of the object's kind, in the object's namespace or else in `namespace`.
pub async fn api_of(client: &Client, object: &DynamicObject, namespace: &str) -> Result<Api<DynamicObject>> {
    let types = object.types.as_ref().context("an object without apiVersion and kind")?;
    let kind = GroupVersionKind::try_from(types)?;
    let (resource, capabilities) = discovery::pinned_kind(client, &kind)
        .await
        .with_context(|| format!("the API server does not know {}", kind.kind))?;
    Ok(match capabilities.scope {
        discovery::Scope::Cluster => Api::all_with(client.clone(), &resource),
        discovery::Scope::Namespaced => {
            let own = object.namespace().unwrap_or_else(|| namespace.to_owned());
            Api::namespaced_with(client.clone(), &own, &resource)
        }
    })
}

/// Waits until one of Quartet's resources is Ready in its current generation.
pub async fn wait_ready(client: &Client, object: &DynamicObject, deadline: Duration) -> Result<()> {
    let api = api_of(client, object, "default").await?;
    until(&format!("{} Ready", title(object)), deadline, async || {
        let live = api.get(&object.name_any()).await?;
        let mut conditions = live.data["status"]["conditions"].as_array().into_iter().flatten();
        let ready =
            conditions.find(|it| it["type"] == "Ready").context("the status has no condition Ready")?;
        ensure!(
            ready["observedGeneration"].as_i64() == live.metadata.generation,
            "the status is of an older generation"
        );
        ensure!(ready["status"] == "True" && ready["reason"] == "AllMembersReady", "{ready}");
        Ok(())
    })
    .await
}

/// `SyncCluster demo`, for messages.
pub fn title(object: &DynamicObject) -> String {
    let kind = object.types.as_ref().map_or("object", |types| types.kind.as_str());
    format!("{kind} {}", object.name_any())
}

/// Creates a namespace with the restricted pod security standard.
pub async fn ensure_namespace(client: &Client, name: &str, mut labels: Value) -> Result<()> {
    labels["pod-security.kubernetes.io/enforce"] = json!("restricted");
    let metadata = json!({"name": name, "labels": labels});
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    apply(client, "", &object.to_string()).await.map(drop)
}

/// The API resource of one of Quartet's kinds, without discovery.
pub fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("quartet.dev", "v1alpha1", kind))
}
