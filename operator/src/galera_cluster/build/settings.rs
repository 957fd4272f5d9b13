//! Builds the ConfigMap with the settings that managers and proxies apply without a restart.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use quartet_client::{
    additions::Additions,
    galera::{self, BegunFrom, Settings, UserPrivileges},
    rights::ExtraRights,
};
use quartet_crds::{
    common::Access,
    duration::Duration,
    galera_cluster::{Balance, Sst},
};

use super::super::validate::Valid;
use crate::{
    children::hash,
    console::access::{DATABASE, USER},
    names,
};

const FILE: &str = "settings.json";

/// How the recorded history started. Managers use it to decide which members may join.
#[derive(Clone, Debug, Default)]
pub struct HistoryStart {
    /// Set if a manual recovery or torn data started the history.
    pub begun_from: Option<BegunFrom>,
    /// Members that have not responded since then. They must not join yet.
    pub stepped_over: Vec<u16>,
}

/// `members`: number of ordinals that get an address.
pub fn settings(valid: &Valid, members: u16, history: &HistoryStart) -> ConfigMap {
    ConfigMap {
        metadata: valid.parent.metadata(names::settings(&valid.parent.name)),
        data: Some(BTreeMap::from([(FILE.to_owned(), text(valid, members, history))])),
        ..ConfigMap::default()
    }
}

/// Serialization of these types cannot fail.
pub fn text(valid: &Valid, members: u16, history: &HistoryStart) -> String {
    serde_json::to_string_pretty(&of(valid, members, history)).unwrap_or_default()
}

fn of(valid: &Valid, members: u16, history: &HistoryStart) -> Settings {
    let (parent, spec) = (&valid.parent, &valid.spec);
    Settings {
        name: parent.name.clone(),
        namespace: parent.namespace.clone(),
        cluster_name: cluster_name(valid),
        members: (0..members).map(|ordinal| names::host(&parent.name, &parent.namespace, ordinal)).collect(),
        sst: match spec.sst {
            Sst::Mariabackup => galera::Sst::Mariabackup,
            Sst::Rsync => galera::Sst::Rsync,
        },
        schema: schema(valid),
        databases: databases(valid),
        users: users(valid),
        proxy: galera::Proxy {
            balance: match spec.proxy.balance {
                Balance::Roundrobin => galera::Balance::Roundrobin,
                Balance::Leastconn => galera::Balance::Leastconn,
            },
            queue_seconds: spec
                .proxy
                .queue_timeout
                .as_ref()
                .and_then(Duration::length)
                .map(|wait| wait.as_secs()),
        },
        begun_from: history.begun_from,
        stepped_over: history.stepped_over.clone(),
    }
}

fn databases(valid: &Valid) -> Vec<galera::Database> {
    let databases = valid.spec.databases.iter();
    databases
        .map(|database| galera::Database { name: database.name.clone(), init_sql: database.init_sql.clone() })
        .chain(console_database(valid).map(|name| galera::Database { name, init_sql: None }))
        .collect()
}

fn users(valid: &Valid) -> Vec<galera::User> {
    let users = valid.spec.users.iter();
    let console = valid.console.as_ref();
    users
        .map(|user| galera::User {
            name: user.name.clone(),
            database: user.database.clone().filter(|_| user.access.is_owner()),
        })
        .chain(console.map(|_| galera::User { name: USER.to_owned(), database: console_database(valid) }))
        .collect()
}

pub(super) fn privileges(valid: &Valid) -> Vec<UserPrivileges> {
    let users = valid.spec.users.iter().filter(|user| user.replication || !user.access.is_owner());
    users
        .map(|user| UserPrivileges {
            name: user.name.clone(),
            database: user.database.clone().filter(|_| !user.access.is_owner()),
            writes: user.access == Access::ReadWrite,
            replication: user.replication,
        })
        .collect()
}

/// The additions with the users' extra rights, and nothing else.
pub(super) fn extra_rights(valid: &Valid) -> Additions {
    let mut additions = Additions::default();
    for user in &valid.spec.users {
        let database = user.database.as_deref().unwrap_or_default();
        additions
            .add_extra_rights(&user.name, ExtraRights::new(database, &user.also_databases, user.monitor));
    }
    additions
}

/// The console needs a database only if it may write. Reading the server's status needs no privileges.
fn console_database(valid: &Valid) -> Option<String> {
    valid.console.as_ref().filter(|user| user.write).map(|_| DATABASE.to_owned())
}

/// Changes exactly when databases or users change. Members report which schema they have applied.
pub fn schema(valid: &Valid) -> String {
    let lists = [
        serde_json::to_string(&databases(valid)).unwrap_or_default(),
        serde_json::to_string(&users(valid)).unwrap_or_default(),
    ];
    let privileges = privileges(valid).into_iter().map(|user| serde_json::json!(user).to_string());
    hash(lists.into_iter().chain(privileges).chain(extra_rights(valid).text()))
}

/// `wsrep_cluster_name`: unique for every cluster that ever existed. A member whose address belonged to a member of
/// another cluster before must not be accepted as a peer. Galera allows at most 32 characters.
pub fn cluster_name(valid: &Valid) -> String {
    let parent = &valid.parent;
    let unique = hash([&parent.namespace, &parent.name, &parent.uid]);
    let readable: String = parent.name.chars().take(15).collect();
    format!("{readable}-{unique}")
}

/// Changes exactly when members must be restarted.
pub fn restart_hash(valid: &Valid) -> String {
    hash(super::member::server(valid).into_iter().map(|(name, value)| format!("{name}={value}")))
}
