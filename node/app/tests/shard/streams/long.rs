//! Debezium from Maven, and a consumer that never returns.

use std::collections::BTreeSet;
use std::process::Command;

use quartet_test_support::installed::{java_arguments, tests_folder};
use quartet_test_support::{Process, WAIT_TIMEOUT, free_ports, until_true, within};

use super::{GAP, create_slot, publish, replicate};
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
    for first in [0, 20] {
        insert(&cluster.session().await, first..first + 10).await;
        consumer.start();
        logs(&consumer, |log| rows(log) == (0..first + 10).collect()).await;
        insert(&cluster.session().await, first + 10..first + 20).await;
        logs(&consumer, |log| rows(log) == (0..first + 20).collect()).await;
        consumer.kill();
    }
    insert(&cluster.session().await, 40..50).await;
    let old = cluster.primary(0).await;
    cluster.shards[0][old].kill();
    cluster.until(0, "no failover", |shard| shard.primary.filter(|new| *new as usize != old)).await;
    consumer.start();
    logs(&consumer, |log| log.contains(GAP)).await;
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
