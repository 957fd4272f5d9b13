//! The ConfigMap for instances and routers. It has one file for each of them.

use k8s_openapi::api::core::v1::ConfigMap;
use quartet_client::{
    database::{Database, LEASE_PARAMETER, Mode, Settings, User},
    moves::Generations,
    preview::MoveOptions,
    sharding,
};
use quartet_console::fleet::ACTIVITY_USER;
use quartet_crds::sharded_database::{MoveStatus, ReplicationMode};

use super::{
    TOPOLOGY_PORT,
    instances::memory_parameters,
    users::{self, owners},
    validate::{Valid, milliseconds},
};
use crate::{console::access::USER, members::expansion::bytes, names};

/// The file for the instances' managers.
pub const INSTANCES: &str = "settings.json";
pub const ROUTERS: &str = "router.json";

#[derive(serde::Serialize)]
struct RoutersFile {
    #[serde(flatten)]
    routers: sharding::Settings,
    #[serde(flatten)]
    generations: Generations,
    #[serde(flatten)]
    options: MoveOptions,
}

/// `valid`: for the shards that serve.
pub fn config_map(valid: &Valid, next: Option<&MoveStatus>) -> ConfigMap {
    with_options(valid, next, MoveOptions::default(), bytes(valid.spec.storage.size.as_str()))
}

pub(super) fn with_options(
    valid: &Valid,
    next: Option<&MoveStatus>,
    options: MoveOptions,
    room_bytes: Option<u64>,
) -> ConfigMap {
    // Plain data can always be serialized.
    let instances = serde_json::to_string_pretty(&instances(valid)).unwrap_or_default();
    let mut routers = sharding::Settings { topology: topology(valid), ..valid.sharding.clone() };
    routers.users.extend(console(valid).into_iter().map(|user| user.name));
    let generations = Generations {
        generation: valid.generation,
        version: Some(valid.spec.version.clone()),
        next: next.map(|it| super::moves::layout(&it.to)),
        canceled: next.is_some_and(|it| it.canceled),
        volume_bytes: room_bytes.filter(|_| next.is_some() || options.preview.is_some()),
    };
    let routers =
        serde_json::to_string_pretty(&RoutersFile { routers, generations, options }).unwrap_or_default();
    ConfigMap {
        metadata: valid.parent.metadata(names::settings(&valid.parent.name)),
        data: Some([(INSTANCES.to_owned(), instances), (ROUTERS.to_owned(), routers)].into()),
        ..ConfigMap::default()
    }
}

fn instances(valid: &Valid) -> Settings {
    let spec = &valid.spec;
    let databases = spec.databases.iter();
    // An owner's databases are in this file, so that a new one has its owner before its initSql runs.
    let entries = owners(spec).flat_map(|user| {
        let entry = |database| User { name: user.name.clone(), database: Some(database), reads_only: false };
        users::databases(user).into_iter().map(entry)
    });
    let lease = spec
        .failover
        .as_ref()
        .map(|it| (LEASE_PARAMETER.to_owned(), milliseconds(&it.lease_duration).to_string()));
    Settings {
        name: valid.parent.name.clone(),
        instances: u32::from(valid.instances),
        mode: match spec.replication.mode {
            ReplicationMode::Async => Mode::Async,
            ReplicationMode::Sync => Mode::Sync,
        },
        apply_delay_ms: milliseconds(&spec.replication.apply_delay),
        topology: topology(valid),
        databases: databases
            .map(|database| Database {
                name: database.name.clone(),
                init_sql: database.init_sql.clone(),
                extensions: database.extensions.clone(),
                locale: database.locale.clone(),
            })
            .collect(),
        users: entries.chain(console(valid)).collect(),
        parameters: memory_parameters(&spec.resources)
            .into_iter()
            .chain(valid.parameters.clone())
            .chain(lease)
            .collect(),
    }
}

/// The console reads and writes rows of the first database. Its rows belong to the database's first owner. A reader
/// without a database sees the running queries.
fn console(valid: &Valid) -> Vec<User> {
    let Some(own) = &valid.console else { return Vec::new() };
    let database = valid.spec.databases.first().map(|database| database.name.clone());
    let has_owner = owners(&valid.spec).any(|user| Some(&user.database) == database.as_ref());
    vec![
        User { name: ACTIVITY_USER.to_owned(), database: None, reads_only: true },
        User { name: USER.to_owned(), database, reads_only: !(own.write && has_owner) },
    ]
}

/// Addresses of the topology's members.
fn topology(valid: &Valid) -> Vec<String> {
    let (set, namespace) = (&valid.routers.set, &valid.parent.namespace);
    let host = |ordinal| format!("{}:{TOPOLOGY_PORT}", names::host(&set.name, namespace, ordinal));
    (0..valid.routers.members).map(host).collect()
}
