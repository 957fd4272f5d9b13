//! GaleraCluster: multi-master MariaDB behind HAProxy.

mod status;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::common::SecretKeyRef;
use crate::{
    common::{self, Access, CommonSpec, OuterService, Resources, StorageSpec},
    duration::Duration,
    quantity::{AUTO_PATTERN, Bytes},
};
pub use status::{
    CONDITIONS, GaleraClusterStatus, Grant, MemberState, MemberStatus, Operation, OperationKind, Resync,
    SteppedOver,
};

/// Multi-master MariaDB with Galera, behind HAProxy.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quartet.dev",
    version = "v1alpha1",
    kind = "GaleraCluster",
    namespaced,
    status = "GaleraClusterStatus",
    derive = "PartialEq",
    doc = "Multi-master MariaDB with Galera, behind HAProxy.",
    shortname = "galera",
    category = "quartet",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "PRIMARY",
        type_ = "string",
        json_path = ".status.primary",
        description = "The writer: the member that port 3306 leads to."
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
    validation = common::import_only_at_creation(),
    validation = Rule::new("!self.tls.enabled || self.sst.lowerAscii() != 'rsync'")
        .message("sst: rsync cannot be encrypted; use mariabackup, or set tls.enabled: false"),
    validation = Rule::new("quantity(self.storage.size).compareTo(quantity('512Mi')) >= 0")
        .message("storage.size must be at least 512Mi: MariaDB needs some of it for its own files"),
    validation = Rule::new(
        "!has(self.users) || self.users.all(u, !has(u.database) || \
         (has(self.databases) && self.databases.exists(d, d.name == u.database)))"
    ).message("users: database must be one of databases"),
    validation = Access::also_databases_rule(),
    validation = Rule::new(
        "self.server.gcacheSize.lowerAscii() == 'auto' || \
         quantity(self.storage.size).compareTo(quantity(self.server.gcacheSize).add(quantity('256Mi'))) >= 0"
    ).message("server.gcacheSize must leave at least 256Mi of storage.size for the data"),
    validation = Rule::new("self.version != '11.4' || has(self.image)")
        .message("version: 11.4 needs an image: the operator's own are MariaDB 10.11 and 11.8"),
)]
pub struct GaleraClusterSpec {
    /// Number of members: 1, 3, 5 or 7.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self in [1, 3, 5, 7]").message("replicas must be 1, 3, 5 or 7"))]
    pub replicas: i32,
    /// Version of MariaDB: `10.11`, `11.8`, or `11.4` with your own `image`. If `image` is set, the server in the image decides.
    #[serde(default = "default_version")]
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(validation = Rule::new("self in ['10.11', '11.4', '11.8']").message("version must be 10.11, 11.4 or 11.8"))]
    pub version: String,
    #[serde(default)]
    pub storage: StorageSpec,
    #[serde(default)]
    pub proxy: ProxySpec,
    #[serde(default)]
    pub server: ServerSpec,
    /// Further settings of MariaDB, as in the section `[mysqld]` of my.cnf. A change restarts the members one at a time.
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "quartet_input::text::pasted"
    )]
    #[schemars(length(max = 16384))]
    pub config: String,
    /// The Service `NAME`. Its port 3306 leads to the writer, and its port 3300 to all members.
    #[serde(default)]
    pub service: OuterService,
    /// The Service `NAME-writer`, which leads only to the writer.
    #[serde(default)]
    pub writer_service: OuterService,
    /// Databases to create. Removing an entry does not drop the database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub databases: Vec<Database>,
    /// Users to create. Removing an entry drops the user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub users: Vec<User>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<common::Import>,
    /// How a new member receives a full copy of the data (SST). `rsync` blocks the member that sends it, and needs `tls.enabled: false`.
    #[serde(default, deserialize_with = "quartet_input::choice::any_case")]
    pub sst: Sst,
    /// If true, members compare their rows in the background, and the condition `Degraded` names tables that differ.
    #[serde(default = "default_compare_rows")]
    pub compare_rows: bool,
    #[serde(default)]
    pub recovery: RecoverySpec,
    /// Image of MariaDB, such as `mariadb:11.8`. Default: the operator's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Requests and limits of each member.
    #[serde(default)]
    pub resources: Resources,
    #[serde(flatten)]
    pub common: CommonSpec,
}

fn default_replicas() -> i32 {
    3
}

fn default_compare_rows() -> bool {
    true
}

fn default_version() -> String {
    "10.11".to_owned()
}

impl Default for GaleraClusterSpec {
    fn default() -> Self {
        Self {
            replicas: default_replicas(),
            version: default_version(),
            storage: StorageSpec::default(),
            proxy: ProxySpec::default(),
            server: ServerSpec::default(),
            config: String::new(),
            service: OuterService::default(),
            writer_service: OuterService::default(),
            databases: Vec::new(),
            users: Vec::new(),
            import: None,
            sst: Sst::default(),
            compare_rows: default_compare_rows(),
            recovery: RecoverySpec::default(),
            image: None,
            resources: Resources::default(),
            common: CommonSpec::default(),
        }
    }
}

impl AsRef<CommonSpec> for GaleraClusterSpec {
    fn as_ref(&self) -> &CommonSpec {
        &self.common
    }
}

impl AsMut<CommonSpec> for GaleraClusterSpec {
    fn as_mut(&mut self) -> &mut CommonSpec {
        &mut self.common
    }
}

/// HAProxy in front of the members.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProxySpec {
    /// Number of proxies, 1 to 8.
    #[serde(default = "default_proxies")]
    #[schemars(range(min = 1, max = 8))]
    #[x_kube(validation = Rule::new("self >= 1 && self <= 8").message("proxy.replicas must be between 1 and 8"))]
    pub replicas: i32,
    /// How port 3300 balances connections over the members.
    #[serde(default, deserialize_with = "quartet_input::choice::any_case")]
    pub balance: Balance,
    /// How long new connections wait for a free member, 10s to 10m. Default: they fail at once. If it is longer than a restart
    /// of a member, clients reconnect only once during a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('10s') && duration(self) <= duration('10m')")
        .message("proxy.queueTimeout must be between 10s and 10m"))]
    pub queue_timeout: Option<Duration>,
    #[serde(default)]
    pub stats: StatsSpec,
    /// Image of HAProxy. Default: the operator's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Requests and limits of each proxy.
    #[serde(default)]
    pub resources: Resources,
}

fn default_proxies() -> i32 {
    2
}

impl Default for ProxySpec {
    fn default() -> Self {
        Self {
            replicas: default_proxies(),
            balance: Balance::default(),
            queue_timeout: None,
            stats: StatsSpec::default(),
            image: None,
            resources: Resources::default(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Balance {
    /// Each member in turn.
    #[default]
    Roundrobin,
    /// The member with the fewest connections.
    Leastconn,
}

/// HAProxy's statistics page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
pub struct StatsSpec {
    /// Port of the Service, 1 to 65535.
    #[serde(default = "default_stats_port")]
    #[schemars(range(min = 1, max = 65535))]
    #[x_kube(validation = Rule::new("self >= 1 && self <= 65535").message("proxy.stats.port must be between 1 and 65535"))]
    pub port: i32,
    /// Secret with the keys `username` and `password`. Default: a generated Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<SecretRef>,
}

fn default_stats_port() -> i32 {
    8404
}

impl Default for StatsSpec {
    fn default() -> Self {
        Self { port: default_stats_port(), credentials_secret_ref: None }
    }
}

/// A Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretRef {
    /// Name of a Secret in the namespace of the resource.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Settings of MariaDB. A change restarts the members one at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
pub struct ServerSpec {
    /// Size of the recent transactions that each member keeps on its volume, at least 16Mi. A member that was away while more
    /// was written needs a full copy (SST). `storage.size` must be at least 256Mi larger. `auto`: 2% of `storage.size`,
    /// between 128Mi and 4Gi.
    #[serde(default = "default_cache")]
    #[schemars(regex(pattern = AUTO_PATTERN))]
    #[x_kube(validation = Rule::new("self.lowerAscii() == 'auto' || quantity(self).compareTo(quantity('16Mi')) >= 0")
        .message("server.gcacheSize must be at least 16Mi"))]
    pub gcache_size: Bytes,
    /// InnoDB's buffer pool, at least 32Mi. `auto`: half of the memory's limit, or else of its request.
    #[serde(default = "default_cache")]
    #[schemars(regex(pattern = AUTO_PATTERN))]
    #[x_kube(validation = Rule::new("self.lowerAscii() == 'auto' || quantity(self).compareTo(quantity('32Mi')) >= 0")
        .message("server.bufferPoolSize must be at least 32Mi"))]
    pub buffer_pool_size: Bytes,
    /// `innodb_snapshot_isolation`. If true, a transaction that would overwrite a change that it has not read fails with error
    /// 1020. If false, that change is lost.
    #[serde(default = "default_snapshot_isolation")]
    pub snapshot_isolation: bool,
}

fn default_cache() -> Bytes {
    Bytes::new("128Mi")
}

fn default_snapshot_isolation() -> bool {
    true
}

impl Default for ServerSpec {
    fn default() -> Self {
        let snapshot_isolation = default_snapshot_isolation();
        Self { gcache_size: default_cache(), buffer_pool_size: default_cache(), snapshot_isolation }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
pub struct Database {
    /// Letters, digits, `_` and `-`.
    #[schemars(length(min = 1, max = 64))]
    #[x_kube(
        validation = Rule::new("self.matches('^[A-Za-z][A-Za-z0-9_-]*$')")
            .message("databases: name must be letters, digits, '_' and '-', beginning with a letter"),
        validation = Rule::new("!self.matches('^(?i)(mysql|sys|quartet|information_schema|performance_schema)$')")
            .message("databases: name must not be mysql, sys, quartet, information_schema or performance_schema"),
    )]
    pub name: String,
    /// SQL that runs once, after the database was created.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quartet_input::text::pasted"
    )]
    #[schemars(length(max = 32768))]
    pub init_sql: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Access::monitor_rule(),
    validation = Rule::new("!has(self.alsoDatabases) || size(self.alsoDatabases) == 0 || has(self.database)")
        .message("users: alsoDatabases needs database"),
)]
pub struct User {
    /// Lower-case letters, digits, `_` and `-`. Part of the name of the generated Secret.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(
        validation = Rule::new("self.matches('^[a-z]([a-z0-9_-]*[a-z0-9])?$')")
            .message("users: name must be lower-case letters, digits, '_' and '-', beginning with a letter and ending with a letter or digit"),
        validation = Rule::new("!(self in ['root', 'mysql', 'mariadb', 'quartet', 'public'])")
            .message("users: name must not be root, mysql, mariadb, quartet or public"),
    )]
    pub name: String,
    /// Database of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub database: Option<String>,
    /// Further databases in which the user has the same access, such as one for tests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 64)))]
    pub also_databases: Vec<String>,
    #[serde(
        default,
        skip_serializing_if = "Access::is_owner",
        deserialize_with = "quartet_input::choice::any_case"
    )]
    #[schemars(schema_with = "common::galera_access")]
    pub access: Access,
    /// If true, the user may follow the binary log, **which has the changes of all databases and accounts**. The first
    /// such user restarts the members one at a time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replication: bool,
    /// If true, the user sees the statements of all users in all databases (`PROCESS`). Not for an owner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub monitor: bool,
    /// Secret with the password. Default: a generated one. The Secret `RESOURCE-user-USER` has all that a client needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret_ref: Option<SecretKeyRef>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Sst {
    /// A hot backup. The donor continues to serve clients.
    #[default]
    Mariabackup,
    /// A copy of the files. The donor is blocked during the transfer.
    Rsync,
}

/// Manual recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoverySpec {
    /// Continue with the data of this member. **Newer transactions on other members are lost.** Members with newer data
    /// cannot rejoin until you replace their volumes; all others rejoin automatically. Make sure that
    /// members that do not answer are off: they could still be serving clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_from: Option<BootstrapFrom>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
pub struct BootstrapFrom {
    /// Name of the member: `shop-1`.
    #[schemars(length(min = 1, max = 63))]
    pub member: String,
    /// The member's `position` in `status.members`. It takes effect only once, because the data gets a new UUID.
    #[schemars(length(min = 38, max = 64))]
    #[x_kube(validation = Rule::new(
        "self.matches('^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}:[0-9]{1,19}$')"
    ).message("recovery.bootstrapFrom.position must be UUID:SEQNO, as in status.members"))]
    pub position: String,
}
