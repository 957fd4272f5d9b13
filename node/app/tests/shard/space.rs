//! Volumes that fill up with rows or with WAL. Mounting them needs root, as `cargo e2e test` does.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use quartet_test_support::{Link, Signal, Speed, free_port, loopback, signal, until};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::cluster::{Cluster, Layout};
use super::elections::switch_over;
use super::instance::Instance;
use crate::transfers::SLOW;

/// A cluster of one shard on the smallest volumes that the operator allows.
pub(super) struct Small {
    pub(super) cluster: Cluster,
    mounts: Vec<PathBuf>,
}

impl Small {
    pub(super) async fn start(instances: usize) -> Self {
        let mut small = Self::mount(instances);
        small.cluster.start_all().await;
        small
    }

    pub(super) fn mount(instances: usize) -> Self {
        let init_sql = "CREATE TABLE data (id bigint PRIMARY KEY, value text)";
        let cluster = Cluster::new(&Layout { shards: vec![instances], init_sql, ..Layout::default() });
        let mounts = cluster.shards[0].iter().map(Instance::data).collect();
        let small = Self { cluster, mounts };
        for mount in &small.mounts {
            std::fs::create_dir(mount).unwrap();
            let status =
                Command::new("mount").args(["-t", "tmpfs", "-o", "size=512m", "tmpfs"]).arg(mount).status();
            assert!(
                status.is_ok_and(|it| it.success()),
                "cannot mount a tmpfs: this test needs root on Linux"
            );
        }
        small
    }

    pub(super) async fn primary(&self) -> Client {
        let cluster = &self.cluster;
        until("the primary answers", async || cluster.shards[0][cluster.primary(0).await].superuser().await)
            .await
    }

    async fn restart(&mut self) {
        let instances = &mut self.cluster.shards[0];
        instances.iter_mut().for_each(Instance::kill);
        instances.iter_mut().for_each(Instance::start);
        self.primary().await;
        self.cluster.streaming().await;
    }

    async fn is(&self, full: bool) {
        self.cluster
            .until(0, "the wrong answer to whether it is full", |shard| {
                (shard.primary.is_some() && shard.full == full).then_some(())
            })
            .await;
    }

    pub(super) async fn run(&self, statement: &str) {
        until(statement, async || self.cluster.session().await.batch_execute(statement).await.ok()).await;
    }

    /// Afterwards, each instance has WAL that it does not need for its next start.
    async fn checkpoint(&self) {
        let redo = async |session: Client| {
            session.batch_execute("CHECKPOINT").await.ok()?;
            let position = "SELECT (redo_lsn - '0/0')::int8 FROM pg_control_checkpoint()";
            Some(session.query_one(position, &[]).await.ok()?.get::<_, i64>(0))
        };
        let latest = until("the primary makes a checkpoint", async || redo(self.primary().await).await).await;
        for instance in &self.cluster.shards[0] {
            until("the instance has the checkpoint", async || {
                redo(instance.superuser().await?).await.filter(|position| *position >= latest)
            })
            .await;
        }
    }

    async fn count(&self) -> i64 {
        let count = async || self.primary().await.query_one("SELECT count(*) FROM data", &[]).await.ok();
        until("the rows are counted", count).await.get(0)
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        self.cluster.shards[0].iter_mut().for_each(Instance::kill);
        for mount in &self.mounts {
            let _ = Command::new("umount").arg("-l").arg(mount).status();
        }
    }
}

/// Rows of 1 kB. It can be repeated, because its outcome may be unknown while a replica has no room.
fn insert(first: i64, count: i64) -> String {
    format!(
        "INSERT INTO data SELECT {first} + n, repeat('x', 1000) FROM generate_series(0, {count} - 1) AS n \
         ON CONFLICT DO NOTHING"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_shard_refuses_rows_restarts_and_takes_rows_again_after_a_delete() {
    let mut small = Small::start(2).await;
    let (session, mut rows) = (small.cluster.session().await, 0);
    let refusal = loop {
        match session.batch_execute(&insert(rows, 500)).await {
            Ok(()) => rows += 500,
            Err(error) => break error,
        }
    };
    println!("{} MB of rows were accepted", rows / 1000);
    assert_eq!(refusal.code(), Some(&SqlState::DISK_FULL), "{refusal:?}");
    assert!(rows > 150_000, "{rows}");
    let primary = &small.cluster.shards[0][small.cluster.primary(0).await];
    assert!(!primary.process.output().contains("No space left"));
    small.restart().await;
    assert_eq!(small.count().await, rows);
    // The oldest rows, which leaves the files as large as they are.
    small.run(&format!("DELETE FROM data WHERE id < {}", rows / 2)).await;
    small.run("VACUUM data").await;
    small.is(false).await;
    small.run(&insert(rows, 50_000)).await;
    assert_eq!(small.count().await, rows / 2 + 50_000);
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_survives_a_statement_larger_than_its_volume_and_a_volume_without_a_free_byte() {
    let mut small = Small::start(2).await;
    small.run(&insert(0, 1000)).await;
    // The manager is too late to cancel it.
    let (primary, session) = (small.cluster.primary(0).await, small.primary().await);
    small.cluster.shards[0][primary].process.signal(Signal::STOP);
    small.cluster.routers[0].process.signal(Signal::STOP);
    let error = session.batch_execute(&insert(1000, 1_000_000)).await.unwrap_err();
    println!("the statement ended with {error:?}");
    small.cluster.routers[0].process.signal(Signal::CONT);
    small.cluster.shards[0][primary].process.signal(Signal::CONT);
    small.run("VACUUM data").await;
    small.is(false).await;
    small.run(&insert(1000, 1000)).await;
    small.cluster.streaming().await;
    assert_eq!(small.count().await, 2000);

    // As a version without the reserve leaves it.
    for first in (2000..42_000).step_by(4000) {
        small.run(&insert(first, 4000)).await;
    }
    small.checkpoint().await;
    small.cluster.shards[0].iter_mut().for_each(Instance::kill);
    for mount in &small.mounts {
        let _ = std::fs::remove_file(mount.join("manager/reserve"));
        let mut file = std::fs::File::create(mount.join("other")).unwrap();
        std::io::copy(&mut std::io::repeat(0), &mut file).unwrap_err();
    }
    small.restart().await;
    assert_eq!(small.count().await, 42_000);
    small.run("TRUNCATE data").await;
    // The rows alone are too few to make room. This is like a larger volume.
    for mount in &small.mounts {
        std::fs::remove_file(mount.join("other")).unwrap();
    }
    small.is(false).await;
    small.run(&insert(0, 1000)).await;
}

/// Writes this many segments of 16 MiB, with checkpoints that delete all WAL that nothing keeps.
async fn write_wal(small: &Small, segments: usize) {
    let primary = small.primary().await;
    for _ in 0..segments {
        for statement in
            ["SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()", "CHECKPOINT"]
        {
            primary.batch_execute(statement).await.unwrap();
        }
    }
}

async fn slots(session: &Client) -> Vec<String> {
    let held = "SELECT slot_name::text FROM pg_replication_slots WHERE restart_lsn IS NOT NULL ORDER BY 1";
    session.query(held, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

/// The process of `pg_basebackup` that receives the files. A child of it receives the WAL.
fn copying_process(instance: &Instance) -> Option<u32> {
    let parent = format!("PPid:\t{}\n", instance.process.id()?);
    std::fs::read_dir("/proc").unwrap().flatten().find_map(|process| {
        let status = std::fs::read_to_string(process.path().join("status")).ok()?;
        let id = process.file_name().to_str()?.parse().ok()?;
        (status.contains("pg_basebackup") && status.contains(&parent)).then_some(id)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wal_that_a_copy_has_received_does_not_count_against_the_limit() {
    let mut small = Small::mount(2);
    let mut link = Link::default();
    let first = &mut small.cluster.shards[0][0];
    first.advertised = free_port();
    link.relay(loopback(first.advertised), loopback(first.port), Duration::ZERO).await;
    small.cluster.start_all().await;
    let primary = small.primary().await;
    let until_row = async |query: &str| until(query, async || primary.query_one(query, &[]).await.ok()).await;

    small.cluster.shards[0][1].kill();
    std::fs::remove_dir_all(small.mounts[1].join("pgdata")).unwrap();
    link.set(SLOW);
    small.cluster.shards[0][1].start();
    until_row("SELECT FROM pg_stat_replication WHERE application_name = 'copy_1' AND state <> 'backup' AND sent_lsn > '0/0'").await;
    let replica = &small.cluster.shards[0][1];
    let copy = copying_process(replica).unwrap();
    signal(copy, Signal::STOP);
    link.set(Speed::Full);

    // The limit is ten segments. Most of them are written during the copy, and more before the replica starts.
    write_wal(&small, 8).await;
    until_row(
        "SELECT FROM pg_replication_slots \
         WHERE slot_name = 'quartet_1' AND pg_current_wal_lsn() - restart_lsn < 3 * 16 * 2 ^ 20",
    )
    .await;
    replica.process.signal(Signal::STOP);
    signal(copy, Signal::CONT);
    until_row("SELECT FROM pg_stat_replication HAVING count(*) = 0").await;
    write_wal(&small, 5).await;
    replica.process.signal(Signal::CONT);

    small.cluster.streaming().await;
    assert_eq!(
        replica.process.output().matches("copied the primary").count(),
        2,
        "at the start, and after the loss"
    );
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn wal_is_kept_for_a_replica_across_a_switchover_up_to_a_limit() {
    let mut small = Small::start(3).await;
    let copies =
        |small: &Small| small.cluster.shards[0][2].process.output().matches("copied the primary").count();
    for instance in &small.cluster.shards[0] {
        until("all slots exist", async || {
            (slots(&instance.superuser().await?).await.len() == 2).then_some(())
        })
        .await;
    }
    small.cluster.shards[0][2].kill();
    write_wal(&small, 6).await;
    assert_eq!(switch_over(&small.cluster).await, 1);
    write_wal(&small, 1).await;
    small.cluster.shards[0][2].start();
    small.cluster.streaming().await;
    assert_eq!(copies(&small), 1, "only when it was new");

    small.cluster.shards[0][2].kill();
    write_wal(&small, 16).await;
    let primary = small.primary().await;
    let size: i64 =
        primary.query_one("SELECT sum(size)::int8 FROM pg_ls_waldir()", &[]).await.unwrap().get(0);
    assert!(size < 224 << 20, "{size}");
    // It waits in vain for the WAL that is gone.
    small.cluster.shards[0][2].expected_copies = &["removed that WAL"];
    small.cluster.shards[0][2].start();
    until("it is copied again", async || (copies(&small) == 2).then_some(())).await;
    small.cluster.streaming().await;
    small.cluster.shards[0][2].kill();
    let file = small.cluster.folder.path().join("database-0.json");
    let settings = std::fs::read_to_string(&file).unwrap().replace(r#""instances":3"#, r#""instances":2"#);
    std::fs::write(file, settings).unwrap();
    until("the slot of a removed replica is dropped", async || {
        (slots(&primary).await == ["quartet_0"]).then_some(())
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_is_copied_if_the_wal_since_its_rewind_point_is_gone() {
    let mut small = Small::start(2).await;
    let old = small.cluster.primary(0).await;
    small.primary().await.batch_execute("INSERT INTO data VALUES (1)").await.unwrap();
    small.cluster.shards[0][old].kill();
    small.cluster.successor(0, old).await;
    write_wal(&small, 16).await;
    small.cluster.shards[0][old].expected_copies = &["has removed WAL"];
    small.cluster.shards[0][old].start();
    small.cluster.streaming().await;
    assert_eq!(small.cluster.rows(0, old).await, [1].into());
    let copy = small.cluster.shards[0][old].journal().await.last_full_copy.unwrap();
    assert!(copy.cause.contains("has removed WAL"), "{copy:?}");
}
