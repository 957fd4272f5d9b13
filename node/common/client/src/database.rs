//! Interfaces of a ShardedDatabase's instances and topology, and their settings.
//!
//! | request | port | |
//! |---|---|---|
//! | `GET /v1/instance` | 8199 of an instance, token | [`InstanceReport`] |
//! | `POST /v1/drain` [`Drain`] | 8199 of an instance, token | another instance becomes the primary. Ends with the next primary, or after 20 s unless repeated |
//! | `GET /topology` | the routers' HTTP port | [`Topology`] |

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admin::{AdminError, MemberClient};

/// Port for probes and metrics of an instance.
pub const CHECK_PORT: u16 = 8200;
/// Superuser of managers and routers. Its password is stored beside those of the users.
pub const INTERNAL_USER: &str = "quartet";
/// Setting of a database that a manager has created and no router has opened yet. Until then, clients cannot connect.
pub const NEW_DATABASE: &str = "quartet.new";
/// Its value when initSql has run.
pub const NEW_DATABASE_READY: &str = "ready";
/// Setting of a database on shard 0: what the routers want the resource's status to say about its tables.
pub const PROBLEM: &str = "quartet.problem";
/// The entry of [`Settings::parameters`] with `failover.leaseDuration`. Older managers would refuse a new field.
pub const LEASE_PARAMETER: &str = "quartet.lease_ms";
/// The instances' own `client_connection_check_interval`, with which they notice that a router has gone. Its unusual value tells
/// routers that no user has asked for a check of clients.
pub const ROUTER_CHECK_INTERVAL: &str = "1999ms";
/// On the authenticated port of a router: GET returns [`Reachability`].
pub const REACHABILITY_PATH: &str = "/v1/reachability";

/// A session of the console, which routers know by its `application_name`. It is in no metric and no preview of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleSession {
    Ordinary,
    /// With `reads.from: replica`, it runs `quartet.activity` on the replica of each shard that has this position among
    /// the running ones, whatever its lag.
    AtReplica(usize),
}

impl ConsoleSession {
    const NAME: &str = "quartet-console";

    pub fn of(application_name: &str) -> Option<Self> {
        match application_name.strip_prefix(Self::NAME)? {
            "" => Some(Self::Ordinary),
            rest => rest.strip_prefix(" replica ")?.parse().ok().map(Self::AtReplica),
        }
    }

    pub fn application_name(self) -> String {
        match self {
            Self::Ordinary => Self::NAME.to_owned(),
            Self::AtReplica(position) => format!("{} replica {position}", Self::NAME),
        }
    }
}

/// Major versions of PostgreSQL. The first is the default.
pub const VERSIONS: [&str; 3] = ["15", "17", "18"];

/// Where Debian's packages and Quartet's image have the programs of a major version.
pub fn programs(version: &str) -> String {
    format!("/usr/lib/postgresql/{version}/bin")
}

/// `settings.json`: settings that can change without a restart. Written by the operator, and watched by the managers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Settings {
    /// Name of the resource.
    pub name: String,
    /// Instances of each shard: the primary and its replicas.
    pub instances: u32,
    pub mode: Mode,
    /// Delay before a standby applies a received write.
    #[serde(default)]
    pub apply_delay_ms: u64,
    /// `HOST:PORT` of each member of the topology.
    pub topology: Vec<String>,
    #[serde(default)]
    pub databases: Vec<Database>,
    #[serde(default)]
    pub users: Vec<User>,
    /// Settings in `postgresql.conf`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Async,
    /// A write is acknowledged when a standby has it, too.
    #[default]
    Sync,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Database {
    pub name: String,
    /// Runs once, in one transaction, when the database is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init_sql: Option<String>,
    /// Created before `init_sql` runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extensions: Vec<String>,
    /// The order of text, such as `de-DE` or `de_DE.UTF-8`. By default, that of its bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locale: Option<String>,
}

/// The password is in a file with the user's name, in the folder of passwords.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct User {
    pub name: String,
    /// The first user of a database owns it. The others have the same privileges. An owner of several databases has
    /// an entry for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// The user can only read, but from all tables.
    #[serde(default)]
    pub reads_only: bool,
}

/// A log sequence number, in PostgreSQL's format: `16/B374D848`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a log sequence number such as 16/B374D848")]
pub struct NotAnLsn(String);

impl FromStr for Lsn {
    type Err = NotAnLsn;

    fn from_str(text: &str) -> Result<Self, NotAnLsn> {
        let half = |text: &str| u32::from_str_radix(text, 16).ok().map(u64::from);
        let parse = || {
            let (high, low) = text.split_once('/')?;
            Some(Self(half(high)? << 32 | half(low)?))
        };
        parse().ok_or_else(|| NotAnLsn(text.to_owned()))
    }
}

impl Serialize for Lsn {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Lsn {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceState {
    /// The volume is empty. Waits to create the shard or to copy the primary.
    Empty,
    /// Creates an empty database cluster.
    Initialising,
    /// Copies the primary.
    Cloning,
    /// Discards writes that the primary does not have, to follow it.
    Rewinding,
    /// PostgreSQL is not running, or not answering yet.
    Stopped,
    /// A standby that is not streaming from the primary.
    CatchingUp,
    Standby,
    Primary,
    /// Stopping.
    Stopping,
}

/// Report of an instance's manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceReport {
    pub shard: u32,
    pub ordinal: u32,
    /// ID of the volume. An emptied volume gets a new one.
    pub incarnation: String,
    /// Version of the manager.
    pub version: String,
    pub state: InstanceState,
    /// Latest term of the shard that this instance knows.
    pub term: u64,
    pub timeline: u32,
    pub received: Lsn,
    pub replayed: Lsn,
    /// Details for people: what it is waiting for, or what has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// It is shutting down, or another instance is to become the primary.
    #[serde(default)]
    pub draining: bool,
    /// Error while applying parameters, databases and users. The operator shows that of the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_error: Option<String>,
    #[serde(default)]
    pub volume: VolumeReport,
    /// A changed parameter takes effect only when the instance is restarted.
    #[serde(default)]
    pub pending_restart: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeReport {
    pub size_bytes: u64,
    pub free_bytes: u64,
    /// There is no room for more data.
    pub full: bool,
}

/// Expires after 20 s unless repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Drain {
    pub operation: Uuid,
}

/// State of all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Topology {
    pub shards: Vec<Shard>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Shard {
    pub shard: u32,
    pub term: u64,
    /// Ordinal of the primary.
    pub primary: Option<u32>,
    /// Why there is no primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub instances: Vec<Instance>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Instance {
    pub ordinal: u32,
    pub address: String,
    pub role: Role,
    pub timeline: u32,
    pub received: Lsn,
    pub replayed: Lsn,
    /// True if it is streaming from the primary.
    pub streaming: bool,
    /// Replication lag: it has received all writes that are older. None if not known.
    pub lag_ms: Option<u64>,
    /// The same for applied writes.
    pub replayed_lag_ms: Option<u64>,
    pub heard_ms_ago: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Stopped,
    Standby,
    Primary,
}

/// `GET /topology` of a router.
pub async fn topology(http: &reqwest::Client, base: &str) -> Result<Topology, reqwest::Error> {
    let answer = http.get(format!("{base}/topology")).timeout(Duration::from_secs(2)).send().await?;
    answer.error_for_status()?.json().await
}

/// The result of a router's last attempt to query the primary of each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reachability {
    /// Why the router cannot serve clients.
    pub problem: Option<String>,
}

impl MemberClient {
    /// Asks a router whether it can serve clients.
    pub async fn reachability(&self) -> Result<Reachability, AdminError> {
        self.ask(REACHABILITY_PATH).await
    }
}

/// Client for one instance.
#[derive(Clone)]
pub struct InstanceClient(MemberClient);

impl InstanceClient {
    pub fn new(member: MemberClient) -> Self {
        Self(member)
    }

    pub async fn report(&self) -> Result<InstanceReport, AdminError> {
        self.0.ask("/v1/instance").await
    }

    pub async fn drain(&self, command: &Drain) -> Result<(), AdminError> {
        self.0.tell("/v1/drain", command).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_sequence_numbers_have_postgresqls_format() {
        for text in ["0/0", "16/B374D848", "FFFFFFFF/FFFFFFFF"] {
            assert_eq!(text.parse::<Lsn>().unwrap().to_string(), text);
        }
        for wrong in ["", "16", "/", "1/2/3", "G/0", "100000000/0"] {
            assert!(wrong.parse::<Lsn>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn settings_are_parsed_strictly() {
        let text = r#"{"name": "store", "instances": 2, "mode": "async", "applyDelayMs": 5000, "topology": ["a:8300"],
            "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigint)"}],
            "users": [{"name": "app", "database": "app"}], "parameters": {"max_connections": "200"}}"#;
        let settings: Settings = serde_json::from_str(text).unwrap();
        assert_eq!((settings.mode, settings.databases.len()), (Mode::Async, 1));
        assert!(serde_json::from_str::<Settings>(&text.replace("applyDelayMs", "applyDelay")).is_err());
    }
}
