//! Tests of SyncCluster. They also cover what all kinds that use Raft have in common.

mod children;
mod plan;
mod recovery;
mod removal;
mod simulation;
mod status;
mod validate;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use quartet_crds::sync_cluster::{Operation, SyncCluster, SyncClusterSpec, SyncClusterStatus};

use super::SyncClusters;
use crate::raft::{
    Call, Desired, Observed,
    fixture::{self, OnRaft, Raft, common_fields},
};

struct Sync;

impl OnRaft for Sync {
    type Spec = SyncClusterSpec;
    type Status = SyncClusterStatus;
    type Kind = SyncClusters;
    type State = ();

    const NAME: &'static str = "demo";

    common_fields!();

    fn seen(_: &Cluster, members: Observed) -> Observed {
        members
    }

    fn desired(valid: &mut Desired) -> &mut Desired {
        valid
    }

    fn call(cluster: &mut Cluster, call: &Call) {
        cluster.call(call);
    }
}

type Cluster = fixture::Cluster<Sync>;

/// A new resource that has not been reconciled yet: three members, three partitions.
fn cluster() -> Cluster {
    let spec = SyncClusterSpec { partitions: 3, ..SyncClusterSpec::default() };
    Cluster::new(SyncCluster::new("demo", spec), Raft::default())
}
