//! The spec of a ShardedDatabase, without the fields for Kubernetes.
//!
//! [`Spec`] is not the type of `quartet-crds`. That crate depends on `kube` with its client, which the node must not have.
//! Its types also refuse manifests that earlier versions of `dev` ran, such as one with a user without a database.
//!
//! | file | |
//! |---|---|
//! | `manifest` | reads the spec and its Secrets |
//! | `fields`, `schema` | check them against the generated CRD |
//! | `settings`, `requests` | what the router and the instance managers get |
//! | `logins` | how the users connect |

mod fields;
mod logins;
mod manifest;
mod requests;
mod schema;
mod settings;

use std::collections::BTreeMap;

use quartet_client::database::{self, Mode};
use quartet_client::moves::Layout;
use quartet_client::rights;
use quartet_client::sharding::{Source, Table};
use quartet_input::choice::any_case;
use quartet_router::inputs::Requests;
use serde::Deserialize;

pub(super) use self::logins::Login;
use self::requests::{ImportSpec, MovesSpec};
use crate::values::{duration, millis};

/// The spec, with the same defaults as in the resource.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::dev) struct Spec {
    /// Name of the resource.
    #[serde(skip)]
    pub(in crate::dev) name: String,
    pub(super) version: Option<String>,
    pub(in crate::dev) shards: u16,
    replicas_per_shard: u16,
    replication: Replication,
    failover: Option<Failover>,
    pub(super) databases: Vec<database::Database>,
    sharding: Vec<Table>,
    reference_tables: Vec<String>,
    reads: ReadsSpec,
    users: Vec<User>,
    parameters: BTreeMap<String, serde_json::Value>,
    pub(super) moves: MovesSpec,
    pub(super) import: Option<ImportSpec>,
    #[serde(skip)]
    pub(super) requests: Requests,
    /// Why Kubernetes would refuse the manifest.
    #[serde(skip)]
    warnings: Vec<String>,
}

impl Default for Spec {
    fn default() -> Self {
        Self {
            name: String::new(),
            version: None,
            shards: 2,
            replicas_per_shard: 1,
            replication: Replication::default(),
            failover: None,
            databases: Vec::new(),
            sharding: Vec::new(),
            reference_tables: Vec::new(),
            reads: ReadsSpec::default(),
            users: Vec::new(),
            parameters: BTreeMap::new(),
            moves: MovesSpec::default(),
            import: None,
            requests: Requests::default(),
            warnings: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Replication {
    #[serde(deserialize_with = "any_case")]
    mode: Mode,
    apply_delay: Option<Time>,
    keep_change_streams: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ReadsSpec {
    #[serde(deserialize_with = "any_case")]
    from: Source,
    max_lag: Option<Time>,
    read_your_writes: bool,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Failover {
    lease_duration: Option<Time>,
}

/// A duration such as `5s`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
struct Time {
    ms: u64,
}

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Ok(Self { ms: millis(duration(&text)?) })
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    name: String,
    database: Option<String>,
    #[serde(default)]
    also_databases: Vec<String>,
    #[serde(default, deserialize_with = "any_case")]
    access: rights::Access,
    #[serde(default)]
    replication: bool,
    #[serde(default)]
    monitor: bool,
    password_secret_ref: Option<SecretKey>,
    /// The password from the Secret.
    #[serde(skip)]
    password: String,
}

#[derive(Clone, Debug, Deserialize)]
struct SecretKey {
    name: String,
    #[serde(default = "password")]
    key: String,
}

fn password() -> String {
    "password".into()
}

impl Spec {
    /// Number of instances of each shard.
    pub(in crate::dev) fn instances(&self) -> u16 {
        self.replicas_per_shard + 1
    }

    /// The fields that cannot be changed, with their values.
    pub(super) fn fixed(&self) -> BTreeMap<String, String> {
        let locales = self.databases.iter().map(|database| {
            (format!("databases[{}].locale", database.name), database.locale.clone().unwrap_or("C".into()))
        });
        locales.chain([("replicasPerShard".to_owned(), self.replicas_per_shard.to_string())]).collect()
    }

    /// The version is empty if the manifest has none.
    pub(super) fn layout(&self) -> Layout {
        let Self { shards, version, sharding, reference_tables, .. } = self.clone();
        Layout { generation: 0, shards, version: version.unwrap_or_default(), sharding, reference_tables }
    }

    pub(in crate::dev) fn apply_delay_ms(&self) -> u64 {
        self.replication.apply_delay.map_or(0, |delay| delay.ms)
    }
}

impl User {
    fn database(&self) -> &str {
        self.database.as_ref().unwrap_or(&self.name)
    }

    fn extra_rights(&self) -> rights::ExtraRights {
        rights::ExtraRights::new(self.database(), &self.also_databases, self.monitor)
    }

    fn databases(&self) -> Vec<String> {
        self.extra_rights().databases(self.database())
    }
}
