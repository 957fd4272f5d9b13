//! Damaged pages, and a volume that has become read-only.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use quartet_client::findings::DamageRepaired;
use quartet_client::findings::FindingKind::{DataDamaged, RequestsFailing, VolumeFailing};
use quartet_test_support::sharded::INTERNAL_PASSWORD;
use quartet_test_support::{Signal, until, until_true};
use tokio_postgres::error::SqlState;

use super::{all, cleared, found};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::elections::switch_over;
use crate::shard::instance::Instance;

const TABLES: &str =
    "CREATE TABLE data (id bigint PRIMARY KEY); CREATE TABLE filler (id int PRIMARY KEY, pad text)";
const ROWS: &str = "INSERT INTO data VALUES (1); \
    INSERT INTO filler SELECT id, repeat('x', 1000) FROM generate_series(1, 5000) AS id";
/// Reads much more than fits into the server's buffers.
const EVICT: &str = "SET enable_seqscan = off; SELECT max(pad) FROM filler WHERE id > 0";
const READ_TABLE: &str = "SELECT ctid FROM data";
const READ_INDEX: &str = "SET enable_seqscan = off; SELECT FROM data WHERE id = 1";
const FAILURES: &str = r#"postgres_checksum_failures_total{database="app"}"#;

async fn start() -> Cluster {
    let parameters = [("shared_buffers".into(), "1MB".into())].into();
    let cluster = Cluster::start(Layout { init_sql: TABLES, parameters, ..Layout::default() }).await;
    cluster.session().await.batch_execute(ROWS).await.unwrap();
    cluster
}

/// Changes a few bytes in a page of a file of the server.
fn overwrite(instance: &Instance, file: &str, page: u64) {
    let path = instance.data().join("pgdata").join(file);
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(b"damaged", page * 8192 + 4000).unwrap();
}

/// A copy finds it. Before version 18, PostgreSQL counts the failure of a query for the query's database.
async fn damage_shared_catalog(instance: &Instance) {
    let session = instance.superuser().await.unwrap();
    let path = "SELECT pg_relation_filepath('pg_shdepend_reference_index')";
    let path = session.query_one(path, &[]).await.unwrap();
    // One page would fail the copy, but not be counted.
    for page in [0, 1] {
        overwrite(instance, path.get(0), page);
    }

    let source = format!("host=127.0.0.1 port={} user=quartet password={INTERNAL_PASSWORD}", instance.port);
    let arguments = ["--target=blackhole", "--wal-method=none", "--checkpoint=fast", "--dbname", &source];
    assert!(!Command::new("pg_basebackup").args(arguments).status().unwrap().success());
}

/// Damages the relation's first page, and reads it with `read`.
async fn damage(instance: &Instance, relation: &str, read: &str) {
    until_true("the server finds the damage", async || {
        let Some(session) = instance.superuser().await else { return false };
        let path = session.query_one("SELECT pg_relation_filepath($1::text::regclass)", &[&relation]).await;
        let Ok(path) = path else { return false };
        // A replica may not have all rows yet.
        if session.query_one("SELECT FROM filler WHERE id = 5000", &[]).await.is_err() {
            return false;
        }
        session.batch_execute(&format!("{EVICT}; {EVICT}; RESET enable_seqscan")).await.unwrap();

        overwrite(instance, path.get(0), 0);
        session.batch_execute(read).await.is_err_and(|error| error.code() == Some(&SqlState::DATA_CORRUPTED))
    })
    .await;
}

async fn replace_volume(cluster: &mut Cluster, ordinal: usize) {
    cluster.wipe(0, ordinal).await;
    cluster.shards[0][ordinal].start();
    cluster.streaming().await;

    assert_eq!(cluster.rows(0, ordinal).await, [1].into());
    assert_eq!(all(&cluster.shards[0][ordinal].member()).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_replica_gets_a_new_volume_and_a_damaged_primary_is_switched_over_first() {
    let mut cluster = start().await;
    let primary = cluster.primary(0).await;
    let replica = &mut cluster.shards[0][1 - primary];
    damage(replica, "data", READ_TABLE).await;
    let finding = found(&replica.member(), DataDamaged, "the database app").await;
    until_true(FAILURES, async || replica.metric(FAILURES).await == Some(1.0)).await;
    assert_eq!(replica.metric(r#"member_finding{reason="DataDamaged"}"#).await, Some(1.0));

    // A crash resets the server's counters.
    replica.start();
    until_true("it is ready", async || replica.is_ready().await).await;
    assert_eq!(all(&replica.member()).await, std::slice::from_ref(&finding));
    replace_volume(&mut cluster, 1 - primary).await;

    let damaged = cluster.shards[0][primary].member();
    let router = cluster.routers[0].admin();
    damage(&cluster.shards[0][primary], "data", READ_TABLE).await;
    let session = cluster.session().await;
    let reader = tokio::spawn(async move {
        loop {
            session.batch_execute(READ_TABLE).await.ok();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    let failing = found(&router, RequestsFailing, "").await;
    assert_eq!(
        failing.cause,
        "statements on shard 0 keep failing, last with data_corrupted (SQLSTATE XX001)"
    );
    assert_eq!(all(&damaged).await, std::slice::from_ref(&finding));
    assert_eq!(cluster.shards[0][primary].report().await.unwrap().message, None);

    switch_over(&cluster).await;
    cluster.streaming().await;
    cluster.session().await.query_one(READ_TABLE, &[]).await.unwrap();
    assert_eq!(all(&damaged).await, [finding], "a rewind repairs nothing");
    replace_volume(&mut cluster, primary).await;
    cleared(&router).await;
    reader.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_repair_by_hand_only_new_damage_is_reported_and_a_full_copy_clears_it() {
    let mut cluster = start().await;
    let ordinal = cluster.primary(0).await;
    let member = cluster.shards[0][ordinal].member();
    damage(&cluster.shards[0][ordinal], "data_pkey", READ_INDEX).await;
    found(&member, DataDamaged, "the database app").await;

    let session = cluster.session().await;
    session.batch_execute("REINDEX INDEX data_pkey").await.unwrap();
    session.batch_execute(READ_INDEX).await.unwrap();
    member.damage_repaired(&DamageRepaired::new("1")).await.unwrap();
    assert_eq!(all(&member).await, []);

    // After a clean stop, the server still knows the old failure.
    let instance = &mut cluster.shards[0][ordinal];
    instance.process.signal(Signal::TERM);
    instance.has_ended().await;
    instance.start();
    cluster.streaming().await;
    let instance = &mut cluster.shards[0][ordinal];
    assert_eq!(until(FAILURES, async || instance.metric(FAILURES).await).await.to_string(), "1");
    damage_shared_catalog(instance).await;
    let shared = found(&member, DataDamaged, "the catalogs that all databases share").await;
    assert!(!shared.cause.contains("the database app"), "{shared:?}");

    // The counter comes back to the value that it had.
    instance.superuser().await.unwrap().batch_execute("SELECT pg_stat_reset()").await.unwrap();
    damage(instance, "data", READ_TABLE).await;
    found(&member, DataDamaged, "the database app").await;

    instance.kill();
    std::fs::remove_file(instance.data().join("pgdata/global/pg_control")).unwrap();
    instance.expected_copies = &["the control file is missing"];
    instance.start();
    cleared(&member).await;
    assert_eq!(cluster.rows(0, ordinal).await, [1].into());
}

/// Makes a folder read-only, also for root, until it is dropped.
struct ReadOnly(PathBuf);

impl ReadOnly {
    fn mount(folder: PathBuf) -> Self {
        let status = Command::new("mount").args(["-o", "bind,ro"]).args([&folder, &folder]).status();
        assert!(status.is_ok_and(|status| status.success()), "cannot mount: this test needs root on Linux");
        Self(folder)
    }
}

impl Drop for ReadOnly {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_reports_its_read_only_volume_also_while_its_server_cannot_start() {
    let cluster = Cluster::start(Layout::default()).await;
    let replica = &cluster.shards[0][1 - cluster.primary(0).await];
    let read_only = ReadOnly::mount(replica.data());
    replica.kill_server();

    found(&replica.member(), VolumeFailing, "Read-only file system").await;
    assert!(!replica.is_ready().await);
    assert_eq!(replica.metric("postgres_standby").await, Some(0.0));
    assert_eq!(replica.metric("postgres_wal_received_bytes").await, None, "the position is unknown");

    drop(read_only);
    cleared(&replica.member()).await;
    cluster.streaming().await;
}
