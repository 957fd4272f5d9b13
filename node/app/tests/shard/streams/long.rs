//! Debezium from Maven, and a consumer that never returns.

use std::collections::BTreeSet;
use std::process::Command;

use quartet_test_support::installed::{java_arguments, tests_folder};
use quartet_test_support::{Process, WAIT_TIMEOUT, free_ports, until, until_true, within};

use super::{create_slot, publish, replicate};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::elections::insert;
use crate::shard::space::Small;

pub(super) fn debezium(cluster: &Cluster, port: u16) -> Process {
    let folder = tests_folder("shard/streams");
    let mut java = Command::new("java");
    java.args(java_arguments(&folder)).arg(folder.join("Consumer.java"));
    java.arg(port.to_string()).current_dir(cluster.folder.path());
    Process::logged(java, cluster.folder.path().join("log-debezium"))
}

pub(super) fn rows(log: &str) -> BTreeSet<i64> {
    log.lines().filter_map(|line| line.strip_prefix("row ")?.parse().ok()).collect()
}

pub(super) async fn logs(consumer: &Process, holds: impl Fn(&str) -> bool) {
    let found = within(5 * WAIT_TIMEOUT, async || holds(&consumer.output()).then_some(())).await;
    assert!(found.is_some(), "{}", consumer.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_continues_after_its_crash_and_gets_an_error_after_a_failover() {
    let mut cluster = Cluster::new(&Layout { shards: vec![2, 1], ..Layout::default() });
    let port = free_ports(20).windows(2).find(|pair| pair[0] + 1 == pair[1]).unwrap()[0];
    cluster.routers[0].process.command.env("QUARTET_SHARD_BASE", port.to_string());
    cluster.start_all().await;
    publish(&cluster).await;
    let mut consumer = debezium(&cluster, port);
    insert(&cluster.session().await, 0..10).await;
    consumer.start();
    logs(&consumer, |log| rows(log) == (0..10).collect()).await;

    // It saves the end of a commit, and the next row of an open transaction has the same position.
    let open = cluster.session().await;
    open.batch_execute("BEGIN").await.unwrap();
    insert(&open, 10..15).await;
    let primary = cluster.shards[0][cluster.primary(0).await].superuser().await.unwrap();
    let before: String =
        primary.query_one("SELECT pg_current_wal_insert_lsn()::text", &[]).await.unwrap().get(0);
    insert(&cluster.session().await, 15..16).await;
    insert(&open, 16..21).await;
    logs(&consumer, |log| rows(log).contains(&15)).await;
    let is_saved = "SELECT FROM pg_replication_slots WHERE slot_name = 'debezium' AND confirmed_flush_lsn > $1::text::pg_lsn";
    until("its position is saved", async || primary.query_one(is_saved, &[&before]).await.ok()).await;
    consumer.kill();
    open.batch_execute("COMMIT").await.unwrap();
    consumer.start();
    logs(&consumer, |log| rows(log) == (0..21).collect()).await;
    consumer.kill();

    insert(&cluster.session().await, 21..30).await;
    let old = cluster.primary(0).await;
    cluster.shards[0][old].kill();
    cluster.successor(0, old).await;
    consumer.start();
    // It finds its slot missing before it sends a command that the router could refuse.
    logs(&consumer, |log| log.contains("Last recorded offset is no longer available on the server")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_consumer_loses_its_slot_before_the_volume_is_full() {
    let small = Small::start(1).await;
    publish(&small.cluster).await;
    create_slot(&small.cluster, "dead").await;
    let (session, primary) = (small.cluster.session().await, small.primary().await);
    // Twice as much WAL as the volume holds.
    for id in 0..64_i64 {
        session.execute("INSERT INTO data VALUES ($1)", &[&id]).await.unwrap();
        primary
            .batch_execute("SELECT pg_logical_emit_message(true, '', repeat('x', 1 << 24))")
            .await
            .unwrap();
    }
    let instance = &small.cluster.shards[0][0];
    until_true("the metric shows it", async || instance.metric("postgres_slots_lost").await > Some(0.0))
        .await;
    let error = replicate(&small.cluster, "START_REPLICATION SLOT dead LOGICAL 0/0").unwrap_err();
    assert!(error.contains("invalidated"), "{error}");
}
