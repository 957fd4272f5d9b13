//! The status of a GaleraCluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{common, conditions::Type};

/// Conditions of a GaleraCluster.
pub const CONDITIONS: [Type; 9] = [
    Type::Accepted,
    Type::Progressing,
    Type::Available,
    Type::Degraded,
    Type::Ready,
    Type::Quorate,
    Type::ProxyAvailable,
    Type::Recovering,
    Type::SchemaApplied,
];

/// State of the cluster. Positions are updated every ten seconds at most, and only if data was written.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GaleraClusterStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The health of the resource. `Ready` sums it up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".to_owned()]))]
    #[schemars(length(max = 32))]
    pub conditions: Vec<Condition>,
    /// Number of members' pods.
    #[serde(default)]
    pub replicas: i32,
    /// Number of members that are Synced and whose pod is ready.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Number of ready proxies.
    #[serde(default)]
    pub ready_proxies: i32,
    /// Label selector of the members' pods, for the scale subresource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// What each member reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub members: Vec<MemberStatus>,
    /// Ready members of all members: `3/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_summary: Option<String>,
    /// The writer: the member that port 3306 leads to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// Version of MariaDB. During an upgrade, the oldest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// UUID of the cluster's data. While it is set, no empty cluster is created in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Highest seqno that was seen on any member. The cluster never continues from an older one, except with
    /// `spec.recovery.bootstrapFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub highest_seqno: Option<i64>,
    /// Position (`UUID:SEQNO`) that the last manual recovery continued from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun_from: Option<String>,
    /// Members that have not answered since the last manual recovery. They have none of the newer data, so the operator does
    /// not wait for them. They join when they answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub stepped_over: Vec<SteppedOver>,
    /// Time of the last update of the positions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positions_at: Option<Time>,
    /// The current operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// Progress of the annotation `quartet.dev/resync-from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resync: Option<Resync>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<common::ImportStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<common::TlsStatus>,
    #[serde(flatten)]
    pub backup: common::BackupStatus,
    #[serde(flatten)]
    pub activity: common::ActivityStatus,
}

/// A resync gives all other members a full copy of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resync {
    /// The value of the annotation.
    pub request: String,
    /// Members that still need their copy. A member gets a new incarnation with it.
    #[serde(default)]
    #[schemars(length(max = 16))]
    pub pending: Vec<common::OperationMember>,
}

/// A member that a manual recovery continued without.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SteppedOver {
    /// The number at the end of the pod's name.
    pub ordinal: i32,
    /// UID of its PersistentVolumeClaim. A member with another volume counts again.
    pub claim: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the pod.
    pub name: String,
    /// The number at the end of the pod's name.
    pub ordinal: i32,
    /// What the member is doing.
    pub state: MemberState,
    /// ID of the member's volume. An emptied volume gets a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// UID of the PersistentVolumeClaim that the member's data was last seen on. If this claim is empty later, data was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// UUID of the member's data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<String>,
    /// Sequence number of the last transaction that the member has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seqno: Option<i64>,
    /// `UUID:SEQNO`, for `spec.recovery.bootstrapFrom.position`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// Galera's state of the member, such as `Synced`.
    #[serde(default, rename = "wsrep_local_state_comment", skip_serializing_if = "Option::is_none")]
    pub wsrep_local_state_comment: Option<String>,
    /// True if the member accepts queries.
    #[serde(default, rename = "wsrep_ready")]
    pub wsrep_ready: bool,
    /// Number of connected members (`wsrep_cluster_size`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_size: Option<i32>,
    /// Fraction of the last minute, 0 to 1, in which flow control paused replication for a slow member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow_control_paused: Option<f64>,
    /// How full its volume is. Changes of less than 3 points are not written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_used_percent: Option<i32>,
    /// Time of its last answer. Not updated if nothing else changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Time>,
    /// Node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Version of MariaDB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Details, such as the reason why it is not Synced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<common::LastFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberState {
    /// Has an empty volume.
    Empty,
    /// Reads the position of its data.
    Examining,
    /// MariaDB is not running. Waits for a Primary component, or for the permission to bootstrap one.
    Waiting,
    /// Its data is incomplete or damaged. A copy from another member replaces it. If it has a position,
    /// `spec.recovery.bootstrapFrom` can continue from it.
    Unusable,
    /// Creates an empty database.
    Initialising,
    /// Receives data from another member.
    Joining,
    /// Up to date, and serves clients.
    Synced,
    /// Sends its data to another member.
    Donor,
    /// Running, but not part of a Primary component.
    NonPrimary,
    /// Stopping.
    Stopping,
    /// MariaDB exits repeatedly.
    Failed,
    /// Does not answer.
    Unreachable,
}

pub type Operation = common::Operation<OperationKind, Grant>;

/// Recorded with a permission to bootstrap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    /// Run of the member's manager that may use the permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// Position that the member continues from. None if it creates the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    /// Creates the cluster on an empty member.
    Found,
    /// Bootstraps a Primary component on a member.
    Bootstrap,
    /// Bootstraps a member with a new UUID, which is the operation's ID, after a manual recovery or an interrupted statement.
    NewHistory,
    /// Removes the member with the highest ordinal, then its pod and volume.
    Shrink,
    /// Moves clients away from a member and restarts its pod.
    Restart,
}
