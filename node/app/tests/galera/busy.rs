//! Backups, restores and stops of a member under steady writes.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use mysql_async::prelude::Queryable;
use quartet_backup::{Bucket, Restore, Target};
use quartet_client::backup::{LATEST, TRYING_AGAIN};
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::{Link, Signal, Speed, loopback, signal, sized, until, until_true, within};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{interval, sleep};

use super::member::{Cluster, Shape, Spec};
use super::{KIND, MIB, OLD, Tables, checksums};
use crate::bucket::{self, Server};
use crate::faulty_bucket::{Fault, FaultyBucket};

const SHAPE: Shape = Shape { members: 1, sst: "mariabackup", tls: Mode::Off };
const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE bulk (id SERIAL PRIMARY KEY, content MEDIUMBLOB); \
        CREATE TABLE hot (id INT PRIMARY KEY, n INT, content BLOB); INSERT INTO hot SELECT seq, 0, '' FROM seq_1_to_10",
    ..OLD
};
/// Writes 120 kB of redo log.
const UPDATE: &str = "UPDATE hot SET n = n + 1, content = REPEAT(MD5(n), 190)";
const REDO_LOG_BYTES: u64 = 96 * MIB;
const TRANSFER_TIMEOUT: Duration = Duration::from_mins(10);

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_bears_a_stall_during_which_the_redo_log_wraps() {
    let server = Server::start().await;
    let proxy = FaultyBucket::before(&server.s3).await;
    let (cluster, target) = with_backups(&server, &proxy.s3, 3500).await;
    let mut shop = Shop::start(cluster).await;
    // In the long tier, the tables last longer than the stall.
    shop.fill(sized(60, 900)).await;
    shop.keep_writing(6).await;

    proxy.hold_after(MIB);
    bucket::start_backup(&shop.cluster.admin(0), &target).await;
    proxy.holds().await;
    let (began, before, updates) = (Instant::now(), shop.redo_bytes().await, shop.updates());
    let redo_bytes = sized(REDO_LOG_BYTES * 5 / 4, 360_000_000);
    until_true("the redo log has wrapped", async || shop.redo_bytes().await > before + redo_bytes).await;
    println!("a stall of {:.0?}, with {} MiB of redo log", began.elapsed(), redo_bytes / MIB);

    shop.keep_writing(1).await;
    proxy.release();
    shop.backup_succeeds().await;
    shop.cluster.crash();
    shop.assert_kept(&restore(&server, &server.s3, 3500).await, updates).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_bucket_gets_a_backup_that_is_larger_than_the_free_space() {
    const DATA_MIB: u64 = 300;

    let server = Server::start().await;
    let mut link = Link::default();
    let endpoint = format!("http://{}", link.to(loopback(server.cluster.s3[0])).await);
    let s3 = Bucket { endpoint, ..server.s3.clone() };
    let (cluster, target) = with_backups(&server, &s3, 760).await;
    let mut shop = Shop::start(cluster).await;
    shop.fill(DATA_MIB).await;
    shop.keep_writing(2).await;
    let free_mib = shop.free_bytes() / MIB;
    assert!(free_mib < DATA_MIB, "{free_mib} MiB are free");

    // The pieces that are sent together take so long that the member sees one stall after another.
    link.set(Speed::SharedBytesPerSecond(6 << 20));
    let (began, before, updates) = (Instant::now(), shop.redo_bytes().await, shop.updates());
    bucket::start_backup(&shop.cluster.admin(0), &target).await;
    shop.backup_succeeds().await;
    let redo_mib = (shop.redo_bytes().await - before) / MIB;
    println!(
        "{DATA_MIB} MiB in {:.0?}, with {free_mib} MiB free and {redo_mib} MiB of redo log",
        began.elapsed()
    );

    assert!(!shop.cluster.log(0).contains("a volume is nearly full"));
    shop.cluster.crash();
    shop.assert_kept(&restore(&server, &server.s3, 3500).await, updates).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_moves_several_chunks_at_once_and_a_restore_waits_for_its_bucket() {
    let server = Server::start().await;
    let proxy = FaultyBucket::before(&server.s3).await;
    let (mut cluster, target) = with_backups(&server, &proxy.s3, 3500).await;
    cluster.archives = true;
    let mut shop = Shop::start(cluster).await;
    bucket::back_up(&shop.cluster.admin(0), &target).await.unwrap();

    proxy.hold_after(MIB);
    shop.fill(90).await;
    shop.keep_writing(1).await;
    until_true("several chunks are sent at once", async || proxy.held() > 4).await;
    proxy.release();
    let (updates, written) = (shop.updates(), Timestamp::now() + SignedDuration::from_secs(2));
    let restorable = async || shop.cluster.admin(0).backups().await.ok()?.archive.until;
    until_true("the writes are archived", async || restorable().await > Some(written)).await;
    shop.cluster.crash();

    // The bucket goes away during the copy, and then at the chunks of the first large piece.
    let chunks = proxy.rules().requests.iter().find_map(|request| {
        let (piece, _checksum) =
            request.strip_prefix("PUT ")?.rsplit_once('.').filter(|(_, sum)| sum.len() == 64)?;
        Some(format!("GET {piece}."))
    });
    let chunks = chunks.expect("no piece has chunks");
    let fail = |requests: &str| proxy.rules().always = Some((requests.into(), Fault::Unavailable));
    fail("mbstream/00000001");
    let restored = restore(&server, &proxy.s3, 600).await;
    says_that_it_waits(&restored).await;
    // Other requests are given up after five minutes.
    sleep(sized(Duration::ZERO, Duration::from_mins(5))).await;

    fail(&chunks);
    until_true("several chunks are requested at once", async || {
        let requests: BTreeSet<_> =
            proxy.rules().requests.iter().filter(|it| it.starts_with(&chunks)).cloned().collect();
        requests.len() > 4
    })
    .await;
    says_that_it_waits(&restored).await;

    proxy.rules().always = None;
    shop.assert_kept(&restored, updates).await;
    assert_eq!(restored.log(0).matches("restoring a backup").count(), 1, "it has started again");
    assert!(
        restored.log(0).matches("replaying transactions").count() > 1,
        "the volume has no room for one batch"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_that_writes_for_more_than_a_minute_ends_cleanly() {
    let mut cluster = Cluster::new(SHAPE, &SPEC).await;
    // All rows stay in memory until the stop. The kernel counts no asynchronous writes to a file system in memory.
    cluster.config =
        "innodb_buffer_pool_size = 640M\ninnodb_log_file_size = 640M\ninnodb_use_native_aio = OFF";
    let mut shop = Shop::start(cluster).await;
    shop.fill(300).await;
    shop.keep_writing(6).await;

    let server = shop.cluster.find(0, "--wsrep-cluster-address").unwrap();
    let began = Instant::now();
    signal(shop.cluster.manager(0).unwrap(), Signal::TERM);
    until("it has left its group", async || shop.cluster.log(0).find("Shifting SYNCED -> ")).await;
    // A slow disk.
    for _ in 0..3 {
        block_in_place(|| pause_after_writes(server));
        sleep(Duration::from_secs(22)).await;
    }
    signal(server, Signal::CONT);

    until_true("the member has stopped", async || shop.cluster.manager(0).is_none()).await;
    println!("the stop took {:.0?}", began.elapsed());
    assert!(shop.cluster.log(0).contains("Shutdown complete"));

    shop.cluster.start(0);
    shop.cluster.grant(MemberState::Waiting).await;
    shop.assert_kept(&shop.cluster, shop.updates()).await;
}

/// A member, and what was written to it.
struct Shop {
    cluster: Cluster,
    bulk: Tables,
    updates: Arc<AtomicU64>,
    writer: JoinSet<()>,
}

impl Shop {
    async fn start(mut cluster: Cluster) -> Self {
        cluster.start_all().await;
        Self { cluster, bulk: Tables::new(), updates: Arc::default(), writer: JoinSet::new() }
    }

    /// In transactions of 30 MiB. They bypass Galera unless the archive needs them: its cache would grow on the volume.
    async fn fill(&mut self, mib: u64) {
        const INSERT: &str = "INSERT INTO bulk (content) SELECT REPEAT(MD5(RAND()), 32768) FROM seq_1_to_30";
        let mut client = self.cluster.connect_as_manager(0).await;
        client.query_drop(format!("USE shop; SET wsrep_on = {}", self.cluster.archives)).await.unwrap();
        for _ in 0..mib / 30 {
            client.query_drop(INSERT).await.unwrap();
        }
        self.bulk = checksums(&mut client, "bulk").await;
    }

    /// Replaces the writer, and returns after its first write. It ends with its connection.
    async fn keep_writing(&mut self, megabytes_per_second: u32) {
        let mut client = self.cluster.connect(0, "app", SPEC.password).await.unwrap();
        client.query_drop(UPDATE).await.unwrap();
        let updates = Arc::clone(&self.updates);

        self.writer = JoinSet::new();
        self.writer.spawn(async move {
            let mut ticks = interval(Duration::from_millis(120) / megabytes_per_second);
            loop {
                updates.fetch_add(1, Ordering::Relaxed);
                ticks.tick().await;
                if client.query_drop(UPDATE).await.is_err() {
                    break;
                }
            }
        });
    }

    /// The acknowledged ones.
    fn updates(&self) -> u64 {
        self.updates.load(Ordering::Relaxed)
    }

    async fn redo_bytes(&self) -> u64 {
        const QUERY: &str = "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'INNODB_LSN_CURRENT'";
        self.cluster.rows(0, QUERY).await[0].parse().unwrap()
    }

    fn free_bytes(&self) -> u64 {
        let volume =
            format!("/proc/{}/root{}", self.cluster.manager(0).unwrap(), self.cluster.data(0).display());
        let output =
            Command::new("stat").args(["--file-system", "--format=%a %S", &volume]).output().unwrap();
        String::from_utf8_lossy(&output.stdout)
            .split_whitespace()
            .map(|factor| factor.parse::<u64>().unwrap())
            .reduce(u64::saturating_mul)
            .unwrap()
    }

    async fn backup_succeeds(&self) {
        let ended =
            within(TRANSFER_TIMEOUT, async || self.cluster.admin(0).backups().await.ok()?.ended).await;
        assert_eq!(ended.expect("the backup does not end").error, None);
    }

    /// The cluster has all bulk rows, at least so many updates, and each one completely. No member has reported a fault.
    async fn assert_kept(&self, cluster: &Cluster, updates: u64) {
        cluster.settle().await;
        let mut client = cluster.connect(0, "app", SPEC.password).await.unwrap();
        assert_eq!(checksums(&mut client, "bulk").await, self.bulk);

        let whole = format!(
            "SELECT COUNT(*) FROM hot WHERE content = REPEAT(MD5(n), 190) AND n >= {updates} GROUP BY n"
        );
        assert_eq!(client.query::<u32, _>(whole).await.unwrap(), [10]);

        self.cluster.assert_no_finding(0);
        cluster.assert_no_finding(0);
    }
}

/// Starts no member. `s3` leads to the server.
async fn with_backups(server: &Server, s3: &Bucket, volume_mib: u64) -> (Cluster, Target) {
    let mut cluster = Cluster::new(SHAPE, &SPEC).await;
    cluster.limit_volumes(volume_mib * MIB);
    let target = Target { s3: s3.clone(), ..server.target(KIND, "shop-1") };
    bucket::set_target(cluster.folder(), &target);
    (cluster, target)
}

/// Begins a restore of the newest data.
async fn restore(server: &Server, s3: &Bucket, volume_mib: u64) -> Cluster {
    let mut cluster = Cluster::new(SHAPE, &SPEC).await;
    cluster.limit_volumes(volume_mib * MIB);
    let restore = Restore { s3: s3.clone(), ..server.restore(KIND, LATEST) };
    bucket::set_restore(cluster.folder(), &restore);

    cluster.start(0);
    bucket::choose(&cluster.admin(0), cluster.folder(), &restore).await.unwrap();
    cluster.grant(MemberState::Empty).await;
    cluster
}

async fn says_that_it_waits(cluster: &Cluster) {
    let why =
        until("the member says why it waits", async || cluster.admin(0).backups().await.ok()?.restore?.error)
            .await;
    assert!(why.contains("ServiceUnavailable") && why.ends_with(TRYING_AGAIN), "{why}");
}

/// Lets the server write a MiB.
fn pause_after_writes(server: u32) {
    let written = || -> u64 {
        let counters = fs::read_to_string(format!("/proc/{server}/io")).expect("the server has ended");
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).unwrap()
    };

    let before = written();
    signal(server, Signal::CONT);
    while written() < before + MIB {
        std::thread::sleep(Duration::from_micros(200));
    }
    signal(server, Signal::STOP);
}
