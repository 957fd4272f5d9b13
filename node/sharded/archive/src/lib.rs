//! What routers and instance managers share about the backups of a ShardedDatabase.
//!
//! ```text
//! CLUSTER/BACKUP/manifest.json     the base backup of each shard, and the first point after them
//! CLUSTER/pgbackrest/              pgBackRest's repository
//! CLUSTER/shards/N.json            where the archive of a shard ends, and who has written it. N: its ID, with its generation
//! CLUSTER/points/SERIES/TIME       the points that can be restored
//! CLUSTER/newest-point.json        a copy of the last one
//! CLUSTER/expired.json             since when no backup needs the old points, WAL and stanzas
//! ```
//!
//! A stanza holds one history of one shard, without a gap. If a primary cannot continue it, it starts another stanza. So a
//! point can be reached from every earlier backup with the same stanzas. Those points are a *series*.
//!
//! Runs neither PostgreSQL nor pgBackRest.

pub mod exact;
pub mod expiry;
pub mod history;
pub mod moves;
pub mod point;
pub mod standby;
pub mod store;
pub mod superuser;

use jiff::Timestamp;
use quartet_backup::Target;
use quartet_client::database::Lsn;
use serde::{Deserialize, Serialize};

/// On the authenticated port of a manager: GET returns a [`Report`], POST starts a [`Job`].
pub const PATH: &str = "/v1/archive";
/// The name of pgBackRest's repository in the cluster's folder.
pub const REPOSITORY: &str = "pgbackrest";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// See [`location`]. Empty unless the instance is a primary with settings for backups.
    pub location: String,
    pub end: Option<End>,
    /// Why WAL is not archived now.
    pub problem: Option<String>,
    /// The ID of the last job.
    pub job: String,
    /// None while it runs.
    pub outcome: Option<Result<Option<Base>, String>>,
}

/// The end of a shard's archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub stanza: Stanza,
    /// The timeline and the incarnation of the primary that writes it.
    pub timeline: u32,
    pub writer: u64,
    /// All WAL before this position is archived.
    pub position: Lsn,
}

/// `shard-NUMBER-MILLISECONDS`, with the time of its creation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Stanza(String);

/// Replaces the job that is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub id: String,
    pub stanza: Stanza,
    /// Remove after 0.8: managers of 0.7.0 refuse a job without it.
    #[serde(default)]
    pub task: Task,
    /// Whether a backup copies only the files that have changed since the newest full one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub differential: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    #[default]
    BackUp,
}

/// A backup of one shard, full or differential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// pgBackRest's name for it.
    pub label: String,
    /// What a restore downloads.
    pub bytes: u64,
}

/// The cluster's folder. A change of it reaches routers and managers at different times.
pub fn location(target: &Target) -> String {
    let s3 = &target.s3;
    format!("{}/{}/{}/{}", s3.endpoint, s3.bucket, s3.prefix, target.cluster)
}

impl Stanza {
    pub fn new(shard: u32, now: Timestamp) -> Self {
        Self(format!("shard-{shard}-{}", now.as_millisecond()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn shard(&self) -> usize {
        parse(&self.0).unwrap_or_default().0
    }

    pub fn created(&self) -> Timestamp {
        parse(&self.0).unwrap_or_default().1
    }
}

impl TryFrom<String> for Stanza {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        parse(&name).map(|_| Self(name)).ok_or("the name of a stanza must be shard-NUMBER-NUMBER")
    }
}

fn parse(stanza: &str) -> Option<(usize, Timestamp)> {
    let (shard, time) = stanza.strip_prefix("shard-")?.split_once('-')?;
    Some((shard.parse().ok()?, Timestamp::from_millisecond(time.parse().ok()?).ok()?))
}
