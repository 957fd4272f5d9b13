//! Sequences whose increment is not 0.

use std::collections::BTreeSet;

use mysql_async::prelude::Queryable;
use quartet_security::Mode;

use super::SPEC;
use crate::galera::member::{Cluster, Shape};

const MANUAL: &str = include_str!("../../../../../docs/galera-cluster/sql.md");

#[tokio::test(flavor = "multi_thread")]
async fn the_manual_leads_back_from_the_increment_0() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    let connect = async |member| cluster.connect(member, "app", SPEC.password).await.unwrap();
    let mut clients = [connect(0).await, connect(1).await];
    let schema = "CREATE TABLE orders (id BIGINT PRIMARY KEY); \
        CREATE SEQUENCE orders_seq START WITH 1 INCREMENT BY 50 NOCACHE; ALTER SEQUENCE orders_seq INCREMENT BY 0";
    clients[0].query_drop(schema).await.unwrap();
    for client in &mut clients {
        client.query_drop("SET wsrep_sync_wait = 15").await.unwrap();
        client.query_drop("INSERT INTO orders SELECT NEXTVAL(orders_seq) FROM seq_1_to_70").await.unwrap();
    }

    let [writer, next_writer] = &mut clients;
    let start: u64 = writer.query_first(advice("SELECT COALESCE")).await.unwrap().unwrap();
    writer.query_drop(advice("ALTER SEQUENCE").replace("3057", &start.to_string())).await.unwrap();

    // As with Hibernate, each value stands for the 50 numbers that end with it.
    let mut values = BTreeSet::new();
    for client in [writer, next_writer] {
        for _ in 0..20 {
            let value: u64 = client.query_first("SELECT NEXTVAL(orders_seq)").await.unwrap().unwrap();
            let insert = format!("INSERT INTO orders SELECT {value} - seq FROM seq_0_to_49");
            client.query_drop(insert).await.unwrap();
            values.insert(value);
        }
    }
    assert_eq!((values.len(), values.first()), (40, Some(&start)));
    assert_eq!(cluster.expulsions(), 0);
}

/// The manual's statement with this beginning.
fn advice(start: &str) -> &'static str {
    MANUAL.lines().map(str::trim).find(|line| line.starts_with(start)).unwrap()
}
