//! Resources that are created again on existing objects and volumes.

use std::collections::BTreeMap;

use quartet_client::{
    about::{EXPECTED_RESTORE_FILE, RESTORED_FILE},
    moves::Contents,
};
use serde_json::{Value, json};

use super::{
    api::Fault,
    namespace::{CORE, Namespace, address},
};
use crate::{
    fixture::{random, seeds},
    sharded_database::ShardedDatabases,
};

fn file(namespace: &Namespace, name: &str) -> Option<Value> {
    let files = namespace.api.get(&format!("{CORE}/configmaps/demo-settings"))?;
    serde_json::from_str(files["data"][name].as_str()?).ok()
}

/// What the routers are told to serve.
fn served(namespace: &Namespace) -> Option<Value> {
    file(namespace, "router.json")
        .map(|it| json!([it["generation"], it["shards"], it["version"], it["tables"]]))
}

/// The instances that run get data, and save the record.
async fn fill(namespace: &Namespace, version: &str) {
    namespace.settle().await;
    for (path, pod) in namespace.all("/pods/") {
        let name = pod["metadata"]["name"].as_str().unwrap();
        let contents = Contents { version: Some(version.into()), record: file(namespace, "shards.json") };
        namespace.volumes.lock().unwrap().insert(name.into(), contents);
        namespace.api.edit(&path, |pod| pod["status"]["podIP"] = json!(address(name)));
    }
}

fn layout(shards: u64, version: &str, column: &str) -> Value {
    json!({"shards": shards, "version": version, "sharding": [{"table": "data", "column": column, "hash": {}}]})
}

async fn database(layout: &Value) -> Namespace {
    let namespace =
        Namespace::new::<ShardedDatabases>(json!({"replicasPerShard": 0, "router": {"replicas": 1}})).await;
    namespace.change(&json!({"spec": layout}));
    fill(&namespace, "15").await;
    namespace
}

/// Leaves the status and the volumes as after a move.
async fn move_to(namespace: &Namespace, layout: &Value) {
    let (old, mut serving) = (served(namespace).unwrap(), layout.clone());
    serving["generation"] = json!(1);
    let retired = json!([{"generation": 0, "shards": old[1], "servedUntil": "2999-01-01T00:00:00Z"}]);
    namespace.change(&json!({"spec": layout, "status": {"serving": serving, "retired": retired}}));
    for path in namespace.api.paths("/pods/demo-shard") {
        namespace.api.remove(&path);
    }
    fill(namespace, "17").await;
}

fn only_claims(path: &str, object: &mut Value) -> bool {
    object["metadata"]["annotations"] = json!({});
    path.contains("/data-")
}

#[tokio::test]
async fn routers_get_only_the_newest_shards_whatever_is_lost_or_changed() {
    for seed in seeds(64) {
        let mut random = random(seed);
        let mut truth = layout(1 + random(3), "15", "id");
        let namespace = database(&truth).await;
        if seed % 2 == 0 {
            truth = layout(1 + random(3), "17", "tenant");
            move_to(&namespace, &truth).await;
        }
        let (expected, claims) = (served(&namespace), namespace.api.paths("/data-"));
        for _ in 0..3 {
            let (lost, bare) = (random(3), random(4));
            namespace.restore(|path, object| {
                if random(2) < bare {
                    object["metadata"]["annotations"] = json!({});
                }
                path.contains("/data-") || random(2) >= lost
            });
            let mut spec = layout(1 + random(3), if random(2) == 0 { "15" } else { "17" }, "id");
            spec["moves"] = json!({"enabled": random(2) == 0});
            namespace.change(&json!({"spec": spec}));
            for _ in 0..random(5) {
                namespace.api.fail(usize::try_from(random(200)).unwrap(), Fault::After);
                namespace.watches.delay(random(u64::MAX));
                namespace.round().await;
                let now = served(&namespace);
                assert!(now.is_none() || now == expected, "seed {seed}: {now:?}, not {expected:?}");
            }
        }
        namespace.api.state().fault = None;
        namespace.connect();
        namespace.change(&json!({"spec": truth}));
        namespace.settle().await;
        let context = format!("seed {seed}: {}", namespace.condition("Ready"));
        assert_eq!((served(&namespace), namespace.api.paths("/data-")), (expected, claims), "{context}");
        assert!(namespace.condition("Accepted").starts_with("SpecAccepted"), "{context}");
        let pods = namespace.all(if seed % 2 == 0 { "/pods/demo-g1" } else { "/pods/demo-shard" });
        assert!(pods.len() == truth["shards"] && !json!(pods).to_string().contains("EXAMINE"), "{context}");
    }
}

#[tokio::test]
async fn a_spec_that_does_not_fit_the_volumes_is_refused_with_the_value_that_does() {
    for (annotations, records) in [(true, true), (false, true), (false, false)] {
        let namespace = database(&layout(2, "15", "id")).await;
        for volume in namespace.volumes.lock().unwrap().values_mut().filter(|_| !records) {
            volume.record = None;
        }
        namespace
            .restore(|path, object| path.contains("/data-") && (annotations || only_claims(path, object)));
        namespace.change(&json!({"spec": {"shards": 1}}));
        namespace.settle().await;
        let ready = namespace.condition("Ready");
        assert!(ready.starts_with("SpecInvalid: spec.shards") && ready.contains("shards: 2 "), "{ready}");
    }
}

#[tokio::test]
async fn a_new_resource_need_not_list_every_distributed_table() {
    let namespace = database(&layout(2, "15", "id")).await;
    namespace.restore(|path, _| path.contains("/data-"));
    namespace.change(&json!({"spec": {"sharding": []}}));
    namespace.round().await;
    assert_eq!(served(&namespace), Some(json!([0, 2, "15", []])));
}

#[tokio::test]
async fn nothing_serves_while_the_newest_data_may_be_elsewhere() {
    let namespace = database(&layout(1, "15", "id")).await;
    move_to(&namespace, &layout(2, "17", "id")).await;
    let refuses = async |words: &str| {
        namespace.settle().await;
        assert!(namespace.condition("Ready").contains(words), "{}", namespace.condition("Ready"));
        assert_eq!(served(&namespace), None);
    };
    namespace.change(&json!({"spec": {"replicasPerShard": 1}}));
    namespace.settle().await;
    namespace.restore(|path, object| only_claims(path, object) && !path.contains("g1-1"));
    namespace.change(&json!({"spec": {"replicasPerShard": 0, "shards": 1}}));
    refuses("spec.replicasPerShard: must be at least 1").await;
    namespace.change(&json!({"spec": {"replicasPerShard": 1}}));
    refuses("DataLost: The data is on 2 shards, but there is no claim of demo-g1-1").await;
    namespace.volumes.lock().unwrap().values_mut().for_each(|volume| volume.record = None);
    refuses("from before and after a move").await;
}

#[tokio::test]
async fn restored_objects_are_adopted_with_their_secrets_but_not_their_folder_for_backups() {
    let backup = json!({"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}});
    let common = json!({"tls": {"enabled": true}, "backup": backup, "deletionPolicy": "Delete"});
    for (namespace, seed) in Namespace::of_each_kind(&common).await.into_iter().zip(0..) {
        let secrets = || -> BTreeMap<String, Value> {
            let mut all = namespace.all("/secrets/demo");
            for secret in all.values_mut() {
                *secret = secret["data"].take();
                secret["backup-options.json"] = Value::Null;
                secret["backup.json"] = Value::Null;
            }
            all
        };
        namespace.settle().await;
        let (before, mut random) = (secrets(), random(seed));
        for history in seeds(16) {
            namespace.restore(|path, _| {
                history == 0 || path.contains("/secrets/") || path.contains("/data-") || random(2) == 0
            });
            namespace.api.fail(usize::try_from(random(100)).unwrap(), Fault::After);
            namespace.watches.delay(random(u64::MAX));
            namespace.round().await;
            namespace.settle().await;
            let uid = namespace.api.get(&namespace.path).unwrap()["metadata"]["uid"].take();
            assert_eq!(secrets(), before);
            for (path, object) in namespace.all("/demo") {
                if path != namespace.path && !path.contains("/pods/") && !path.contains("/events/") {
                    let claim = object.pointer("/spec/volumeClaimTemplates/0").unwrap_or(&object);
                    let owners = [&object, claim].map(|it| &it["metadata"]["ownerReferences"][0]["uid"]);
                    assert_eq!(owners, [&uid; 2], "{path}");
                }
            }
            assert!(
                namespace
                    .file("backup-options.json")
                    .unwrap()
                    .contains(&format!("demo-{}\"", uid.as_str().unwrap()))
            );
            assert_eq!(namespace.file("quartet.namespace").as_deref(), Some("default"));
        }
    }
}

#[tokio::test]
async fn a_restored_resource_continues_on_its_volumes_unless_it_asks_for_another_backup() {
    let restore = json!({"restore": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}});
    for namespace in Namespace::of_each_kind(&restore).await {
        let done = json!({"startedAt": "2026-01-01T00:00:00Z", "completedAt": "2026-01-01T00:01:00Z"});
        namespace.round().await;
        namespace.change(&json!({"status": {"restore": done}}));
        namespace.settle().await;
        for (backup, reason) in [("other", "SpecInvalid: spec.restore"), ("latest", "SpecAccepted")] {
            namespace.restore(|path, _| path.contains("/data-"));
            namespace.change(&json!({"spec": {"restore": {"backup": backup}}}));
            namespace.round().await;
            assert!(
                namespace.condition("Accepted").starts_with(reason),
                "{}",
                namespace.condition("Accepted")
            );
        }
        assert_eq!(namespace.api.get(&namespace.path).unwrap()["status"]["restore"], done);
        assert!(
            namespace.api.get(&format!("{CORE}/secrets/demo-admin")).unwrap()["data"]["restore.json"]
                .is_null()
        );
    }
}

#[tokio::test]
async fn the_volumes_prove_a_restore_that_their_claims_have_forgotten() {
    let restore = json!({"restore": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}});
    for namespace in Namespace::of_each_kind(&restore).await {
        let done = json!({"startedAt": "2026-01-01T00:00:00Z", "completedAt": "2026-01-01T00:01:00Z"});
        namespace.round().await;
        namespace.change(&json!({"status": {"restore": done}}));
        fill(&namespace, "15").await;
        let record = namespace.file(RESTORED_FILE).unwrap();
        namespace.tell_about("restored", json!(record));
        for (backup, fits) in [("other", false), ("latest", true)] {
            namespace.restore(only_claims);
            namespace.change(&json!({"spec": {"restore": {"backup": backup}}}));
            let claims = namespace.all("/data-");
            namespace.round().await;
            assert_eq!(record.contains(&namespace.file(EXPECTED_RESTORE_FILE).unwrap()), fits);
            namespace.connect();
            namespace.settle().await;
            let ready = namespace.condition("Ready");
            assert_eq!(
                namespace.api.get(&namespace.path).unwrap()["status"]["restore"] == done,
                fits,
                "{ready}"
            );
            assert_eq!(
                [ready.contains("remove spec.restore"), namespace.all("/data-") == claims],
                [!fits; 2],
                "{ready}"
            );
            assert_eq!(namespace.file("restore.json"), None);
        }
    }
}
