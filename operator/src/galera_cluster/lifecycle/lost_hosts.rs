//! Hosts are lost and may come back, while servers crash on other hosts.

use quartet_crds::{
    conditions::{Reason, Type},
    galera_cluster::MemberState,
};

use super::{cluster, states};
use crate::fixture::{random, seeds};

#[test]
fn two_members_that_continued_without_a_lost_host_recover_without_it() {
    for lost in 0..3 {
        let left: Vec<u16> = (0..3).filter(|ordinal| *ordinal != lost).collect();
        for crashed in [&left[..], &left[..1], &left[1..]] {
            let mut cluster = cluster().settled();
            cluster.lose_host(lost);
            cluster.rounds(3);
            for ordinal in crashed {
                cluster.kill(*ordinal);
            }
            assert_eq!(cluster.condition(Type::Recovering).0, "True");
            cluster.rounds(5);
            assert_eq!(
                cluster.primaries(),
                left.iter().copied().collect(),
                "{crashed:?}: {}",
                cluster.plan()
            );
            assert_eq!(states(&cluster)[usize::from(lost)], MemberState::Unreachable);
            cluster.cut.clear();
            cluster.settle();
            assert!(cluster.is_of(3));
        }
    }
}

/// It may have acknowledged transactions that the others had received but not written yet.
#[test]
fn a_host_that_is_lost_while_all_servers_crash_is_waited_for() {
    for lost in 0..3 {
        let mut cluster = cluster().settled();
        cluster.kill_all();
        cluster.lose_host(lost);
        let plan = cluster.until(Reason::WaitingForMembers);
        assert!(plan.message.contains(&format!("shop-{lost}")), "{plan}");
        cluster.rounds(20);
        assert!(cluster.primaries().is_empty());
    }
}

/// The model fails if there are two Primary components, or if one lacks acknowledged data.
#[test]
fn no_acknowledged_data_is_lost_with_random_hosts() {
    let (mut formed, seeds) = (0, seeds(60));
    for seed in seeds.clone() {
        let mut next = random(seed);
        let mut cluster = cluster().settled();
        cluster.own.random.seed(!seed);
        for _ in 0..25 {
            let ordinal = u16::try_from(next(3)).unwrap();
            match next(8) {
                0 | 1 => cluster.lose_host(ordinal),
                2 | 3 => {
                    cluster.cut.remove(&ordinal);
                }
                4 | 5 => cluster.kill(ordinal),
                6 => cluster.kill_all(),
                _ => {}
            }
            for _ in 0..next(6) {
                let before = cluster.own.bootstraps;
                cluster.reconcile(usize::try_from(next(48)).unwrap());
                formed += if cluster.cut.is_empty() { 0 } else { cluster.own.bootstraps - before };
                cluster.tick();
            }
        }
        cluster.cut.clear();
        cluster.settle();
        assert!(cluster.is_of(3), "seed {seed}: {}", cluster.plan());
    }
    assert!(u64::from(formed) > seeds.end / 3, "only {formed} bootstraps with a lost host");
}
