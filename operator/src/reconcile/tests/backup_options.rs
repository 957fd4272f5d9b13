//! The options of backups in the control loop of each kind.

use quartet_client::additions;
use quartet_client::backup::{BACKUP_FILE, options::FILE};
use serde_json::{Value, json};

use super::namespace::Namespace;

fn backup() -> Value {
    json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}, "compression": "none"}})
}

#[tokio::test]
async fn only_a_galera_cluster_compresses_and_only_when_its_members_know_how() {
    for namespace in Namespace::of_each_kind(&backup()).await {
        namespace.settle().await;
        assert!(namespace.condition("Accepted").starts_with("SpecAccepted"));

        namespace.change(&json!({"spec": {"backup": {"compression": "zstd"}}}));
        namespace.round().await;
        let accepted = namespace.condition("Accepted");
        let is_refused = accepted.starts_with("SpecInvalid: spec.backup.compression: ");
        assert_eq!(is_refused, !namespace.path.contains("galeraclusters"), "{accepted}");
        assert_eq!(namespace.file(FILE), None, "no member has answered");

        namespace.connect();
        for (level, compresses) in [(2, false), (3, !is_refused)] {
            namespace.about.lock().unwrap().about.level = level;
            namespace.settle().await;
            assert_eq!(namespace.file(FILE).is_some_and(|file| file.contains(r#""zstd":true"#)), compresses);
        }
    }
}

#[tokio::test]
async fn a_bucket_with_demands_has_the_same_network_policy_and_waits_for_new_members() {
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
        assert!(namespace.file(BACKUP_FILE).is_none() && namespace.file(FILE).is_some());
        assert_eq!(policies(&namespace), policies(&plain));
        assert!(json!(policies(&plain)).to_string().contains("443"));

        namespace.connect();
        namespace.about.lock().unwrap().about.level = 2;
        namespace.settle().await;
        let backed_up = namespace.condition("BackedUp");
        assert!(backed_up.starts_with("ImageTooOld: demo-"), "{backed_up}");

        namespace.about.lock().unwrap().about.level = 3;
        namespace.settle().await;
        let backed_up = namespace.condition("BackedUp");
        assert!(backed_up.starts_with("BackupPending"), "{backed_up}");
    }
}

#[tokio::test]
async fn differential_backups_begin_when_all_members_know_them() {
    let [.., namespace] = Namespace::of_each_kind(&backup()).await;
    namespace.settle().await;
    namespace.change(&json!({"spec": {"backup": {"fullEvery": "1h"}}}));
    namespace.settle().await;
    let is_on = || namespace.file(additions::FILE).unwrap().contains(r#""fullEverySeconds":3600"#);
    assert!(!is_on(), "no member has answered");

    namespace.connect();
    for (level, expected) in [(3, false), (4, true)] {
        namespace.about.lock().unwrap().about.level = level;
        namespace.settle().await;
        assert_eq!(is_on(), expected, "level {level}");
    }
}
