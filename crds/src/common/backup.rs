//! `spec.backup` and `spec.restore` of all kinds, and their status.

use std::ops::Range;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::core::Rule;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use crate::duration::{self, Duration};

/// Rule of the spec.
pub(crate) fn restore_only_at_creation() -> Rule {
    Rule::new("!has(self.restore) || has(oldSelf.restore)")
        .message("restore can be set only when the resource is created; create a new resource")
}

/// Rule of the whole resource. The members would ignore the change, and so restore other data than the spec names.
pub(crate) fn restore_keeps_its_choice() -> Rule {
    Rule::new(
        "!has(oldSelf.status) || !has(oldSelf.status.restore) || !has(oldSelf.status.restore.backup) || \
         has(oldSelf.status.restore.standby) || has(oldSelf.status.restore.completedAt) || \
         !has(self.spec.restore) || !has(oldSelf.spec.restore) || \
         (self.spec.restore.backup == oldSelf.spec.restore.backup && (has(self.spec.restore.time) ? \
         has(oldSelf.spec.restore.time) && self.spec.restore.time == oldSelf.spec.restore.time : !has(oldSelf.spec.restore.time)))",
    )
    .message(
        "restore.backup and restore.time cannot change after the backup was chosen; delete this resource and its volumes, \
         and create it again",
    )
}

/// Rule of the specs of the other kinds.
pub(crate) fn only_for_sharded_database(parent: &str, field: &str) -> Rule {
    Rule::new(format!("!has(self.{parent}) || !has(self.{parent}.{field})"))
        .message(format!("{parent}.{field} is supported only by a ShardedDatabase").as_str())
}

/// Scheduled backups. The annotation `quartet.dev/backup` with a new value starts one now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    pub s3: BackupBucket,
    /// Five fields as in cron, in UTC, or `@hourly`, `@daily`, `@weekly` or `@monthly`.
    #[serde(default = "default_schedule")]
    #[schemars(length(min = 1, max = 256))]
    pub schedule: String,
    /// Keeps this many scheduled backups, and also this many of the newest backups, whether scheduled or manual.
    /// 1 to 200. Only verified backups count.
    #[serde(default = "default_keep")]
    #[schemars(range(min = 1, max = 200))]
    pub keep: i32,
    /// Besides `keep`, keeps all that a restore to any time within this period needs, such as `30d` or `720h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "duration::retention")]
    pub keep_for: Option<Duration>,
    /// ShardedDatabase: time between full backups, such as `7d`. The backups between them are differential.
    /// Default: every backup is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "duration::retention")]
    pub full_every: Option<Duration>,
    /// GaleraCluster: how new backups are compressed. Default: `none`.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quartet_input::choice::any_case"
    )]
    pub compression: Option<Compression>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Compression {
    None,
    Zstd,
}

fn default_schedule() -> String {
    "0 3 * * *".to_owned()
}

fn default_keep() -> i32 {
    7
}

/// Creates the resource from a backup. Can be set only when the resource is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restore {
    #[schemars(schema_with = "bucket_to_read")]
    pub s3: BackupBucket,
    /// `latest`, a name from `status.backups`, or such a name without its time for the latest backup of that cluster.
    #[serde(default = "default_backup")]
    #[schemars(length(min = 1, max = 128))]
    pub backup: String,
    /// GaleraCluster and ShardedDatabase: the time to restore (RFC 3339). With one shard, the restore is exact. Otherwise it
    /// ends at the last restore point at or before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// ShardedDatabase: `true` creates a standby, which replays the source's archive and serves no clients.
    /// A change to `false` promotes it, and cannot be undone. Not with `time`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<bool>,
}

fn default_backup() -> String {
    "latest".to_owned()
}

/// S3 decrypts an object without being told how it was encrypted.
fn bucket_to_read(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = BackupBucket::json_schema(generator);
    if let Some(fields) = schema.get_mut("properties").and_then(|fields| fields.as_object_mut()) {
        fields.retain(|name, _| !matches!(name.as_str(), "serverSideEncryption" | "kmsKeyId"));
    }
    schema
}

/// A place in an S3 bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupBucket {
    /// The bucket must exist. A StorageCluster can provide it.
    #[schemars(length(min = 3, max = 63))]
    pub bucket: String,
    /// A folder in the bucket: letters, digits, `/`, `_`, `.` and `-`. Several resources can share it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 256))]
    pub prefix: String,
    #[serde(default, skip_serializing_if = "BucketSecret::is_absent")]
    pub secret_ref: BucketSecret,
    /// Whether requests name the bucket in their path, or before the endpoint's host name. Default: `path`.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quartet_input::choice::any_case"
    )]
    pub addressing: Option<Addressing>,
    /// Each upload asks the bucket for this encryption, with the header `x-amz-server-side-encryption`.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quartet_input::choice::any_case"
    )]
    pub server_side_encryption: Option<ServerSideEncryption>,
    /// With `aws:kms`: the ID, alias or ARN of the key. Default: the provider's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Addressing {
    Path,
    VirtualHost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServerSideEncryption {
    #[serde(rename = "AES256")]
    Aes256,
    #[serde(rename = "aws:kms")]
    AwsKms,
}

/// A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_SESSION_TOKEN`, `ca.crt`.
/// With `serviceAccountName`, the keys and the Secret itself are optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketSecret {
    /// Name of a Secret in the namespace of the resource.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

impl BucketSecret {
    /// The spec names no Secret.
    pub fn is_absent(&self) -> bool {
        self.name.is_empty()
    }
}

/// Status fields of all kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The backups that can be restored, newest first. Of more than 1,000, the newest ones and the oldest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<StoredBackup>,
    /// GaleraCluster and ShardedDatabase: the latest time that can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_attempt: Option<BackupAttempt>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,
}

impl BackupStatus {
    /// The period around this time that cannot be restored, because the archive has lost an object.
    pub fn lost_period(&self, time: Timestamp) -> Option<Range<Timestamp>> {
        let position = self.backups.iter().position(|backup| backup.completed_at.0 < time)?;
        let start = self.backups[position].restorable_until.as_ref()?.0;
        let end = self.backups[..position].last().map_or(Timestamp::MAX, |next| next.completed_at.0);
        (start < time).then_some(start..end)
    }

    /// The restore of a standby, until its promotion is complete.
    pub fn standby(&self) -> Option<&RestoreStatus> {
        self.restore.as_ref().filter(|restore| restore.standby && restore.completed_at.is_none())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoredBackup {
    /// The value for `restore.backup`.
    pub name: String,
    /// When the backup began.
    pub started_at: Time,
    /// When it was complete.
    pub completed_at: Time,
    /// What this backup added to the bucket.
    pub bytes: i64,
    /// ShardedDatabase: the full backup that this differential backup needs. Absent for a full backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
    /// When its data was read back and checked. Absent until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Time>,
    /// Only if the archive after this backup has lost an object: the times between this one and the end of the next
    /// backup cannot be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<Time>,
}

/// The backup that was started last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupAttempt {
    /// Name of the backup. `backups` lists it when it is complete.
    pub name: String,
    /// Ordinal of the member that takes it.
    pub member: i32,
    /// The value that the annotation `quartet.dev/backup` had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// Identifies the settings that it used.
    pub revision: String,
    /// Absent while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Failed attempts since the last complete backup.
    #[serde(default)]
    pub failures: i32,
    /// Why the last of them failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Recorded before any volume is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// When the restore began.
    pub started_at: Time,
    /// The backup that was chosen. It does not change afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// GaleraCluster and ShardedDatabase: the time whose data is restored. With one shard, this is `spec.restore.time`.
    /// Otherwise it is the restore point that was chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<String>,
    /// When the operator chose the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_at: Option<Time>,
    /// True if the resource was created as a standby.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// Of a standby: the time in the source's history that a promotion would reach, or has reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayed_until: Option<Time>,
    /// Of a standby: the highest `replayedUntil` so far. After the loss of volumes, a promotion waits until it is reached again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub highest_replayed_until: Option<Time>,
    /// When the promotion of the standby began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_at: Option<Time>,
    /// When all data was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
}

impl RestoreStatus {
    /// Whether the resource is a standby whose promotion has not begun.
    pub fn is_following(&self) -> bool {
        self.standby && self.promoted_at.is_none()
    }
}
