//! Tests of plans and statuses for different observations.

mod changes;
mod findings;
mod health;
mod moves;
mod rebuild;
mod standby;
mod streams;
mod users;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Pod, Secret},
    },
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time},
};
use quartet_client::{
    database::{InstanceReport, InstanceState, Lsn, VolumeReport},
    sharding,
};
use quartet_crds::{
    conditions::{self, Reason, Type},
    sharded_database::{ShardedDatabase, ShardedDatabaseStatus},
};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Call, Observed, Plan, Shard, ShardedDatabases};
use crate::{
    fixture::{settings, storage_class},
    members::Members,
    names,
    plan::{Guard, Object, ObjectKind},
    raft,
    reconcile::{Inputs, Kind, Outcome, Verdict},
    storage_cluster,
};

fn store(spec: &Value) -> ShardedDatabase {
    let mut all = json!({
        "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigint PRIMARY KEY, value text)"}],
        "sharding": [{"table": "data", "column": "id", "range": [{"shard": 0, "from": 1, "to": 6}, {"shard": 1, "from": 6}]}],
        "users": [{"name": "app", "database": "app"}],
    });
    all.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    let mut store = ShardedDatabase::new("store", serde_json::from_value(all).unwrap());
    (store.metadata.namespace, store.metadata.uid) = (Some("default".into()), Some("owner".into()));
    store
}

fn inputs(second: i64) -> Inputs {
    let now = Timestamp::from_second(second).unwrap();
    Inputs {
        settings: settings(),
        now,
        ids: [Uuid::from_u128(1), Uuid::from_u128(2)],
        secret: "ab".repeat(32),
    }
}

/// An observation before anything was created.
fn nothing(shards: usize) -> Observed {
    let members =
        Members { storage_classes: vec![storage_class("standard", true, true)], ..Members::default() };
    let shard = Shard { members: members.clone(), reports: BTreeMap::new() };
    Observed {
        routers: raft::Observed { members, reports: BTreeMap::new() },
        shards: vec![shard; shards],
        moves: super::moves::Moves::default(),
        own_secrets: BTreeMap::new(),
        user_secrets: BTreeMap::new(),
        router_problems: BTreeMap::new(),
        streams: super::streams::Streams::default(),
    }
}

fn pod(name: &str, revision: &str, ready: bool) -> Pod {
    serde_json::from_value(json!({
        "metadata": {"name": name, "uid": name, "resourceVersion": "1", "labels": {(names::REVISION): revision}},
        "spec": {"containers": [], "nodeName": "host"},
        "status": {"phase": "Running", "podIP": "10.0.0.1",
            "containerStatuses": [{"name": "instance", "image": "", "imageID": "", "ready": ready, "restartCount": 0, "state": {"running": {}}}],
            "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]},
    }))
    .unwrap()
}

fn set(replicas: usize) -> StatefulSet {
    serde_json::from_value(json!({
        "metadata": {"generation": 1, "uid": "set"},
        "spec": {"replicas": replicas, "selector": {}, "template": {}, "serviceName": ""},
        "status": {"observedGeneration": 1, "updateRevision": "new", "replicas": replicas},
    }))
    .unwrap()
}

pub(crate) fn instance(ordinal: u16, state: InstanceState, lsn: u64) -> InstanceReport {
    InstanceReport {
        shard: 0,
        ordinal: ordinal.into(),
        incarnation: ordinal.to_string(),
        version: "0.1.0".into(),
        state,
        term: 3,
        timeline: 1,
        received: Lsn(lsn),
        replayed: Lsn(lsn),
        message: None,
        draining: false,
        schema_error: None,
        volume: VolumeReport::default(),
        pending_restart: false,
    }
}

/// Instance 1 is the primary. `revisions`: of the instances' pods. `ready`: whether instance 0 is ready.
fn shard(name: &str, revisions: [&str; 2], ready: bool) -> Shard {
    let pods = (0..).zip(revisions).map(|(ordinal, revision)| {
        (ordinal, pod(&names::member(name, ordinal), revision, ready || ordinal == 1))
    });
    let reports = [(0, InstanceState::Standby, 90), (1, InstanceState::Primary, 100)];
    let reports = reports.map(|(ordinal, state, lsn)| (ordinal, instance(ordinal, state, lsn)));
    let members = Members { stateful_set: Some(set(2)), pods: pods.collect(), ..nothing(0).routers.members };
    Shard { members, reports: reports.into() }
}

/// A healthy resource with two shards. The routers are simulated as members of a StorageCluster, which uses Raft too.
fn running() -> (ShardedDatabase, Observed) {
    let routers = storage_cluster::tests::cluster().three_members();
    let mut store = store(&json!({}));
    store.status = Some(ShardedDatabaseStatus {
        cluster_id: routers.status().cluster_id,
        topology_members: 3,
        ..ShardedDatabaseStatus::default()
    });
    let shards = ["store-shard-0", "store-shard-1"].map(|name| shard(name, ["new", "new"], true));
    let seen = Observed { routers: routers.seen().cluster, shards: shards.into(), ..nothing(0) };
    (store, seen)
}

fn planned(store: &ShardedDatabase, seen: &Observed) -> Plan {
    let valid =
        ShardedDatabases::validate(store, seen, &inputs(100)).unwrap_or_else(|faults| panic!("{faults:?}"));
    let plan = ShardedDatabases::plan(store, &valid, seen, &inputs(100));
    plan.lint(&Guard { retain: true, open: None }, ShardedDatabases::is_disruptive).unwrap();
    plan
}

fn status(store: &ShardedDatabase, seen: &Observed, second: i64) -> ShardedDatabaseStatus {
    let valid = ShardedDatabases::validate(store, seen, &inputs(second)).ok().unwrap();
    let plan = ShardedDatabases::plan(store, &valid, seen, &inputs(second));
    let (outcome, inputs) = (Outcome::default(), inputs(second));
    let verdict =
        Verdict { faults: &[], valid: Some(&valid), plan: &plan, outcome: &outcome, inputs: &inputs };
    ShardedDatabases::status(store, seen, &verdict)
}

fn children(plan: &Plan, kind: ObjectKind) -> Vec<&str> {
    plan.apply.iter().filter(|child| child.object.kind() == kind).map(crate::plan::Child::name).collect()
}

fn secret(plan: &Plan, name: &str) -> Secret {
    let found = plan.apply.iter().find_map(|child| match &child.object {
        Object::Secret(secret) if child.name() == name => Some(secret),
        _ => None,
    });
    Secret {
        metadata: ObjectMeta { uid: Some(name.into()), ..ObjectMeta::default() },
        ..*found.unwrap().clone()
    }
}

fn text(secret: &Secret, key: &str) -> String {
    String::from_utf8(secret.data.as_ref().unwrap()[key].0.clone()).unwrap()
}

#[test]
fn the_status_says_what_a_shard_without_a_primary_waits_for() {
    let (store, mut seen) = running();
    let why =
        "Waiting for instance 1. If its volume is lost, run `kubectl quartet promote POD --accept-loss`";
    let waiting = InstanceReport { message: Some(why.into()), ..instance(0, InstanceState::CatchingUp, 90) };
    seen.shards[1] =
        Shard { reports: [(0, waiting)].into(), ..shard("store-shard-1", ["new", "new"], false) };
    seen.shards[1].members.pods.remove(&1);

    let status = health::World::of(store, seen).after(0);
    for r#type in [Type::Available, Type::Ready] {
        let condition = conditions::find(&status.conditions, r#type).unwrap();
        assert!(condition.status == "False" && condition.message.contains(why), "{condition:?}");
    }
}

#[test]
fn the_first_plan_creates_routers_and_shards() {
    let plan = planned(&store(&json!({})), &nothing(2));
    assert_eq!(children(&plan, ObjectKind::StatefulSet), ["store-router", "store-shard-0", "store-shard-1"]);
    let services = children(&plan, ObjectKind::Service);
    for name in ["store", "store-shard-0", "store-shard-1", "store-router-members", "store-shard-0-members"] {
        assert!(services.contains(&name), "{services:?}");
    }
    assert_eq!(children(&plan, ObjectKind::PodDisruptionBudget).len(), 3);
}

#[test]
fn routers_take_backups_and_reach_the_managers_only_for_them() {
    let reaches = |spec: Value| {
        let plan = planned(&store(&spec), &nothing(2));
        let rules = plan.apply.iter().filter_map(|child| match &child.object {
            Object::NetworkPolicy(policy) if child.name() == "store-shard-0" => {
                Some(json!(policy.spec.as_ref()?.ingress))
            }
            Object::NetworkPolicy(policy) if child.name() == names::topology("store") => {
                Some(json!(policy.spec.as_ref()?.egress))
            }
            _ => None,
        });
        rules.map(|rules| rules.to_string().matches("8199").count()).collect::<Vec<_>>()
    };
    assert_eq!(reaches(json!({})), [0, 1]);
    assert_eq!(
        reaches(json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}})),
        [1, 2]
    );
    let (store, mut seen) = running();
    assert_eq!(ShardedDatabases::backup_members(&store, &seen).unwrap().1, Some(0));
    seen.shards[1].reports.remove(&1);
    assert_eq!(ShardedDatabases::backup_members(&store, &seen).unwrap().1, None);
}

#[test]
fn the_generated_secret_has_all_connection_settings_and_passwords_do_not_change() {
    let store = store(&json!({}));
    let mut seen = nothing(2);
    let first = planned(&store, &seen);
    let app = secret(&first, "store-app");
    let password = text(&app, "password");
    assert_eq!(text(&app, "uri"), format!("postgresql://app:{password}@store.default.svc:5432/app"));
    let all = secret(&first, "store-passwords");
    assert_eq!(text(&all, "app"), password);
    assert_ne!(text(&all, "quartet"), password);
    seen.own_secrets = [("store-app".to_owned(), app), ("store-passwords".to_owned(), all.clone())].into();
    let valid = ShardedDatabases::validate(&store, &seen, &inputs(100)).ok().unwrap();
    let later = Inputs { secret: "cd".repeat(32), ..inputs(200) };
    let second = ShardedDatabases::plan(&store, &valid, &seen, &later);
    assert_eq!(secret(&second, "store-passwords").data, all.data);
}

#[test]
fn routers_get_the_sharding_of_the_spec() {
    let plan = planned(&store(&json!({"reads": {"from": "replica"}})), &nothing(2));
    let settings = plan.apply.iter().find_map(|child| match &child.object {
        Object::ConfigMap(map) if child.name() == "store-settings" => map.data.clone(),
        _ => None,
    });
    let routers: sharding::Settings = serde_json::from_str(&settings.unwrap()["router.json"]).unwrap();
    assert_eq!((routers.check(), routers.tables.len(), routers.topology.len()), (Ok(()), 1, 3));
    assert_eq!(routers.topology[0], "store-router-0.store-router-members.default.svc:8300");
    assert_eq!(routers.reads.from, sharding::Source::Replica);
}

#[test]
fn invalid_specs_are_rejected_with_the_field() {
    let named = json!([{"name": "app", "database": "app", "passwordSecretRef": {"name": "mine"}}]);
    let overlap =
        json!([{"table": "data", "column": "id", "range": [{"shard": 0, "to": 7}, {"shard": 1, "from": 6}]}]);
    for (spec, field) in [
        (json!({"users": named}), "spec.users[0].passwordSecretRef"),
        (json!({"users": [{"name": "none", "database": "app"}]}), "spec.users[0].name"),
        (json!({"users": [{"name": "quartet-console", "database": "app"}]}), "spec.users[0].name"),
        (json!({"sharding": overlap}), "spec.sharding"),
        (json!({"image": "a b"}), "spec.image"),
        (json!({"parameters": {"work_mem": "8MB", "Fsync": false}}), "spec.parameters.Fsync"),
        (json!({"storage": {"size": "2Gi", "storageClassName": "none"}}), "spec.storage.storageClassName"),
    ] {
        let faults = ShardedDatabases::validate(&store(&spec), &nothing(2), &inputs(100)).err().unwrap();
        assert_eq!(faults.iter().map(|fault| fault.field.as_str()).collect::<Vec<_>>(), [field]);
    }
}

#[test]
fn a_healthy_resource_is_ready_and_needs_no_steps() {
    let (store, seen) = running();
    let plan = planned(&store, &seen);
    assert_eq!((plan.reason, plan.has_steps()), (Reason::Settled, false), "{plan}");
    let status = status(&store, &seen, 100);
    let ready = conditions::find(&status.conditions, Type::Ready).unwrap();
    assert_eq!((ready.status.as_str(), status.member_summary.as_deref()), ("True", Some("7/7")), "{ready:?}");
    assert_eq!(status.primaries.as_deref(), Some("2/2"));
    assert_eq!(status.shards[0].primary.as_deref(), Some("store-shard-0-1"));
    assert_eq!((status.shards[0].term, status.shards[0].instances[0].lag_bytes), (3, Some(10)));
}

#[test]
fn an_instance_without_a_position_has_no_lag() {
    let (store, mut seen) = running();
    for (state, lsn) in
        [(InstanceState::Stopped, 0), (InstanceState::Stopping, 90), (InstanceState::Cloning, 0)]
    {
        seen.shards[0].reports.insert(0, instance(0, state, lsn));
        let shown = &status(&store, &seen, 100).shards[0].instances[0];
        assert_eq!((shown.lag_bytes, shown.replay_lag_bytes), (None, None), "{state:?}");
    }
}

#[test]
fn a_new_template_restarts_one_instance_at_a_time_and_the_primary_last() {
    let (store, mut seen) = running();
    let deleted = |seen: &Observed| -> Vec<String> {
        planned(&store, seen).delete.into_iter().map(|deletion| deletion.name).collect()
    };
    seen.shards[1] = shard("store-shard-1", ["old", "old"], true);
    assert_eq!(deleted(&seen), ["store-shard-1-0"]);
    seen.shards[1] = shard("store-shard-1", ["new", "old"], false);
    assert!(deleted(&seen).is_empty(), "the replica is not ready yet");
    seen.shards[1] = shard("store-shard-1", ["new", "old"], true);
    assert_eq!(deleted(&seen), ["store-shard-1-1"]);
    seen.shards[1].reports.remove(&0);
    assert!(deleted(&seen).is_empty(), "the replica does not answer");
}

#[test]
fn instances_restart_for_a_parameter_that_needs_it() {
    let (store, mut seen) = running();
    seen.shards[1].reports.values_mut().for_each(|report| report.pending_restart = true);
    for ordinal in [0, 1] {
        let deleted: Vec<_> =
            planned(&store, &seen).delete.into_iter().map(|deletion| deletion.name).collect();
        assert_eq!(deleted, [names::member("store-shard-1", ordinal)]);
        seen.shards[1].reports.get_mut(&ordinal).unwrap().pending_restart = false;
    }
    assert_eq!(planned(&store, &seen).reason, Reason::Settled);
}

#[test]
fn a_switchover_drains_the_other_replicas_and_then_the_primary() {
    let (mut store, mut seen) = running();
    store.spec.replicas_per_shard = 2;
    let drained = |seen: &Observed| -> Vec<u16> {
        let plan = planned(&store, seen);
        assert_eq!(plan.reason, Reason::SwitchingOver);
        let ordinal =
            |call| if let Call::Drain { shard: 0, ordinal, .. } = call { ordinal } else { panic!("{call}") };
        plan.calls.into_iter().map(ordinal).collect()
    };
    let mut chosen = pod("store-shard-0-2", "new", true);
    chosen.metadata.annotations = Some([(super::switchover::PROMOTE.into(), "True".into())].into());
    seen.shards[0].members.pods.insert(2, chosen);
    assert!(drained(&seen).is_empty(), "it does not follow the primary");
    seen.shards[0].reports.insert(2, instance(2, InstanceState::Standby, 100));
    assert_eq!(drained(&seen), [0]);
    seen.shards[0].reports.get_mut(&0).unwrap().draining = true;
    assert_eq!((drained(&seen), super::switchover::done(&seen.shards[0], 2)), (vec![0, 1], None));
    seen.shards[0].reports.insert(2, InstanceReport { term: 4, ..instance(2, InstanceState::Primary, 100) });
    assert!(drained(&seen).is_empty() && super::switchover::done(&seen.shards[0], 2).is_some());
}

#[test]
fn a_shard_without_a_primary_is_reported() {
    let (store, mut seen) = running();
    seen.shards[0].reports.remove(&1);
    seen.shards[0].members.pods.insert(1, pod("store-shard-0-1", "new", false));
    let status = status(&store, &seen, 100);
    let condition = |of: Type| -> &Condition { conditions::find(&status.conditions, of).unwrap() };
    assert_eq!(
        (condition(Type::Available).status.as_str(), condition(Type::Degraded).status.as_str()),
        ("False", "True")
    );
    assert!(condition(Type::Available).message.contains("store-shard-0"), "{:?}", condition(Type::Available));
    assert_eq!(status.primaries.as_deref(), Some("1/2"));
}

#[test]
fn a_full_volume_is_reported_with_its_pod() {
    let (store, mut seen) = running();
    seen.shards[1].reports.get_mut(&1).unwrap().volume.full = true;
    let status = status(&store, &seen, 100);
    let condition = |of: Type| -> &Condition { conditions::find(&status.conditions, of).unwrap() };
    assert_eq!(
        (condition(Type::Available).status.as_str(), condition(Type::Ready).status.as_str()),
        ("True", "False")
    );
    assert_eq!(condition(Type::Degraded).reason, "VolumeNearlyFull");
    assert!(condition(Type::Degraded).message.contains("store-shard-1-1"));
}

#[test]
fn the_cache_and_the_shared_memory_of_postgresql_follow_its_memory() {
    for (resources, cache, shared) in [
        (json!({}), "128MB", "1Gi"),
        (json!({"limits": {"cpu": "1"}, "requests": {"memory": "4Gi"}}), "1024MB", "4Gi"),
        (json!({"limits": {"memory": "256Mi"}, "requests": {"memory": "128Mi"}}), "64MB", "128Mi"),
    ] {
        let valid = ShardedDatabases::restore(&store(&json!({"resources": resources})), &inputs(0)).unwrap();
        let files = super::settings::config_map(&valid, None).data.unwrap();
        let settings: Value = serde_json::from_str(&files["settings.json"]).unwrap();
        assert_eq!(settings["parameters"]["shared_buffers"], cache);

        let volume = super::instances::shared_memory(&valid.spec.resources);
        assert_eq!(volume.empty_dir.unwrap().size_limit.unwrap().0, shared);
    }
}

#[test]
fn changed_positions_are_reported_every_ten_seconds() {
    let (mut store, mut seen) = running();
    let first = status(&store, &seen, 100);
    assert_eq!(first.positions_at, Some(Time(Timestamp::from_second(100).unwrap())));
    store.status = Some(first.clone());
    assert_eq!(status(&store, &seen, 500), first, "no position has changed");
    let report = instance(1, InstanceState::Primary, 200);
    seen.shards[0].reports.insert(1, report);
    assert_eq!(status(&store, &seen, 105), first);
    assert_ne!(status(&store, &seen, 110).shards, first.shards);
}

#[test]
fn hibernation_stops_instances_before_routers() {
    let (mut store, mut seen) = running();
    store.spec.common.hibernated = true;
    let replicas = |plan: &Plan| -> Vec<i32> {
        let sets = plan.apply.iter().filter_map(|child| match &child.object {
            Object::StatefulSet(set) => set.spec.as_ref()?.replicas,
            _ => None,
        });
        sets.collect()
    };
    assert_eq!(replicas(&planned(&store, &seen)), [3, 1, 1]);
    for shard in &mut seen.shards {
        shard.members.pods.clear();
        shard.reports.clear();
        shard.members.stateful_set = Some(set(0));
    }
    assert_eq!(replicas(&planned(&store, &seen)), [2, 0, 0]);
}

#[test]
fn the_volumes_of_routers_do_not_grow_with_the_data() {
    let (store, mut seen) = running();
    let claim = json!({"spec": {"resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "fixed"}});
    seen.routers.members.claims.insert(0, serde_json::from_value(claim).unwrap());
    seen.routers.members.storage_classes.push(storage_class("fixed", false, false));
    assert!(ShardedDatabases::validate(&store, &seen, &inputs(100)).is_ok());
}

#[test]
fn the_console_can_write_only_if_allowed_and_if_the_database_has_a_user() {
    let reads_only = |write: bool, spec: &Value| {
        let mut inputs = inputs(0);
        inputs.settings.console_key = "key".parse().unwrap();
        inputs.settings.console_write = write;
        let valid = ShardedDatabases::restore(&store(spec), &inputs).unwrap();
        let files = super::settings::config_map(&valid, None).data.unwrap();
        assert!(files["router.json"].contains("\"quartet-console\""), "routers accept its user");
        assert!(files["router.json"].contains("quartet-console-activity"));
        let settings: quartet_client::database::Settings =
            serde_json::from_str(&files["settings.json"]).unwrap();
        settings.users.last().map(|user| (user.name.clone(), user.reads_only)).unwrap()
    };
    let user = |reads_only| ("quartet-console".to_owned(), reads_only);
    assert_eq!(reads_only(true, &json!({})), user(false));
    assert_eq!(reads_only(false, &json!({})), user(true));
    assert_eq!(reads_only(true, &json!({"users": []})), user(true), "no user could own its rows");
}
