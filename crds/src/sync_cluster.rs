//! SyncCluster: distributed locks, queues and a coherent cache on Raft.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    common::{self, CommonSpec, OuterService, Resources, StorageSpec},
    conditions::Type,
    duration::Duration,
    quantity::Bytes,
    raft::{BootstrapFrom, RecoveryStatus},
};

pub use crate::raft::{Operation, OperationKind};

/// Conditions of a SyncCluster.
pub const CONDITIONS: [Type; 7] = [
    Type::Accepted,
    Type::Progressing,
    Type::Available,
    Type::Degraded,
    Type::Ready,
    Type::LeaderElected,
    Type::MembershipStable,
];

/// Distributed locks, message queues and a coherent cache.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quartet.dev",
    version = "v1alpha1",
    kind = "SyncCluster",
    namespaced,
    status = "SyncClusterStatus",
    derive = "PartialEq",
    doc = "Distributed locks, queues and a coherent cache on Raft.",
    shortname = "sync",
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
        description = "The member that leads the most partitions, and how many."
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
    validation = Rule::new("!has(self.storage.maxSize)")
        .message("storage.maxSize is not supported by a SyncCluster; increase storage.size"),
)]
pub struct SyncClusterSpec {
    /// Number of members: 1, 3, 5 or 7.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self in [1, 3, 5, 7]").message("replicas must be 1, 3, 5 or 7"))]
    pub replicas: i32,
    /// Number of Raft groups that locks, queues and cache keys are distributed over, 1 to 64. Immutable. With one, the Redis
    /// port behaves like one Redis. Several are for a cache that outgrows one member.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 64))]
    #[x_kube(
        validation = Rule::new("self >= 1 && self <= 64").message("partitions must be between 1 and 64"),
        validation = Rule::new("self == oldSelf")
            .message("partitions is immutable; set it to the number that the cluster has. Up to version 0.7, the default was 8"),
    )]
    pub partitions: i32,
    #[serde(default)]
    pub storage: StorageSpec,
    /// Settings of all queues.
    #[serde(default)]
    pub queue: QueueSpec,
    /// Settings of the cache.
    #[serde(default)]
    pub cache: CacheSpec,
    /// Settings of all locks.
    #[serde(default)]
    pub lock: LockSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoverySpec>,
    /// Image of the members. Default: the operator's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    #[serde(default)]
    pub resources: Resources,
    /// The Service for clients, `NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<OuterService>,
    /// The tokens of HTTP, SQS and Redis clients. Default: one token, which is generated in the Secret `NAME-token-app`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<common::Auth>,
    #[serde(flatten)]
    pub common: CommonSpec,
}

fn default_replicas() -> i32 {
    3
}

fn default_partitions() -> i32 {
    1
}

impl Default for SyncClusterSpec {
    fn default() -> Self {
        Self {
            replicas: default_replicas(),
            partitions: default_partitions(),
            storage: StorageSpec::default(),
            queue: QueueSpec::default(),
            cache: CacheSpec::default(),
            lock: LockSpec::default(),
            recovery: None,
            image: None,
            resources: Resources::default(),
            service: None,
            auth: None,
            common: CommonSpec::default(),
        }
    }
}

impl AsRef<CommonSpec> for SyncClusterSpec {
    fn as_ref(&self) -> &CommonSpec {
        &self.common
    }
}

impl AsMut<CommonSpec> for SyncClusterSpec {
    fn as_mut(&mut self) -> &mut CommonSpec {
        &mut self.common
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueSpec {
    /// Time until an unacknowledged message is delivered again, 1s to 12h.
    #[serde(default = "default_visibility_timeout")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('12h')")
        .message("queue.visibilityTimeout must be between 1s and 12h"))]
    pub visibility_timeout: Duration,
    /// Deliveries before a message goes to the dead-letter queue, 1 to 1000.
    #[serde(default = "default_max_deliveries")]
    #[schemars(range(min = 1, max = 1000))]
    #[x_kube(validation = Rule::new("self >= 1 && self <= 1000")
        .message("queue.maxDeliveries must be between 1 and 1000"))]
    pub max_deliveries: i32,
    /// Maximum size of all queues, at least 1Mi. Beyond it, publishing returns 429. With several partitions, each has this
    /// limit. The volume and the memory also limit the queues.
    #[serde(default = "default_queue_bytes")]
    #[x_kube(validation = Rule::new("quantity(self).compareTo(quantity('1Mi')) >= 0")
        .message("queue.maxBytes must be at least 1Mi"))]
    pub max_bytes: Bytes,
}

fn default_visibility_timeout() -> Duration {
    Duration::new("15s")
}

fn default_max_deliveries() -> i32 {
    16
}

fn default_queue_bytes() -> Bytes {
    Bytes::new("256Mi")
}

impl Default for QueueSpec {
    fn default() -> Self {
        Self {
            visibility_timeout: default_visibility_timeout(),
            max_deliveries: default_max_deliveries(),
            max_bytes: default_queue_bytes(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheSpec {
    /// Maximum size of each member's cache, at least 1Mi. At most half of the memory limit has an effect.
    #[serde(default = "default_cache_bytes")]
    #[x_kube(validation = Rule::new("quantity(self).compareTo(quantity('1Mi')) >= 0")
        .message("cache.maxBytes must be at least 1Mi"))]
    pub max_bytes: Bytes,
    /// How long a member uses its copy of a value without asking again, 100ms to 1m; at most 2s has an effect. A write waits
    /// about so long for a member that does not answer.
    #[serde(default = "default_lease_duration")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('100ms') && duration(self) <= duration('1m')")
        .message("cache.leaseDuration must be between 100ms and 1m"))]
    pub lease_duration: Duration,
    /// Keys that are stored on the disks of a majority and never evicted, however they are written. Patterns as for
    /// Redis' KEYS, such as `session:*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub durable_keys: Vec<String>,
    /// Keys that are only kept in memory, even if they have no TTL or are set with NX. Patterns as for `durableKeys`, which
    /// wins if both match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub evictable_keys: Vec<String>,
}

fn default_cache_bytes() -> Bytes {
    Bytes::new("64Mi")
}

fn default_lease_duration() -> Duration {
    Duration::new("2s")
}

impl Default for CacheSpec {
    fn default() -> Self {
        Self {
            max_bytes: default_cache_bytes(),
            lease_duration: default_lease_duration(),
            durable_keys: Vec::new(),
            evictable_keys: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct LockSpec {
    /// TTL of locks that are requested without one, 1s to 24h.
    #[serde(default = "default_lock_ttl")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("lock.defaultTtl must be between 1s and 24h"))]
    pub default_ttl: Duration,
}

fn default_lock_ttl() -> Duration {
    Duration::new("30s")
}

impl Default for LockSpec {
    fn default() -> Self {
        Self { default_ttl: default_lock_ttl() }
    }
}

/// Manual recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoverySpec {
    /// After a lost quorum: continue with the data of this member. **Changes that it has not received are lost.** Make
    /// sure that members that do not answer are off: they could still be serving clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_from: Option<BootstrapFrom>,
}

/// State of the cluster. It does not change while the cluster is idle.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SyncClusterStatus {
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
    /// Number of members that are ready and vote in every partition.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Label selector of the pods, for the scale subresource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// What each member reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub members: Vec<MemberStatus>,
    /// Ready members of all members: `3/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_summary: Option<String>,
    /// Member that leads the most partitions, with their number: `demo-1 (3/8)`.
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the pod.
    pub name: String,
    /// The number at the end of the pod's name.
    pub ordinal: i32,
    /// ID of the member's volume. An emptied volume gets a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// While there is no quorum: the value for `recovery.bootstrapFrom`, if the member has data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// How the member takes part in the cluster.
    pub role: MemberRole,
    /// Number of partitions that the member leads.
    pub partitions_led: i32,
    /// Node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Version of Quartet that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<common::LastFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberRole {
    /// Votes in every partition.
    Voter,
    /// Receives data, but does not vote in every partition yet.
    Learner,
    /// Has an empty volume and waits to join.
    Empty,
    /// Belongs to the cluster, but to no partition.
    Outside,
    /// Its data is damaged.
    Blocked,
    /// Does not answer.
    Unreachable,
}
