//! What the operator exchanges with the members of a StorageCluster, in addition to [`crate::admin`].
//!
//! | request on port 8199 | does |
//! |---|---|
//! | `GET /v1/member` | the leader's report contains a [`StorageReport`] |
//! | `GET /v1/storage/warnings` | [`Warnings`] |
//! | `GET /v1/storage/refill` | [`Refill`] |
//! | `GET /v1/storage/growth` | [`Growth`] |
//! | `POST /v1/storage/arrange` [`Arrange`] | sets which members hold copies, and their zones |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admin::{AdminError, MemberClient};

pub const MEMBERS_MAX: u16 = 32;
/// Members with this ordinal or a higher one hold copies and serve clients, but stay learners of the naming service.
pub const VOTERS_MAX: u16 = 5;

/// How many of so many members vote: those with the lowest ordinals. Four voters would tolerate no more failures than
/// three, and two of them share one of three zones.
pub fn voters(members: u16) -> u16 {
    if members == 4 { 3 } else { members.min(VOTERS_MAX) }
}

/// The result of a linearizable read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageReport {
    /// False until the log has reached the level with S3 and [`Arrange`].
    pub upgraded: bool,
    /// Increases with each change of the members that hold copies.
    pub layout: u64,
    /// The number of members in the last arrangement.
    pub members: Option<u16>,
    pub zones: BTreeMap<u16, String>,
    /// Members that may hold copies, with the number of their copies. A member may be removed only if it is not listed
    /// and its ordinal is at least `members`.
    pub holders: BTreeMap<u16, u64>,
    /// Files, and blocks of objects.
    pub files: u64,
    /// Those with fewer copies than they should have, including the lost ones.
    pub under_replicated: u64,
    /// Those without a good copy.
    pub lost: u64,
    /// The names of the first ten. An object is `s3://BUCKET/KEY`.
    pub lost_names: Vec<String>,
    /// Copies in the replication queue.
    pub queued: u64,
    /// Not all files have been compared with the current members, zones and number of copies yet.
    pub rebalancing: bool,
    /// None without a copy in MySQL.
    pub mysql: Option<MysqlReport>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MysqlReport {
    /// Time since the tables were last known to be current. Below 5 s while all is well.
    pub lag_ms: u64,
    /// The tables have been current at least once since this member became the leader.
    pub synced: bool,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// Refused (409) if the cluster or the layout is another one, or if the cluster is not upgraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Arrange {
    pub cluster: Uuid,
    /// [`StorageReport::layout`].
    pub expected_layout: u64,
    /// Members with a lower ordinal hold copies. All others are emptied, and cannot join.
    pub members: u16,
    /// Members that are not listed keep their zone.
    pub zones: BTreeMap<u16, String>,
}

/// What needs attention, although the member serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Warnings {
    /// What the member has used to 90 %: `space`, `inodes`, `memory for names`.
    pub nearly_full: Vec<String>,
    /// The first buckets whose lifecycle rules Quartet has disabled.
    pub disabled_rules: Vec<String>,
}

/// What a member still lacks after its volume was replaced. The result of a linearizable read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Refill {
    pub incarnation: Uuid,
    /// Copies to fetch, except those of files without a good copy. None until this incarnation is registered.
    pub missing: Option<u64>,
}

/// Whether the files have got a higher number of copies. The result of a linearizable read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Growth {
    /// The number of copies that applies, once they are made. Lost files, and the copies that uploads leave queued, are
    /// not waited for.
    pub reached_copies: Option<u64>,
}

impl MemberClient {
    /// Ask the leader.
    pub async fn growth(&self) -> Result<Growth, AdminError> {
        self.ask("/v1/storage/growth").await
    }

    pub async fn refill(&self) -> Result<Refill, AdminError> {
        self.ask("/v1/storage/refill").await
    }

    pub async fn storage_warnings(&self) -> Result<Warnings, AdminError> {
        self.ask("/v1/storage/warnings").await
    }

    pub async fn arrange(&self, command: &Arrange) -> Result<(), AdminError> {
        self.tell("/v1/storage/arrange", command).await
    }
}

/// A file beside that with the URL of MySQL: the CAs of the server.
pub const MYSQL_CA: &str = "mysql-ca.crt";
