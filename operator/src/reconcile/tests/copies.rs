//! Restored copies of all objects of a resource.

use quartet_client::about::ACCOUNTS_FILE;
use serde_json::{Value, json};

use super::namespace::{CORE, Namespace};
use crate::{children::pod::MEMBER_NAMESPACE, kube::FIELD_MANAGER};

#[tokio::test]
async fn only_the_accounts_of_this_resource_may_use_its_bucket() {
    let backup = json!({"backup": {"s3": {"bucket": "backups"}}, "serviceAccountName": "first"});
    for namespace in Namespace::of_each_kind(&backup).await {
        namespace.settle().await;
        assert!(
            namespace
                .condition("Ready")
                .contains("spec.serviceAccountName: ServiceAccount \"first\" not found")
        );
        let admitted = async |name: &str, uid: &str| {
            namespace.api.put(
                &format!("{CORE}/serviceaccounts/{name}"),
                json!({"metadata": {"name": name, "uid": uid}}),
            );
            namespace.change(&json!({"spec": {"serviceAccountName": name}}));
            namespace.settle().await;
            namespace.file(ACCOUNTS_FILE).unwrap()
        };
        assert_eq!(admitted("first", "1").await, "1\n");
        assert_eq!(admitted("second", "2").await, "2\n1\n");
        namespace.restore(|_, _| true);
        assert_eq!(admitted("second", "3").await, "3\n");
        assert!(namespace.all("/pods/").values().all(|pod| pod.to_string().contains("/etc/quartet/account")));
    }
}

#[tokio::test]
async fn copied_pods_that_check_nothing_are_stopped_first_and_their_originals_are_not() {
    const CREATED: &str = "2026-02-01T00:00:00Z";
    for namespace in Namespace::of_each_kind(&json!({})).await {
        namespace.settle().await;
        for written in [Some(CREATED), Some("2026-01-01T00:00:00Z"), None] {
            namespace.restore(|path, object| {
                *object = object.to_string().replace(MEMBER_NAMESPACE, "OLD").parse::<Value>().unwrap();
                if path.ends_with("-admin") {
                    let fields = written.map(|time| json!([{"manager": FIELD_MANAGER, "time": time}]));
                    json_patch::merge(
                        object,
                        &json!({"metadata": {"creationTimestamp": CREATED, "managedFields": fields}}),
                    );
                }
                true
            });
            let old =
                || namespace.all("/pods/").values().filter(|pod| pod.to_string().contains("\"OLD\"")).count();
            let (pods, claims) = (old(), namespace.api.paths("/data-"));
            namespace.settle().await;
            assert_eq!(old(), if written == Some(CREATED) { pods } else { 0 }, "{written:?}");
            assert_eq!((namespace.api.paths("/pods/").len(), namespace.api.paths("/data-")), (pods, claims));
        }
    }
}
