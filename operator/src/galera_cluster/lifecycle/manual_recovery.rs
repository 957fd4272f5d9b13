//! Manual recoveries with `spec.recovery.bootstrapFrom`, and volumes that a user gives up.

use quartet_crds::{
    conditions::{Reason, Type},
    galera_cluster::BootstrapFrom,
};

use super::cluster;
use crate::{
    fixture::step,
    galera_cluster::{
        Command,
        fixture::{Cluster, Data},
    },
};

/// Sets `bootstrapFrom` to this member and its current position.
fn set_bootstrap_from(cluster: &mut Cluster, ordinal: u16) {
    let position = cluster.position(ordinal).unwrap().to_string();
    let from = BootstrapFrom { member: format!("shop-{ordinal}"), position };
    cluster.change(|spec| spec.recovery.bootstrap_from = Some(from));
}

/// All members crashed. Member 2 has the newest acknowledged data and does not respond, and member 1 has less than
/// member 0. The user sets `bootstrapFrom` to member 0.
fn recovered_without_member_2() -> Cluster {
    let mut cluster = cluster().settled();
    cluster.flush();
    cluster.kill_all();
    cluster.crashed_ahead(2, 5);
    cluster.cut.insert(2);
    let behind = cluster.point(1).unwrap();
    cluster.set_data(1, Data::At(behind.at(behind.seqno() - 2)));
    let plan = cluster.until(Reason::WaitingForMembers);
    assert!(plan.message.contains("first make sure that its node is off"), "{plan}");
    set_bootstrap_from(&mut cluster, 0);
    cluster
}

#[test]
fn a_cluster_with_missing_data_recovers_only_manually() {
    let mut cluster = cluster().settled();
    for _ in 0..30 {
        cluster.tick();
        cluster.reconcile(usize::MAX);
    }
    cluster.kill_all();
    // Two volumes are restored from an old copy, and one is empty.
    let old = cluster.point(0).unwrap().at(5);
    (0..2).for_each(|ordinal| cluster.set_data(ordinal, Data::At(old)));
    cluster.wipe(2);
    let formed = cluster.own.bootstraps;
    let plan = cluster.until(Reason::DataLost);
    assert!(plan.calls.is_empty() && plan.message.contains("bootstrapFrom"), "{plan}");
    for r#type in [Type::Recovering, Type::Degraded] {
        assert_eq!(cluster.condition(r#type), ("True".to_owned(), "DataLost".to_owned()));
    }
    cluster.rounds(30);
    assert_eq!(cluster.own.bootstraps, formed);
    set_bootstrap_from(&mut cluster, 1);
    cluster.settle();
    assert!(cluster.is_of(3));
    assert_ne!(cluster.status().cluster, Some(old.cluster().to_string()));
    // The next crash does not report this loss again.
    cluster.kill_all();
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn data_marked_as_inconsistent_on_all_members_is_used_only_by_a_manual_recovery() {
    let mut cluster = cluster().settled();
    cluster.flush();
    cluster.kill_all();
    for ordinal in 0..3 {
        let point = cluster.point(ordinal).unwrap();
        cluster.set_data(ordinal, Data::Inconsistent(point.at(point.seqno() + 1000 * u64::from(ordinal))));
    }
    let formed = cluster.own.bootstraps;
    let plan = cluster.until(Reason::DataLost);
    let offer = cluster.position(2).unwrap().to_string();
    assert!(plan.message.contains(&offer) && plan.message.contains("bootstrapFrom"), "{plan}");
    let seen = cluster.status().highest_seqno;
    cluster.rounds(30);
    assert_eq!(cluster.status().highest_seqno, seen, "inconsistent data does not count");
    assert_eq!(cluster.own.bootstraps, formed);
    set_bootstrap_from(&mut cluster, 2);
    cluster.settle();
    assert!(cluster.is_of(3));
    assert_eq!(cluster.status().begun_from, Some(offer));
}

#[test]
fn data_that_a_user_gave_up_is_never_used_again() {
    for rounds in (0..12).step_by(step()) {
        for crash_first in [true, false] {
            let mut cluster = recovered_without_member_2();
            let old = cluster.status().cluster;
            cluster.rounds(5 + rounds);
            // Member 1 only lagged behind, so it joins.
            assert_eq!(cluster.primaries(), [0, 1].into());
            assert_ne!(cluster.status().cluster, old);
            for crash in [crash_first, !crash_first, true] {
                if crash {
                    cluster.kill_all();
                }
                cluster.cut.clear();
                cluster.rounds(12);
                assert_eq!(cluster.primaries(), [0, 1].into(), "{rounds}: {}", cluster.plan());
                assert_eq!(
                    cluster.condition(Type::Degraded),
                    ("True".to_owned(), "ForeignMember".to_owned())
                );
            }
            cluster.wipe(2);
            cluster.settle();
            assert!(cluster.is_of(3));
        }
    }
}

/// Its data was given up and it has not joined since, so the next crash does not wait for it either.
#[test]
fn a_member_that_a_manual_recovery_skipped_is_ignored_until_it_responds() {
    let mut cluster = recovered_without_member_2();
    cluster.rounds(20);
    for round in 0..3 {
        assert_eq!(cluster.primaries(), [0, 1].into(), "{round}: {}", cluster.plan());
        assert_eq!(cluster.status().stepped_over.iter().map(|one| one.ordinal).collect::<Vec<_>>(), [2]);
        cluster.kill_all();
        cluster.rounds(12);
    }
    // After it has responded and its volume was emptied, it joins and is waited for like any other member.
    cluster.cut.clear();
    cluster.rounds(3);
    assert!(cluster.status().stepped_over.is_empty());
    cluster.wipe(2);
    cluster.settle();
    assert!(cluster.is_of(3));
    cluster.kill_all();
    cluster.cut.insert(2);
    let plan = cluster.until(Reason::WaitingForMembers);
    assert!(plan.message.contains("shop-2"), "{plan}");
}

/// The status records that it has responded before it may join. Otherwise an operator that is killed in between could
/// later ignore it, although it has acknowledged data.
#[test]
fn a_member_listed_in_stepped_over_cannot_join() {
    let mut cluster = recovered_without_member_2();
    let behind = cluster.point(1).unwrap();
    cluster.set_data(2, Data::At(behind));
    cluster.own.acknowledged = cluster.point(0);
    cluster.rounds(20);
    cluster.cut.clear();
    // No operator runs, so the status still lists it.
    for _ in 0..20 {
        cluster.tick();
    }
    assert_eq!(cluster.primaries(), [0, 1].into());
    cluster.reconcile(usize::MAX);
    cluster.tick();
    assert_eq!(cluster.primaries(), [0, 1, 2].into());
    assert!(cluster.status().stepped_over.is_empty());
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn a_new_history_is_recorded_even_if_it_crashed_before_the_operator_saw_it() {
    for seconds in 0..3 {
        let mut cluster = recovered_without_member_2();
        let plan = cluster.until(Reason::Bootstrapping);
        let Command::Bootstrap(permission) = &plan.calls[0].command else { panic!("{plan}") };
        assert!(permission.new_history && plan.calls[0].ordinal == 0, "{plan}");
        let old = permission.position.unwrap();
        cluster.reconcile(usize::MAX);
        (0..seconds).for_each(|_| cluster.tick());
        cluster.kill_all();
        // The fixture makes new operation IDs every second.
        cluster.wait(1);
        // A member that does not respond may have data of the new history, so all must respond.
        cluster.cut.clear();
        cluster.rounds(12);
        assert_eq!(cluster.primaries(), [0, 1].into());
        let status = cluster.status();
        assert_eq!((status.begun_from, status.operation), (Some(old.to_string()), None));
        // If the server was killed before it had the new UUID, it still has the old position and starts another new
        // history.
        assert_eq!(status.cluster == Some(permission.operation.to_string()), seconds > 0, "{seconds}");
    }
}

/// A running server could form a Primary component without the operator.
#[test]
fn running_servers_stop_before_a_manual_recovery() {
    for chosen in 0..3 {
        let mut cluster = cluster().settled();
        cluster.flush();
        cluster.kill(0);
        cluster.kill(1);
        cluster.tick();
        let uid = cluster.pods[&2].uid.clone();
        set_bootstrap_from(&mut cluster, chosen);
        let plan = cluster.plan();
        assert_eq!(plan.delete.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(), ["shop-2"], "{plan}");
        assert!(plan.calls.is_empty() && plan.message.contains("those of shop-2"), "{plan}");
        cluster.settle();
        assert!(cluster.is_of(3));
        assert_ne!(cluster.pods[&2].uid, uid);
        let ordered = cluster.resource.spec.recovery.bootstrap_from.clone().unwrap().position;
        assert_eq!(cluster.status().begun_from, Some(ordered));
    }
}

/// All members crash, and the user bootstraps a random one while the operator is killed repeatedly. Then the volumes of
/// members with newer data are emptied.
pub(super) fn recover_manually(cluster: &mut Cluster, chosen: u16, next: &mut impl FnMut(u64) -> u64) {
    cluster.kill_all();
    if cluster.position(chosen).is_none() {
        return;
    }
    set_bootstrap_from(cluster, chosen);
    for _ in 0..60 {
        cluster.reconcile(usize::try_from(next(48)).unwrap());
        cluster.tick();
    }
    cluster.rounds(20);
    let current = cluster.primaries().first().and_then(|first| cluster.position(*first));
    let foreign = |ordinal: &u16| {
        let held = cluster.position(*ordinal);
        held.is_some() && held.map(|held| held.cluster) != current.map(|current| current.cluster)
    };
    let foreign: Vec<u16> = cluster.pods.keys().copied().filter(foreign).collect();
    for ordinal in foreign.into_iter().filter(|_| current.is_some()) {
        cluster.wipe(ordinal);
    }
}
