//! What a manager tells the operator about crashes, failed starts and full copies.

use std::time::Duration;

use quartet_client::journal::{JournalReport, LongTask, ServerFailure};
use quartet_test_support::{Link, Signal, Speed, free_port, loopback, signal, until, until_true};

use super::cluster::{Cluster, Layout};
use super::instance::Instance;
use super::users::edit;
use crate::transfers::SLOW;

const MISSING_LIBRARY: &str = "PostgreSQL cannot start: could not access file \"absent\"";

async fn failure(instance: &Instance, words: &str, recovered: bool) -> ServerFailure {
    let fits = |failure: &ServerFailure| failure.message.contains(words) && failure.recovered == recovered;
    until(words, async || instance.journal().await.last_failure.filter(fits)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_starts_and_crashes_are_reported_with_their_causes() {
    let mut cluster = Cluster::new(&Layout { shards: vec![1], ..Layout::default() });
    let preload = |cluster: &Cluster, library: &str| {
        edit(cluster, "database-0.json", |settings| {
            settings["parameters"]["shared_preload_libraries"] = library.into();
        });
    };
    preload(&cluster, "absent");
    cluster.routers[0].process.start();
    cluster.shards[0][0].start();
    let instance = &cluster.shards[0][0];

    let first = failure(instance, MISSING_LIBRARY, false).await;
    let says_why = async || instance.report().await.unwrap().message.as_ref() == Some(&first.message);
    until_true("the report has the error", &says_why).await;
    until_true("more starts have failed", async || {
        assert!(says_why().await);
        instance.process.output().matches("PostgreSQL exited").count() > 2
    })
    .await;

    preload(&cluster, "");
    assert_eq!(failure(instance, MISSING_LIBRARY, true).await.at, first.at);
    let session = until("the database exists", async || instance.superuser().await).await;
    until_true("the error is gone", async || !says_why().await).await;

    let backend: i32 = session.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    signal(backend.cast_unsigned(), Signal::KILL);
    assert!(!failure(instance, "a process of PostgreSQL crashed", true).await.out_of_memory);

    // Only the main process keeps its arguments.
    instance.signal_server(Signal::KILL, "config_file=");
    failure(instance, "PostgreSQL exited (signal: 9", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_replaces_data_is_reported_with_its_cause_and_progress() {
    let mut cluster = Cluster::new(&Layout::default());
    let mut link = Link::default();
    for instance in &mut cluster.shards[0] {
        instance.advertised = free_port();
        link.relay(loopback(instance.advertised), loopback(instance.port), Duration::ZERO).await;
    }
    cluster.start_all().await;
    let ordinal = 1 - cluster.primary(0).await;
    let replica = &mut cluster.shards[0][ordinal];
    assert_eq!(replica.journal().await, JournalReport::default(), "it had no data");

    replica.kill();
    std::fs::remove_file(replica.data().join("pgdata/global/pg_control")).unwrap();
    link.set(SLOW);
    replica.expected_copies = &["control file"];
    replica.start();
    let copy = replica.progress(LongTask::Copy, 1).await;
    assert!(copy.bytes < copy.total_bytes, "{copy:?}");

    link.set(Speed::Full);
    until_true("the copy ends", async || replica.journal().await.progress.is_empty()).await;
    assert!(replica.journal().await.last_full_copy.unwrap().cause.contains("control file"));
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_cannot_start_with_their_data_are_copied() {
    let mut cluster = Cluster::start(Layout { shards: vec![3], ..Layout::default() }).await;
    let primary = cluster.primary(0).await;
    let replicas = [(primary + 1) % 3, (primary + 2) % 3];

    // PostgreSQL reads the first file before its recovery, and the second one in it.
    for (ordinal, file) in replicas.into_iter().zip(["postgresql.auto.conf", "backup_label"]) {
        let replica = &mut cluster.shards[0][ordinal];
        replica.kill();
        std::fs::write(replica.data().join("pgdata").join(file), "damaged\n").unwrap();
        replica.expected_copies = &["does not start with its data"];
        replica.start();
    }
    for ordinal in replicas {
        let replica = &cluster.shards[0][ordinal];
        until_true("it serves again", async || replica.serves().await).await;
        assert!(replica.process.output().contains("does not start with its data"));
    }
}
