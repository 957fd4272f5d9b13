//! An instance that has diverged from the primary is rewound, not copied.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::time::Duration;

use quartet_client::database::Mode;
use quartet_test_support::{Link, Signal, Speed, loopback, sized, until, until_true};
use tokio_postgres::Row;

use super::cluster::{Cluster, Layout};
use super::elections::insert;
use super::space::Small;
use super::users::edit;
use crate::transfers::SLOW;

/// Returns the new primary.
async fn fail_over(cluster: &mut Cluster, old: usize) -> usize {
    cluster.shards[0][old].kill();
    cluster.successor(0, old).await
}

async fn assert_rewound(cluster: &Cluster, old: usize) {
    cluster.streaming().await;
    assert!(cluster.shards[0][old].process.output().contains("rewound to the primary"));
    assert_eq!(cluster.rows(0, old).await, cluster.rows(0, 1 - old).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_rewound_while_its_successor_writes_new_segments() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let mut id = 0;
    for _ in 0..sized(1, 5) {
        let old = cluster.primary(0).await;
        let new = fail_over(&mut cluster, old).await;
        let session = until("the primary answers", async || cluster.shards[0][new].superuser().await).await;
        session.batch_execute("SET synchronous_commit = local").await.unwrap();

        let instance = &mut cluster.shards[0][old];
        // As Kubernetes may leave it after a mount.
        fs::set_permissions(instance.data().join("pgdata"), Permissions::from_mode(0o2770)).unwrap();
        let before = instance.process.output().len();
        instance.start();
        until_true("the rewind has ended", async || {
            if instance.data().join("manager/rewinding").exists() {
                id += 1;
                let write = format!("INSERT INTO data VALUES ({id}); SELECT pg_switch_wal(), pg_sleep(0.1)");
                session.batch_execute(&write).await.unwrap();
            }
            let log = instance.process.output().split_off(before);
            assert!(!log.contains("step=Clone"), "{log}");
            log.contains("rewound to the primary")
        })
        .await;
        assert_rewound(&cluster, old).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_crashes_during_a_checkpoint_is_rewound() {
    let mut small = Small::start(2).await;
    let old = small.cluster.primary(0).await;
    let session = small.primary().await;
    let holds = async |query: &str| until(query, async || session.query_one(query, &[]).await.ok()).await;
    let instance = &small.cluster.shards[0][old];

    // Neither `wal_keep_size` nor the replica's slot reaches back to the last complete checkpoint.
    session.batch_execute("CHECKPOINT").await.unwrap();
    assert!(instance.signal_server(Signal::STOP, "checkpointer"));
    for round in 0..4 {
        let write = format!(
            "INSERT INTO data SELECT {round} * 2000 + n, repeat('x', 1000) FROM generate_series(1, 2000) n; \
             SELECT pg_switch_wal()"
        );
        session.batch_execute(&write).await.unwrap();
    }
    holds("SELECT FROM pg_replication_slots WHERE pg_current_wal_lsn() - restart_lsn < 1e6").await;
    instance.signal_server(Signal::CONT, "checkpointer");
    holds("SELECT FROM pg_stat_activity WHERE wait_event = 'CheckpointWriteDelay'").await;

    fail_over(&mut small.cluster, old).await;
    small.cluster.shards[0][old].start();
    assert_rewound(&small.cluster, old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parameter_with_which_no_server_starts_costs_no_copy() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let set_huge_pages = |cluster: &Cluster, value: &str| {
        edit(cluster, "database-0.json", |settings| {
            settings["parameters"]["huge_pages"] = value.into();
            // No machine has pages of this size.
            settings["parameters"]["huge_page_size"] = "1kB".into();
        });
    };
    let old = cluster.primary(0).await;
    fail_over(&mut cluster, old).await;

    // First the recovery before the rewind fails, and then each start as a replica.
    set_huge_pages(&cluster, "on");
    let instance = &mut cluster.shards[0][old];
    instance.start();
    until_true("five starts have failed", async || {
        instance.process.output().matches("PostgreSQL exited").count() >= 5
    })
    .await;

    set_huge_pages(&cluster, "off");
    cluster.shards[0][old].start();
    assert_rewound(&cluster, old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_waits_for_a_rewind() {
    let (mut cluster, link, old) = stop_during_a_rewind().await;
    link.set(Speed::Full);
    cluster.shards[0][old].has_ended().await;

    cluster.shards[0][old].start();
    assert_rewound(&cluster, old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_interrupts_a_rewind() {
    let (mut cluster, link, old) = stop_during_a_rewind().await;
    cluster.shards[0][old].process.signal(Signal::TERM);
    cluster.shards[0][old].has_ended().await;

    link.set(Speed::Full);
    copy_after_interruption(cluster, old).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_interrupts_a_stalled_rewind() {
    let (mut cluster, link, old) = stop_during_a_rewind().await;
    link.set(Speed::Held);
    tokio::time::timeout(Duration::from_mins(3), cluster.shards[0][old].process.ended()).await.unwrap();

    link.set(Speed::Full);
    copy_after_interruption(cluster, old).await;
}

/// The old primary has got a signal, and waits for its rewind over the slow link.
async fn stop_during_a_rewind() -> (Cluster, Link, usize) {
    let mut cluster = Cluster::new(&Layout::default());
    let mut link = Link::default();
    for instance in &mut cluster.shards[0] {
        instance.advertised = link.to(loopback(instance.port)).await.port();
    }
    cluster.start_all().await;
    insert(&cluster.session().await, 0..2).await;
    let old = cluster.primary(0).await;
    fail_over(&mut cluster, old).await;

    let instance = &mut cluster.shards[0][old];
    link.set(SLOW);
    instance.start();
    link.carries_a_transfer().await;
    instance.process.signal(Signal::TERM);
    until("it waits", async || instance.process.output().find("waiting for the rewind")).await;
    (cluster, link, old)
}

async fn copy_after_interruption(mut cluster: Cluster, old: usize) {
    const CAUSE: &str = "a rewind was interrupted";
    cluster.shards[0][old].expected_copies = &[CAUSE];
    rejoin(cluster, old, CAUSE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_delayed_replica_that_is_ahead_is_rewound() {
    let (cluster, ahead, _) = killed_replica_ahead().await;
    rejoin(cluster, ahead, "recovered the data of a killed replica").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_replica_whose_wal_ends_too_early_is_copied() {
    let (mut cluster, ahead, checkpoint_end) = killed_replica_ahead().await;
    let replica = &mut cluster.shards[0][ahead];
    let segment = replica.data().join("pgdata/pg_wal").join(checkpoint_end.get::<_, &str>("file_name"));
    let offset = u64::try_from(checkpoint_end.get::<_, i32>("file_offset")).unwrap();
    File::options().write(true).open(segment).unwrap().write_all_at(&[0; 100], offset).unwrap();
    replica.expected_copies = &["the recovery before pg_rewind failed"];
    rejoin(cluster, ahead, "the recovery before pg_rewind failed").await;
}

/// The new primary has the rows 0 and 1. The replica has more: some in its tables, and some only in its WAL.
/// Also returns where its last checkpoint ends in the WAL.
async fn killed_replica_ahead() -> (Cluster, usize, Row) {
    let apply_delay = Duration::from_secs(1);
    let mut cluster =
        Cluster::start(Layout { shards: vec![3], mode: Mode::Async, apply_delay, ..Layout::default() }).await;
    let old = cluster.primary(0).await;
    let [ahead, behind] = [1, 2].map(|step| (old + step) % 3);
    let primary = cluster.shards[0][old].superuser().await.unwrap();
    insert(&primary, 0..2).await;
    cluster.rows(0, behind).await;
    cluster.shards[0][behind].kill();

    primary.batch_execute("DELETE FROM data WHERE id = 0").await.unwrap();
    primary.batch_execute("CHECKPOINT").await.unwrap();
    let position = "SELECT * FROM pg_walfile_name_offset(pg_current_wal_lsn())";
    let checkpoint_end = primary.query_one(position, &[]).await.unwrap();
    insert(&primary, 10..20).await;
    cluster.rows(0, ahead).await;
    let replica = cluster.shards[0][ahead].superuser().await.unwrap();
    replica.batch_execute("CHECKPOINT").await.unwrap();
    assert!(cluster.shards[0][ahead].signal_server(Signal::STOP, "startup"));
    insert(&primary, 20..30).await;
    let is_sent = "SELECT FROM pg_stat_replication WHERE flush_lsn = pg_current_wal_flush_lsn()";
    until("the replica has all WAL", async || primary.query_one(is_sent, &[]).await.ok()).await;
    cluster.shards[0][ahead].kill();

    cluster.shards[0][old].kill();
    cluster.shards[0][behind].start();
    cluster.until(0, "no failover", |shard| shard.primary.filter(|new| *new as usize == behind)).await;
    cluster.shards[0][old].start();
    let replica = &mut cluster.shards[0][ahead];
    replica.start();
    let history = replica.data().join("pgdata/pg_wal/00000002.history");
    until_true("it learns of the new timeline", async || history.exists()).await;
    replica.kill();
    (cluster, ahead, checkpoint_end)
}

async fn rejoin(mut cluster: Cluster, replica: usize, expected_line: &str) {
    cluster.shards[0][replica].start();
    insert(&cluster.session().await, 2..3).await;
    cluster.streaming().await;
    assert_eq!(cluster.rows(0, replica).await, [0, 1, 2].into());

    let log = cluster.shards[0][replica].process.output();
    assert!(log.contains(expected_line), "{log}");
}
