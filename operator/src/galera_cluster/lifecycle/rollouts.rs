//! Members and proxies are replaced, added or removed while the cluster serves clients.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quartet_crds::{
    conditions::{Reason, Type},
    duration::Duration,
};

use super::cluster;
use crate::{
    fixture::step,
    galera_cluster::{Command, fixture::Cluster},
    plan::Object,
};

/// The old proxies are ready all the time.
#[test]
fn a_rollout_of_the_proxies_ends_when_no_old_one_is_left() {
    let mut cluster = cluster().settled();
    cluster.change(|spec| spec.proxy.image = Some("quartet/haproxy:2".to_owned()));
    cluster.reconcile(usize::MAX);
    for left in ["not processed", "0 of 2 are updated"] {
        let plan = cluster.plan();
        assert!(plan.reason == Reason::RollingOut && plan.message.contains(left), "{plan}");
        assert_eq!(cluster.condition(Type::Ready), ("False".to_owned(), "RollingOut".to_owned()));
        assert_eq!(cluster.condition(Type::ProxyAvailable).0, "True");
        cluster.tick();
    }
    assert!(cluster.is_settled(), "{}", cluster.plan());
}

/// The last restart is still recorded when all members are Synced again.
#[test]
fn members_can_be_added_during_a_rollout() {
    for rounds in (0..20).step_by(step()) {
        let mut cluster = cluster().settled();
        cluster.change(|spec| spec.image = Some("quartet/mariadb:2".to_owned()));
        cluster.rounds(rounds);
        cluster.change(|spec| spec.replicas = 5);
        cluster.settle();
        assert!(cluster.is_of(5), "{rounds}: {:#?}", cluster.status());
    }
}

#[test]
fn a_new_image_restarts_all_members_and_the_writer_last() {
    let (mut cluster, before) = with_a_new_image(None);
    let (order, next) = restarted(&mut cluster);
    assert_eq!(order, ["shop-2", "shop-1", "shop-0"]);
    // Clients of the first member move to the last one, and all others to restarted members.
    assert_eq!(next, [(2, vec![1]), (1, vec![0]), (0, vec![])].into());
    assert!(cluster.is_of(3));
    assert!(cluster.pods.values().all(|pod| !before.contains(&pod.uid)));
    assert_eq!(cluster.own.bootstraps, 1);
    // Writers stay on the member that took them over.
    assert_eq!(cluster.status().primary.as_deref(), Some("shop-1"));
    cluster.change(|spec| spec.image = Some("quartet/mariadb:3".to_owned()));
    assert_eq!(restarted(&mut cluster).0, ["shop-2", "shop-0", "shop-1"]);
}

#[test]
fn clients_that_may_wait_never_move_to_a_member_that_will_restart() {
    let (mut cluster, _) = with_a_new_image(Some(Duration::new("1m")));
    assert_eq!(restarted(&mut cluster).1, [(2, vec![1, 0]), (1, vec![0]), (0, vec![])].into());
}

#[test]
fn settings_that_the_server_rejects_reach_only_one_member() {
    let mut cluster = cluster().settled();
    let before: Vec<_> = cluster.pods.values().map(|pod| pod.uid.clone()).collect();
    let replaced = |cluster: &Cluster| cluster.pods.values().filter(|pod| !before.contains(&pod.uid)).count();
    cluster.change(|spec| spec.config = "max_conections = 500".to_owned());
    while replaced(&cluster) == 0 {
        cluster.rounds(1);
    }
    cluster.own.config_errors.insert(2, "unknown variable 'max_conections=500'".to_owned());
    cluster.rounds(100);
    assert_eq!((replaced(&cluster), cluster.primaries().len()), (1, 3));
    assert_eq!(cluster.condition(Type::Accepted), ("False".to_owned(), "SpecInvalid".to_owned()));
    cluster.change(|spec| spec.config = "max_connections = 500".to_owned());
    while !cluster.plan().message.contains("clients off shop-2") {
        cluster.rounds(1);
    }
    cluster.own.config_errors.clear();
    cluster.settle();
    assert_eq!((replaced(&cluster), cluster.is_of(3)), (3, true));
}

#[test]
fn an_image_that_cannot_load_the_library_reaches_only_one_member() {
    let plain = |ordinal| (ordinal, "runs plain Galera, because MariaDB cannot load it".to_owned());
    let (mut cluster, before) = with_a_new_image(None);
    let replaced = |cluster: &Cluster| cluster.pods.values().filter(|pod| !before.contains(&pod.uid)).count();
    while replaced(&cluster) == 0 {
        cluster.rounds(1);
    }

    cluster.own.messages.extend([plain(2)]);
    cluster.rounds(100);
    assert_eq!((replaced(&cluster), cluster.primaries().len()), (1, 3));
    assert!(cluster.plan().message.starts_with("shop-2 runs plain Galera"), "{}", cluster.plan().message);

    // Members that never had the library can be updated.
    cluster.own.messages.extend([plain(0), plain(1)]);
    cluster.rounds(200);
    assert_eq!(replaced(&cluster), 3);
}

/// Also returns the UIDs of the old pods.
fn with_a_new_image(queue_timeout: Option<Duration>) -> (Cluster, Vec<String>) {
    let mut cluster = cluster().with_spec(|spec| spec.proxy.queue_timeout = queue_timeout).settled();
    let before = cluster.pods.values().map(|pod| pod.uid.clone()).collect();
    cluster.change(|spec| spec.image = Some("quartet/mariadb:2".to_owned()));
    (cluster, before)
}

/// Returns the order of the restarts, and for each member the `next` of its drain command.
fn restarted(cluster: &mut Cluster) -> (Vec<String>, BTreeMap<u16, Vec<u16>>) {
    let (mut order, mut next) = (Vec::new(), BTreeMap::new());
    for _ in 0..200 {
        let plan = cluster.reconcile(usize::MAX);
        order.extend(plan.delete.into_iter().map(|deletion| deletion.name));
        for call in plan.calls {
            let Command::Drain(drain) = call.command else { panic!("{call}") };
            next.insert(call.ordinal, drain.next);
        }
        cluster.tick();
    }
    (order, next)
}

#[test]
fn a_drain_times_out_if_clients_stay_connected() {
    let mut cluster = cluster().settled();
    cluster.own.drain_ticks = u32::MAX;
    cluster.change(|spec| spec.image = Some("quartet/mariadb:2".to_owned()));
    for _ in 0..40 {
        assert!(cluster.reconcile(usize::MAX).delete.is_empty());
        cluster.tick();
    }
    // The model would fail on a restart with connected clients.
    let plan = (0..20).map(|_| {
        cluster.wait(1);
        cluster.plan()
    });
    assert!(plan.into_iter().any(|plan| !plan.delete.is_empty()));
}

/// If all members crash during the removal of one, its volume may be the only one with the last acknowledged data.
#[test]
fn a_member_that_is_being_removed_is_waited_for_after_a_crash() {
    let mut tested = 0;
    for rounds in 0..30 {
        let mut cluster = cluster().with_spec(|spec| spec.replicas = 5).settled();
        cluster.own.drain_ticks = 5;
        cluster.scale(3);
        cluster.rounds(rounds);
        let Some(leaving) = cluster.claims.keys().copied().max().filter(|highest| *highest >= 3) else {
            break;
        };
        // After it has left the Primary component, it cannot acknowledge anything that the others lack.
        if !cluster.primaries().contains(&leaving) {
            continue;
        }
        cluster.kill_all();
        cluster.crashed_ahead(leaving, 1);
        cluster.cut.insert(leaving);
        cluster.rounds(10);
        assert!(cluster.primaries().is_empty(), "after {rounds} rounds");
        cluster.cut.clear();
        cluster.settle();
        assert!(cluster.is_of(3), "after {rounds} rounds");
        tested += 1;
    }
    assert!(tested > 5, "{tested}");
}

#[test]
fn a_removal_is_completed_after_a_crash_even_if_the_status_is_written_late() {
    let mut cluster = cluster().with_spec(|spec| spec.replicas = 5).settled();
    cluster.scale(3);
    let is_stopped = (0..30).any(|_| {
        cluster.rounds(1);
        cluster.resource.status.as_ref().unwrap().members.len() == 4
    });
    assert!(is_stopped && cluster.claims.contains_key(&4));
    cluster.kill_all();
    for _ in 0..20 {
        // The operator is killed before its last action, which writes the status.
        let plan = cluster.plan();
        let others = plan.record.iter().count() + plan.apply.len() + plan.delete.len() + plan.calls.len();
        cluster.reconcile(others + 1);
        cluster.tick();
    }
    cluster.settle();
    assert!(cluster.is_of(3), "{}", cluster.plan());
}

/// A member that is not Synced may be evicted if all others are. Before the cluster is created, all may be.
#[test]
fn the_disruption_budget_allows_one_eviction_if_all_other_members_are_synced() {
    let most = |cluster: &Cluster| {
        let plan = cluster.plan();
        let budget = plan.apply.iter().find_map(|child| match &child.object {
            Object::PodDisruptionBudget(budget) if child.name() == "shop" => budget.spec.clone(),
            _ => None,
        });
        budget.map(|spec| spec.max_unavailable)
    };
    let allowed = |most: i32| Some(Some(IntOrString::Int(most)));
    assert_eq!(most(&cluster()), None);
    let mut cluster = cluster().settled();
    assert_eq!(most(&cluster), allowed(1));
    cluster.cut.insert(2);
    cluster.kill(2);
    assert_eq!(most(&cluster), allowed(1));
    cluster.kill(1);
    assert_eq!(most(&cluster), allowed(0));
}
