//! Changes of the pod template, of the number of replicas, and of the routers' volumes.

use quartet_client::{database::InstanceState, moves::Report};
use serde_json::json;

use super::{
    Kind, Observed, Reason, ShardedDatabase, ShardedDatabases, inputs, planned, pod, running, set, shard,
    store,
};
use crate::{names, sharded_database::routers::storage_of};

fn deleted(store: &ShardedDatabase, seen: &Observed) -> Vec<String> {
    planned(store, seen).delete.into_iter().map(|deletion| deletion.name).collect()
}

/// Every combination of three single instances that are outdated or not, and ready or not.
#[test]
fn a_working_instance_is_restarted_only_while_all_others_work() {
    let (mut store, mut seen) = running();
    (store.spec.shards, store.spec.replicas_per_shard) = (3, 0);
    for (old, down) in (0..64).map(|bits| (bits >> 3, bits & 7)) {
        let name = |number: u8| names::member(&format!("store-shard-{number}"), 0);
        let single = |number: u8| {
            let (mut shard, revision) =
                (shard("", ["new"; 2], true), if old >> number & 1 == 1 { "old" } else { "new" });
            shard.members.pods = [(0, pod(&name(number), revision, down >> number & 1 == 0))].into();
            shard.members.stateful_set = Some(set(1));
            shard
        };
        seen.shards = (0..3).map(single).collect();
        let allowed: u8 = match (down, down & !old) {
            (0, _) => old,
            (_, 0) => down,
            // An instance with the new template is down.
            _ => 0,
        };
        let expected = (0..3).find(|number| allowed >> number & 1 == 1).map(name);
        assert_eq!(deleted(&store, &seen), Vec::from_iter(expected), "old {old:03b}, down {down:03b}");
    }
}

#[test]
fn a_working_router_is_restarted_only_while_all_instances_work() {
    let (store, mut seen) = running();
    for pod in seen.routers.members.pods.values_mut() {
        pod.metadata.labels.get_or_insert_default().insert(names::REVISION.into(), "old".into());
    }
    assert_eq!(deleted(&store, &seen).len(), 1);
    seen.shards[1] = shard("store-shard-1", ["new"; 2], false);
    assert!(!planned(&store, &seen).has_steps());
    seen.shards[1] = shard("store-shard-1", ["old"; 2], false);
    assert_eq!(deleted(&store, &seen), ["store-shard-1-0"]);
}

#[test]
fn the_claim_of_a_removed_replica_is_deleted_when_its_pod_is_gone_and_the_others_serve() {
    let (store, mut seen) = running();
    let claim = json!({"metadata": {"name": "data-store-shard-0-2", "uid": "a", "resourceVersion": "1"}});
    seen.shards[0].members.claims.insert(2, serde_json::from_value(claim).unwrap());
    let store = ShardedDatabase { status: Some(super::status(&store, &running().1, 0)), ..store };
    assert_eq!(deleted(&store, &seen), ["data-store-shard-0-2"]);
    let mut stopping = seen.clone();
    stopping.shards[0].members.pods.insert(2, pod("store-shard-0-2", "new", true));
    seen.shards[0].reports.remove(&1);
    assert!(deleted(&store, &stopping).is_empty() && deleted(&store, &seen).is_empty());
}

#[test]
fn a_resource_is_not_ready_if_its_routers_know_of_newer_shards() {
    let (store, mut seen) = running();
    seen.moves.reports = vec![Report { serving: 1, ..Report::default() }];
    assert_eq!(planned(&store, &seen).reason, Reason::ForeignMember);
}

#[test]
fn new_routers_get_a_size_that_the_instances_have_and_existing_ones_keep_theirs() {
    let (new, existing) = (super::nothing(0).routers.members, running().1.routers.members);
    for (size, own, expected) in [
        ("512Mi", None, ["1Gi", "1Gi"]),
        ("4Gi", None, ["4Gi", "1Gi"]),
        ("1Ti", None, ["10Gi", "1Gi"]),
        ("1Ti", Some("20Gi"), ["20Gi", "20Gi"]),
    ] {
        let spec = store(&json!({"storage": {"size": size}, "router": {"storage": {"size": own}}})).spec;
        assert_eq!([&new, &existing].map(|members| storage_of(&spec, members).size.to_string()), expected);
    }
}

#[test]
fn a_hibernation_stops_the_primary_when_its_replica_streams_or_cannot_be_promoted() {
    let (mut store, mut seen) = running();
    store.spec.common.hibernated = true;
    seen.shards[0].members.stateful_set.as_mut().unwrap().metadata.name = Some("store-shard-0".into());
    let valid = ShardedDatabases::validate(&store, &seen, &inputs(100)).unwrap();
    let planned_set = |seen: &Observed, second| {
        let mut plan = ShardedDatabases::plan(&store, &valid, seen, &inputs(second));
        plan.stateful_set("store-shard-0").unwrap().clone()
    };
    let replicas = |seen: &Observed, second| planned_set(seen, second).spec.unwrap().replicas.unwrap();
    assert_eq!(replicas(&seen, 100), 1);

    seen.shards[0].reports.get_mut(&1).unwrap().timeline = 2;
    assert_eq!(replicas(&seen, 100), 2, "the replica has streamed from an earlier primary");

    let replica = seen.shards[0].reports.get_mut(&0).unwrap();
    (replica.timeline, replica.state) = (2, InstanceState::CatchingUp);
    let annotations = planned_set(&seen, 100).metadata.annotations;
    seen.shards[0].members.stateful_set.as_mut().unwrap().metadata.annotations = annotations;
    assert_eq!([100, 189, 190].map(|second| replicas(&seen, second)), [2, 2, 1]);
}

#[test]
fn the_record_of_a_wait_for_replay_ends_with_the_update() {
    let (store, mut seen) = running();
    let annotations = |seen: &Observed| {
        planned(&store, seen).stateful_set("store-shard-0").unwrap().metadata.annotations.clone()
    };
    let steady = annotations(&seen);

    seen.shards[0] = shard("store-shard-0", ["new", "old"], true);
    seen.shards[0].reports.get_mut(&1).unwrap().received.0 = 1 << 30;
    let waiting = annotations(&seen);
    assert!(waiting != steady && deleted(&store, &seen).is_empty());

    seen.shards[0].members.stateful_set.as_mut().unwrap().metadata.annotations = waiting;
    seen.shards[0].members.pods.insert(1, pod("store-shard-0-1", "new", true));
    assert_eq!(annotations(&seen), steady);
}
