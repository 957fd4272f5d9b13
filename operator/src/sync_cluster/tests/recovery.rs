//! `recovery.bootstrapFrom`, and data that the operator must not take for its own or for absent.

use quartet_crds::{
    conditions::{Reason, Type},
    raft::BootstrapFrom,
    sync_cluster::{RecoverySpec, SyncClusterSpec},
};
use uuid::Uuid;

use super::{Cluster, cluster};
use crate::fixture::seeds;

fn ask(spec: &mut SyncClusterSpec, from: BootstrapFrom) {
    spec.recovery = Some(RecoverySpec { bootstrap_from: Some(from) });
}

fn asking_for(cluster: Cluster, ordinal: u16) -> Cluster {
    let from = cluster.offered(ordinal).unwrap();
    cluster.with_spec(|spec| ask(spec, from))
}

#[test]
fn bootstrap_from_continues_from_any_survivor_and_deletes_no_newer_data() {
    for (seed, members) in seeds(64).zip([3, 5, 3, 7].into_iter().cycle()) {
        cluster().survives_lost_quorums(members, seed, ask);
    }
}

#[test]
fn the_newest_member_is_offered_and_other_values_have_no_effect() {
    let mut cluster = cluster().scaled(5).settled().wiped(0).wiped(1).wiped(2).later();
    cluster.claims.get_mut(&4).unwrap().volume.last_index = 9;
    let right = cluster.offered(4).unwrap();
    for wrong in ["demo-0", "demo-3", "other-4"] {
        cluster.change(|spec| ask(spec, BootstrapFrom { member: wrong.into(), ..right.clone() }));
        let plan = cluster.plan();
        assert!(plan.reason == Reason::QuorumLost && !plan.has_steps(), "{plan}");
        for words in [&format!("demo-4, position: {:?}", right.position), "may be missing", "has no effect"] {
            assert!(plan.message.contains(words), "{plan}");
        }
    }
}

#[test]
fn a_recorded_recovery_is_cancelled_if_the_quorum_returns_first() {
    let mut cluster = asking_for(cluster().three_members().cut(0).cut(1).later(), 2);
    let before = cluster.identity();
    cluster.reconcile(2);
    assert!(cluster.status().recovery.is_some());
    cluster.cut.clear();
    cluster.settle();
    assert_eq!((cluster.identity(), cluster.status().recovery), (before, None));
}

#[test]
fn a_second_choice_wins_over_a_member_that_fell_silent_after_its_command() {
    let mut cluster = asking_for(cluster().scaled(5).settled().wiped(0).wiped(1).wiped(2).later(), 3);
    cluster.rounds(1);
    cluster = cluster.cut(3).later();
    assert!(cluster.plan().message.starts_with("Waiting for demo-3"), "{}", cluster.plan());
    cluster = asking_for(cluster, 4);
    cluster.rounds(3);
    cluster.cut.clear();
    assert!(cluster.until(Reason::ForeignMember).message.contains("pod demo-3 "));
}

#[test]
fn a_survivor_that_the_spec_removes_gives_its_data_to_the_others_first() {
    let cluster = cluster().three_members().wiped(0).damaged(1).later().scaled(1);
    assert!(asking_for(cluster, 2).settled().is_of(1));
}

#[test]
fn a_new_resource_adopts_the_recovered_cluster_and_not_the_majority_of_old_volumes() {
    let mut cluster = asking_for(cluster().three_members().cut(0).cut(1).later(), 2);
    cluster.rounds(3);
    let recovered = cluster.identity();
    cluster.cut.clear();
    cluster.recreate();
    cluster.until(Reason::ForeignMember);
    assert_eq!(cluster.identity(), recovered);
}

#[test]
fn a_volume_of_another_cluster_is_kept_if_it_is_damaged_or_its_member_leaves() {
    for mut cluster in [cluster().three_members().damaged(2), cluster().three_members().scaled(1)] {
        cluster.claims.get_mut(&2).unwrap().volume.cluster = Some(Uuid::max());
        cluster.rounds(20);
        assert_eq!(cluster.claims[&2].volume.cluster, Some(Uuid::max()));
        assert_eq!(cluster.condition(Type::Degraded).1, "ForeignMember");
    }
}

#[test]
fn an_unreadable_cluster_id_is_not_replaced_by_an_empty_cluster() {
    let mut cluster = cluster().three_members().wiped(0).wiped(1).wiped(2).later();
    cluster.resource.status.as_mut().unwrap().cluster_id = Some("unreadable".into());
    assert_eq!(cluster.plan().reason, Reason::DataLost);
}
