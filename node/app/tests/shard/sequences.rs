//! Shard 0 hands out the values of sequences for the rows of all shards.

use std::collections::BTreeSet;

use quartet_test_support::{Signal, until};
use serde_json::json;
use tokio_postgres::Client;

use super::cluster::{Cluster, Layout, connect};

/// The row goes to shard 1, so nothing but the sequence is written on shard 0.
const INSERT: &str = "INSERT INTO data (id) VALUES (1) RETURNING number";
/// Shard 0 commits when its transaction ends, not while it computes the row.
const INSERT_SELECTED: &str = "INSERT INTO data (id) SELECT 1 RETURNING number";
const DRAW: &str = "SELECT nextval('data_number_seq')";

async fn number(client: &Client, sql: &str) -> Option<i64> {
    Some(client.query_one(sql, &[]).await.ok()?.get(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_confirmed_value_of_a_sequence_repeats_after_a_failover() {
    let table =
        json!({"table": "data", "column": "id", "range": [{"shard": 0, "to": 0}, {"shard": 1, "from": 0}]});
    let mut cluster = Cluster::start(Layout {
        shards: vec![2, 2],
        init_sql: "CREATE TABLE data (id int, number bigserial)",
        tables: vec![serde_json::from_value(table).unwrap()],
        ..Layout::default()
    })
    .await;
    let old = cluster.primary(0).await;
    let observer = cluster.shards[0][old].superuser().await.unwrap();
    let mut clients = Vec::new();
    for sql in [INSERT, INSERT_SELECTED, DRAW] {
        let client = cluster.session().await;
        client.batch_execute("SELECT count(*) FROM data").await.unwrap();
        clients.push((client, sql));
    }

    // The replica receives nothing more. A transaction that never commits writes the advance for the next 32 values.
    assert!(cluster.shards[0][old].signal_server(Signal::STOP, "walsender"));
    observer.batch_execute(&format!("BEGIN; {DRAW}")).await.unwrap();
    let requests: Vec<_> = clients
        .into_iter()
        .map(|(client, sql)| tokio::spawn(async move { number(&client, sql).await }))
        .collect();
    until("each request has ended or waits for the replica", async || {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        let waiting = usize::try_from(number(&observer, waiting).await?).ok()?;
        observer.batch_execute("SELECT pg_stat_clear_snapshot()").await.ok()?;
        (waiting + requests.iter().filter(|it| it.is_finished()).count() >= requests.len()).then_some(())
    })
    .await;
    cluster.shards[0][old].kill();
    cluster.successor(0, old).await;

    let mut confirmed = Vec::new();
    for request in requests {
        confirmed.extend(request.await.unwrap());
    }
    let client = until("rows can be inserted again", async || {
        let client = connect(&cluster.ports()).await?;
        confirmed.push(number(&client, INSERT).await?);
        Some(client)
    })
    .await;
    for _ in 0..5 {
        confirmed.push(number(&client, INSERT).await.unwrap());
    }
    assert_eq!(BTreeSet::from_iter(&confirmed).len(), confirmed.len(), "{confirmed:?}");
    assert_eq!(number(&client, "SELECT count(number) - count(DISTINCT number) FROM data").await, Some(0));
}
