//! Checks that a simulated cluster reaches the desired state from any situation, also if the operator is killed between
//! any two actions. The model checks the safety rules all the time.

mod backups;
mod lost_hosts;
mod manual_recovery;
mod resync;
mod rollouts;

use quartet_crds::{
    common::DeletionPolicy,
    conditions::{Reason, Type},
    galera_cluster::{MemberState, OperationKind},
};

use self::manual_recovery::recover_manually;
use super::{
    Command,
    fixture::{Cluster, Data, cluster},
};
use crate::fixture::{common_tests::common_tests, random, seeds};

fn states(cluster: &Cluster) -> Vec<MemberState> {
    cluster.status().members.iter().map(|member| member.state).collect()
}

common_tests!(cluster);

#[test]
fn three_empty_members_form_one_cluster() {
    let cluster = cluster().settled();
    assert!(cluster.is_of(3));
    assert_eq!(states(&cluster), [MemberState::Synced; 3]);
    let status = cluster.status();
    assert_eq!(status.member_summary.as_deref(), Some("3/3"));
    assert_eq!(status.primary.as_deref(), Some("shop-0"));
    assert_eq!(status.cluster, cluster.own.acknowledged.map(|last| last.cluster().to_string()));
    assert_eq!((status.operation, cluster.own.bootstraps), (None, 1));
}

#[test]
fn the_cluster_recovers_after_all_members_were_killed_at_once() {
    let mut cluster = cluster().settled();
    for round in 0..20_u16 {
        cluster.kill_all();
        assert_eq!(cluster.condition(Type::Quorate), ("False".to_owned(), "PrimaryMissing".to_owned()));
        assert_eq!(cluster.condition(Type::Recovering).0, "True");
        cluster.settle();
        assert!(cluster.is_of(3), "{round}");
    }
    assert_eq!(cluster.own.bootstraps, 21);
}

#[test]
fn the_only_running_server_gets_permission() {
    let mut cluster = cluster().settled();
    for ordinals in [[0, 1], [0, 2], [1, 2]] {
        for ordinal in ordinals {
            cluster.kill(ordinal);
        }
        let survivor = (0..3).find(|ordinal| !ordinals.contains(ordinal)).unwrap();
        let plan = cluster.until(Reason::Bootstrapping);
        assert_eq!(plan.calls[0].ordinal, survivor, "{plan}");
        cluster.settle();
        assert!(cluster.is_of(3));
    }
}

#[test]
fn a_survivor_that_lacks_acknowledged_data_stops_and_another_member_bootstraps() {
    for survivor in 0..3 {
        let mut cluster = cluster().settled();
        cluster.kill_two_ahead(survivor);
        let plan = cluster.until(Reason::Bootstrapping);
        assert_ne!(plan.calls[0].ordinal, survivor, "{plan}");
        cluster.settle();
        assert!(cluster.is_of(3));
    }
}

#[test]
fn the_most_advanced_member_bootstraps() {
    let mut cluster = cluster().settled();
    for ahead in 0..3 {
        cluster.kill_all();
        cluster.crashed_ahead(ahead, 3);
        let plan = cluster.until(Reason::Bootstrapping);
        assert_eq!(plan.calls[0].ordinal, ahead, "{plan}");
        cluster.settle();
        assert!(cluster.is_of(3));
    }
}

/// The last acknowledged data may be torn on any of the members, or on all.
#[test]
fn after_a_crash_during_a_ddl_statement_the_newest_data_is_copied_to_all_members() {
    for ahead in 0..3 {
        for torn in 1..8_u16 {
            let mut cluster = cluster().settled();
            cluster.kill_all();
            cluster.crashed_ahead(ahead, 3);
            for ordinal in (0..3).filter(|ordinal| torn & (1 << ordinal) != 0) {
                let point = cluster.point(ordinal).unwrap();
                cluster.set_data(ordinal, Data::Torn(point));
            }
            let plan = cluster.until(Reason::Bootstrapping);
            let Command::Bootstrap(permission) = &plan.calls[0].command else { panic!("{plan}") };
            let is_torn = torn & (1 << ahead) != 0;
            assert_eq!((plan.calls[0].ordinal, permission.new_history), (ahead, is_torn), "{plan}");
            cluster.settle();
            assert!(cluster.is_of(3));
            assert_eq!(cluster.status().begun_from.is_some(), is_torn);
        }
    }
}

#[test]
fn a_member_with_an_empty_or_incomplete_volume_joins_and_never_bootstraps() {
    for data in [Data::None, Data::Incomplete] {
        for ordinal in 0..3 {
            let mut cluster = cluster().settled();
            cluster.flush();
            cluster.kill_all();
            if data == Data::None {
                cluster.delete_volume(ordinal);
            } else {
                cluster.set_data(ordinal, data);
            }
            cluster.settle();
            assert!(cluster.is_of(3));
        }
    }
}

#[test]
fn a_member_that_does_not_respond_is_waited_for_and_named() {
    let mut cluster = cluster().settled();
    cluster.kill_all();
    cluster.cut.insert(1);
    let plan = cluster.until(Reason::WaitingForMembers);
    assert!(plan.message.contains("shop-1"), "{plan}");
    cluster.rounds(30);
    assert!(cluster.primaries().is_empty());
    cluster.cut.clear();
    cluster.settle();
    assert!(cluster.is_of(3));
}

/// It may have acknowledged transactions that no other disk has, and no user has given them up.
#[test]
fn a_volume_that_lost_its_data_blocks_recovery_until_its_claim_is_deleted() {
    for ordinal in 0..3 {
        for (restored, files_are_left) in [(true, false), (false, false), (true, true), (false, true)] {
            let mut cluster = cluster().settled();
            cluster.kill_all();
            cluster.crashed_ahead(ordinal, 3);
            let held = cluster.point(ordinal).unwrap();
            if files_are_left {
                cluster.set_data(ordinal, Data::Gone);
            } else {
                cluster.wipe(ordinal);
            }
            let plan = cluster.until(Reason::DataLost);
            assert!(plan.message.contains(&format!("delete the claim data-shop-{ordinal}")), "{plan}");
            let formed = cluster.own.bootstraps;
            cluster.rounds(20);
            assert_eq!(cluster.own.bootstraps, formed);
            assert_eq!(cluster.condition(Type::Recovering), ("True".to_owned(), "DataLost".to_owned()));
            if restored {
                cluster.set_data(ordinal, Data::At(held));
                let plan = cluster.until(Reason::Bootstrapping);
                assert!(plan.calls[0].ordinal == ordinal && !plan.message.contains("is lost"), "{plan}");
            } else {
                cluster.delete_volume(ordinal);
                let plan = cluster.until(Reason::Bootstrapping);
                assert!(plan.message.contains(&format!("The data of shop-{ordinal} is gone")), "{plan}");
            }
            cluster.settle();
            assert!(cluster.is_of(3));
        }
    }
}

/// The disk that was mounted before may have the last acknowledged transactions.
#[test]
fn a_volume_with_foreign_data_blocks_recovery() {
    for restored in [true, false] {
        let mut cluster = cluster().settled();
        cluster.kill_all();
        cluster.crashed_ahead(1, 3);
        let (held, foreign) = (cluster.point(1).unwrap(), cluster.foreign_data());
        cluster.set_data(1, Data::At(foreign));
        let plan = cluster.until(Reason::DataLost);
        assert!(plan.message.contains("delete the claim data-shop-1"), "{plan}");
        if restored {
            cluster.set_data(1, Data::At(held));
        } else {
            cluster.delete_volume(1);
        }
        cluster.settle();
        assert!(cluster.is_of(3));
    }
}

#[test]
fn a_volume_with_foreign_data_is_reported_and_not_overwritten() {
    let mut cluster = cluster().settled();
    let foreign = cluster.foreign_data();
    cluster.kill(1);
    cluster.set_data(1, Data::At(foreign));
    cluster.rounds(10);
    assert_eq!(cluster.condition(Type::Available).0, "True");
    assert_eq!(cluster.condition(Type::Degraded), ("True".to_owned(), "ForeignMember".to_owned()));
    assert_eq!(cluster.point(1), Some(foreign));
}

#[test]
fn a_network_partition_never_creates_two_primary_components() {
    for minority in 0..3 {
        let mut cluster = cluster().settled();
        cluster.cut.insert(minority);
        for _ in 0..20 {
            cluster.tick();
            cluster.reconcile(usize::MAX);
        }
        assert_eq!(cluster.primaries().len(), 2);
        assert_eq!(cluster.condition(Type::Available).0, "True");
        cluster.cut.clear();
        cluster.settle();
        assert!(cluster.is_of(3));
        assert_eq!(cluster.own.bootstraps, 1);
    }
}

/// A second operator still has the state from before the first one acted.
#[test]
fn a_stale_operator_cannot_bootstrap_a_second_member() {
    let mut cluster = cluster().settled();
    cluster.kill_all();
    let first = cluster.until(Reason::Bootstrapping);
    let calls = first.calls.clone();
    cluster.settle();
    cluster.kill(1);
    cluster.kill(2);
    // These commands name runs that have ended.
    for call in calls {
        let Command::Bootstrap(permission) = call.command else { panic!("{first}") };
        (0..3).for_each(|ordinal| cluster.bootstrap(ordinal, &permission));
    }
    assert!(cluster.primaries().is_empty());
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn the_next_operator_repeats_a_recorded_permission() {
    let mut cluster = cluster().settled();
    cluster.kill_all();
    cluster.until(Reason::Bootstrapping);
    // The operator is killed after it recorded the permission and before it sent it.
    cluster.reconcile(2);
    let recorded = cluster.resource.status.clone().unwrap().operation.unwrap();
    assert_eq!(recorded.kind, OperationKind::Bootstrap);
    cluster.tick();
    let plan = cluster.plan();
    assert!(plan.record.is_none(), "{plan}");
    let Command::Bootstrap(permission) = &plan.calls[0].command else { panic!("{plan}") };
    assert_eq!(permission.operation.to_string(), recorded.id);
    // The run ends before the command arrives, so another permission is needed.
    cluster.kill(plan.calls[0].ordinal);
    let plan = cluster.until(Reason::Bootstrapping);
    assert!(plan.record.is_some(), "{plan}");
    let Command::Bootstrap(permission) = &plan.calls[0].command else { panic!("{plan}") };
    assert_ne!(permission.operation.to_string(), recorded.id);
    assert_eq!(permission.run, cluster.run(plan.calls[0].ordinal));
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn the_loss_of_the_first_volume_during_creation_is_reported() {
    let mut cluster = cluster();
    cluster.until(Reason::Founding);
    cluster.reconcile(2);
    cluster.wipe(0);
    let plan = cluster.until(Reason::DataLost);
    assert!(plan.calls.is_empty() && plan.message.contains("shop-0"), "{plan}");
}

#[test]
fn volumes_that_are_deleted_with_an_earlier_resource_are_not_used() {
    let mut cluster =
        cluster().with_spec(|spec| spec.common.deletion_policy = DeletionPolicy::Delete).settled();
    // The pods of the deleted resource still run and are Primary.
    cluster.recreate_at_once();
    cluster.resource.metadata.uid = Some("the next".to_owned());
    for _ in 0..5 {
        let plan = cluster.reconcile(usize::MAX);
        assert!(plan.message.contains("earlier resource") && plan.calls.is_empty(), "{plan}");
        assert_eq!(cluster.status().cluster, None);
        cluster.tick();
    }
}

/// `replicas` is lower than before, so no pod mounts a volume that may have the newest data.
#[test]
fn a_new_resource_does_not_ignore_older_volumes_beyond_its_replicas() {
    let mut cluster = cluster().settled();
    cluster.recreate_with_older_volumes(1);
    let plan = cluster.until(Reason::ForeignMember);
    assert!(plan.record.is_none() && plan.message.contains("spec.replicas to 3"), "{plan}");
    cluster.change(|spec| spec.replicas = 3);
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn a_single_member_restarts_and_recovers() {
    let mut cluster = cluster().with_spec(|spec| spec.replicas = 1).settled();
    cluster.change(|spec| spec.server.snapshot_isolation = false);
    cluster.settle();
    assert!(cluster.is_of(1));
    cluster.kill_all();
    cluster.settle();
    assert!(cluster.is_of(1));
}

#[test]
fn a_hibernated_cluster_is_not_recovering() {
    let cluster = cluster().settled().with_spec(|spec| spec.common.hibernated = true).settled();
    assert_eq!(cluster.condition(Type::Recovering).0, "False");
}

#[test]
fn the_status_is_written_every_ten_seconds_on_a_busy_cluster_and_never_on_an_idle_one() {
    let mut cluster = cluster().settled();
    let mut written = 0;
    for _ in 0..60 {
        let before = cluster.resource.status.clone();
        cluster.reconcile(usize::MAX);
        written += u32::from(cluster.resource.status != before);
        cluster.tick();
    }
    assert!((5..=7).contains(&written), "{written}");
    let highest = |cluster: &Cluster| cluster.resource.status.as_ref().unwrap().highest_seqno;
    let before = highest(&cluster);
    // Time passes without writes.
    for _ in 0..=60 {
        cluster.reconcile(usize::MAX);
        cluster.wait(1);
    }
    assert!(highest(&cluster) >= before);
    let settled = cluster.resource.status.clone();
    for _ in 0..60 {
        cluster.wait(1);
        cluster.reconcile(usize::MAX);
    }
    assert_eq!(cluster.resource.status, settled);
}

/// Random events, each with an operator that is killed after a random number of actions.
#[test]
fn the_next_operator_can_always_continue_after_one_was_killed() {
    for seed in seeds(60) {
        let mut next = random(seed);
        let mut cluster = cluster();
        cluster.own.random.seed(!seed);
        for event in 0..10 {
            let members = u16::try_from(cluster.pods.len()).unwrap();
            match next(11) {
                0 => cluster.change(|spec| spec.replicas = 5),
                1 => cluster.change(|spec| spec.replicas = 3),
                2 => cluster.change(|spec| spec.image = Some(format!("quartet/mariadb:{seed}-{event}"))),
                // One volume at a time, while the others have all data.
                3 if members >= 3 && cluster.primaries().len() == usize::from(members) => {
                    cluster.delete_volume(u16::try_from(next(u64::from(members))).unwrap());
                }
                4 => cluster.change(|spec| spec.common.hibernated = !spec.common.hibernated),
                5 if members > 0 => cluster.kill(u16::try_from(next(u64::from(members))).unwrap()),
                6 => cluster.set = None,
                7 if members == 3 && cluster.primaries().len() == 3 => {
                    cluster.kill_two_ahead(u16::try_from(next(3)).unwrap());
                }
                8 if members > 0 => {
                    recover_manually(
                        &mut cluster,
                        u16::try_from(next(u64::from(members))).unwrap(),
                        &mut next,
                    );
                }
                9 => {
                    cluster.kill_all();
                    for ordinal in (0..members).filter(|_| next(2) == 0) {
                        if let Some(point) = cluster.point(ordinal) {
                            cluster.set_data(ordinal, Data::Torn(point));
                        }
                    }
                }
                _ => cluster.kill_all(),
            }
            // Half of the time, the next event comes before the cluster has settled.
            for _ in 0..next(2) * next(20) {
                cluster.reconcile(usize::try_from(next(48)).unwrap());
                cluster.tick();
                if next(8) == 0 {
                    cluster.kill_all();
                }
            }
            cluster.settle_with(
                |round| if round < 200 { usize::try_from(next(48)).unwrap() } else { usize::MAX },
            );
        }
        cluster.change(|spec| (spec.replicas, spec.common.hibernated) = (3, false));
        cluster.settle();
        assert!(cluster.is_of(3), "seed {seed}: {}", cluster.plan());
    }
}
