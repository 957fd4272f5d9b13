//! The parts of a status that are made in the same way for all kinds: the problem, members that share a place, and
//! those on another StorageClass.

use serde_json::{Value, json};

use super::{
    api::Fault,
    namespace::{CORE, Namespace},
};
use crate::{
    fixture::storage_class, galera_cluster::GaleraClusters, sharded_database::ShardedDatabases,
    storage_cluster::StorageClusters, sync_cluster::SyncClusters,
};

fn problem(namespace: &Namespace) -> Value {
    namespace.api.get(&namespace.path).unwrap()["status"]["problem"].take()
}

/// Moves the pods of a StatefulSet to these hosts, and returns the condition. A host's first letter is its zone.
async fn place(namespace: &Namespace, set: &str, hosts: &str) -> String {
    for (ordinal, host) in hosts.split(' ').enumerate() {
        let labels = json!({"topology.kubernetes.io/zone": host[..1]});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": host, "labels": labels}});
        namespace.api.put(&format!("/api/v1/nodes/{host}"), node);

        let host = (host != "-").then_some(host);
        namespace
            .api
            .edit(&format!("{CORE}/pods/{set}-{ordinal}"), |pod| pod["spec"]["nodeName"] = json!(host));
    }
    namespace.settle().await;
    namespace.condition("QuorumAtRisk")
}

#[tokio::test]
async fn the_problem_is_the_reason_of_degraded_while_that_is_true() {
    for namespace in Namespace::of_each_kind(&json!({})).await {
        let service = format!("{CORE}/services/demo");
        namespace.api.put(&service, json!({"metadata": {"name": "demo"}}));
        namespace.round().await;
        assert_eq!(problem(&namespace), "NameTaken", "{}", namespace.path);

        namespace.api.remove(&service);
        namespace.settle().await;
        assert_eq!(problem(&namespace), Value::Null, "{}", namespace.condition("Degraded"));

        namespace.api.fail(1, Fault::Status(403));
        (namespace.reconcile)(&crate::fixture::context(namespace.api.client())).await.ok();
        assert_eq!(problem(&namespace), "StepFailed", "{}", namespace.path);
    }
}

#[tokio::test]
async fn members_that_share_a_node_or_a_zone_are_named_without_changing_ready() {
    for (namespace, set) in [
        (Namespace::new::<SyncClusters>(json!({})).await, "demo"),
        (Namespace::new::<StorageClusters>(json!({})).await, "demo"),
        (Namespace::new::<GaleraClusters>(json!({})).await, "demo"),
        (Namespace::new::<ShardedDatabases>(json!({"shards": 1})).await, "demo-router"),
    ] {
        namespace.settle().await;
        if set != "demo" {
            place(&namespace, "demo-shard-0", "a1 b1").await;
        }
        assert_eq!(place(&namespace, set, "a1 b1 c1").await, "");
        let before = ["Ready", "Degraded"].map(|name| namespace.condition(name));

        let zone = place(&namespace, set, "a1 b1 a2").await;
        assert!(zone.starts_with(&format!("ZoneShared: {set}-0")), "{zone}");
        assert!(
            zone.ends_with(&format!("{set}-2 share the zone a. Its loss would cost the quorum.")),
            "{zone}"
        );

        let node = place(&namespace, set, "a1 b1 b1").await;
        assert!(node.starts_with("NodeShared") && node.contains("share the node b1"), "{node}");
        assert_eq!(["Ready", "Degraded"].map(|name| namespace.condition(name)), before);

        assert_eq!(place(&namespace, set, "a1 b1 -").await, node, "the pod may return there");
        assert_eq!(place(&namespace, set, "a1 b1 c1").await, "");
    }
}

#[tokio::test]
async fn only_a_place_with_too_many_voters_or_a_whole_shard_counts() {
    let sync = Namespace::new::<SyncClusters>(json!({"replicas": 5})).await;
    let single = Namespace::new::<SyncClusters>(json!({"replicas": 1})).await;
    let storage = Namespace::new::<StorageClusters>(json!({"replicas": 7})).await;
    let galera = Namespace::new::<GaleraClusters>(json!({"replicas": 5})).await;
    let sharded = Namespace::new::<ShardedDatabases>(json!({"shards": 1, "router": {"replicas": 5}})).await;

    for (namespace, set, hosts, is_at_risk) in [
        (&sync, "demo", "a1 a1 b1 b1 c1", false),
        (&sync, "demo", "a1 a2 b1 a3 c1", true),
        (&single, "demo", "a1", false),
        (&storage, "demo", "a1 a1 b1 b1 c1 a1 a1", false),
        (&galera, "demo", "a1 b1 a1 c1 a1", true),
        (&sharded, "demo-router", "a1 b1 c1 a1 a1", false),
        (&sharded, "demo-shard-0", "a1 b1", false),
        (&sharded, "demo-shard-0", "b1 b2", true),
    ] {
        namespace.settle().await;
        let condition = place(namespace, set, hosts).await;
        assert_eq!(!condition.is_empty(), is_at_risk, "{set} on {hosts}: {condition}");
    }
}

#[tokio::test]
async fn members_on_another_class_are_named_without_changing_ready() {
    for namespace in Namespace::of_each_kind(&json!({})).await {
        let classes = [storage_class("standard", true, true), storage_class("fast", false, false)];
        namespace
            .api
            .put("/apis/storage.k8s.io/v1/storageclasses", json!({"metadata": {}, "items": classes}));
        namespace.settle().await;
        assert_eq!(namespace.condition("OldStorageClass"), "");
        let before = ["Ready", "Degraded"].map(|name| namespace.condition(name));

        namespace.change(&json!({"spec": {"storage": {"storageClassName": "fast"}}}));
        namespace.settle().await;
        assert_eq!(["Ready", "Degraded"].map(|name| namespace.condition(name)), before);

        for path in namespace.api.paths("/persistentvolumeclaims/") {
            let (_, pod) = path.split_once("/data-").unwrap();
            assert!(namespace.condition("OldStorageClass").contains(pod), "{pod}");
            namespace.api.edit(&path, |claim| claim["spec"]["storageClassName"] = json!("fast"));
            namespace.settle().await;
            assert!(!namespace.condition("OldStorageClass").contains(pod), "{pod}");
        }
        assert_eq!(namespace.condition("OldStorageClass"), "");
    }
}
