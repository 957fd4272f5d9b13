//! Simulated clusters reach the desired state after any fault, even if the operator is killed between any two actions.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quartet_crds::{
    common::DeletionPolicy,
    conditions::{Reason, Type},
    sync_cluster::MemberRole,
};

use super::{Cluster, cluster};
use crate::{
    fixture::{Model, common_tests::common_tests, random, seeds},
    plan::ObjectKind,
    raft::fixture::Raft,
};

fn roles(cluster: &Cluster) -> Vec<MemberRole> {
    cluster.status().members.iter().map(|member| member.role).collect()
}

common_tests!(cluster);

#[test]
fn three_empty_members_become_one_cluster() {
    let cluster = cluster().three_members();
    assert!(cluster.is_of(3));
    assert_eq!(roles(&cluster), [MemberRole::Voter; 3]);
    let status = cluster.status();
    assert_eq!(status.member_summary.as_deref(), Some("3/3"));
    assert_eq!(status.leader.as_deref(), Some("demo-0 (1/3)"));
    assert_eq!(status.cluster_id, cluster.own.clusters.keys().next().map(ToString::to_string));
    assert_eq!(status.operation, None);
}

#[test]
fn the_status_of_an_idle_cluster_does_not_change() {
    let mut cluster = cluster().three_members();
    let before = cluster.resource.status.clone();
    for _ in 0..50 {
        cluster.tick();
        let plan = cluster.reconcile(usize::MAX);
        assert!(!plan.has_steps(), "{plan}");
        assert!(plan.apply.iter().all(|child| child.object.kind() != ObjectKind::Pod), "{plan}");
    }
    assert_eq!(cluster.resource.status, before);
}

#[test]
fn a_member_with_an_empty_volume_becomes_a_voter_again() {
    for ordinal in 0..3 {
        let mut cluster = cluster().three_members().wiped(ordinal).later();
        assert_eq!(cluster.condition(Type::Available).0, "True");
        assert_eq!(roles(&cluster)[usize::from(ordinal)], MemberRole::Empty);
        cluster.settle();
        assert!(cluster.is_of(3));
    }
}

/// With all pods as members, and with only the first three.
#[test]
fn a_new_image_is_rolled_out_to_every_pod() {
    for voters in [None, Some(3)] {
        let mut cluster = cluster().scaled(5);
        cluster.own.voters = voters;
        cluster.settle();
        let before: Vec<String> = cluster.pods.values().map(|pod| pod.uid.clone()).collect();
        cluster.change(|spec| spec.image = Some("quartet/node:2".to_owned()));
        cluster.settle();
        assert!(cluster.is_of(5) && cluster.pods.values().all(|pod| !before.contains(&pod.uid)));
    }
}

#[test]
fn only_the_first_three_pods_may_be_members() {
    let mut cluster = cluster();
    cluster.own.voters = Some(3);
    for replicas in [5, 7, 3, 5, 1, 5] {
        cluster.scale(replicas);
        cluster.settle();
        let pods = usize::try_from(replicas).unwrap();
        assert!(cluster.is_settled(), "{replicas}: {:#?}", cluster.status());
        assert!(Raft::has_members(&cluster, pods) && cluster.pods.len() == pods, "{replicas}");
    }
    let cluster = cluster.wiped(0).wiped(1).wiped(2).later();
    assert_eq!(cluster.condition(Type::Degraded).1, "DataLost", "the other pods do not have the data");
}

#[test]
fn a_single_member_is_restarted_too() {
    let mut cluster = cluster().scaled(1).settled();
    let before = cluster.pods[&0].uid.clone();
    cluster.change(|spec| spec.lock.default_ttl = quartet_crds::duration::Duration::new("10s"));
    cluster.settle();
    assert!(cluster.is_of(1));
    assert_ne!(cluster.pods[&0].uid, before);
}

#[test]
fn a_smaller_recreated_resource_uses_all_retained_volumes_first() {
    let mut cluster = cluster().scaled(5).settled();
    let identity = cluster.status().cluster_id;
    cluster.recreate();
    cluster.change(|spec| spec.replicas = 3);
    cluster.settle();
    assert!(cluster.is_of(3));
    assert_eq!(cluster.status().cluster_id, identity);
}

/// Otherwise partitions that the operator does not know could lose members unnoticed.
#[test]
fn retained_volumes_with_another_number_of_partitions_are_not_used() {
    for partitions in [2, 4] {
        let mut cluster = cluster().three_members();
        let identity = cluster.status().cluster_id;
        cluster.recreate();
        cluster.change(|spec| spec.partitions = partitions);
        let plan = cluster.until(Reason::ForeignMember);
        assert!(plan.message.contains("with 3 partitions") && plan.record.is_none(), "{plan}");
        cluster.change(|spec| spec.partitions = 3);
        cluster.settle();
        assert!(cluster.is_of(3) && cluster.status().cluster_id == identity);
    }
}

/// If the resource is deleted before it has adopted the volumes, they still exist.
#[test]
fn volumes_of_an_earlier_resource_get_an_owner_only_when_they_are_adopted() {
    let mut cluster = cluster().three_members();
    cluster.recreate_with_older_volumes(3);
    cluster.change(|spec| spec.common.deletion_policy = DeletionPolicy::Delete);
    let owned = |cluster: &Cluster| {
        let owners =
            |claim: &PersistentVolumeClaim| claim.metadata.owner_references.clone().unwrap_or_default();
        cluster.claims.values().filter(|claim| !owners(&claim.object).is_empty()).count()
    };
    cluster.silent = [0, 1, 2].into();
    cluster.rounds(5);
    assert_eq!(owned(&cluster), 0);
    cluster.silent.clear();
    cluster.settle();
    assert_eq!(owned(&cluster), 3);
}

#[test]
fn cancelled_scaling_up_leaves_no_empty_volumes() {
    let mut cluster = cluster().three_members().scaled(5);
    while !(3..5).all(|ordinal| cluster.seen().is_empty(ordinal)) {
        cluster.rounds(1);
    }
    let mut cluster = cluster.scaled(3).settled();
    assert!(cluster.is_of(3));
    // If these members have never responded, their volumes are kept, because their contents are unknown.
    cluster.change(|spec| spec.replicas = 5);
    cluster.rounds(1);
    cluster.cut.extend([3, 4]);
    let cluster = cluster.scaled(3).settled();
    assert_eq!((cluster.pods.len(), cluster.claims.len()), (3, 5));
}

/// `replicas` is smaller than before, and the volume of the only desired member is empty.
#[test]
fn no_cluster_is_created_next_to_volumes_of_an_earlier_resource() {
    let mut cluster = cluster().three_members();
    cluster.recreate_with_older_volumes(1);
    cluster.wipe(0);
    let plan = cluster.until(Reason::ForeignMember);
    assert!(plan.record.is_none() && plan.message.contains("spec.replicas to 3"), "{plan}");
    // The status reports this, and its advice works.
    cluster.reconcile(usize::MAX);
    assert_eq!(cluster.condition(Type::Degraded), ("True".to_owned(), "ForeignMember".to_owned()));
    cluster.change(|spec| spec.replicas = 3);
    cluster.settle();
    assert!(cluster.is_of(3));
}

/// The resource is deleted with `deletionPolicy: Delete`, and created again before the garbage collector has run.
#[test]
fn volumes_that_will_be_deleted_with_an_earlier_resource_are_not_used() {
    let mut cluster = cluster().three_members();
    cluster.change(|spec| spec.common.deletion_policy = DeletionPolicy::Delete);
    cluster.settle();
    cluster.recreate_at_once();
    cluster.resource.metadata.uid = Some("next".to_owned());
    assert!(cluster.seen().reports.len() == 3, "the earlier members still answer");
    for _ in 0..5 {
        let plan = cluster.reconcile(usize::MAX);
        assert!(plan.message.contains("earlier resource"), "{plan}");
        assert_eq!(cluster.status().cluster_id, None);
        cluster.tick();
    }
    assert!(
        cluster.set.is_none()
            && cluster.claims.values().all(|claim| {
                let owners = claim.object.metadata.owner_references.iter().flatten();
                owners.into_iter().all(|owner| owner.uid == "owner")
            })
    );
    cluster.claims.clear();
    cluster.own.clusters.clear();
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn a_cluster_that_is_not_ready_for_long_is_reconciled_less_often() {
    let mut cluster = cluster().three_members().cut(1).later();
    cluster.reconcile(usize::MAX);
    let pace = |cluster: &Cluster| cluster.plan().recheck_after.unwrap().as_secs();
    assert_eq!(pace(&cluster), 2);
    cluster.wait(3600);
    assert_eq!(pace(&cluster), 10);
}

#[test]
fn members_are_repaired_while_the_storage_class_is_missing() {
    let mut cluster = cluster();
    cluster.resource.spec.storage.storage_class_name = Some("standard".to_owned());
    let mut cluster = cluster.three_members();
    let classes = std::mem::take(&mut cluster.classes);
    assert_eq!(cluster.condition(Type::Accepted).0, "True", "all volumes exist");
    cluster.change(|spec| spec.replicas = 5);
    assert_eq!(cluster.condition(Type::Accepted), ("False".to_owned(), "StorageClassNotFound".to_owned()));
    assert_eq!(cluster.condition(Type::Available).0, "True");
    cluster.wipe(1);
    cluster.settle();
    assert_eq!(roles(&cluster), [MemberRole::Voter; 3]);
    cluster.classes = classes;
    cluster.settle();
    assert!(cluster.is_of(5));
}

/// Each operator is killed after a random number of actions, while many things happen to the cluster.
#[test]
fn the_next_operator_completes_what_a_killed_one_has_started() {
    for seed in seeds(40) {
        let mut next = random(seed);
        let mut cluster = cluster();
        for chapter in 0..8 {
            match next(6) {
                0 => cluster.change(|spec| spec.replicas = 5),
                1 => cluster.change(|spec| spec.replicas = 3),
                2 => cluster.change(|spec| spec.image = Some(format!("quartet/node:{seed}-{chapter}"))),
                // While the cluster is hibernated, two lost volumes would be a lost quorum.
                3 if !cluster.resource.spec.common.hibernated && cluster.claims.len() >= 3 => {
                    cluster.wipe(u16::try_from(next(3)).unwrap());
                }
                4 => cluster.change(|spec| spec.common.hibernated = !spec.common.hibernated),
                _ => cluster.set = None,
            }
            // A plan has up to twelve actions, so most operators complete theirs.
            cluster.settle_with(
                |round| if round < 200 { usize::try_from(next(24)).unwrap() } else { usize::MAX },
            );
        }
        cluster.change(|spec| (spec.replicas, spec.common.hibernated) = (3, false));
        cluster.settle();
        assert!(cluster.is_of(3), "seed {seed}: {}", cluster.plan());
    }
}
