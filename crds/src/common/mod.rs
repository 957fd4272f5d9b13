//! Fields and rules of all kinds.

mod access;
mod activity;
mod backup;
mod import;
mod network;
mod security;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, EnvVar, Toleration, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::Time};
use kube::{KubeSchema, core::Rule};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

pub use access::Access;
pub(crate) use access::galera_access;
pub use activity::{ActivityStatus, LastFailure, Outage, OutageScope, WorkKind, WorkProgress};
pub use backup::{
    Addressing, Backup, BackupAttempt, BackupBucket, BackupStatus, BucketSecret, Compression, Restore,
    RestoreStatus, ServerSideEncryption, StoredBackup,
};
pub(crate) use backup::{only_for_sharded_database, restore_keeps_its_choice, restore_only_at_creation};
pub(crate) use import::import_only_at_creation;
pub use import::{Import, ImportDifference, ImportStatus, UriRef};
pub use network::{Clients, NetworkPolicy, OuterService, ServiceType};
pub use security::{Auth, AuthToken, DEFAULT_TOKEN, Tls, TlsStatus, TokenRef};

use crate::{
    duration::Duration,
    quantity::{self, Bytes},
    spellings,
};

/// Rule of the whole resource. Its name is part of the names of its objects, which can have 63 characters.
pub(crate) fn name_leaves_room() -> Rule {
    Rule::new("self.metadata.name.size() <= 40")
        .message("metadata.name must have at most 40 characters, because it is part of other names")
}

/// Rule of the whole resource.
pub(crate) fn name_is_a_label() -> Rule {
    Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(
        "metadata.name must be a DNS label: lower-case letters, digits and '-', beginning with a letter",
    )
}

/// Rule of the whole resource. A size that was refused, or that the volumes have not reached, can be decreased.
pub(crate) fn size_never_shrinks() -> Rule {
    Rule::new(
        "quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || \
         (has(oldSelf.status) && has(oldSelf.status.conditions) && \
         oldSelf.status.conditions.exists(c, c.type == 'Accepted' && c.status == 'False')) || \
         (has(oldSelf.status) && has(oldSelf.status.conditions) && \
         oldSelf.status.conditions.exists(c, c.reason == 'ResizingVolumes'))",
    )
    .message("storage.size may not shrink: only the current value or a larger one is allowed (1GB is less than 1Gi)")
}

/// Rule of the spec.
pub(crate) fn sleep_waits_for_pause() -> Rule {
    Rule::new("!self.paused || self.hibernated == oldSelf.hibernated")
        .message("hibernated cannot change while paused is true; set paused to false first")
}

/// Fields of all kinds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommonSpec {
    /// Whether the volumes are kept or deleted together with the resource.
    #[serde(default, deserialize_with = "quartet_input::choice::any_case")]
    pub deletion_policy: DeletionPolicy,
    /// If true, the operator updates only the status. Lost members are not replaced.
    #[serde(default)]
    pub paused: bool,
    /// If true, all pods are stopped, one at a time. Volumes and Services are kept, and the TTLs of locks stand still.
    /// Cannot change while `paused` is true.
    #[serde(default)]
    pub hibernated: bool,
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quartet_input::choice::any_case"
    )]
    pub image_pull_policy: Option<PullPolicy>,
    /// Names of Secrets with registry credentials, in the same namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 253)))]
    pub image_pull_secrets: Vec<String>,
    #[serde(default)]
    pub scheduling: Scheduling,
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// Labels and annotations for all objects of the resource, also Secrets and claims. A claim gets them just after it is
    /// created. `podTemplate` and `service` have precedence. A change restarts the pods, one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_metadata: Option<PodMetadata>,
    /// ServiceAccount of all pods. Without keys in a Secret, backups use its cloud role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Environment of all pods, for backups: `HTTPS_PROXY`, `NO_PROXY`, and names that begin with `AWS_`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub env: Vec<EnvVar>,
    #[serde(default)]
    pub security_context: SecurityContext,
    #[serde(default)]
    pub network_policy: NetworkPolicy,
    #[serde(default)]
    pub tls: Tls,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<Updates>,
}

/// Restarts that a new version of the operator causes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Updates {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<UpdateWindow>,
}

/// When such restarts may begin. Default: at any time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpdateWindow {
    /// When the window opens: five fields as in cron, in UTC, such as `0 2 * * 6`.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,
    /// How long it stays open, at least `1m`.
    pub duration: Duration,
}

/// A key of a Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretKeyRef {
    /// Name of a Secret in the namespace of the resource.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key in the Secret that has the value.
    #[serde(default = "default_password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_password_key() -> String {
    "password".to_owned()
}

/// The volume of each member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("quantity(self.size).compareTo(quantity('64Mi')) >= 0")
        .message("storage.size must be at least 64Mi"),
    validation = max_size_is_at_least_size(),
)]
pub struct StorageSpec {
    /// Size of each member's volume, at least `64Mi`, and `512Mi` for a database.
    /// Can be increased if the StorageClass allows expansion, never decreased.
    #[serde(default = "default_size")]
    pub size: Bytes,
    /// If set, volumes that are 80 % full grow by a quarter or more, up to this size. The StorageClass must allow
    /// expansion. Not for a SyncCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<Bytes>,
    /// StorageClass of the volumes. Default: the cluster's default class. A change applies to new claims:
    /// `kubectl quartet replace-volume` moves a member to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

/// A text that is no size gets only the message of its own field.
fn max_size_is_at_least_size() -> Rule {
    let is_size = spellings::matches("self.maxSize", quantity::PATTERN);
    Rule::new(format!(
        "!has(self.maxSize) || !{is_size} || quantity(self.maxSize).compareTo(quantity(self.size)) >= 0"
    ))
    .message("storage.maxSize must be at least storage.size")
}

fn default_size() -> Bytes {
    Bytes::new("1Gi")
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self { size: default_size(), max_size: None, storage_class_name: None }
    }
}

/// The value for `volumeUsedPercent`. It stays at `before` after a small change, so that an idle resource writes no status.
/// None if the volume was not measured.
pub fn volume_used_percent(free_bytes: u64, total_bytes: u64, before: Option<i32>) -> Option<i32> {
    let percent = total_bytes.saturating_sub(free_bytes).saturating_mul(100).checked_div(total_bytes)?;
    let percent = i32::try_from(percent).ok()?;
    Some(before.filter(|before| before.abs_diff(percent) < 3).unwrap_or(percent))
}

/// What happens to the volumes when the resource is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// They are kept. A resource with the same name uses them again.
    #[default]
    Retain,
    /// They are deleted, too.
    Delete,
}

/// When the image is pulled. Default: the operator's setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

impl PullPolicy {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Requests and limits of each member. All containers of a pod get them, so that pods can meet quotas and be `Guaranteed`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Default: enough for the default sizes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<ResourceAmounts>,
    /// Default: no limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<ResourceAmounts>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResourceAmounts {
    /// CPU, like `500m` or `2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "quantity_schema")]
    pub cpu: Option<Quantity>,
    /// Memory, like `256Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::memory")]
    #[schemars(schema_with = "memory_schema")]
    pub memory: Option<Quantity>,
}

/// A number or a string, as in Kubernetes' own resources. The operator checks what the pattern cannot express.
fn quantity_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "nullable": true,
        "maxLength": 16,
        "pattern": r"^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$",
    })
}

/// The same, and every other way to write a size.
fn memory_schema(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = quantity_schema(generator);
    let pattern =
        r"^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$";
    schema.insert("pattern".to_owned(), pattern.into());
    schema
}

/// Scheduling of the members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Scheduling {
    /// Labels that a node must have, as in a pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "short_values")]
    pub node_selector: BTreeMap<String, String>,
    /// Without a podAntiAffinity, members prefer different nodes and zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    /// Tolerations, as in a pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// Default: the scheduler's own spreading over nodes and zones. A constraint without a labelSelector applies to this cluster's members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub topology_spread: Vec<TopologySpreadConstraint>,
    /// PriorityClass of all pods. It must exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
}

/// User and groups of all pods. Default: the user of the image; on OpenShift, the IDs that it assigns. Immutable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("self == oldSelf")
        .message("securityContext is immutable: the files on the volumes belong to its user"),
)]
pub struct SecurityContext {
    /// Any user ID except 0. The images do not need to know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub run_as_user: Option<i64>,
    /// Default: the same number as the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub run_as_group: Option<i64>,
    /// The group that owns the volumes. Default: the same number as the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub fs_group: Option<i64>,
}

/// A member that an operation concerns, as it was when the operation was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationMember {
    /// The number at the end of the pod's name.
    pub ordinal: i32,
    /// ID of the member's volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// UID of the pod or volume that is to be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
}

/// An operation, recorded before it is executed. Members accept only commands with its ID.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Operation<Kind, Own> {
    /// ID of this operation.
    pub id: String,
    /// What the operation does.
    pub kind: Kind,
    /// The members that the operation concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub members: Vec<OperationMember>,
    /// Number of members before the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<i32>,
    /// Number of members after the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<i32>,
    /// When the operation began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    #[serde(flatten)]
    pub own: Own,
}

impl<Kind, Own: Default> Operation<Kind, Own> {
    /// The ID and the time are set when the operation is recorded.
    pub fn new(kind: Kind, members: Vec<OperationMember>) -> Self {
        Self { id: String::new(), kind, members, from: None, to: None, started_at: None, own: Own::default() }
    }
}

/// Extra labels and annotations of the pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodTemplate {
    /// Added to each pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<PodMetadata>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodMetadata {
    /// Labels to add.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "short_values")]
    pub labels: BTreeMap<String, String>,
    /// Annotations to add.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "long_values")]
    pub annotations: BTreeMap<String, String>,
}

fn short_values(_: &mut SchemaGenerator) -> Schema {
    string_map(63)
}

fn long_values(_: &mut SchemaGenerator) -> Schema {
    string_map(4096)
}

fn string_map(longest: u32) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": {"type": "string", "maxLength": longest},
    })
}
