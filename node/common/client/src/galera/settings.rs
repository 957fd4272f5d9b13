//! The settings that the operator gives to managers and proxies.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Position;
use crate::security::Mode;

/// Special keys of the Secret with the users' passwords. Names of users have no dot.
pub mod passwords {
    /// Increases with every change of databases, users or passwords.
    pub const REVISION: &str = "quartet.revision";
    /// [`Settings::schema`](super::Settings::schema) of the same revision.
    pub const SCHEMA: &str = "quartet.schema";
}

/// `settings.json`: settings that can change without a restart. Written by the operator, and watched by managers and proxies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Settings {
    /// Name of the resource.
    pub name: String,
    pub namespace: String,
    /// `wsrep_cluster_name`: a unique ID of the GaleraCluster.
    pub cluster_name: String,
    /// Host names of the members, by ordinal.
    pub members: Vec<String>,
    pub sst: Sst,
    /// Hash of databases and users, for [`SchemaReport::settings`].
    pub schema: String,
    pub databases: Vec<Database>,
    pub users: Vec<User>,
    pub proxy: Proxy,
    /// The last manual recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun_from: Option<BegunFrom>,
    /// Ordinals of members that have not answered since the last manual recovery. They cannot have newer data until they are removed
    /// from this list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stepped_over: Vec<u16>,
}

/// How members find and repair different rows. It has its own file beside the [`Settings`], because managers refuse
/// unknown settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Consistency {
    pub skip_comparison: bool,
    pub resync: Option<ResyncOrder>,
}

impl Consistency {
    pub const FILE: &str = "consistency.json";
}

/// The privileges that [`User`] cannot express. A user who is no owner has no database there, so that a manager of an
/// earlier release grants nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Privileges {
    /// [`Settings::schema`] of the same revision.
    pub schema: String,
    pub users: Vec<UserPrivileges>,
}

impl Privileges {
    /// The key in the Secret with the passwords. It is missing if there are no such users.
    pub const FILE: &str = "privileges.json";
    /// The line of the server's settings with which a member writes a binary log for users with `replication`.
    pub const REPLICATION_CONFIG: &str = "\nwsrep_gtid_mode = ON\n";
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserPrivileges {
    pub name: String,
    /// The database whose rows the user may read.
    pub database: Option<String>,
    /// The user may also change these rows.
    pub writes: bool,
    /// The user may follow the binary log.
    pub replication: bool,
}

/// Tells members to replace their data with a full copy of the source. Each then gets a new incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResyncOrder {
    /// The ordinal of the source.
    pub source: u16,
    /// The incarnations to replace. Only the first one acts. The others serve no clients while they wait.
    pub pending: Vec<Uuid>,
}

/// A manual recovery: the data got the UUID `history` and continued from `position`. A member with the earlier UUID that is not beyond
/// this position has no newer data, and can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BegunFrom {
    pub history: Uuid,
    pub position: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Sst {
    Mariabackup,
    Rsync,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Database {
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init_sql: Option<String>,
}

/// The password is in the file `passwords/NAME` beside the settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct User {
    pub name: String,
    /// Database on which the user has all privileges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Proxy {
    pub balance: Balance,
    /// How long new connections wait for a free member. None: they fail at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_seconds: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Balance {
    Roundrobin,
    Leastconn,
}

/// Which connections of other members a server accepts. A change needs a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Plain,
    /// Incremental transfers are still plain.
    Both,
    Encrypted,
}

impl Shape {
    pub fn of(mode: Mode) -> Self {
        match mode {
            Mode::Off => Self::Plain,
            Mode::Accept | Mode::Connect => Self::Both,
            Mode::Enabled | Mode::Required => Self::Encrypted,
        }
    }
}
