//! The options of backups in the control loop of each kind.

use quartet_client::backup::options::FILE;
use serde_json::{Value, json};

use super::namespace::Namespace;

fn backup() -> Value {
    json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}, "compression": "none"}})
}

#[tokio::test]
async fn only_a_galera_cluster_compresses() {
    for namespace in Namespace::of_each_kind(&backup()).await {
        namespace.settle().await;
        assert!(namespace.condition("Accepted").starts_with("SpecAccepted"));

        namespace.change(&json!({"spec": {"backup": {"compression": "zstd"}}}));
        namespace.round().await;
        let accepted = namespace.condition("Accepted");
        let is_refused = accepted.starts_with("SpecInvalid: spec.backup.compression: ");
        assert_eq!(is_refused, !namespace.path.contains("galeraclusters"), "{accepted}");
        assert_eq!(namespace.file(FILE).unwrap().contains(r#""zstd":true"#), !is_refused);
    }
}

#[tokio::test]
async fn a_bucket_with_demands_has_the_same_network_policy() {
    let mut demanding = backup();
    let s3 = json!({"addressing": "virtualHost", "serverSideEncryption": "AES256"});
    json_patch::merge(&mut demanding["backup"]["s3"], &s3);
    let policies = |namespace: &Namespace| -> Vec<Value> {
        namespace.all("/networkpolicies/").into_values().map(|mut policy| policy["spec"].take()).collect()
    };

    let others = Namespace::of_each_kind(&backup()).await;
    for (namespace, plain) in Namespace::of_each_kind(&demanding).await.into_iter().zip(others) {
        plain.settle().await;
        namespace.settle().await;
        assert_eq!(policies(&namespace), policies(&plain));
        assert!(json!(policies(&plain)).to_string().contains("443"));
    }
}
