//! Code, types and settings that a user controls are never evaluated with rights that this user lacks.

mod catalog;
mod extensions;
mod extra;
mod granted;
mod locks;
mod logins;
mod open_ddl;
mod recorder;
mod row_security;
mod sessions;

use quartet_client::rights::Access::{self, Owner, ReadOnly, ReadWrite};
use quartet_client::rights::ExtraRights;
use quartet_test_support::until;
use serde_json::json;
use tokio_postgres::Client;

use super::cluster::{Cluster, Layout};
use super::instance::Instance;
use super::users::{edit, set_levels, set_rights, set_users};

const LEVELS: [Access; 3] = [Owner, ReadWrite, ReadOnly];
const OWNER: &str = "app";
const WRITER: &str = "second-user";
const READER: &str = "cdc";
const GRANTED: &str = "web";
const MONITOR: &str = "oncall";
const CONSOLE: &str = "quartet-console";

/// Two shards, which have the keys below 100 and the others. No process runs yet.
fn two_shards() -> Cluster {
    let ranges = json!([{"shard": 0, "to": 100}, {"shard": 1, "from": 100}]);
    let tables = serde_json::from_value(json!([{"table": "data", "column": "id", "range": ranges}])).unwrap();
    let cluster = Cluster::new(&Layout { shards: vec![1, 1], tables, ..Layout::default() });
    set_levels(&cluster, LEVELS);
    cluster
}

/// Adds a fourth user.
fn with_granted(cluster: &Cluster) {
    let users = [(OWNER, Owner), (WRITER, ReadWrite), (READER, ReadOnly), (GRANTED, Access::Granted)];
    set_users(cluster, &users);
}

/// Sets the three users with their [`LEVELS`], and a reader who may be a monitor.
fn with_monitor(cluster: &Cluster, is_monitor: bool) {
    let users = [
        (OWNER, Owner, ExtraRights::default()),
        (WRITER, ReadWrite, ExtraRights::default()),
        (READER, ReadOnly, ExtraRights::default()),
        (MONITOR, ReadOnly, ExtraRights::new("app", &[], is_monitor)),
    ];
    set_rights(cluster, &users);
}

/// Adds the users of a console that only reads, as the operator does.
fn add_console(cluster: &Cluster) {
    for (name, database) in [(CONSOLE, Some("app")), ("quartet-console-activity", None)] {
        add_user(cluster, name, &json!({"name": name, "database": database, "readsOnly": true}));
    }
}

/// `user`: its entry in the settings of the instances.
fn add_user(cluster: &Cluster, name: &str, user: &serde_json::Value) {
    std::fs::write(cluster.folder.path().join("passwords").join(name), "secret").unwrap();
    edit(cluster, "sharding.json", |settings| settings["users"].as_array_mut().unwrap().push(name.into()));
    for shard in 0..cluster.shards.len() {
        edit(cluster, &format!("database-{shard}.json"), |settings| {
            settings["users"].as_array_mut().unwrap().push(user.clone());
        });
    }
}

/// How often the manager of shard 0 has left a level's privileges for later.
fn postponed_grants(cluster: &Cluster) -> usize {
    cluster.shards[0][0].process.output().matches("missing privileges wait").count()
}

async fn superuser(instance: &Instance) -> Client {
    until("the instance accepts the superuser", async || instance.superuser().await).await
}

/// The values of a query with one column of text.
async fn texts(client: &Client, query: &str) -> Vec<String> {
    client.query(query, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}
