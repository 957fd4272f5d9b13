//! The pods of a standby, which has no primaries.

use super::*;

fn following() -> (ShardedDatabase, Observed) {
    let (mut store, mut seen) = running();
    let restore = json!({"startedAt": Timestamp::UNIX_EPOCH, "standby": true});
    store.status.as_mut().unwrap().backup.restore = serde_json::from_value(restore).unwrap();
    for shard in &mut seen.shards {
        let states = [(0, InstanceState::Initialising), (1, InstanceState::Empty)];
        shard.reports = states.map(|(ordinal, state)| (ordinal, instance(ordinal, state, 0))).into();
    }
    (store, seen)
}

#[test]
fn an_update_needs_no_primary_and_replaces_an_image_that_never_becomes_ready() {
    for is_ready in [true, false] {
        let (store, mut seen) = following();
        for ordinal in [0, 1] {
            let old = pod(&names::member("store-shard-1", ordinal), "old", is_ready);
            seen.shards[1].members.pods.insert(ordinal, old);
        }

        for ordinal in [0, 1] {
            let name = names::member("store-shard-1", ordinal);
            let plan = planned(&store, &seen);
            assert!(plan.calls.is_empty() && plan.delete.iter().any(|pod| pod.name == name), "{plan}");

            seen.shards[1].members.pods.insert(ordinal, pod(&name, "new", false));
            assert!(!planned(&store, &seen).has_steps(), "the new pod is not ready yet");
            seen.shards[1].members.pods.insert(ordinal, pod(&name, "new", true));
        }
        assert_eq!(planned(&store, &seen).reason, Reason::Settled);
    }
}

#[test]
fn an_empty_replica_stops_at_once() {
    for (hibernated, replicas) in [(true, 1), (false, 0)] {
        let (mut store, mut seen) = following();
        seen.shards[0].members.stateful_set.as_mut().unwrap().metadata.name = Some("store-shard-0".into());
        store.spec.common.hibernated = hibernated;
        store.spec.replicas_per_shard = replicas;

        let mut plan = planned(&store, &seen);
        assert_eq!(plan.stateful_set("store-shard-0").unwrap().spec.as_ref().unwrap().replicas, Some(1));
    }
}

#[test]
fn a_promoted_standby_is_not_ready_before_its_replicas_have_data() {
    let (store, mut seen) = running();
    for state in [InstanceState::Empty, InstanceState::Cloning] {
        seen.shards[0].reports.get_mut(&0).unwrap().state = state;
        assert_eq!(planned(&store, &seen).reason, Reason::StartingMembers);
    }
}
