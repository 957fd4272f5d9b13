//! Lost volumes of routers, on the simulated API server. The instances only report.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use quartet_client::database::InstanceState;
use quartet_crds::{
    conditions::{Reason, Type},
    raft::Operation,
    sharded_database::{ShardedDatabaseSpec, ShardedDatabaseStatus},
};
use serde_json::json;

use super::{nothing, shard, store};
use crate::{
    fixture::{Spec, condition, random, seeds},
    raft::{
        self, Desired,
        fixture::{OnRaft, Raft},
    },
    sharded_database::{Call, Observed, Shard, ShardedDatabases, Valid},
};

struct Routers;

type Cluster = raft::fixture::Cluster<Routers>;

impl OnRaft for Routers {
    type Spec = ShardedDatabaseSpec;
    type Status = ShardedDatabaseStatus;
    type Kind = ShardedDatabases;
    type State = Vec<Shard>;

    const NAME: &'static str = "store-router";

    fn conditions(status: &Self::Status) -> &[Condition] {
        &status.conditions
    }

    fn identity(status: &Self::Status) -> Option<&str> {
        status.cluster_id.as_deref()
    }

    fn operation(status: &Self::Status) -> Option<&Operation> {
        status.operation.as_ref()
    }

    fn spec(spec: &mut Self::Spec) -> Spec<'_> {
        Spec {
            replicas: &mut spec.router.replicas,
            image: &mut spec.router.image,
            storage: &mut spec.storage,
        }
    }

    fn seen(cluster: &Cluster, routers: raft::Observed) -> Observed {
        Observed { routers, shards: cluster.own.state.clone(), ..nothing(0) }
    }

    fn desired(valid: &mut Valid) -> &mut Desired {
        &mut valid.routers
    }

    fn call(cluster: &mut Cluster, call: &Call) {
        let Call::Router(call) = call else { panic!("{call}") };
        // The simulation allows one group beside those that the status has given up.
        let former = &cluster.resource.status.as_ref().unwrap().former_cluster_ids;
        cluster.own.clusters.retain(|id, _| !former.contains(&id.to_string()));
        cluster.call(call);
    }
}

fn running(routers: i32) -> Cluster {
    let mut cluster = Cluster::new(store(&json!({})), Raft::default());
    cluster.own.state =
        ["store-shard-0", "store-shard-1"].map(|name| shard(name, ["new", "new"], true)).into();
    cluster.scaled(routers).settled()
}

/// Nothing is given up, and the status says why.
fn waits(cluster: &mut Cluster, reason: Reason, words: &str) {
    cluster.rounds(4);
    let status = cluster.status();
    assert_eq!(status.former_cluster_ids, [""; 0]);
    for of in [Type::Ready, Type::Available] {
        let (is, why, message) = condition(&status.conditions, of);
        assert!(is == "False" && why == reason.as_str() && message.contains(words), "{why}: {message}");
    }
}

#[test]
fn the_group_is_replaced_only_if_a_majority_of_its_volumes_is_lost_or_damaged() {
    for (lost, routers, replaced) in [
        (Box::new(running(3).wiped(1)), 3, false),
        (Box::new(running(3).wiped(0).wiped(2)), 3, true),
        (Box::new(running(3).wiped(0).wiped(1).wiped(2)), 3, true),
        (Box::new(running(3).wiped(0).damaged(1)), 3, true),
        (Box::new(running(1).wiped(0)), 1, true),
        (Box::new(running(1).damaged(0)), 1, true),
    ] {
        let lost = *lost;
        let before = lost.identity();
        let cluster = lost.later().settled();
        assert!(cluster.is_of(routers));
        assert_eq!(cluster.status().former_cluster_ids, Vec::from_iter(before.filter(|_| replaced)));
    }
}

#[test]
fn a_router_that_does_not_answer_is_not_taken_for_lost() {
    let mut cluster = running(3).wiped(0).cut(1).later();
    cluster.rounds(5);
    cluster.cut.clear();
    assert_eq!(cluster.settled().status().former_cluster_ids, [""; 0]);
}

#[test]
fn the_rebuild_waits_for_every_router_and_instance_and_for_data_in_every_shard() {
    let mut cluster = running(3).wiped(0).wiped(1).cut(2).later();
    let shards = cluster.own.state.clone();
    cluster.own.state[1].reports.remove(&1);
    waits(&mut cluster, Reason::RebuildingTopology, "waiting for store-router-2");
    cluster.cut.clear();
    waits(&mut cluster, Reason::RebuildingTopology, "waiting for store-shard-1-1");
    cluster.own.state.clone_from(&shards);
    cluster.own.state[0].reports.get_mut(&1).unwrap().state = InstanceState::Empty;
    cluster.own.state[0].reports.get_mut(&0).unwrap().state = InstanceState::Empty;
    waits(&mut cluster, Reason::DataLost, "all instances of store-shard-0");
    cluster.own.state = shards;
    assert!(cluster.settled().is_of(3));
}

#[test]
fn old_volumes_that_return_are_emptied_and_those_of_another_cluster_are_not() {
    let mut cluster = running(3);
    let (old, other) = (cluster.claims[&0].volume.cluster, Some(cluster.fresh()));
    let attach = |cluster: &mut Cluster, ordinal, id| {
        cluster.wipe(ordinal);
        cluster.claims.get_mut(&ordinal).unwrap().volume.cluster = id;
        cluster.tick();
    };
    cluster.wipe(0);
    attach(&mut cluster, 1, other);
    waits(&mut cluster, Reason::ForeignMember, "store-router-1");
    assert_eq!(cluster.claims[&1].volume.cluster, other);
    cluster = cluster.wiped(1).settled();
    for returning in [1, 2] {
        (0..returning).for_each(|ordinal| attach(&mut cluster, ordinal, old));
        cluster.settle();
        assert!(cluster.is_of(3) && cluster.claims.values().all(|claim| claim.volume.cluster != old));
        assert_eq!(cluster.status().former_cluster_ids.len(), usize::from(returning));
    }
}

#[test]
fn the_rebuild_ends_wherever_the_operator_is_killed_and_more_volumes_are_lost() {
    for seed in seeds(64) {
        let (mut cluster, mut random) = (running(3).wiped(0).wiped(1).later(), random(seed));
        for _ in 0..16 {
            cluster.reconcile(usize::try_from(random(70)).unwrap());
            if random(3) == 0 {
                cluster.wipe(u16::try_from(random(3)).unwrap());
            }
            cluster.tick();
        }
        assert!(cluster.settled().is_of(3), "seed {seed}");
    }
}

#[test]
fn the_rebuild_of_a_standby_waits_for_no_instance() {
    let mut cluster = running(1).wiped(0).later();
    let restore = json!({"startedAt": "2026-01-01T00:00:00Z", "standby": true});
    cluster.resource.status.as_mut().unwrap().backup.restore = serde_json::from_value(restore).unwrap();
    for shard in &mut cluster.own.state {
        shard.reports = [(0, super::instance(0, InstanceState::Empty, 0))].into();
    }

    assert_eq!(cluster.settled().status().former_cluster_ids.len(), 1);
}
