//! What the Kubernetes cluster offers or demands, apart from the objects of a resource.

use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::{Api, Client};

use super::{request, request_optional};
use crate::{args::UserIds, failure::Failure};

/// The API of security context constraints. They assign IDs to pods, and reject others.
const OPENSHIFT: &str = "security.openshift.io";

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
