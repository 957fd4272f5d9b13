//! What the findings of instances and routers mean for the conditions, and the advice for them.

use quartet_client::findings::{Finding, FindingKind, FindingsReport};

use super::*;
use crate::{
    fixture::{condition, told::Told},
    health::PodHealth,
};

const REPLICA: &str = "store-shard-0-0";
const PRIMARY: &str = "store-shard-0-1";
const THIRD: &str = "store-shard-0-2";

/// The status while these pods report this fault. `change` gets what has been read from [`REPLICA`].
fn reported(
    (store, seen): &(ShardedDatabase, Observed),
    kind: FindingKind,
    names: &[&str],
    change: impl FnOnce(&mut PodHealth<'_>),
) -> ShardedDatabaseStatus {
    let of_pod = |name: &&str| ((*name).to_owned(), vec![Finding::new(kind, "a cause")]);
    let mut told = Told { findings: names.iter().map(of_pod).collect(), ..Told::default() };
    let mut pods = ShardedDatabases::health(store, seen);
    told.read_findings(&mut pods);
    change(pods.iter_mut().find(|pod| pod.name == REPLICA).unwrap());
    told.complete::<ShardedDatabases>(store, &pods, &status(store, seen, 100), inputs(100).now)
}

fn advice(status: &ShardedDatabaseStatus) -> String {
    condition(&status.conditions, Type::Degraded).2
}

fn damage_advice(world: &(ShardedDatabase, Observed), damaged: &[&str]) -> String {
    advice(&reported(world, FindingKind::DataDamaged, damaged, |_| {}))
}

#[track_caller]
fn assert_keeps_the_volume(advice: &str) {
    assert!(advice.contains("REINDEX") && advice.contains("quartet.dev/damage-repaired"), "{advice}");
    assert!(!advice.contains("replace-volume") && !advice.contains("promote"), "{advice}");
}

#[test]
fn a_damaged_replica_gets_a_new_volume_unless_its_primary_is_damaged_or_down() {
    let mut world = running();
    let advice = damage_advice(&world, &[REPLICA]);
    assert!(advice.contains(&format!("Run `kubectl quartet replace-volume {REPLICA}`")), "{advice}");

    assert_keeps_the_volume(&damage_advice(&world, &[REPLICA, PRIMARY]));

    world.1.shards[0].reports.remove(&1);
    assert_keeps_the_volume(&damage_advice(&world, &[REPLICA]));
}

#[test]
fn a_damaged_primary_is_switched_over_only_to_a_streaming_replica_without_damage() {
    let mut world = running();
    let first = damage_advice(&world, &[PRIMARY]);
    let steps = [format!("promote {REPLICA}"), "read the".to_owned(), format!("replace-volume {PRIMARY}")];
    let positions = steps.map(|step| first.find(&step).unwrap_or_else(|| panic!("{first}")));
    assert!(positions.is_sorted(), "{first}");

    let stalled = Finding::new(FindingKind::ReplicaStalled, "a cause");
    for findings in [None, Some(FindingsReport::new(vec![stalled], Some(String::new())))] {
        let status =
            reported(&world, FindingKind::DataDamaged, &[PRIMARY], |replica| replica.findings = findings);
        assert_keeps_the_volume(&advice(&status));
    }

    world.1.shards[0].reports.get_mut(&0).unwrap().state = InstanceState::CatchingUp;
    assert_keeps_the_volume(&damage_advice(&world, &[PRIMARY]));
}

#[test]
fn a_damaged_replica_waits_until_its_damaged_primary_is_replaced() {
    let mut world = running();
    world.1.shards[0].members.pods.insert(2, pod(THIRD, "new", true));
    world.1.shards[0].reports.insert(2, instance(2, InstanceState::Standby, 100));

    let advice = damage_advice(&world, &[REPLICA, PRIMARY]);
    assert!(advice.contains(&format!("promote {THIRD}")), "{advice}");
    assert!(advice.contains(&format!("{REPLICA}: a cause. Repair its primary first")), "{advice}");
}

#[test]
fn only_the_volume_of_a_primary_ends_available() {
    let world = running();
    // The routers are simulated by a StorageCluster.
    let routers = ["files-0", "files-1", "files-2"];
    for (failing, available) in [(&[PRIMARY][..], "False"), (&[REPLICA], "True"), (&routers, "True")] {
        let status = reported(&world, FindingKind::VolumeFailing, failing, |_| {});
        assert_eq!(condition(&status.conditions, Type::Available).0, available, "{failing:?}");
        assert_eq!(condition(&status.conditions, Type::Ready).1, "VolumeFailing", "{failing:?}");
    }
}

#[test]
fn a_router_is_replaced_only_while_the_others_are_a_majority() {
    let world = running();
    for (failing, is_replaced) in [(&["files-0"][..], true), (&["files-0", "files-1"], false)] {
        let advice = advice(&reported(&world, FindingKind::VolumeFailing, failing, |_| {}));
        assert_eq!(advice.contains("replace-volume"), is_replaced, "{advice}");
    }
}

#[test]
fn a_finding_does_not_make_positions_be_written_more_often() {
    let mut world = running();
    let first = reported(&world, FindingKind::VolumeFailing, &[REPLICA], |_| {});
    let (store, seen) = &mut world;
    store.status = Some(first.clone());
    seen.shards[0].reports.insert(1, instance(1, InstanceState::Primary, 200));

    assert_eq!(status(store, seen, 105).shards, first.shards);
}
