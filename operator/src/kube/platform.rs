//! What the Kubernetes cluster offers or demands, apart from the objects of a resource.

use k8s_openapi::{
    api::{
        core::v1::{Node, Pod},
        events::v1::Event,
        scheduling::v1::PriorityClass,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, PostParams},
    core::ApiResource,
};

use super::{Context, request, request_optional, store};
use crate::{args::UserIds, failure::Failure};

/// The API of security context constraints. They assign IDs to pods, and reject others.
const OPENSHIFT: &str = "security.openshift.io";

const ZONE: &str = "topology.kubernetes.io/zone";

/// Decides what [`UserIds::Auto`] means in this cluster.
pub async fn user_ids(client: &Client, asked: UserIds) -> Result<UserIds, Failure> {
    if asked != UserIds::Auto {
        return Ok(asked);
    }
    let groups = request("list the API groups".to_owned(), client.list_api_groups()).await?.groups;
    Ok(if groups.iter().any(|group| group.name == OPENSHIFT) { UserIds::Platform } else { UserIds::Image })
}

pub async fn has_priority_class(client: &Client, name: &str) -> Result<bool, Failure> {
    let classes = Api::<PriorityClass>::all(client.clone());
    Ok(request_optional(format!("get PriorityClass {name}"), classes.get(name)).await?.is_some())
}

/// Creates the pod as a dry run.
pub(crate) async fn try_pod(client: &Client, pod: &Pod) -> Result<(), Failure> {
    let pods = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    let params = PostParams { dry_run: true, field_manager: None };
    request(format!("check Pod {}", pod.name_any()), pods.create(&params, pod)).await.map(drop)
}

/// The text of the newest warning about an object.
pub(crate) async fn last_warning(client: &Client, about: &ObjectMeta) -> Result<Option<String>, Failure> {
    let events = Api::<Event>::namespaced(client.clone(), about.namespace.as_deref().unwrap_or_default());
    let params =
        ListParams::default().fields(&format!("regarding.uid={}", about.uid.as_deref().unwrap_or_default()));
    let found = request("list events", events.list(&params)).await?.items;
    let time = |event: &Event| {
        let repeated = event.series.as_ref().map(|series| series.last_observed_time.0);
        repeated.max(
            event.deprecated_last_timestamp.clone().or_else(|| event.creation_timestamp()).map(|it| it.0),
        )
    };
    Ok(found
        .into_iter()
        .filter(|it| it.type_.as_deref() == Some("Warning"))
        .max_by_key(time)
        .and_then(|it| it.note))
}

/// None if the host does not exist or has no zone.
pub async fn zone(client: &Client, host: &str) -> Result<Option<String>, Failure> {
    let hosts = Api::<Node>::all(client.clone());
    let found = request_optional(format!("get Node {host}"), hosts.get_metadata(host)).await?;
    Ok(found.and_then(|host| zone_label(host.metadata)))
}

/// Like [`zone`], but it may use the cache.
pub(crate) async fn cached_zone(ctx: &Context, host: &str) -> Result<Option<String>, Failure> {
    let found = store::raw(ctx, &ApiResource::erase::<Node>(&()), "", host).await?;
    Ok(found.and_then(|host| zone_label(host.metadata)))
}

fn zone_label(host: ObjectMeta) -> Option<String> {
    host.labels?.remove(ZONE).filter(|zone| !zone.is_empty())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use kube::client::Body;
    use serde_json::json;

    use super::*;

    fn cluster_with(group: &'static str) -> Client {
        let answer = move |request: http::Request<Body>| async move {
            assert_eq!(request.uri().path(), "/apis");
            let groups =
                json!({"groups": [{"name": "apps", "versions": []}, {"name": group, "versions": []}]});
            Ok::<_, Infallible>(http::Response::new(Body::from(groups.to_string().into_bytes())))
        };
        Client::new(tower::service_fn(answer), "default")
    }

    #[tokio::test]
    async fn the_zone_is_a_label_of_the_host() {
        let answer = |request: http::Request<Body>| async move {
            let (code, body) = match request.uri().path().strip_prefix("/api/v1/nodes/") {
                Some("zoned") => (200, json!({"metadata": {"labels": {ZONE: "east"}}})),
                Some("plain") => (200, json!({"metadata": {"labels": {"other": "east"}}})),
                _ => (404, json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404})),
            };
            http::Response::builder().status(code).body(Body::from(body.to_string().into_bytes()))
        };
        let client = Client::new(tower::service_fn(answer), "default");
        for (host, wanted) in [("zoned", Some("east")), ("plain", None), ("gone", None)] {
            assert_eq!(zone(&client, host).await.unwrap().as_deref(), wanted, "{host}");
        }
    }

    #[tokio::test]
    async fn openshift_assigns_the_ids_unless_the_setting_says_otherwise() {
        for (group, asked, wanted) in [
            ("security.openshift.io", UserIds::Auto, UserIds::Platform),
            ("security.openshift.io", UserIds::Image, UserIds::Image),
            ("security.istio.io", UserIds::Auto, UserIds::Image),
            ("security.istio.io", UserIds::Platform, UserIds::Platform),
        ] {
            assert_eq!(user_ids(&cluster_with(group), asked).await.unwrap(), wanted, "{group} {asked:?}");
        }
    }
}
