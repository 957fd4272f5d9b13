//! Reads objects: live, or from the cache with a context of `Context::cached`.
//!
//! Lists have no `limit`: with one, the API server may return any part, and the rest would count as missing.

use std::fmt::Debug;

use futures::{TryFutureExt, future};
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope};
use kube::{
    Api, Resource,
    api::{DynamicObject, ListParams},
    core::{ApiResource, GroupVersionKind},
};
use serde::de::DeserializeOwned;

use super::{
    Context,
    cache::{Answer, Key, Query, Stored},
    request, request_optional,
};
use crate::{
    failure::{Class, Failure},
    plan::ObjectKind,
};

/// Each concurrent request needs its own connection to the API server.
pub(crate) const READS_AT_ONCE: usize = 8;

pub async fn get<K>(ctx: &Context, namespace: &str, name: &str) -> Result<Option<K>, Failure>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    Ok(read(ctx, named(ApiResource::erase::<K>(&()), namespace, name)).await?.pop())
}

pub async fn list_global<K>(ctx: &Context) -> Result<Vec<K>, Failure>
where
    K: Resource<DynamicType = (), Scope = ClusterResourceScope> + Clone + Debug + DeserializeOwned,
{
    read(ctx, selected::<K>("", "")).await
}

pub async fn list<K>(ctx: &Context, namespace: &str, labels: &str) -> Result<Vec<K>, Failure>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    read(ctx, selected::<K>(namespace, labels)).await
}

/// All resources of a kind in the namespace, without their statuses. They are not parsed, so that a malformed one does
/// no harm. None exist without its CRD.
pub async fn list_raw<K: Resource<DynamicType = ()>>(
    ctx: &Context,
    namespace: &str,
) -> Result<Vec<DynamicObject>, Failure> {
    read(ctx, selected::<K>(namespace, "")).await
}

/// The object with all its fields, including unknown ones.
pub async fn raw(
    ctx: &Context,
    resource: &ApiResource,
    namespace: &str,
    name: &str,
) -> Result<Option<DynamicObject>, Failure> {
    let key = named(resource.clone(), namespace, name);
    Ok(if ctx.cache.is_reader() { read(ctx, key).await? } else { fetch(ctx, &key).await?.0 }.pop())
}

pub fn api_resource(kind: ObjectKind) -> ApiResource {
    let (group, plural) = kind.resource();
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, "v1", kind.as_str()), plural)
}

/// Reads live all that this context has taken from the cache. Returns whether all of it is unchanged.
pub(crate) async fn confirm(ctx: &Context) -> Result<bool, Failure> {
    for used in ctx.cache.take_used().chunks(READS_AT_ONCE) {
        let live =
            future::try_join_all(used.iter().map(|(key, _)| fetch(ctx, key).map_ok(|(_, it)| it))).await?;
        if used.iter().zip(live).any(|((_, cached), live)| *cached != live) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn named(resource: ApiResource, namespace: &str, name: &str) -> Key {
    Key { resource, namespace: namespace.to_owned(), query: Query::Name(name.to_owned()) }
}

fn selected<K: Resource<DynamicType = ()>>(namespace: &str, labels: &str) -> Key {
    let (resource, query) = (ApiResource::erase::<K>(&()), Query::Labels(labels.to_owned()));
    Key { resource, namespace: namespace.to_owned(), query }
}

pub(super) async fn answer(ctx: &Context, key: &Key) -> Result<Answer, Failure> {
    match ctx.cache.get(key) {
        Some(answer) => Ok(answer),
        None => Ok(Box::pin(fetch(ctx, key)).await?.1),
    }
}

async fn read<K: DeserializeOwned>(ctx: &Context, key: Key) -> Result<Vec<K>, Failure> {
    let answer = answer(ctx, &key).await?;
    let parsed: Result<_, _> = answer.iter().map(|it| serde_json::from_str(&it.json)).collect();
    parsed.map_err(|error| Failure::caused(Class::Transient, format!("read a {}", key.resource.kind), error))
}

/// Asks the API server, and offers its answer to the cache.
async fn fetch(ctx: &Context, key: &Key) -> Result<(Vec<DynamicObject>, Answer), Failure> {
    let (client, Key { resource, namespace, query }) = (ctx.client.clone(), key);
    let api: Api<DynamicObject> = if namespace.is_empty() {
        Api::all_with(client, resource)
    } else {
        Api::namespaced_with(client, namespace, resource)
    };
    let (begun_at, kind) = (ctx.cache.begin(key), &resource.kind);
    let lists_resources = resource.group == "quartet.dev" && matches!(query, Query::Labels(_));
    let mut objects = match query {
        Query::Name(name) => {
            Vec::from_iter(request_optional(format!("get {kind} {name}"), api.get(name)).await?)
        }
        Query::Labels(labels) => {
            let (what, params) = (format!("list {kind} {labels}"), ListParams::default().labels(labels));
            let (what, list) = (what.trim_end(), api.list(&params));
            if lists_resources {
                request_optional(what, list).await?.map_or_default(|list| list.items)
            } else {
                request(what, list).await?.items
            }
        }
    };
    // These statuses are large and change often, and no plan depends on them.
    for object in objects.iter_mut().filter(|_| lists_resources || kind == "Node") {
        object.metadata.resource_version = None;
        if let Some(fields) = object.data.as_object_mut() {
            fields.remove("status");
        }
    }
    let answer: Answer = objects.iter_mut().map(Stored::of).collect();
    if let Some(begun_at) = begun_at {
        ctx.cache.put(key, begun_at, answer.clone());
    }
    Ok((objects, answer))
}
