//! ShardedDatabase: sharded PostgreSQL behind its own router.

mod moves;
mod sharding;
mod status;

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::{
    common::{self, Access, CommonSpec, OuterService, Resources, SecretKeyRef, StorageSpec},
    duration::Duration,
    quantity::Bytes,
};
pub use moves::{
    MovePreview, MoveStatus, MovesSpec, MovesStatus, PreviewStatement, PreviewTable, RetiredShards, ShardSet,
};
pub use sharding::{Hash, List, Range, Sharding, Value};
pub use status::{
    CONDITIONS, InstanceRole, InstanceStatus, PrimaryChange, ShardStatus, ShardedDatabaseStatus,
};

const KEEPS_STREAMS: &str = "(has(self.replication.keepChangeStreams) && self.replication.keepChangeStreams)";

/// Sharded PostgreSQL with replicas, behind routers.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quartet.dev",
    version = "v1alpha1",
    kind = "ShardedDatabase",
    namespaced,
    status = "ShardedDatabaseStatus",
    derive = "PartialEq",
    doc = "Sharded PostgreSQL with replicas and automatic failover, behind its own router.",
    shortname = "sharded",
    category = "quartet",
    printcolumn(
        name = "PRIMARIES",
        type_ = "string",
        json_path = ".status.primaries",
        description = "Shards that have a primary, of all."
    ),
    printcolumn(name = "MOVE", type_ = "string", json_path = ".status.move.summary"),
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
    validation = Rule::new("!has(self.restore) || !has(self.restore.follow) || !has(self.restore.time)")
        .message("restore.follow cannot be used with restore.time"),
    validation = Rule::new(format!("!{} || {}", follows("self"), follows("oldSelf")))
        .message("restore.follow can become true only when the resource is created; create a new standby"),
    validation = Rule::new(format!("!{} || (has(self.restore) && has(self.restore.follow))", follows("oldSelf")))
        .message("restore.follow cannot be removed from a standby; to promote it, set restore.follow to false"),
    validation = common::import_only_at_creation(),
    validation = Rule::new("quantity(self.storage.size).compareTo(quantity('512Mi')) >= 0")
        .message("storage.size must be at least 512Mi: PostgreSQL needs some of it for its own files"),
    validation = Rule::new(
        "!has(self.users) || self.users.all(u, has(self.databases) && self.databases.exists(d, d.name == u.database))"
    ).message("users: database must be one of databases"),
    validation = Access::also_databases_rule(),
    validation = Rule::new(format!("!{KEEPS_STREAMS} || self.replicasPerShard >= 1"))
        .message("replication.keepChangeStreams needs replicasPerShard of at least 1"),
    validation = Rule::new(format!("!{KEEPS_STREAMS} || self.version != '15'"))
        .message("replication.keepChangeStreams needs version 17 or newer; to upgrade, set version and moves.enabled"),
    validation = Rule::new("!has(self.sharding) || self.sharding.all(s, \
        (!has(s.range) || s.range.all(r, r.shard < self.shards)) && (!has(s.list) || s.list.all(l, l.shard < self.shards)))")
        .message("sharding: shard must be less than shards: they are numbered from 0"),
    validation = moves::unless_enabled("self.shards == oldSelf.shards", "shards is immutable"),
    validation = moves::unless_enabled("self.version == oldSelf.version", "version is immutable"),
    validation = moves::unless_enabled(
        "!has(oldSelf.sharding) || oldSelf.sharding.all(o, has(self.sharding) && o in self.sharding)",
        "sharding: the rule of a table is immutable, and the table cannot be removed from the list,",
    ),
)]
pub struct ShardedDatabaseSpec {
    /// Major version of PostgreSQL: `15`, `17` or `18`. A newer one needs `moves.enabled`.
    #[serde(default = "default_version")]
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(
        validation = Rule::new("self in ['15', '17', '18']").message("version must be \"15\", \"17\" or \"18\""),
    )]
    pub version: String,
    /// Number of shards, 1 to 16. A change needs `moves.enabled`.
    #[serde(default = "default_shards")]
    #[schemars(range(min = 1, max = 16))]
    #[x_kube(
        validation = Rule::new("self >= 1 && self <= 16").message("shards must be between 1 and 16"),
    )]
    pub shards: i32,
    /// Replicas of each shard, in addition to the primary, 0 to 4.
    #[serde(default = "default_replicas_per_shard")]
    #[schemars(range(min = 0, max = 4))]
    #[x_kube(validation = Rule::new("self >= 0 && self <= 4").message("replicasPerShard must be between 0 and 4"))]
    pub replicas_per_shard: i32,
    #[serde(default)]
    pub replication: ReplicationSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverSpec>,
    #[serde(default)]
    pub router: RouterSpec,
    /// Volume of each instance. Without this field, its size is `2Gi`.
    #[serde(default = "default_storage")]
    pub storage: StorageSpec,
    /// Databases to create. Removing an entry does not drop the database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub databases: Vec<Database>,
    /// How tables are distributed over the shards. Tables that are not listed are on shard 0. Changing a rule, or adding
    /// a table that has rows, needs `moves.enabled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["table".to_owned()]))]
    pub sharding: Vec<Sharding>,
    /// Tables with the same rows on every shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 127)))]
    pub reference_tables: Vec<String>,
    #[serde(default)]
    pub reads: ReadsSpec,
    #[serde(default)]
    pub moves: MovesSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<common::Import>,
    /// Users to create. A user that is removed cannot log in; its role and its Secret stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub users: Vec<User>,
    /// Parameters of PostgreSQL, such as `work_mem: 16MB`. Instances restart one at a time if a change needs it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "parameters")]
    pub parameters: BTreeMap<String, serde_json::Value>,
    /// Image of PostgreSQL. Default: the operator's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Requests and limits of each instance.
    #[serde(default)]
    pub resources: Resources,
    /// The Service for clients, `NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<OuterService>,
    #[serde(flatten)]
    pub common: CommonSpec,
}

/// A part of a rule: whether `spec` is that of a standby.
fn follows(spec: &str) -> String {
    format!("(has({spec}.restore) && has({spec}.restore.follow) && {spec}.restore.follow)")
}

/// Values have no type, because YAML makes numbers and booleans of some. The operator checks them.
fn parameters(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 128,
        "additionalProperties": {"x-kubernetes-preserve-unknown-fields": true},
    })
}

fn default_version() -> String {
    "15".to_owned()
}

fn default_shards() -> i32 {
    2
}

fn default_replicas_per_shard() -> i32 {
    1
}

fn default_storage() -> StorageSpec {
    StorageSpec { size: Bytes::new("2Gi"), ..StorageSpec::default() }
}

impl Default for ShardedDatabaseSpec {
    fn default() -> Self {
        Self {
            version: default_version(),
            shards: default_shards(),
            replicas_per_shard: default_replicas_per_shard(),
            replication: ReplicationSpec::default(),
            failover: None,
            router: RouterSpec::default(),
            storage: default_storage(),
            databases: Vec::new(),
            sharding: Vec::new(),
            reference_tables: Vec::new(),
            reads: ReadsSpec::default(),
            moves: MovesSpec::default(),
            import: None,
            users: Vec::new(),
            parameters: BTreeMap::new(),
            image: None,
            resources: Resources::default(),
            service: None,
            common: CommonSpec::default(),
        }
    }
}

impl AsRef<CommonSpec> for ShardedDatabaseSpec {
    fn as_ref(&self) -> &CommonSpec {
        &self.common
    }
}

impl AsMut<CommonSpec> for ShardedDatabaseSpec {
    fn as_mut(&mut self) -> &mut CommonSpec {
        &mut self.common
    }
}

/// Replication from the primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationSpec {
    /// `sync`: a write is confirmed when a replica has it on disk, too, so a failover loses none. Without a replica, the primary
    /// confirms writes alone. `async`: commits are faster, and a failover can lose the last writes.
    #[serde(default, deserialize_with = "quartet_input::choice::any_case")]
    pub mode: ReplicationMode,
    /// How much later replicas show a write, up to 1h. They receive it at once.
    #[serde(default = "no_delay")]
    #[x_kube(validation = Rule::new("duration(self) <= duration('1h')")
        .message("replication.applyDelay must be at most 1h"))]
    pub apply_delay: Duration,
    /// If true, the replication slots of change streams are copied to the replicas, so that their consumers continue after a
    /// failover or a switchover. Needs version 17 or newer, and at least one replica per shard.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_change_streams: bool,
}

fn no_delay() -> Duration {
    Duration::new("0s")
}

impl Default for ReplicationSpec {
    fn default() -> Self {
        Self { mode: ReplicationMode::default(), apply_delay: no_delay(), keep_change_streams: false }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReplicationMode {
    /// A write is confirmed when the primary has it on disk. If the primary is lost, the last writes can be lost.
    Async,
    /// A write is confirmed when a replica has it on disk, too.
    #[default]
    Sync,
}

/// When a replica replaces a primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverSpec {
    /// How long a primary may be silent, 2s to 2m. Longer: fewer false failovers, and slower real ones.
    #[serde(default = "default_lease")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('2s') && duration(self) <= duration('2m')")
        .message("failover.leaseDuration must be between 2s and 2m"))]
    pub lease_duration: Duration,
}

fn default_lease() -> Duration {
    Duration::new("2200ms")
}

/// The routers, which applications connect to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouterSpec {
    /// Number of routers: 1, or 3 to 16. The first three also elect the primaries.
    #[serde(default = "default_routers")]
    #[schemars(range(min = 1, max = 16))]
    #[x_kube(validation = Rule::new("self == 1 || self >= 3 && self <= 16")
        .message("router.replicas must be 1, or between 3 and 16"))]
    pub replicas: i32,
    /// Image of the routers. Default: the operator's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Requests and limits of each router.
    #[serde(default)]
    pub resources: Resources,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<RouterStorage>,
}

/// The volume of each router.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouterStorage {
    /// At least `64Mi`. Volumes never shrink. Default: the first `storage.size`, but between `1Gi` and `10Gi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// Default: that of `storage`. A change applies to new claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

fn default_routers() -> i32 {
    3
}

impl Default for RouterSpec {
    fn default() -> Self {
        Self { replicas: default_routers(), image: None, resources: Resources::default(), storage: None }
    }
}

/// Where reads outside of transactions go. Reads in a transaction always go to primaries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReadsSpec {
    /// With `replica`, reads outside of transactions go to replicas.
    #[serde(default, deserialize_with = "quartet_input::choice::any_case")]
    pub from: ReadsFrom,
    /// Replicas with a higher lag are not read from, 1s to 1h.
    #[serde(default = "default_lag")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('1h')")
        .message("reads.maxLag must be between 1s and 1h"))]
    pub max_lag: Duration,
    /// If true, a connection reads from the primary until a replica has the connection's own writes.
    #[serde(default)]
    pub read_your_writes: bool,
}

fn default_lag() -> Duration {
    Duration::new("10s")
}

impl Default for ReadsSpec {
    fn default() -> Self {
        Self { from: ReadsFrom::default(), max_lag: default_lag(), read_your_writes: false }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadsFrom {
    #[default]
    Primary,
    Replica,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("has(self.locale) ? has(oldSelf.locale) && self.locale == oldSelf.locale : !has(oldSelf.locale)")
        .message("databases: locale is immutable: create a new database, and copy the data with pg_dump"),
)]
pub struct Database {
    /// Lower-case letters, digits and `_`.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(
        validation = Rule::new("self.matches('^[a-z][a-z0-9_]*$')")
            .message("databases: name must be lower-case letters, digits and '_', beginning with a letter"),
        validation = Rule::new("!(self in ['postgres', 'template0', 'template1', 'quartet'])")
            .message("databases: name must not be postgres, template0, template1 or quartet"),
    )]
    pub name: String,
    /// SQL that runs once, after the database was created and before clients can connect. Its rows go to their shards.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quartet_input::text::pasted"
    )]
    #[schemars(length(max = 32768))]
    pub init_sql: Option<String>,
    /// Extensions to create on every shard, in the schema `public` and before `initSql`, such as `pg_trgm`. The image has those of
    /// PostgreSQL's `contrib`, and from 17 on `vector` (pgvector), which users can also create themselves.
    /// Removing an entry does not drop the extension.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)))]
    pub extensions: Vec<String>,
    /// The order of text, such as `en-US` or `de_DE.UTF-8` (ICU). Default: by bytes.
    /// With `C` or `POSIX`, only ASCII letters have a case. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub locale: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(validation = Access::monitor_rule())]
pub struct User {
    /// Lower-case letters, digits, `_` and `-`. Part of the name of the generated Secret.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(
        validation = Rule::new("self.matches('^[a-z]([a-z0-9_-]*[a-z0-9])?$')")
            .message("users: name must be lower-case letters, digits, '_' and '-', beginning with a letter and ending with a letter or digit"),
        validation = Rule::new("!(self in ['postgres', 'quartet', 'public', 'admin', 'passwords']) && !self.startsWith('pg_')")
            .message("users: name must not be postgres, quartet, public, admin or passwords, and not begin with pg_"),
    )]
    pub name: String,
    /// Database of the user.
    #[schemars(length(min = 1, max = 63))]
    pub database: String,
    /// Further databases in which the user has the same access, such as one for tests. Owners who share a database need
    /// the same `database` and `alsoDatabases`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63)))]
    pub also_databases: Vec<String>,
    #[serde(
        default,
        skip_serializing_if = "Access::is_owner",
        deserialize_with = "quartet_input::choice::any_case"
    )]
    pub access: Access,
    /// If true, the user may follow the changes of the database with logical replication.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replication: bool,
    /// If true, the user sees the queries of all users in all databases, and can end them. Not for an owner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub monitor: bool,
    /// Secret with the password. Default: a generated password in the Secret `RESOURCE-USER`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret_ref: Option<SecretKeyRef>,
}
