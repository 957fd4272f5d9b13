//! The annotation `quartet.dev/resync-from`, and `spec.compareRows`.

use kube::ResourceExt;
use quartet_client::galera::Consistency;
use quartet_crds::conditions::Type;

use super::cluster;
use crate::{
    galera_cluster::{fixture::Cluster, plan::resync::ANNOTATION},
    plan::Object,
};

fn consistency(cluster: &Cluster) -> Consistency {
    let file = cluster.plan().apply.into_iter().find_map(|child| match child.object {
        Object::ConfigMap(map) => map.data?.remove(Consistency::FILE),
        _ => None,
    });
    serde_json::from_str(&file.unwrap()).unwrap()
}

fn annotate(cluster: &mut Cluster, value: &str) {
    cluster.resource.annotations_mut().insert(ANNOTATION.to_owned(), value.to_owned());
    cluster.rounds(1);
}

/// Does the managers' part, while the operator is often killed. Returns the source and the target of each copy.
fn copies(cluster: &mut Cluster) -> Vec<(u16, u16)> {
    let mut copies = Vec::new();
    while let Some(order) = consistency(cluster).resync {
        assert_eq!(cluster.condition(Type::Ready).0, "False");
        let first = cluster.reports().into_values().find(|report| report.incarnation == order.pending[0]);
        let target = first.unwrap().ordinal;
        copies.push((order.source, target));
        cluster.wipe(target);
        let actions = cluster.own.random.usize(..40);
        cluster.reconcile(actions);
        assert_eq!(consistency(cluster).resync, Some(order), "the next member must wait");
        cluster.tick();
    }
    cluster.settle();
    copies
}

#[test]
fn each_value_gives_all_other_members_one_copy() {
    let mut cluster = cluster().settled();
    for value in ["shop-1", " Shop-1/again\n"] {
        annotate(&mut cluster, value);
        assert_eq!(copies(&mut cluster), [(1, 0), (1, 2)]);
        assert_eq!(copies(&mut cluster), []);
    }
    cluster.scale(1);
    cluster.settle();
    assert_eq!(cluster.condition(Type::Ready).0, "True");
}

#[test]
fn a_resync_waits_for_all_members_and_can_be_cancelled() {
    let mut cluster = cluster().settled();
    cluster.lose_host(2);
    annotate(&mut cluster, "shop-0");
    assert_eq!(consistency(&cluster).resync, None);
    cluster.cut.clear();
    cluster.rounds(3);
    assert!(consistency(&cluster).resync.is_some());
    cluster.resource.annotations_mut().clear();
    assert_eq!((consistency(&cluster).resync, cluster.status().resync), (None, None));
}

#[test]
fn a_value_that_names_no_member_is_reported() {
    let mut cluster = cluster().settled();
    for value in ["shop-3", "other-0", "0", "true"] {
        annotate(&mut cluster, value);
        assert_eq!(consistency(&cluster).resync, None);
        assert_eq!(cluster.condition(Type::Accepted).0, "False", "{value}");
    }
}

#[test]
fn the_comparison_is_turned_off_without_a_restart() {
    let mut cluster = cluster().settled();
    assert!(!consistency(&cluster).skip_comparison);
    let run = cluster.run(0);
    cluster.change(|spec| spec.compare_rows = false);
    cluster.settle();
    assert!(consistency(&cluster).skip_comparison && cluster.run(0) == run);
}
