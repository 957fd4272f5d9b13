//! Watches report which resource to reconcile, and which answers of the cache are outdated. Only metadata is watched:
//! malformed objects cannot break a watch, and the operator gets no data of Secrets that it does not use.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt};
use k8s_openapi::{
    api::{
        core::v1::{Node, ServiceAccount},
        storage::v1::StorageClass,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{
    Api, Client,
    api::DynamicObject,
    core::{ApiResource, PartialObjectMeta},
    runtime::{
        WatchStreamExt,
        watcher::{self, watcher},
    },
};
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    accepted,
    cache::{Cache, Coverage},
    store,
};
use crate::{metrics::Metrics, names, plan::ObjectKind};

/// Maximum number of queued changes. A full queue slows the watch down.
pub const QUEUE: usize = 1024;

/// Selects the children of all kinds. There is one watch per type of child.
const SELECTOR: &str = "app.kubernetes.io/managed-by=quartet";

/// A resource with a changed child. Deletions during an interruption of the watch are not reported, but every resource
/// is reconciled regularly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Touched {
    pub namespace: String,
    pub name: String,
}

/// The queue of each kind, by its label.
pub type Routes = HashMap<&'static str, mpsc::Sender<Touched>>;

/// If the host of the API server disappears, the connection stays open without data. So each watch is restarted after
/// 45 seconds. Pages are small, because parsed managed fields take much memory.
pub fn watching() -> watcher::Config {
    watcher::Config::default().timeout(45).page_size(50)
}

/// Watches children in `scope` (a namespace, or all if empty) until dropped.
pub fn children(client: &Client, scope: &str, routes: &Routes, metrics: &Arc<Metrics>) -> JoinSet<()> {
    start(client, scope, routes, metrics, &Cache::default())
}

/// Like [`children`], and keeps the cache up to date.
pub(crate) fn start(
    client: &Client,
    scope: &str,
    routes: &Routes,
    metrics: &Arc<Metrics>,
    cache: &Cache,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let api = |resource: &ApiResource, scope: &str| {
        if scope.is_empty() {
            Api::all_with(client.clone(), resource)
        } else {
            Api::namespaced_with(client.clone(), scope, resource)
        }
    };
    for kind in ObjectKind::ALL {
        let api = api(&store::api_resource(*kind), scope);
        tasks.spawn(follow(api, *kind, routes.clone(), Arc::clone(metrics), cache.clone()));
    }
    for (resource, scope) in [
        (ApiResource::erase::<Node>(&()), ""),
        (ApiResource::erase::<StorageClass>(&()), ""),
        (ApiResource::erase::<ServiceAccount>(&()), scope),
    ] {
        tasks.spawn(follow_if_allowed(api(&resource, scope), resource.plural, cache.clone()));
    }
    tasks
}

/// Only serves the cache, which also works without these watches. So an error is not reported.
async fn follow_if_allowed(api: Api<PartialObjectMeta<DynamicObject>>, plural: String, cache: Cache) {
    loop {
        let mut items = watcher(api.clone(), watching()).boxed();
        while let Some(item @ Ok(_)) = items.next().await {
            cache.follow(&plural, Coverage::All, &item);
        }
        cache.follow::<DynamicObject>(&plural, Coverage::All, &Ok(watcher::Event::Init));
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
}

/// Users create Secrets and claims for their resources, without the operator's label.
pub(crate) fn coverage(kind: ObjectKind) -> Coverage {
    match kind {
        ObjectKind::Secret | ObjectKind::PersistentVolumeClaim => Coverage::All,
        _ => Coverage::Managed,
    }
}

async fn follow(
    api: Api<PartialObjectMeta<DynamicObject>>,
    kind: ObjectKind,
    routes: Routes,
    metrics: Arc<Metrics>,
    cache: Cache,
) {
    let config = if coverage(kind) == Coverage::All { watching() } else { watching().labels(SELECTOR) };
    let mut touched = watcher(api, config)
        .inspect(|item| cache.follow(kind.resource().1, coverage(kind), item))
        .inspect_err(|error| {
            metrics.watch_failed();
            tracing::warn!(%error, "watch interrupted");
        })
        .default_backoff()
        .touched_objects()
        .boxed();
    while let Some(object) = touched.next().await {
        if let Ok(object) = object {
            route(&routes, &object.metadata).await;
        }
    }
}

async fn route(routes: &Routes, metadata: &ObjectMeta) {
    if let Some((label, touched)) = owner(metadata)
        && let Some(route) = routes.get(label)
    {
        // The queue is closed during shutdown.
        let _ = route.send(touched).await;
    }
}

/// The resource that an object belongs to, by its labels: pods and claims have other owner references.
fn owner(metadata: &ObjectMeta) -> Option<(&str, Touched)> {
    let labels = metadata.labels.as_ref()?;
    let kind = labels.get(names::NAME).or_else(|| labels.get(accepted::KIND))?;
    let name = labels.get(names::INSTANCE)?.clone();
    Some((kind, Touched { namespace: metadata.namespace.clone()?, name }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn child(kind: &str, resource: &str) -> ObjectMeta {
        let labels = names::labels(kind, resource);
        ObjectMeta { namespace: Some("default".into()), labels: Some(labels), ..ObjectMeta::default() }
    }

    #[tokio::test]
    async fn a_change_is_reported_only_to_the_kind_in_the_labels() {
        let (send, mut receive) = mpsc::channel(QUEUE);
        let routes = Routes::from([("synccluster", send)]);
        for unknown in [child("other", "x"), ObjectMeta::default()] {
            route(&routes, &unknown).await;
        }
        route(&routes, &child("synccluster", "demo")).await;
        let expected = Touched { namespace: "default".into(), name: "demo".into() };
        assert_eq!(receive.recv().await, Some(expected));
        assert!(receive.try_recv().is_err());
    }
}
