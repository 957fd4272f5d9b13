//! The status of a ShardedDatabase.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{conditions::Type, raft::Operation};

/// Conditions of a ShardedDatabase.
pub const CONDITIONS: [Type; 7] = [
    Type::Accepted,
    Type::Progressing,
    Type::Available,
    Type::Degraded,
    Type::Ready,
    Type::LeaderElected,
    Type::MembershipStable,
];

/// State of the database. Positions are updated every ten seconds at most.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShardedDatabaseStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The health of the resource. `Ready` sums it up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".to_owned()]))]
    #[schemars(length(max = 32))]
    pub conditions: Vec<Condition>,
    /// Number of pods: routers and instances.
    #[serde(default)]
    pub replicas: i32,
    /// Number of ready pods.
    #[serde(default)]
    pub ready_replicas: i32,
    /// The shards that serve clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub shards: Vec<ShardStatus>,
    /// Ready pods of all pods: `7/7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_summary: Option<String>,
    /// Shards with a primary, of all shards: `2/2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primaries: Option<String>,
    /// Version of PostgreSQL. During an upgrade, the oldest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Time of the last update of the positions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positions_at: Option<Time>,
    /// Number of routers that elect the primaries.
    #[serde(default)]
    pub topology_members: i32,
    /// ID of the group that elects the primaries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// IDs of groups that were replaced after routers lost their volumes, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_cluster_ids: Vec<String>,
    /// The current operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<crate::common::TlsStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<crate::common::ImportStatus>,
    #[serde(flatten)]
    pub backup: crate::common::BackupStatus,
    #[serde(flatten)]
    pub activity: crate::common::ActivityStatus,
    #[serde(flatten)]
    pub moves: super::MovesStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShardStatus {
    /// `store-shard-0`.
    pub name: String,
    /// The pod that accepts writes. Absent while there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// Increases with every new primary.
    #[serde(default)]
    pub term: i64,
    /// The PostgreSQL servers of the shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub instances: Vec<InstanceStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_primary_change: Option<PrimaryChange>,
}

/// The last time that another pod became the primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrimaryChange {
    /// When the operator saw the new primary.
    pub at: Time,
    /// The former primary.
    pub from: String,
    /// The new primary.
    pub to: String,
    /// True for a switchover, false for a failover.
    pub planned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceStatus {
    /// `store-shard-0-1`.
    pub name: String,
    /// What the instance does in its shard.
    pub role: InstanceRole,
    /// End of the WAL that the instance has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received_lsn: Option<String>,
    /// End of the WAL that its queries see.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayed_lsn: Option<String>,
    /// Replication lag in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<i64>,
    /// Bytes of the primary's WAL that the instance has not replayed yet. It replays them before it can become the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay_lag_bytes: Option<i64>,
    /// How full its volume is. Changes of less than 3 points are not written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_used_percent: Option<i32>,
    /// Node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<crate::common::LastFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum InstanceRole {
    Primary,
    /// Follows the primary.
    Replica,
    /// Receives its data from the primary.
    Joining,
    /// Does not answer, or PostgreSQL is not running.
    Down,
}
