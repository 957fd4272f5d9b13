//! Three busy members, and the transfers of one member beside those of `mariadb-backup`. See [`crate::recovery`].

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use futures::future::OptionFuture;
use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use quartet_backup::Restore;
use quartet_client::backup::LATEST;
use quartet_client::galera::MemberState;
use quartet_galera::server::config::SOCKET;
use quartet_security::Mode;
use quartet_test_support::{Signal, signal};

use super::member::{Cluster, Shape, Spec};
use super::{KIND, NEW, OLD};
use crate::bucket;
use crate::recovery::load::{Application, Load, Rows};
use crate::recovery::{self, DistantBucket, Figure, QUARTET, finally, run_beside};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE data (id BIGINT PRIMARY KEY); CREATE TABLE bulk (id INT PRIMARY KEY, content BLOB)",
    ..OLD
};
const UPDATE: &str =
    "UPDATE bulk SET content = SUBSTR(?, (id - ?) * 1000 + 1, 1000) WHERE id BETWEEN ? AND ?";
/// This member is never stopped, and takes the backups.
const WITNESS: usize = 2;

const PEER: &str = "mariadb-backup";
const PEER_BACKUP: &str = "mariadb-backup --no-defaults --backup --stream=mbstream --parallel=2 --user=mysql --socket=$SOCKET \
    | rclone rcat --s3-chunk-size=16M --s3-upload-concurrency=4 $OBJECT";
const PEER_RESTORE: &str = "rclone copyto --multi-thread-cutoff=16M --multi-thread-streams=4 $OBJECT stream; \
    mkdir data; mbstream --extract --parallel=2 --directory=data <stream; rm stream; \
    mariadb-backup --no-defaults --prepare --use-memory=512M --target-dir=data; sync --file-system data";

#[tokio::test(flavor = "multi_thread")]
async fn busy_members_recover_without_a_full_copy_and_are_restored_to_a_time() {
    let bucket = DistantBucket::start().await;
    let target = bucket.server.target(KIND, "shop-1");
    let mut cluster = on_disk(3, &SPEC).await;
    cluster.archives = true;
    bucket::set_target(cluster.folder(), &target);
    cluster.start_all().await;
    fill(&cluster).await;
    let mut load = Load::start(Members { addresses: cluster.addresses.clone(), connection: None }).await;

    load.measure(back_up_with_peer(&bucket, &cluster, WITNESS)).await.print("backup", PEER);
    let admin = cluster.admin(WITNESS);
    let backup = async { bucket.bytes(&recovery::back_up(&admin, &target).await).await };
    load.measure(backup).await.print("backup", QUARTET);
    let (began, first_position) = (Instant::now(), replicated_bytes(&cluster).await);
    bucket.measure_download(recovery::verified(&admin)).await.print("verification", QUARTET);

    // The client is on member 0, and then on member 1.
    for (step, member, how) in [("crash", 0, Signal::KILL), ("restart", 1, Signal::TERM)] {
        load.measure(restart(&mut cluster, member, how)).await.print(step, QUARTET);
    }

    let count = load.count();
    // The first point may have been begun earlier.
    let time = archived(&cluster, archived(&cluster, Timestamp::now()).await).await;
    let bytes = replicated_bytes(&cluster).await - first_position;
    Figure { time: began.elapsed(), bytes, pause: None }.print("written log", QUARTET);
    load.goes_on().await;
    load.stop().await;
    archived(&cluster, time).await;
    for member in 0..3 {
        load.check(&ids(&cluster, member).await, load.count(), Timestamp::MAX);
    }
    drop(cluster);

    let restored = Box::pin(restore(&bucket, time)).await;
    load.check(&ids(&restored, 0).await, count, time);
    drop(restored);
    restore_with_peer(&bucket).await.print("restore", PEER);
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_an_idle_and_a_busy_member_are_verified_and_restored() {
    let bucket = DistantBucket::start().await;
    let target = bucket.server.target(KIND, "shop-1");
    let mut cluster = on_disk(1, &SPEC).await;
    cluster.archives = true;
    bucket::set_target(cluster.folder(), &target);
    cluster.start_all().await;
    fill(&cluster).await;
    let admin = cluster.admin(0);

    for (state, is_busy) in [("idle", false), ("busy", true)] {
        let members = Members { addresses: cluster.addresses.clone(), connection: None };
        let mut load = OptionFuture::from(is_busy.then(|| Load::start(members))).await;
        let step = format!("{state} backup");
        measure(load.as_ref(), back_up_with_peer(&bucket, &cluster, 0)).await.print(&step, PEER);

        let count = load.as_ref().map_or(0, Load::count);
        let mut name = String::new();
        let backup = async {
            name = recovery::back_up(&admin, &target).await;
            bucket.bytes(&name).await
        };
        measure(load.as_ref(), backup).await.print(&step, QUARTET);
        OptionFuture::from(load.as_mut().map(Load::stop)).await;

        let verified = finally("the backup is verified", async || {
            admin.backups().await.ok()?.checks.verified.contains_key(&name).then_some(())
        });
        bucket.measure_download(verified).await.print("verification", QUARTET);

        let step = format!("restore of the {state} backup");
        let restored = Box::pin(begin_restore(&bucket.server.restore(KIND, &name))).await;
        bucket.measure_download(copied(&restored)).await.print(&step, QUARTET);
        serves(&restored).await;
        let rows = "SELECT COUNT(*) FROM shop.bulk";
        assert_eq!(restored.rows(0, rows).await, cluster.rows(0, rows).await);
        if let Some(load) = &load {
            load.check(&ids(&restored, 0).await, count, Timestamp::MAX);
        }
        drop(restored);
        restore_with_peer(&bucket).await.print(&step, PEER);
    }
}

/// `work` returns the bytes that it has copied.
async fn measure(load: Option<&Load>, work: impl Future<Output = u64>) -> Figure {
    if let Some(load) = load {
        return load.measure(work).await;
    }
    let began = Instant::now();
    let bytes = Box::pin(work).await;
    Figure { time: began.elapsed(), bytes, pause: None }
}

/// Returns the size of the backup.
async fn back_up_with_peer(bucket: &DistantBucket, cluster: &Cluster, member: usize) -> u64 {
    let mut command = peer(bucket, cluster.folder(), PEER_BACKUP);
    command.env("SOCKET", cluster.folder().join(format!("{member}.run")).join(SOCKET));
    run_beside(command).await;
    bucket.bytes("peer/").await
}

async fn restore_with_peer(bucket: &DistantBucket) -> Figure {
    let folder = tempfile::tempdir().unwrap();
    bucket.measure_download(run_beside(peer(bucket, folder.path(), PEER_RESTORE))).await
}

async fn on_disk(members: usize, spec: &Spec) -> Cluster {
    let shape = Shape { members, sst: "mariabackup", tls: Mode::Off };
    let mut cluster = Cluster::in_folder(tempfile::tempdir().unwrap(), shape, spec).await;
    cluster.config = "innodb_buffer_pool_size = 512M";
    cluster.gcache = "1G";
    cluster.memory = "2Gi";
    cluster
}

async fn fill(cluster: &Cluster) {
    let mut connection = cluster.connect(0, "app", OLD.password).await.unwrap();
    connection.query_drop("SET NAMES binary").await.unwrap();
    for Rows { first, last, content } in Rows::all() {
        let insert = format!(
            "INSERT INTO bulk SELECT seq, SUBSTR(?, (seq - {first}) * 1000 + 1, 1000) FROM seq_{first}_to_{last}"
        );
        connection.exec_drop(insert, (content,)).await.unwrap();
    }
}

/// Returns the bytes of the transactions that the member had to catch up with.
async fn restart(cluster: &mut Cluster, member: usize, how: Signal) -> u64 {
    let before = replicated_bytes(cluster).await;
    signal(cluster.manager(member).unwrap(), how);
    finally("the member ends", async || cluster.manager(member).is_none().then_some(())).await;
    cluster.start(member);
    cluster.reaches(member, MemberState::Synced).await;

    assert_eq!(cluster.admin(member).journal().await.unwrap().last_full_copy, None);
    replicated_bytes(cluster).await - before
}

async fn restore(bucket: &DistantBucket, time: Timestamp) -> Cluster {
    let restore = Restore { time: Some(time), ..bucket.server.restore(KIND, LATEST) };
    let new = Box::pin(begin_restore(&restore)).await;
    bucket.measure_download(copied(&new)).await.print("restore", QUARTET);
    bucket.measure_download(serves(&new)).await.print("replay", QUARTET);
    new
}

async fn begin_restore(restore: &Restore) -> Cluster {
    let mut new = on_disk(1, &NEW).await;
    bucket::set_restore(new.folder(), restore);
    new.start(0);
    bucket::choose(&new.admin(0), new.folder(), restore).await.unwrap();
    new.grant(MemberState::Empty).await;
    new
}

/// Waits until the backup is downloaded and prepared, which is all that the peer does.
async fn copied(new: &Cluster) {
    finally("the replay begins", async || recovery::replays(&new.admin(0).journal().await.ok()?)).await;
}

async fn serves(new: &Cluster) {
    finally("it serves", async || new.connect(0, "app", NEW.password).await.ok().map(drop)).await;
}

/// Waits for a restore point after `time`, and returns it.
async fn archived(cluster: &Cluster, time: Timestamp) -> Timestamp {
    let mut members = (0..3).cycle();
    finally("there is a new point", async || {
        cluster.admin(members.next()?).backups().await.ok()?.archive.until.filter(|until| *until > time)
    })
    .await
}

async fn replicated_bytes(cluster: &Cluster) -> u64 {
    let query = "SELECT CAST(SUM(VARIABLE_VALUE) AS UNSIGNED) FROM information_schema.GLOBAL_STATUS \
        WHERE VARIABLE_NAME IN ('WSREP_RECEIVED_BYTES', 'WSREP_REPLICATED_BYTES')";
    cluster.connect_as_manager(WITNESS).await.query_first(query).await.unwrap().unwrap()
}

async fn ids(cluster: &Cluster, member: usize) -> BTreeSet<i64> {
    cluster.rows(member, "SELECT id FROM shop.data").await.iter().map(|id| id.parse().unwrap()).collect()
}

fn peer(bucket: &DistantBucket, folder: &Path, script: &str) -> Command {
    let s3 = &bucket.server.s3;
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(folder).env_remove("AWS_CA_BUNDLE").envs([
        ("OBJECT", format!(":s3:{}/{}/peer/stream", s3.bucket, s3.prefix).as_str()),
        ("RCLONE_S3_PROVIDER", "Other"),
        ("RCLONE_S3_ENDPOINT", &s3.endpoint),
        ("RCLONE_S3_ACCESS_KEY_ID", &s3.access_key_id),
        ("RCLONE_S3_SECRET_ACCESS_KEY", &s3.secret_access_key),
        ("RCLONE_S3_NO_CHECK_BUCKET", "true"),
        ("RCLONE_NO_CHECK_CERTIFICATE", "true"),
    ]);
    command
}

/// Writes to the first member, and to the next one after each error.
struct Members {
    addresses: Vec<Ipv4Addr>,
    connection: Option<Conn>,
}

impl Application for Members {
    async fn write(&mut self, id: i64, rows: Rows) -> Option<()> {
        let mut connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            let options =
                OptsBuilder::default().ip_or_hostname(self.addresses[0].to_string()).prefer_socket(false);
            self.addresses.rotate_left(1);
            let options = options.user(Some("app")).pass(Some(OLD.password)).db_name(Some("shop"));
            Conn::new(options.init(vec!["SET NAMES binary"])).await.ok()?
        };
        connection.query_drop("BEGIN").await.ok()?;
        connection.exec_drop(UPDATE, (rows.content, rows.first, rows.first, rows.last)).await.ok()?;
        connection.exec_drop("INSERT INTO data VALUES (?)", (id,)).await.ok()?;
        connection.query_drop("COMMIT").await.ok()?;
        self.connection = Some(connection);
        Some(())
    }
}
