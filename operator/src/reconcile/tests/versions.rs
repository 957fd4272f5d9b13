//! Members of the last release, and older ones.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use quartet_client::backup::options;
use serde_json::{Value, json};

use super::{
    namespace::{CORE, Namespace},
    serving::MEMBER,
};

const OLD_IMAGE: &str = "quartet/node:old";

/// The answers of a release on the path of `About`.
type Answer = Result<Value, StatusCode>;

/// Commit 60c9354, which does not have the path, and commit ed7a424a.
fn old_answers() -> [Answer; 2] {
    [Err(StatusCode::NOT_FOUND), Ok(json!({"level": 4, "restored": null, "unknownSettings": []}))]
}

/// Each kind, with the patch of its spec that removes its pinned image. A GaleraCluster gets the node only from the chart.
async fn pinned() -> [(Namespace, Value); 4] {
    let of_members = json!({"image": OLD_IMAGE});
    let of_routers = json!({"router": {"image": OLD_IMAGE}});
    [
        (Namespace::serving_sync(&of_members).await, json!({"image": null})),
        (Namespace::serving_storage(&of_members).await, json!({"image": null})),
        (Namespace::serving_sharded(&of_routers).await, json!({"router": {"image": null}})),
        (Namespace::serving_galera(&json!({})).await, json!({})),
    ]
}

impl Namespace {
    fn set_about(&self, answer: Answer) {
        *self.about.lock().unwrap() = answer;
    }

    /// The pods, and all that they are made from or read.
    fn children(&self) -> BTreeMap<String, Value> {
        let plurals = ["/pods/", "/statefulsets/", "/deployments/", "/configmaps/", "/secrets/"];
        let mut all: BTreeMap<_, _> = plurals.into_iter().flat_map(|plural| self.all(plural)).collect();
        // The simulated controller writes the status of each StatefulSet in every round.
        for object in all.values_mut() {
            object["metadata"]["resourceVersion"].take();
        }
        all
    }

    /// Removes the pods that their StatefulSets no longer have.
    fn scale_down(&self) {
        for set in self.all("/statefulsets/").into_values().filter(|set| set["spec"]["replicas"] == 0) {
            let name = set["metadata"]["name"].as_str().unwrap();
            self.api.remove(&format!("{CORE}/pods/{name}-0"));
        }
    }
}

#[tokio::test]
async fn members_before_the_last_release_are_left_alone_until_a_hibernation_replaces_them() {
    for old in old_answers() {
        for (namespace, unpin) in pinned().await {
            let current = namespace.about.lock().unwrap().clone();
            let (children, old_pods) = (namespace.children(), namespace.pod_uids());
            namespace.set_about(old.clone());
            let backup = json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}});
            namespace.change(&json!({"spec": backup}));
            namespace.change(&json!({"spec": unpin}));
            namespace.settle().await;

            assert_eq!(namespace.children(), children, "{}", namespace.path);
            for name in ["Ready", "Degraded", "Stalled", "BackedUp"] {
                let condition = namespace.condition(name);
                assert!(condition.starts_with("ImageTooOld: demo-"), "{name}: {condition}");
                assert!(condition.contains("0.7.0 (commit 10a591e6)"), "{name}: {condition}");
            }

            let secrets = namespace.all("/secrets/");
            namespace.change(&json!({"spec": {"hibernated": true}}));
            namespace.round().await;
            assert_eq!(namespace.all("/secrets/"), secrets, "{}", namespace.path);
            for _ in 0..6 {
                namespace.round().await;
                namespace.scale_down();
                assert!(namespace.pod_uids().iter().all(|uid| old_pods.contains(uid)), "a new pod runs");
            }
            assert!(
                namespace.condition("Ready").starts_with("Hibernated"),
                "{}",
                namespace.condition("Ready")
            );
            assert!(namespace.pod_uids().is_empty());

            namespace.set_about(current);
            namespace.change(&json!({"spec": {"hibernated": false}}));
            namespace.settle().await;
            namespace.run_pods();
            namespace.settle().await;
            assert!(namespace.is_ready(), "{}: {}", namespace.path, namespace.condition("Ready"));
            assert!(!json!(namespace.all("/pods/")).to_string().contains(OLD_IMAGE));
            assert!(namespace.file(options::FILE).is_some());
        }
    }
}

#[tokio::test]
async fn an_old_member_that_falls_silent_is_still_left_alone() {
    let namespace = Namespace::serving_sync(&json!({"image": OLD_IMAGE})).await;
    let children = namespace.children();
    namespace.set_about(Err(StatusCode::NOT_FOUND));
    namespace.change(&json!({"spec": {"image": null}}));
    namespace.settle().await;

    namespace.answers.lock().unwrap().remove(MEMBER);
    namespace.settle().await;
    assert!(namespace.condition("Ready").starts_with("ImageTooOld"));
    assert_eq!(namespace.children(), children);
}

/// Remove after 0.8.
#[tokio::test]
async fn members_of_0_7_are_updated() {
    let namespace = Namespace::serving_sync(&json!({"image": OLD_IMAGE})).await;
    let old_pods = namespace.pod_uids();
    namespace.set_about(Ok(json!({"level": 5, "restored": null, "unknownSettings": []})));
    namespace.settle().await;
    assert!(namespace.is_ready());

    namespace.change(&json!({"spec": {"image": null}}));
    namespace.settle().await;
    assert_ne!(namespace.pod_uids(), old_pods);
}

#[tokio::test]
async fn a_setting_that_a_member_ignores_is_named() {
    let namespace = Namespace::serving_sync(&json!({})).await;
    namespace.tell_about("unknownSettings", json!(["users.web.future"]));
    namespace.settle().await;

    let ready = namespace.condition("Ready");
    assert!(ready.starts_with("ImageTooOld") && ready.contains("the setting users.web.future"), "{ready}");
}
