//! A primary serves while it prepares a planned switchover.

use std::time::{Duration, Instant};

use quartet_client::database::{InstanceState, Mode};
use quartet_test_support::{Signal, sized, until};

use super::cluster::{Cluster, Layout};
use super::nothing_is_lost;
use super::writer::Writer;

/// Sends SIGTERM, and returns when the primary waits for a checkpoint that does not end.
async fn stop_with_paused_checkpointer(cluster: &Cluster, primary: usize) {
    let instance = &cluster.shards[0][primary];
    let session = instance.superuser().await.unwrap();
    assert!(instance.signal_server(Signal::STOP, "checkpointer"));
    instance.process.signal(Signal::TERM);

    let waits = "SELECT FROM pg_stat_activity WHERE query = 'CHECKPOINT' AND state = 'active' LIMIT 1";
    until("it waits for a checkpoint", async || session.query_one(waits, &[]).await.ok()).await;
}

/// For several reports, or in the long tier for longer than all of a primary's short timeouts.
async fn assert_serves(cluster: &Cluster, writer: &Writer, primary: usize, is_drained: bool) {
    let instance = &cluster.shards[0][primary];
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(sized(1, 35)) {
        if is_drained {
            assert!(instance.drain().await);
        }
        writer.goes_on().await;
        assert!(!cluster.until(0, "no report", |shard| Some(shard.instances[primary].report.leaving)).await);
        assert_eq!(instance.report().await.unwrap().state, InstanceState::Primary);
    }
}

async fn until_leaving(cluster: &Cluster, primary: usize) {
    cluster
        .until(0, "it does not leave", |shard| shard.instances[primary].report.leaving.then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_serves_until_its_successor_has_replayed_and_its_checkpoint_has_ended() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let writer = cluster.writer().await;
    let first = cluster.primary(0).await;
    let second = 1 - first;

    assert!(cluster.shards[0][second].signal_server(Signal::STOP, "startup"));
    writer.goes_on().await;
    assert_serves(&cluster, &writer, first, true).await;
    let resumed = Instant::now();
    cluster.shards[0][second].signal_server(Signal::CONT, "startup");
    writer.next_from_another(resumed).await;
    cluster.streaming().await;

    stop_with_paused_checkpointer(&cluster, second).await;
    assert_serves(&cluster, &writer, second, false).await;

    // The replica falls behind during the checkpoint.
    assert!(cluster.shards[0][first].signal_server(Signal::STOP, "startup"));
    writer.goes_on().await;
    cluster.shards[0][second].signal_server(Signal::CONT, "checkpointer");
    assert_serves(&cluster, &writer, second, false).await;
    let resumed = Instant::now();
    cluster.shards[0][first].signal_server(Signal::CONT, "startup");
    writer.next_from_another(resumed).await;
    cluster.shards[0][second].has_ended().await;

    println!("the longest pause of writes: {:?}", writer.longest_pause());
    nothing_is_lost(&writer.stop().await, &cluster.rows(0, first).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_cannot_commit_stops_preparing() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let writer = cluster.writer().await;
    let primary = cluster.primary(0).await;
    stop_with_paused_checkpointer(&cluster, primary).await;

    // Only the checkpointer can release the commits that wait for the last replica.
    cluster.shards[0][1 - primary].kill();
    until_leaving(&cluster, primary).await;
    assert!(cluster.shards[0][primary].process.output().contains("commits are blocked"));
    writer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_async_primary_sends_its_last_writes_without_waiting_for_replay() {
    let mut cluster = Cluster::start(Layout { mode: Mode::Async, ..Layout::default() }).await;
    let writer = cluster.writer().await;
    let old = cluster.primary(0).await;
    assert!(cluster.shards[0][1 - old].signal_server(Signal::STOP, "startup"));
    writer.goes_on().await;

    let stopped = Instant::now();
    cluster.shards[0][old].process.signal(Signal::TERM);
    cluster.shards[0][old].has_ended().await;
    cluster.shards[0][1 - old].signal_server(Signal::CONT, "startup");
    writer.next_from_another(stopped).await;
    nothing_is_lost(&writer.stop().await, &cluster.rows(0, 1 - old).await);
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_that_makes_no_progress_is_killed() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let ordinal = 1 - cluster.primary(0).await;
    let replica = &mut cluster.shards[0][ordinal];
    assert!(replica.signal_server(Signal::STOP, "checkpointer"));
    replica.process.signal(Signal::TERM);

    replica.process.ended().await;
    assert!(replica.process.output().contains("makes no progress"));
}
