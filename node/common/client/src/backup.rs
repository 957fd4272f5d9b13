//! Backups of all kinds: the members' settings, and `/v1/backups` on the authenticated port.

pub mod holes;
pub mod options;
pub mod schedule;
pub mod standby;

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};
use holes::Holes;

/// Contains a [`Target`]. People write it by hand. The operator writes [`options::FILE`] instead.
pub const BACKUP_FILE: &str = "backup.json";
/// Contains a [`Restore`].
pub const RESTORE_FILE: &str = "restore.json";
pub const PATH: &str = "/v1/backups";
pub const LATEST: &str = "latest";
pub const DEFAULT_REGION: &str = "us-east-1";

const TIME_IN_NAME: &str = "%Y%m%d-%H%M%S";

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// `http://HOST[:PORT]` or `https://HOST[:PORT]`. The bucket is part of the path. Empty: from the member's environment.
    #[serde(default)]
    pub endpoint: String,
    /// Empty: from the member's environment.
    #[serde(default)]
    pub region: String,
    pub bucket: String,
    /// The prefix of all keys, without a slash at either end. May be empty.
    #[serde(default)]
    pub prefix: String,
    /// Empty: the member uses the cloud role that its environment names.
    #[serde(default)]
    pub access_key_id: String,
    #[serde(default)]
    pub secret_access_key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// PEM. Default: the public CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// Where a cluster's backups go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// Changes with the other fields. Members report it.
    #[serde(default)]
    pub revision: String,
    pub s3: Bucket,
    /// The kind of the resource, for example `synccluster`.
    pub kind: String,
    /// The folder below the prefix. No other cluster ever has the same.
    pub cluster: String,
    /// The number of backups to keep.
    pub keep: u16,
}

/// What a new cluster starts from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Changes with the bucket, `backup` and `time`. Members report it.
    #[serde(default)]
    pub revision: String,
    pub s3: Bucket,
    pub kind: String,
    /// [`LATEST`], the name of a backup, or the folder of a cluster for its latest one.
    pub backup: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// Set once, for all members. Nothing is restored before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen: Option<Chosen>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Chosen {
    pub backup: String,
    /// Where the replay of a continuous archive stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<String>,
    /// The time of the restore.
    pub at: Timestamp,
}

/// Starts a backup, unless the member runs or has just run one of this name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// See [`name`].
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The revision of the member's [`Target`]. None if it has none.
    pub revision: Option<String>,
    /// The name of the backup that this member is taking.
    pub running: Option<String>,
    /// The last backup that this process has ended.
    pub ended: Option<Ended>,
    /// None until the member has listed the bucket.
    pub catalog: Option<Catalog>,
    /// Why the last listing failed.
    pub error: Option<String>,
    pub archive: Archive,
    pub holes: Holes,
    pub restore: Option<RestoreReport>,
    pub checks: Checks,
}

/// Belongs to [`Report::catalog`]. Keys are names of backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Checks {
    /// When the data was read back.
    pub verified: BTreeMap<String, Timestamp>,
    /// The cause. These backups are not in the catalog.
    pub damaged: BTreeMap<String, String>,
    /// Why old backups could not be removed.
    pub retention_error: Option<String>,
    /// The member is verifying or removing backups.
    pub is_busy: bool,
    /// The base of each differential backup, also of a damaged one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub bases: BTreeMap<String, String>,
}

impl Checks {
    /// The full backup that this differential backup needs.
    pub fn base_of(&self, backup: &str) -> Option<&str> {
        self.bases.get(backup).map(String::as_str)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    pub name: String,
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Catalog {
    pub listed_at: Timestamp,
    /// The complete backups, newest first.
    pub backups: Vec<Summary>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub name: String,
    pub started_at: Timestamp,
    pub completed_at: Timestamp,
    /// What this backup added to the bucket.
    pub bytes: u64,
}

/// The continuous archive between backups, for kinds that have one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Archive {
    pub problem: Option<String>,
    /// The archive needs a backup that starts after this time, for example after a gap.
    pub needs_backup_after: Option<Timestamp>,
    /// The latest time that can be restored.
    pub until: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreReport {
    /// The revision of the member's [`Restore`].
    pub revision: String,
    /// What the member would choose.
    pub found: Option<Chosen>,
    /// Why the last attempt to choose or to restore failed.
    pub error: Option<String>,
}

/// Ends the error of a request to the bucket that has not been given up.
pub const TRYING_AGAIN: &str = "; trying again";

impl RestoreReport {
    /// The error, if it has ended an attempt. During other errors, the restore keeps what it has.
    pub fn failure(&self) -> Option<&str> {
        self.error.as_deref().filter(|error| !error.ends_with(TRYING_AGAIN))
    }
}

/// `CLUSTER-20270131-030000`. Names of one cluster sort by time.
pub fn name(cluster: &str, started: Timestamp) -> String {
    format!("{cluster}-{}", started.strftime(TIME_IN_NAME))
}

/// The cluster and the time in the name of a backup.
pub fn parse_name(name: &str) -> Option<(&str, Timestamp)> {
    let (cluster, time) = name.split_at_checked(name.len().checked_sub("-20270131-030000".len())?)?;
    let time = jiff::civil::DateTime::strptime(TIME_IN_NAME, time.strip_prefix('-')?).ok()?;
    Some((cluster, jiff::tz::Offset::UTC.to_timestamp(time).ok()?))
}

impl MemberClient {
    pub async fn backups(&self) -> Result<Report, AdminError> {
        self.ask(PATH).await
    }

    /// Also says whether this is the one member that lists, verifies and removes backups from now on. A member that was
    /// never told lists them, and does the rest only after a backup of its own.
    pub async fn checked_backups(&self, is_checker: bool) -> Result<Report, AdminError> {
        self.ask(if is_checker { "/v1/backups?checks=true" } else { "/v1/backups?checks=false" }).await
    }

    pub async fn start_backup(&self, start: &Start) -> Result<(), AdminError> {
        self.tell(PATH, start).await
    }
}

/// Prints the bucket without the keys.
impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.endpoint, self.bucket, self.prefix)
    }
}
