//! A restore keeps its work through restarts and failures of the bucket.

use quartet_backup::Restore;
use quartet_client::journal::LongTask;
use quartet_test_support::until;

use crate::bucket::{Server, back_up, set_target};
use crate::faulty_bucket::{Fault, FaultyBucket};
use crate::shard::backups::{KIND, begin, next_point, rows, version, waiting};
use crate::shard::cluster::{Cluster, Layout, connect};

/// `large` cannot be compressed, and is too large for a bundle.
const TABLES: &str = "CREATE TABLE data (id bigint PRIMARY KEY);
    CREATE TABLE large AS SELECT sha512(int4send(n)) FROM generate_series(1, 90000) n";
const LARGE_BYTES: u64 = 64 * 90_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_fetches_wal_ahead_and_downloads_nothing_twice() {
    let layout = || Layout { shards: vec![1], init_sql: TABLES, ..Layout::default() };
    let (server, old) = tokio::join!(Server::start(), Cluster::start(layout()));
    let primary = old.shards[0][0].superuser().await.unwrap();
    let value = async |query: &str| primary.query_one(query, &[]).await.unwrap().get::<_, String>(0);
    primary.batch_execute("VACUUM FREEZE large").await.unwrap();
    let target = server.target(KIND, "old");
    set_target(old.folder.path(), &target);
    back_up(&old.routers[0].admin(), &target).await.unwrap();
    let mut segments = Vec::new();
    for id in 1..=4 {
        let insert = format!("INSERT INTO data VALUES ({id}) RETURNING pg_walfile_name(pg_switch_wal())");
        segments.push(value(&insert).await);
    }
    next_point(&old).await;

    let bucket = FaultyBucket::before(&server.s3).await;
    let set_fault = |text: &str, fault| bucket.rules().always = Some((text.into(), fault));
    set_fault("/bundle/", Fault::Unavailable);
    let restore = Restore { s3: bucket.s3.clone(), ..server.restore(KIND, "latest") };
    let mut new = waiting(&layout(), &restore, &version(&old).await);
    begin(&mut new, &restore).await.unwrap();
    let data = new.shards[0][0].data().join("restore");
    let large = data.join(value("SELECT pg_relation_filepath('large')").await);
    let size: u64 = value("SELECT pg_relation_size('large')::text").await.parse().unwrap();
    drop(old);
    until("the large table is copied", async || large.metadata().ok().filter(|file| file.len() == size))
        .await;
    let whole = new.shards[0][0].progress(LongTask::Restore, LARGE_BYTES).await.total_bytes.unwrap();

    new.shards[0][0].kill();
    let before = bucket.passed_bytes();
    set_fault(&segments[1], Fault::Unavailable);
    new.shards[0][0].start();
    let has_others = || [0, 2, 3].iter().all(|number| data.join("pg_wal").join(&segments[*number]).exists());
    until("later segments overtake one that fails", async || has_others().then_some(())).await;
    new.shards[0][0].progress(LongTask::Replay, 1).await;
    let resumed = bucket.passed_bytes() - before;
    assert!(resumed < whole - LARGE_BYTES / 2, "{resumed} of {whole}");

    // Unlike an outage, a refusal ends the attempt.
    new.shards[0][0].kill();
    let before = bucket.passed_bytes();
    set_fault("", Fault::Page(403));
    // As after a crash at the end of the recovery.
    std::fs::remove_file(data.join("standby.signal")).unwrap();
    new.shards[0][0].start();
    until("the failure is reported", async || new.routers[0].admin().backups().await.ok()?.restore?.error)
        .await;
    bucket.rules().always = None;
    until("the recovery ends", async || (!data.join("standby.signal").exists()).then_some(())).await;
    new.shards[0][0].start();

    assert_eq!(rows(&new).await, [1, 2, 3, 4]);
    assert!(connect(&[new.shards[0][0].port]).await.is_none(), "the old password works");
    let replayed = bucket.passed_bytes() - before;
    println!(
        "of {whole} bytes, {resumed} were read after a restart in the copy, {replayed} after one in the replay"
    );
    assert!(replayed < whole / 10);
    assert_eq!(bucket.count(&[&segments[0]]), 1);
    assert!(!data.exists() && !data.with_file_name("restore-wal").exists());
}
