//! Volumes are replaced, and files get more copies. The model checks after every step that each file has a copy.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quartet_crds::conditions::{Reason, Type};

use super::{Cluster, cluster, files::Files};
use crate::fixture::{condition, random, seeds};

const FILES: usize = 12;

fn with_files(members: i32, copies: usize) -> Cluster {
    let mut cluster = cluster().scaled(members).settled();
    Files::store(&mut cluster, FILES, copies);
    cluster
}

/// Member 1 is ready again, but its copies do not arrive.
fn refilling(members: i32) -> Cluster {
    let mut cluster = with_files(members, 3);
    cluster.own.state.files.pace = None;
    cluster.wiped(1).later().settled()
}

/// The operator has just seen the larger spec. Each pair has the members and the copies.
fn growing(from: (i32, u16), to: (i32, u16)) -> Cluster {
    let mut cluster = cluster().with_spec(|spec| spec.copies = Some(from.1.into())).scaled(from.0).settled();
    Files::store(&mut cluster, FILES, from.1.into());
    Files::grow(&mut cluster, to.0, to.1);
    cluster.reconcile(usize::MAX);
    cluster
}

/// What the API server does with an eviction.
fn may_evict(cluster: &Cluster, ordinal: u16) -> bool {
    let budget = cluster.budgets["files"].spec.as_ref().unwrap();
    let Some(IntOrString::Int(most)) = budget.max_unavailable else { panic!("{budget:?}") };
    let is_healthy = |ordinal: u16| cluster.is_ready(ordinal) && !cluster.pods[&ordinal].terminating;
    let healthy = cluster.pods.keys().filter(|ordinal| is_healthy(**ordinal)).count();
    let unhealthy = i32::try_from(cluster.claims.len() - healthy).unwrap();

    if is_healthy(ordinal) {
        return unhealthy < most;
    }
    unhealthy <= most || budget.unhealthy_pod_eviction_policy.as_deref() == Some("AlwaysAllow")
}

fn uids(cluster: &Cluster) -> Vec<String> {
    cluster.pods.values().map(|pod| pod.uid.clone()).collect()
}

#[test]
fn the_budget_is_closed_until_a_replaced_volume_has_its_copies() {
    let mut cluster = refilling(3);
    assert!(cluster.is_settled() && !may_evict(&cluster, 0) && !may_evict(&cluster, 1));
    let (status, reason, message) = condition(&cluster.status().conditions, Type::FullyReplicated);
    assert_eq!([status, reason], ["False", "CopiesMissing"]);
    assert!(message.contains("new volume of files-1 has its copies. Copies to go: 12."), "{message}");
    assert_eq!(cluster.status().refill.unwrap().members, ["files-1"]);

    cluster.own.state.files.pace = Some(1);
    cluster.rounds(FILES + 1);
    assert!(may_evict(&cluster, 0) && cluster.status().refill.is_none());
    assert_eq!(cluster.condition(Type::FullyReplicated).0, "True");
}

#[test]
fn a_restart_on_the_same_volume_leaves_the_budget_open() {
    let mut cluster = with_files(3, 3);
    let before = cluster.budgets.clone();
    cluster.pods.get_mut(&1).unwrap().terminating = true;
    cluster.scale(5);
    for _ in 0..30 {
        cluster.rounds(1);
        assert_eq!(cluster.budgets, before);
    }
    assert!(cluster.is_of(5));
}

#[test]
fn a_member_waits_one_minute_for_a_budget_that_cannot_be_written() {
    let mut cluster = with_files(3, 3).wiped(1).later();
    let open = cluster.budgets.clone();
    let mut is_ready_after = |rounds| {
        for _ in 0..rounds {
            cluster.rounds(1);
            cluster.budgets.clone_from(&open);
        }
        cluster.is_ready(1)
    };
    assert!(!is_ready_after(50));
    assert!(is_ready_after(20));
}

#[test]
fn one_pod_that_is_not_ready_stays_evictable() {
    let mut cluster = refilling(5).cut(4);
    cluster.rounds(3);
    assert!(may_evict(&cluster, 4) && !may_evict(&cluster, 0));

    let mut cluster = cluster.cut(3);
    cluster.rounds(3);
    assert!(!may_evict(&cluster, 4));
}

#[test]
fn restarts_and_removals_wait_for_the_copies() {
    let mut cluster = refilling(3);
    let before = uids(&cluster);
    cluster.change(|spec| spec.image = Some("quartet/node:2".to_owned()));
    cluster.rounds(60);
    assert_eq!((uids(&cluster), cluster.plan().reason), (before.clone(), Reason::RolloutWaiting));
    assert!(cluster.plan().message.contains("new volume of files-1"), "{}", cluster.plan());
    cluster.own.state.files.pace = Some(1);
    assert!(uids(&cluster.settled()).iter().all(|uid| !before.contains(uid)));

    let mut cluster = refilling(7).scaled(6);
    cluster.rounds(60);
    assert_eq!((cluster.claims.len(), cluster.plan().reason), (7, Reason::Shrinking));
    assert!(cluster.plan().message.contains("new volume of files-1"), "{}", cluster.plan());
    cluster.own.state.files.pace = Some(1);
    assert!(cluster.settled().is_of(6));
}

#[test]
fn a_member_that_dies_during_its_refill_can_be_removed() {
    let mut cluster = with_files(7, 3);
    cluster.own.state.files.pace = None;
    let cluster = cluster.wiped(6).later().settled().cut(6).scaled(6).settled();
    assert!(cluster.is_of(6) && may_evict(&cluster, 0));
}

#[test]
fn the_budget_opens_after_30_minutes_without_progress_and_closes_with_progress() {
    let mut cluster = refilling(3);
    for _ in 0..3 {
        cluster.wait(29 * 60);
        cluster.rounds(2);
        assert!(!may_evict(&cluster, 0));
        cluster.own.state.files.pace = Some(1);
        cluster.tick();
        cluster.own.state.files.pace = None;
        cluster.rounds(1);
    }

    cluster.wait(30 * 60);
    cluster.rounds(1);
    assert!(may_evict(&cluster, 0) && cluster.is_settled());
    assert_eq!(cluster.condition(Type::Degraded), ("True".to_owned(), "RefillStuck".to_owned()));

    cluster.own.state.files.pace = Some(1);
    cluster.rounds(2);
    assert!(!may_evict(&cluster, 0));
    assert_eq!(cluster.condition(Type::Degraded).0, "False");
}

#[test]
fn the_time_of_a_member_that_is_away_does_not_count() {
    let mut cluster = refilling(3).cut(1);
    cluster.rounds(2);
    cluster.wait(3600);
    cluster.rounds(2);

    cluster.cut.clear();
    cluster.rounds(5);
    assert!(cluster.is_ready(1) && !may_evict(&cluster, 0));
}

#[test]
fn more_copies_close_the_budget_and_those_that_uploads_leave_queued_do_not() {
    let mut cluster = growing((1, 1), (3, 3));
    let first = uids(&cluster).remove(0);
    cluster.own.state.files.pace = None;
    cluster.own.state.report.under_replicated = 1;
    cluster.rounds(60);
    assert!((0..3).all(|ordinal| cluster.is_ready(ordinal) && !may_evict(&cluster, ordinal)));
    assert_eq!(uids(&cluster)[0], first, "the pod with the only copies has restarted");
    let (.., message) = condition(&cluster.status().conditions, Type::FullyReplicated);
    assert!(message.contains("wait until all files have 3 copies. Copies to go: 24."), "{message}");

    cluster.wait(30 * 60);
    cluster.rounds(60);
    assert!(may_evict(&cluster, 0));
    assert_eq!(cluster.condition(Type::Degraded).1, "RefillStuck");

    cluster.own.state.files.pace = Some(1);
    cluster.rounds(2);
    assert!(!may_evict(&cluster, 0));
    cluster.rounds(FILES);
    assert!(may_evict(&cluster, 0));
    assert_eq!((cluster.status().copies, cluster.status().refill), (Some(3), None));
}

/// All three members have joined, and no copy has arrived.
fn stalled_growth(copies: u16) -> Cluster {
    let mut cluster = growing((if copies == 1 { 1 } else { 3 }, copies), (3, 3));
    cluster.own.state.files.pace = None;
    cluster.rounds(60);
    assert!((0..3).all(|ordinal| cluster.is_ready(ordinal)));
    cluster
}

#[test]
fn unready_pods_are_protected_only_in_a_growth_from_a_single_copy() {
    for copies in [1, 2] {
        for ordinal in 0..3 {
            let mut cluster = stalled_growth(copies).cut(ordinal);
            cluster.rounds(3);
            assert!(!cluster.is_ready(ordinal));
            assert_eq!(may_evict(&cluster, ordinal), copies > 1, "pod {ordinal} with {copies} copies");
        }
    }
}

#[test]
fn unready_pods_block_a_drain_for_30_minutes_of_a_growth_from_a_single_copy() {
    for unready in [&[0][..], &[2], &[0, 1], &[0, 1, 2]] {
        let mut cluster = stalled_growth(1);
        cluster.cut.extend(unready);
        cluster.rounds(3);
        cluster.wait(28 * 60);
        cluster.rounds(3);
        assert!((0..3).all(|ordinal| !may_evict(&cluster, ordinal)), "{unready:?}");

        cluster.wait(2 * 60);
        cluster.rounds(1);
        assert!(unready.iter().all(|ordinal| may_evict(&cluster, *ordinal)), "{unready:?}");
        let (.., message) = condition(&cluster.status().conditions, Type::FullyReplicated);
        assert!(message.contains("evictions are allowed again"), "{message}");

        // With progress, they are protected again.
        cluster.cut.clear();
        cluster.own.state.files.pace = Some(1);
        cluster.rounds(5);
        let mut cluster = cluster.cut(0);
        cluster.rounds(3);
        assert!(!may_evict(&cluster, 0), "{unready:?}");
    }
}

#[test]
fn the_time_of_a_hibernation_does_not_count_in_a_growth() {
    let mut cluster = stalled_growth(1);
    cluster.change(|spec| spec.as_mut().hibernated = true);
    cluster.rounds(60);
    assert!(cluster.pods.is_empty());
    cluster.wait(3600);
    cluster.rounds(2);

    cluster.change(|spec| spec.as_mut().hibernated = false);
    cluster.rounds(60);
    assert!(cluster.is_ready(0) && !may_evict(&cluster, 0));
}

/// Pods become unready at random.
#[test]
fn no_pod_is_evictable_until_a_growth_from_a_single_copy_has_ended() {
    for seed in seeds(32) {
        let mut next = random(seed);
        let mut cluster = growing((1, 1), (3, u16::try_from(2 + next(2)).unwrap()));
        cluster.own.state.files.pace = Some(i64::try_from(1 + next(4)).unwrap());

        for _ in 0..1000 {
            if next(10) == 0 {
                cluster.cut = (0..3).filter(|_| next(4) == 0).collect();
            }
            cluster.tick();
            cluster.reconcile(usize::MAX);
            if cluster.status().refill.is_none() {
                break;
            }
            let evictable: Vec<_> =
                cluster.pods.keys().filter(|ordinal| may_evict(&cluster, **ordinal)).collect();
            assert!(evictable.is_empty(), "seed {seed}: {evictable:?}");
        }
        assert!(Files::are_complete(&cluster), "seed {seed}: {:?}", cluster.status().refill);
    }
}

#[test]
fn a_growth_is_found_without_its_record() {
    let mut cluster = growing((1, 1), (3, 3));
    cluster.own.state.files.pace = None;
    let status = cluster.resource.status.as_mut().unwrap();
    (status.copies, status.refill) = (None, None);

    cluster.rounds(60);
    assert!(cluster.is_ready(2) && !may_evict(&cluster, 0));
}

/// Nodes with local disks are renewed. Operators are killed between any two actions.
#[test]
fn pods_that_are_evicted_as_soon_as_the_budget_allows_never_take_the_last_copy() {
    for seed in seeds(96) {
        let mut next = random(seed);
        let (members, copies) =
            [(3, 3), (3, 2), (4, 2), (5, 3), (7, 2), (7, 3)][usize::try_from(seed % 6).unwrap()];
        let mut cluster = match next(4) {
            0 => growing((1, 1), (members, copies)),
            1 => growing((3, copies - 1), (members, copies)),
            _ => with_files(members, copies.into()),
        };
        let (mut evictions, mut late_until) = (0, 0);

        for _ in 0..2000 {
            let ordinal = u16::try_from(next(cluster.claims.len() as u64)).unwrap();
            if cluster.is_ready(ordinal) && may_evict(&cluster, ordinal) {
                assert!(Files::are_complete(&cluster), "seed {seed}: an eviction is allowed during a refill");
                evictions += 1;
                if evictions > 8 {
                    break;
                }

                let pod = cluster.pods.get_mut(&ordinal).unwrap();
                (pod.terminating, pod.runs) = (true, false);
                if next(4) > 0 {
                    cluster.wipe(ordinal);
                }
                cluster.cut = [ordinal].into();
                late_until = cluster.second + i64::try_from(next(2) * next(40)).unwrap();
                cluster.own.state.files.pace = Some(i64::try_from(1 + next(4)).unwrap());
            }

            if cluster.second >= late_until {
                cluster.cut.clear();
            }
            cluster.own.state.unreported = next(8) == 0;
            cluster.tick();
            cluster.reconcile(usize::try_from(next(40)).unwrap());
        }
        assert!(evictions > 8, "seed {seed}: the budget stays closed: {:?}", cluster.status().refill);
    }
}
