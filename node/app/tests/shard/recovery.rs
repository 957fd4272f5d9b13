//! A busy shard with a replica and three routers. See [`crate::recovery`].

mod pgbackrest;

use std::time::Instant;

use jiff::Timestamp;
use quartet_backup::Restore;
use quartet_client::backup::LATEST;
use quartet_test_support::{Link, Signal, loopback, sized, until};
use tokio_postgres::Client;

use super::backups::{KIND, archive, begin, version, waiting};
use super::cluster::{Cluster, Layout, connect, connect_as};
use crate::bucket::{self, set_target};
use crate::recovery::load::{Application, Load, Rows};
use crate::recovery::{self, DistantBucket, Figure, QUARTET, finally};
use pgbackrest::PgBackRest;

const TABLES: &str =
    "CREATE TABLE data (id bigint PRIMARY KEY); CREATE TABLE bulk (id int PRIMARY KEY, content bytea)";
const INSERT: &str = "INSERT INTO bulk SELECT id, substr($3::bytea, (id - $1::int) * 1000 + 1, 1000) \
    FROM generate_series($1::int, $2::int) id";
const UPDATE: &str = "WITH noted AS (INSERT INTO data VALUES ($4)) \
    UPDATE bulk SET content = substr($3::bytea, (id - $1::int) * 1000 + 1, 1000) WHERE id BETWEEN $1::int AND $2::int";

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_shard_recovers_without_a_full_copy_and_is_restored_to_a_time() {
    let bucket = DistantBucket::start().await;
    let (mut cluster, link) = filled().await;
    let target = bucket.server.target(KIND, "old");
    set_target(cluster.folder.path(), &target);
    let mut load = Load::start(Routers { ports: cluster.ports(), session: None }).await;

    let peer = PgBackRest::new(&bucket);
    let primary = &cluster.shards[0][cluster.primary(0).await];
    peer.create_stanza(primary).await;
    load.measure(peer.back_up(primary)).await.print("backup", pgbackrest::NAME);
    let (began, first_position) = (Instant::now(), wal_position(&cluster).await);
    let admin = cluster.routers[0].admin();
    let backup = async {
        recovery::back_up(&admin, &target).await;
        bucket.bytes("old/pgbackrest/backup/").await
    };
    load.measure(backup).await.print("backup", QUARTET);
    bucket.measure_download(recovery::verified(&admin)).await.print("verification", QUARTET);

    for (step, change) in
        [("crash", Change::Crash), ("switchover", Change::Switchover), ("restart", Change::Restart)]
    {
        let copied =
            async { link.record(change_primary(&mut cluster, change)).await.1.answer_bytes() as u64 };
        load.measure(copied).await.print(step, QUARTET);
    }

    let count = load.count();
    // The first point may have been begun earlier.
    let time = point_after(&cluster, point_after(&cluster, Timestamp::now()).await).await;
    let bytes = wal_position(&cluster).await - first_position;
    Figure { time: began.elapsed(), bytes, pause: None }.print("written log", QUARTET);
    load.goes_on().await;
    load.stop().await;
    point_after(&cluster, Timestamp::now()).await;
    for ordinal in 0..2 {
        load.check(&cluster.rows(0, ordinal).await, load.count(), Timestamp::MAX);
    }
    let version = version(&cluster).await;
    drop(cluster);

    let restored = Box::pin(restore(&bucket, time, &version)).await;
    load.check(&restored.rows(0, 0).await, count, time);
    drop(restored);
    bucket.measure_download(peer.restore("old", time)).await.print("restore", pgbackrest::NAME);
    bucket.measure_download(peer.replay(&version)).await.print("replay", pgbackrest::NAME);
}

/// `QUARTET_RECOVERY_CRASHES` sets the number of rounds.
#[tokio::test(flavor = "multi_thread")]
async fn each_crashed_primary_is_rewound_under_heavy_updates() {
    /// 8 MB/s, if the machine keeps up.
    const UPDATED_ROWS: u16 = 320;

    let rounds: usize =
        std::env::var("QUARTET_RECOVERY_CRASHES").map_or(sized(2, 4), |text| text.parse().unwrap());
    let mut cluster = Cluster::start(Layout { init_sql: TABLES, ..Layout::default() }).await;
    fill(&cluster).await;
    let mut load = Load::with_rows(Routers { ports: cluster.ports(), session: None }, UPDATED_ROWS).await;

    for round in 1..=rounds {
        let (began, before) = (Instant::now(), load.count());
        change_primary(&mut cluster, Change::Crash).await;
        load.goes_on().await;
        let megabytes = (load.count() - before) * usize::from(UPDATED_ROWS) / 1000;
        println!("round {round}: rewound; {megabytes} MB of updates in {:.1?}", began.elapsed());
    }

    load.stop().await;
    for ordinal in 0..2 {
        load.check(&cluster.rows(0, ordinal).await, load.count(), Timestamp::MAX);
    }
    let checksum = async |ordinal: usize| {
        let session = cluster.shards[0][ordinal].superuser().await?;
        let row = session.query_one("SELECT sum(hashtext(id || md5(content))) FROM bulk", &[]).await.ok()?;
        Some(row.get::<_, i64>(0))
    };
    until("both have the same rows", async || (checksum(0).await? == checksum(1).await?).then_some(())).await;
}

/// The link is in front of both instances.
async fn filled() -> (Cluster, Link) {
    let mut cluster = Cluster::new(&Layout { routers: 3, init_sql: TABLES, ..Layout::default() });
    set_buffers(&cluster);
    cluster.routers[0].process.command.env("QUARTET_RESTORE_POINT_INTERVAL", "5s");
    let mut link = Link::default();
    for instance in &mut cluster.shards[0] {
        instance.advertised = link.to(loopback(instance.port)).await.port();
    }
    cluster.start_all().await;
    fill(&cluster).await;
    (cluster, link)
}

async fn fill(cluster: &Cluster) {
    let session = cluster.session().await;
    for rows in Rows::all() {
        session.execute(INSERT, &[&rows.first, &rows.last, &rows.content]).await.unwrap();
    }
    let primary = cluster.shards[0][cluster.primary(0).await].superuser().await.unwrap();
    primary.batch_execute("VACUUM bulk").await.unwrap();
    primary.batch_execute("CHECKPOINT").await.unwrap();
}

/// Enough for a checkpoint to take time.
fn set_buffers(cluster: &Cluster) {
    let file = cluster.folder.path().join("database-0.json");
    let mut settings: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    settings["parameters"]["shared_buffers"] = pgbackrest::SHARED_BUFFERS.into();
    bucket::write(&file, &settings);
}

#[derive(Clone, Copy, PartialEq)]
enum Change {
    Crash,
    Switchover,
    Restart,
}

/// Returns when the old primary streams from the new one.
async fn change_primary(cluster: &mut Cluster, change: Change) {
    let old = cluster.primary(0).await;
    let instance = &mut cluster.shards[0][old];
    match change {
        Change::Crash => instance.kill(),
        Change::Switchover => {
            // A request expires, so the operator repeats it.
            finally("it yields", async || {
                assert!(cluster.shards[0][old].drain().await);
                (cluster.overview(0).await?.primary.map(|primary| primary as usize) != Some(old))
                    .then_some(())
            })
            .await;
        }
        Change::Restart => {
            instance.process.signal(Signal::TERM);
            instance.has_ended().await;
        }
    }
    cluster.until(0, "no other primary", |shard| shard.primary.filter(|new| *new as usize != old)).await;
    if change != Change::Switchover {
        cluster.shards[0][old].start();
    }

    finally("it streams", async || cluster.overview(0).await?.instances[old].streaming.then_some(())).await;
    cluster.streaming().await;
    assert_eq!(cluster.shards[0][old].journal().await.last_full_copy, None);
}

async fn restore(bucket: &DistantBucket, time: Timestamp, version: &str) -> Cluster {
    let restore = Restore { time: Some(time), ..bucket.server.restore(KIND, LATEST) };
    let mut new = waiting(&Layout { shards: vec![1], ..Layout::default() }, &restore, version);
    set_buffers(&new);
    begin(&mut new, &restore).await.unwrap();

    let copy = finally("the replay begins", async || recovery::replays(&new.shards[0][0].journal().await));
    bucket.measure_download(copy).await.print("restore", QUARTET);
    let replay = finally("it serves", async || connect_as("app", "new", &new.ports()).await.map(drop));
    bucket.measure_download(replay).await.print("replay", QUARTET);
    new
}

async fn point_after(cluster: &Cluster, time: Timestamp) -> Timestamp {
    finally("there is a new point", async || archive(cluster).await.until.filter(|until| *until > time)).await
}

async fn wal_position(cluster: &Cluster) -> u64 {
    let primary = &cluster.shards[0][cluster.primary(0).await];
    let session = until("the primary answers", async || primary.superuser().await).await;
    let row = session.query_one("SELECT (pg_current_wal_lsn() - '0/0')::bigint", &[]).await.unwrap();
    row.get::<_, i64>(0).unsigned_abs()
}

struct Routers {
    ports: Vec<u16>,
    session: Option<Client>,
}

impl Application for Routers {
    async fn write(&mut self, id: i64, rows: Rows) -> Option<()> {
        let session = match self.session.take() {
            Some(session) => session,
            None => connect(&self.ports).await?,
        };
        session.execute(UPDATE, &[&rows.first, &rows.last, &rows.content, &id]).await.ok()?;
        self.session = Some(session);
        Some(())
    }
}
