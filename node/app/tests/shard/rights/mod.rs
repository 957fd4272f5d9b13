//! Code, types and settings that a user controls are never evaluated with rights that this user lacks.

mod catalog;
mod locks;
mod logins;
mod recorder;

use quartet_client::rights::Level::{self, Owner, ReadOnly, ReadWrite};
use quartet_test_support::until;
use serde_json::json;
use tokio_postgres::Client;

use super::cluster::{Cluster, Layout};
use super::instance::Instance;
use super::users::set_levels;

const LEVELS: [Level; 3] = [Owner, ReadWrite, ReadOnly];
const OWNER: &str = "app";
const WRITER: &str = "second-user";
const READER: &str = "cdc";

/// Two shards, which have the keys below 100 and the others. No process runs yet.
fn two_shards() -> Cluster {
    let ranges = json!([{"shard": 0, "to": 100}, {"shard": 1, "from": 100}]);
    let tables = serde_json::from_value(json!([{"table": "data", "column": "id", "range": ranges}])).unwrap();
    let cluster = Cluster::new(&Layout { shards: vec![1, 1], tables, ..Layout::default() });
    set_levels(&cluster, LEVELS);
    cluster
}

async fn superuser(instance: &Instance) -> Client {
    until("the instance accepts the superuser", async || instance.superuser().await).await
}

/// The values of a query with one column of text.
async fn texts(client: &Client, query: &str) -> Vec<String> {
    client.query(query, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}
