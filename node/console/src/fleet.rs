//! All resources. Updated by the program that runs the console.

use std::fmt;

use jiff::Timestamp;
use quartet_client::Credentials;
use quartet_client::preview::Preview;
use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Fleet {
    /// Sorted by namespace, kind and name.
    pub resources: Vec<Resource>,
    /// Why the state may be outdated, for example because the API server does not respond.
    pub problem: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Resource {
    pub namespace: String,
    pub name: String,
    pub ready: bool,
    /// The condition's reason.
    pub reason: String,
    /// Details, if it is not ready.
    pub message: String,
    /// Ready members of all members: `3/3`.
    #[serde(rename = "member_summary")]
    pub members: String,
    pub version: String,
    pub created_at: Option<Timestamp>,
    /// None without `spec.backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
    /// None if the resource has no S3, or the console has no key.
    #[serde(skip)]
    pub s3: Option<S3Login>,
    pub summary: Summary,
    #[serde(flatten)]
    pub detail: Detail,
}

/// What the top of a resource's page shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    pub notices: Vec<Notice>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub progress: Vec<LongWork>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    /// The last change of each primary, and the last failure of each member. Newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Incident>,
    /// The volumes of a database. For the other kinds, the console asks the members.
    pub volumes: Vec<Usage>,
    pub endpoints: Vec<Endpoint>,
    /// The names of the databases in the spec.
    pub databases: Vec<String>,
    /// What the move of a ShardedDatabase would do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Preview>,
}

/// A condition that needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Notice {
    pub reason: String,
    pub message: String,
    /// What to do, in Markdown. It can be empty.
    pub advice: String,
}

/// A backup, restore, replay or copy that runs now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LongWork {
    pub task: String,
    pub pod: String,
    pub started_at: Option<Timestamp>,
    pub bytes: Option<u64>,
    pub total_bytes: Option<u64>,
}

/// Something that is out of service now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outage {
    pub of: OutageScope,
    /// The member, or the last primary.
    pub pod: Option<String>,
    pub since: Timestamp,
    pub cause: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum OutageScope {
    Service,
    Member,
    Primary,
}

/// Something that has happened to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incident {
    pub at: Timestamp,
    pub kind: IncidentKind,
    /// The member that has failed, or the new primary.
    pub pod: String,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum IncidentKind {
    Failure,
    Failover,
    /// A planned change of a primary.
    Switchover,
}

impl Incident {
    pub fn primary_change(at: Timestamp, from: &str, to: &str, planned: bool) -> Self {
        let kind = if planned { IncidentKind::Switchover } else { IncidentKind::Failover };
        Self { at, kind, pod: to.to_owned(), message: format!("Replaced {from} as the primary.") }
    }
}

/// How close a member is to one of its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Usage {
    pub what: String,
    pub member: String,
    pub percent: u64,
}

/// An address for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Endpoint {
    pub protocol: String,
    pub address: String,
    /// The names of the Secrets with credentials and the CA.
    pub secrets: Vec<String>,
}

/// The condition BackedUp, and the backups that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backups {
    pub backed_up: bool,
    pub reason: String,
    pub message: String,
    /// The latest time that can be restored, if the kind restores to a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<Timestamp>,
    /// Newest first.
    pub stored: Vec<Backup>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    pub name: String,
    pub started_at: Timestamp,
    /// What it added to the bucket.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind")]
pub enum Detail {
    SyncCluster(Members),
    StorageCluster(Members),
    GaleraCluster(Galera),
    ShardedDatabase(Sharded),
}

impl Detail {
    pub fn kind(&self) -> Kind {
        match self {
            Self::SyncCluster(_) => Kind::Sync,
            Self::StorageCluster(_) => Kind::Storage,
            Self::GaleraCluster(_) => Kind::Galera,
            Self::ShardedDatabase(_) => Kind::Sharded,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Sync,
    Galera,
    Sharded,
    Storage,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Sync, Self::Galera, Self::Sharded, Self::Storage];

    /// The kind in URLs.
    pub fn path(self) -> &'static str {
        match self {
            Self::Sync => "sync",
            Self::Galera => "galera",
            Self::Sharded => "sharded",
            Self::Storage => "storage",
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sync => "SyncCluster",
            Self::Galera => "GaleraCluster",
            Self::Sharded => "ShardedDatabase",
            Self::Storage => "StorageCluster",
        }
    }
}

/// A cluster with HTTP members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Members {
    /// URL for clients: `http://demo.default.svc:8100`.
    pub clients: String,
    pub members: Vec<Member>,
    #[serde(skip)]
    pub credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Member {
    pub name: String,
    pub url: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Galera {
    pub members: Vec<GaleraMember>,
    /// Target of the writer's Service.
    pub writer: Option<String>,
    /// None if the console has no user.
    #[serde(skip)]
    pub database: Option<Database>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GaleraMember {
    pub name: String,
    /// `wsrep_local_state_comment`
    pub state: String,
    pub ready: bool,
    pub cluster_size: Option<i32>,
    pub seqno: Option<i64>,
    pub message: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Sharded {
    pub shards: Vec<Shard>,
    /// The routers, with the addresses of their metrics.
    pub routers: Vec<Member>,
    /// Table that the page shows, and can write to.
    pub table: Option<Table>,
    /// Delay before replicas apply a row.
    pub apply_delay_ms: u64,
    /// True with `reads.from: replica`.
    pub reads_from_replicas: bool,
    #[serde(skip)]
    pub database: Option<Database>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shard {
    pub name: String,
    pub primary: Option<String>,
    pub term: u64,
    pub instances: Vec<Instance>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Instance {
    pub name: String,
    /// `Primary`, `Replica`, … `quartet-node dev` calls a replica `Standby`.
    pub role: String,
    pub received: Option<String>,
    /// The primary's WAL that it has not applied yet.
    pub lag_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Table {
    pub name: String,
    /// The sharding column.
    pub column: String,
}

/// The console's second user in a ShardedDatabase, with the same password. It sees the queries of all users, so it reads no
/// table: that could run the code of its owner.
pub const ACTIVITY_USER: &str = "quartet-console-activity";

/// The console's login for a database.
#[derive(Clone, PartialEq, Eq)]
pub struct Database {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub name: String,
    /// None: without TLS.
    pub ca: Option<String>,
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}/{}", self.user, self.host, self.port, self.name)
    }
}

/// The console's key for the S3 interface of a StorageCluster.
#[derive(Clone, PartialEq, Eq)]
pub struct S3Login {
    /// `HOST:PORT`
    pub address: String,
    pub is_https: bool,
    pub access_key_id: String,
    pub secret_access_key: String,
}

impl fmt::Debug for S3Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.access_key_id, self.address)
    }
}

impl Resource {
    /// Its problems. A resource that is not ready has at least one.
    pub(crate) fn notices(&self) -> Vec<Notice> {
        if self.ready || !self.summary.notices.is_empty() {
            return self.summary.notices.clone();
        }
        vec![Notice { reason: self.reason.clone(), message: self.message.clone(), advice: String::new() }]
    }

    /// Path of its page.
    pub fn path(&self) -> String {
        format!("/{}/{}/{}", self.detail.kind().path(), self.namespace, self.name)
    }
}
