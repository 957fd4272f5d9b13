//! StorageCluster: replicated files with a naming service.

mod metadata;
mod s3;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use metadata::{Embedded, GaleraClusterRef, MetadataSpec, MysqlSpec, UrlSecretRef};
pub use s3::{Bucket, Key, S3Spec};

use crate::{
    common::{self, CommonSpec, OuterService, Resources, StorageSpec},
    conditions::Type,
    duration::{self, Duration},
    quantity::Bytes,
    raft::{BootstrapFrom, Operation, RecoveryStatus},
};

/// What a StorageCluster has conditions about. With `metadata.mysql`, it also has `MetadataCopied`.
pub const CONDITIONS: [Type; 8] = [
    Type::Accepted,
    Type::Progressing,
    Type::Available,
    Type::Degraded,
    Type::Ready,
    Type::LeaderElected,
    Type::MembershipStable,
    Type::FullyReplicated,
];

/// Replicated file storage.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quartet.dev",
    version = "v1alpha1",
    kind = "StorageCluster",
    namespaced,
    status = "StorageClusterStatus",
    derive = "PartialEq",
    doc = "Files with several copies each, behind an HTTP interface and S3.",
    shortname = "storage",
    category = "quartet",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "LEADER",
        type_ = "string",
        json_path = ".status.leader",
        description = "The member that leads the naming service."
    ),
    validation = common::name_leaves_room(),
    validation = common::name_is_a_label(),
    validation = common::size_never_shrinks(),
    validation = common::restore_keeps_its_choice(),
)]
#[cfg_attr(test, kube(cel))]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = common::sleep_waits_for_pause(),
    validation = common::restore_only_at_creation(),
    validation = common::only_for_sharded_database("backup", "fullEvery"),
    validation = common::only_for_sharded_database("restore", "follow"),
    validation = Rule::new("!has(self.copies) || self.copies <= self.replicas")
        .message("copies must not exceed replicas: each copy of a file is on another member"),
)]
pub struct StorageClusterSpec {
    /// Number of members, 1 to 32. The first five vote, or three of four. A member is emptied before it is removed.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("self >= 1 && self <= 32").message("replicas must be between 1 and 32"))]
    pub replicas: i32,
    /// Copies of each file, at most one per member. Default: 3, or `replicas` if that is less. An upload is acknowledged
    /// when a majority of its copies is on disk. A change also applies to existing files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self >= 1 && self <= 7").message("copies must be between 1 and 7"))]
    pub copies: Option<i32>,
    /// The volume of each member. Without this field, its size is `5Gi`.
    #[serde(default = "default_storage")]
    pub storage: StorageSpec,
    #[serde(default)]
    pub recovery: RecoverySpec,
    #[serde(default)]
    pub scrub: ScrubSpec,
    #[serde(default)]
    pub metadata: MetadataSpec,
    #[serde(default)]
    pub s3: S3Spec,
    /// Image of the members. Default: the operator's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    #[serde(default)]
    pub resources: Resources,
    /// The Service for clients, `NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<OuterService>,
    /// The tokens of HTTP clients. Default: one token, which is generated in the Secret `NAME-token-app`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<common::Auth>,
    #[serde(flatten)]
    pub common: CommonSpec,
}

fn default_replicas() -> i32 {
    3
}

fn default_storage() -> StorageSpec {
    StorageSpec { size: Bytes::new("5Gi"), ..StorageSpec::default() }
}

impl Default for StorageClusterSpec {
    fn default() -> Self {
        Self {
            replicas: default_replicas(),
            copies: None,
            storage: default_storage(),
            recovery: RecoverySpec::default(),
            scrub: ScrubSpec::default(),
            metadata: MetadataSpec::default(),
            s3: S3Spec::default(),
            image: None,
            resources: Resources::default(),
            service: None,
            auth: None,
            common: CommonSpec::default(),
        }
    }
}

impl AsRef<CommonSpec> for StorageClusterSpec {
    fn as_ref(&self) -> &CommonSpec {
        &self.common
    }
}

impl AsMut<CommonSpec> for StorageClusterSpec {
    fn as_mut(&mut self) -> &mut CommonSpec {
        &mut self.common
    }
}

/// How missing copies are repaired, and manual recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoverySpec {
    /// How often missing copies are searched for, 1s to 1h. A member that returns gets its copies at once.
    #[serde(default = "default_interval")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('1h')")
        .message("recovery.interval must be between 1s and 1h"))]
    pub interval: Duration,
    /// Timeout of a health check, 100ms to 1m.
    #[serde(default = "default_health_timeout")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('100ms') && duration(self) <= duration('1m')")
        .message("recovery.healthTimeout must be between 100ms and 1m"))]
    pub health_timeout: Duration,
    /// Timeout of a copy that makes no progress, 1s to 1h.
    #[serde(default = "default_replication_timeout")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('1h')")
        .message("recovery.replicationTimeout must be between 1s and 1h"))]
    pub replication_timeout: Duration,
    /// If a member is down for so long, the others make further copies of its files, as long as their volumes are less
    /// than 80 % full. At least 2s. Without this field, the copies wait for that member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "duration::with_days")]
    #[x_kube(validation = duration::at_least_2s("recovery.replaceAfter"))]
    pub replace_after: Option<Duration>,
    /// After a lost quorum: continue with the data of this member. **Changes that it has not received are lost.** Make
    /// sure that members that do not answer are off: they could still be serving clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_from: Option<BootstrapFrom>,
}

fn default_interval() -> Duration {
    Duration::new("30s")
}

fn default_health_timeout() -> Duration {
    Duration::new("2s")
}

fn default_replication_timeout() -> Duration {
    Duration::new("30s")
}

impl Default for RecoverySpec {
    fn default() -> Self {
        Self {
            interval: default_interval(),
            health_timeout: default_health_timeout(),
            replication_timeout: default_replication_timeout(),
            replace_after: None,
            bootstrap_from: None,
        }
    }
}

/// Regular checks of all copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ScrubSpec {
    /// Each member reads all its copies within this time, and replaces the damaged ones. At least 2s.
    #[serde(default = "a_week")]
    #[schemars(schema_with = "duration::with_days")]
    #[x_kube(validation = duration::at_least_2s("scrub.interval"))]
    pub interval: Duration,
}

fn a_week() -> Duration {
    Duration::new("7d")
}

impl Default for ScrubSpec {
    fn default() -> Self {
        Self { interval: a_week() }
    }
}

/// State of the cluster. It does not change while the cluster is idle.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageClusterStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The health of the resource. `Ready` sums it up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".to_owned()]))]
    #[schemars(length(max = 32))]
    pub conditions: Vec<Condition>,
    /// Number of pods.
    #[serde(default)]
    pub replicas: i32,
    /// Number of members that are ready.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Label selector of the pods, for the scale subresource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// What each member reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub members: Vec<MemberStatus>,
    /// Ready members of all members: `3/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_summary: Option<String>,
    /// Member that leads the naming service: `files-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Version of the members. During an upgrade, the oldest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// ID of the cluster. While it is set, no other cluster is created in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The current operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryStatus>,
    /// The number of copies that the files have got. It follows a higher `spec.copies` when those are made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refill: Option<RefillStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<common::TlsStatus>,
    /// True while the members need no token from clients. The resource then stays open until its spec has `auth`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    #[serde(flatten)]
    pub backup: common::BackupStatus,
    #[serde(flatten)]
    pub activity: common::ActivityStatus,
}

/// Present while replaced volumes receive their copies, or the files get more copies. Evictions, restarts and the removal
/// of members wait for that.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefillStatus {
    /// The pods that receive copies.
    #[serde(default)]
    #[schemars(length(max = 32))]
    pub members: Vec<String>,
    /// The new number of copies of each file, if it has increased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growing_to: Option<i32>,
    /// The lowest number of missing copies so far. Absent until the members have joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies_left: Option<i64>,
    /// When the last of the volumes was found to be new, or the number of copies increased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When copies last arrived. Absent while a pod is not ready, unless the cluster grows from a single copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progressed_at: Option<Time>,
    /// No copy has arrived for 30 minutes, so nothing waits any longer.
    #[serde(default)]
    pub stuck: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the pod: `files-0`.
    pub name: String,
    /// The number at the end of the pod's name.
    pub ordinal: i32,
    /// Name in the HTTP interface: `node-1`.
    pub node: String,
    pub role: MemberRole,
    /// What the member is doing.
    pub state: MemberState,
    /// Whether it votes in the naming service. At most five members do.
    #[serde(default)]
    pub voter: bool,
    /// Zone of the node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// ID of the member's volume. An emptied volume gets a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// While there is no quorum: the value for `recovery.bootstrapFrom`, if the member has data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// Node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Version of Quartet that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<common::LastFailure>,
}

/// All roles do the same work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum MemberRole {
    Main,
    Replica,
    Backup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberState {
    /// Takes full part.
    Serving,
    /// Its copies are being moved to other members. Then it is removed.
    Leaving,
    /// Receives the names and locations of files.
    Joining,
    /// Has an empty volume and waits to join.
    Empty,
    /// Belongs to the cluster, but takes no part in it.
    Outside,
    /// Its data is damaged.
    Blocked,
    /// Does not answer.
    Unreachable,
}
