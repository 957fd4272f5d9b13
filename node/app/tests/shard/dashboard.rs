//! The dashboard of a ShardedDatabase under a known load.

use quartet_test_support::loopback;
use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::cluster::{Cluster, Layout};
use crate::dashboards::Dashboard;

const ROWS: u32 = 400;

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_the_load() {
    let mut cluster = Cluster::start(layout()).await;
    let mut dashboard = Dashboard::open("shardeddatabase", &pods(&cluster)).await;
    let client = cluster.session().await;
    dashboard.shows_no_load("Transactions", "commit").await;
    dashboard.shows_no_load("Requests", "statements").await;
    dashboard.shows_no_load("Errors", "errors").await;

    dashboard.begin_load().await;
    for id in 0..ROWS {
        client.batch_execute(&format!("INSERT INTO data VALUES ({id})")).await.unwrap();
    }
    for _ in 0..3 {
        client.batch_execute("INSERT INTO data VALUES (0)").await.unwrap_err();
    }

    dashboard.counts("Requests", &[("statements", ROWS + 3)]).await;
    dashboard.counts("Transactions", &[("commit", ROWS)]).await;
    dashboard.counts("Errors", &[("errors", 3)]).await;
    dashboard.counts("Errors by SQLSTATE class", &[("all", 3), ("23", 3)]).await;

    deadlock_between_shards(&client, &cluster.session().await).await;
    dashboard.counts("Deadlocks", &[("within a shard", 0), ("between shards", 1)]).await;
    dashboard.shows("Shards with a primary", &[("shard 0", 1.0), ("shard 1", 1.0)]).await;
    dashboard.shows("Members up", &[("instances", 3.0), ("routers", 1.0)]).await;
    dashboard.is_plausible(&["Processor", "Memory"]).await;

    cluster.shards[1][0].kill();
    dashboard.shows("Members up", &[("instances", 2.0), ("routers", 1.0), ("down", 1.0)]).await;
}

fn layout() -> Layout {
    let range = json!([{"shard": 0, "to": ROWS / 2}, {"shard": 1, "from": ROWS / 2}]);
    let tables = serde_json::from_value(json!([{"table": "data", "column": "id", "range": range}])).unwrap();

    let mut layout = Layout { shards: vec![2, 1], tables, ..Layout::default() };
    // Its transactions would be counted too.
    layout.parameters.insert("autovacuum".into(), "off".into());
    layout
}

fn pods(cluster: &Cluster) -> Vec<(String, String)> {
    let mut pods = vec![("demo-router-0".to_owned(), cluster.routers[0].http.clone())];
    for (shard, instances) in cluster.shards.iter().enumerate() {
        for (ordinal, instance) in instances.iter().enumerate() {
            pods.push((format!("demo-shard-{shard}-{ordinal}"), loopback(instance.http).to_string()));
        }
    }
    pods
}

async fn deadlock_between_shards(first: &Client, second: &Client) {
    let lock = |id: u32| format!("SELECT FROM data WHERE id = {id} FOR UPDATE");
    for (client, id) in [(first, 0), (second, ROWS - 1)] {
        client.batch_execute("BEGIN").await.unwrap();
        client.batch_execute(&lock(id)).await.unwrap();
    }

    let finish = async |client: &Client, id: u32| {
        let locked = client.batch_execute(&lock(id)).await;
        client.batch_execute("ROLLBACK").await.unwrap();
        locked.err()?.code().cloned()
    };
    let (one, other) = tokio::join!(finish(first, ROWS - 1), finish(second, 0));
    assert_eq!(one.xor(other), Some(SqlState::T_R_DEADLOCK_DETECTED));
}
