//! The choice of the member that takes a backup, and a cluster whose creation is a long restore.

use quartet_crds::conditions::{Reason, Type};

use super::{Cluster, cluster};
use crate::{
    fixture::{random, seeds},
    galera_cluster::GaleraClusters,
    reconcile::Kind,
};

fn taker(cluster: &Cluster) -> Option<u16> {
    GaleraClusters::backup_members(&cluster.resource, &cluster.seen()).unwrap().1
}

#[test]
fn the_writer_takes_a_backup_only_if_it_is_the_only_member() {
    let mut cluster = cluster();
    cluster.rounds(1);
    assert_eq!(taker(&cluster), None);
    cluster.settle();
    for killed in [0, 1, 2, 0] {
        cluster.kill(killed);
        assert_ne!(taker(&cluster), Some(killed));
        cluster.settle();
        let name = format!("shop-{}", taker(&cluster).unwrap());
        assert_ne!(cluster.status().primary.unwrap(), name);
    }
    cluster.scale(1);
    cluster.settle();
    assert_eq!(taker(&cluster), Some(0));
    cluster.kill_all();
    assert_eq!(taker(&cluster), None);
}

#[test]
fn a_restore_keeps_its_permission_for_hours_and_starts_again_only_if_its_member_is_killed() {
    for seed in seeds(40) {
        let (mut cluster, mut random) = (cluster(), random(seed));
        cluster.own.restore_ticks = 40;
        cluster.until(Reason::Bootstrapping);
        let mut kills = 0;
        for _ in 0..30 {
            cluster.wait(3600);
            let killed = u16::try_from(random(12)).unwrap();
            if killed < 3 {
                kills += u32::from(killed == 0);
                cluster.kill(killed);
            }
            let plan = cluster.reconcile(usize::try_from(random(40)).unwrap());
            assert!(plan.reason != Reason::Settled && plan.delete.is_empty(), "{seed}: {plan}");
            assert_eq!(cluster.condition(Type::Available).0, "False");
            assert_eq!(cluster.condition(Type::Degraded).0, "False");
            cluster.tick();
        }
        cluster.settle();
        assert!(cluster.is_of(3) && cluster.own.bootstraps <= 1 + kills, "{seed}");
    }
}
