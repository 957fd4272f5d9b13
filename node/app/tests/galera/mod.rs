//! Members of a GaleraCluster, with the installed MariaDB. This file tests backup and restore. The long tier adds
//! faults and state transfers.
#![expect(clippy::expect_used, reason = "a test ends where its setting does not hold")]

mod appliers;
mod busy;
mod clients;
#[cfg(feature = "long")]
mod compared;
mod corpus;
mod dashboard;
mod events;
mod findings;
mod gcache;
mod import;
#[cfg(feature = "long")]
mod listed;
mod logs;
pub(crate) mod member;
#[cfg(feature = "long")]
mod migrations;
mod mtr;
pub(crate) mod plain;
mod platform;
mod privileges;
mod proxy;
mod recovery;
#[cfg(feature = "long")]
mod repairs;
mod rights;
mod slow_log;
#[cfg(feature = "long")]
mod streams;
mod table_names;
#[cfg(feature = "long")]
mod to_a_time;
mod transfers;
#[cfg(feature = "long")]
mod upgrade;
mod votes;
mod waits;
mod writer;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use quartet_backup::{Reader, Restore, Target, Writer};
use quartet_client::backup::{self, LATEST};
use quartet_client::galera::{MemberState, Position};
use quartet_security::Mode;
use quartet_test_support::{WAIT_TIMEOUT, sized, until};
use serde_json::json;

use crate::bucket::{self, Server};
use crate::faulty_bucket::FaultyBucket;
use member::{Cluster, Shape, Spec};

const KIND: &str = "galeracluster";
const MIB: u64 = 1 << 20;
const OLD: Spec = Spec {
    init_sql: "CREATE TABLE items (id INT PRIMARY KEY, amount INT, KEY (amount)); CREATE TABLE t0 (id INT PRIMARY KEY); \
               CREATE TABLE bulk (id INT PRIMARY KEY, content BLOB)",
    users: &["app", "former"],
    password: "old",
    revision: 9,
};
/// Its `initSql` must not run, and its revision is lower.
const NEW: Spec = Spec { init_sql: "DELETE FROM items", users: &["app"], password: "new", revision: 1 };

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_has_the_tables_of_the_position_of_its_backup() {
    let shapes = [
        Shape { members: 1, sst: "rsync", tls: Mode::Required },
        Shape { members: 2, sst: "mariabackup", tls: Mode::Required },
        Shape { members: 2, sst: "rsync", tls: Mode::Off },
    ];
    let faults = sized(false, true);
    for shape in shapes.into_iter().take(if faults { shapes.len() } else { 1 }) {
        let server = Server::start().await;
        let proxy = FaultyBucket::before(&server.s3).await;
        let (mut target, mut restore) = (server.target(KIND, "shop-1"), server.restore(KIND, LATEST));
        target.s3.endpoint.clone_from(&proxy.s3.endpoint);
        restore.s3.endpoint.clone_from(&proxy.s3.endpoint);
        let life = Life { shape, faults, server, proxy, target, restore };
        let (backup, tables) = Box::pin(life.back_up()).await;
        Box::pin(life.restore(&backup, &tables)).await;
    }
}

/// `mariadb-backup` copies such a table while it blocks writes.
#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_rebuilt_during_a_backup_does_not_wait_for_the_bucket() {
    let shape = Shape { members: 1, sst: "mariabackup", tls: Mode::Off };
    let server = Server::start().await;
    let proxy = FaultyBucket::before(&server.s3).await;
    let target = Target { s3: proxy.s3.clone(), ..server.target(KIND, "shop-1") };
    let mut cluster = Cluster::new(shape, &OLD).await;
    // The redo log has room for all that is written while the bucket is held.
    cluster.config = "innodb_log_file_size = 256M";
    bucket::set_target(cluster.folder(), &target);
    cluster.start_all().await;

    // More than the memory for uploads.
    let mut client = cluster.connect(0, "app", OLD.password).await.unwrap();
    client
        .query_drop("INSERT INTO bulk SELECT seq, REPEAT(MD5(seq), 200) FROM seq_1_to_11000")
        .await
        .unwrap();

    proxy.hold_after(MIB);
    let admin = cluster.admin(0);
    let name = bucket::start_backup(&admin, &target).await;
    proxy.holds().await;
    client.query_drop("ALTER TABLE bulk ADD n INT DEFAULT 7, FORCE").await.unwrap();
    let tables = [small_tables(&mut client).await, checksums(&mut client, "bulk").await].concat();

    while !cluster.log(0).contains("Provider paused") {
        proxy.hold_after(MIB);
        proxy.holds().await;
    }
    until("writes continue", async || cluster.log(0).find("Provider resumed")).await;
    client.query_drop("INSERT INTO items VALUES (1, 0)").await.unwrap();

    proxy.release();
    let ended = until("the backup ends", async || admin.backups().await.ok()?.ended).await;
    assert_eq!(ended.error, None);
    drop(cluster);

    let backup = Reader::open(server.prefix().child(&target.cluster), &name).await.unwrap();
    let restore = server.restore(KIND, &name);
    Box::pin(Life { shape, faults: false, server, proxy, target, restore }.restore(&backup, &tables)).await;
}

struct Life {
    shape: Shape,
    faults: bool,
    server: Server,
    proxy: FaultyBucket,
    target: Target,
    restore: Restore,
}

impl Life {
    /// Returns the backup, and the tables that the cluster had at its position.
    async fn back_up(&self) -> (Reader, Tables) {
        let (mut cluster, last) = (Cluster::new(self.shape, &OLD).await, self.shape.members - 1);
        bucket::set_target(cluster.folder(), &self.target);
        cluster.start(0);
        cluster.grant(MemberState::Empty).await;
        cluster.reaches(0, MemberState::Synced).await;
        (1..=last).for_each(|member| cluster.start(member));
        cluster.settle().await;
        let mut load = Load::new(&cluster).await;
        for batch in 0..if self.faults { 8 } else { 1 } {
            let fill = format!(
                "INSERT INTO bulk SELECT {batch}000 + seq, REPEAT(MD5(RAND()), 1500) FROM seq_1_to_100"
            );
            load.connection.query_drop(fill).await.unwrap();
        }
        let bulk = checksums(&mut load.connection, "bulk").await;
        load.step().await;
        let mut client = cluster.connect(last, "app", OLD.password).await.unwrap();
        client.query_drop("START TRANSACTION").await.unwrap();
        let (admin, done) = (cluster.admin(last), std::cell::Cell::new(false));
        let backing_up = async {
            let name = bucket::back_up(&admin, &self.target).await.unwrap();
            done.set(true);
            name
        };
        let writing = async {
            while !done.get() {
                load.step().await;
            }
        };
        let watching = check_that_short_pause_is_hidden(&cluster, last, || done.get());
        let (name, (), ()) = tokio::join!(backing_up, writing, watching);
        client.query_drop("COMMIT").await.expect("the backup has closed a connection");
        load.step().await;
        let backup = Reader::open(self.server.prefix().child(&self.target.cluster), &name).await.unwrap();
        let (_, tables) = load.history.range(..=position(&backup).seqno).next_back().unwrap();
        let tables = [tables.clone(), bulk].concat();
        if self.faults {
            self.interrupt_backup(&mut cluster, &mut load).await;
        }
        (backup, tables)
    }

    /// This backup must not become the latest one.
    async fn interrupt_backup(&self, cluster: &mut Cluster, load: &mut Load) {
        let last = self.shape.members - 1;
        let admin = cluster.admin(last);
        self.proxy.hold_after(MIB);
        bucket::start_backup(&admin, &self.target).await;
        self.proxy.holds().await;
        for _ in 0..100 {
            tokio::time::timeout(WAIT_TIMEOUT, load.step()).await.expect("the backup blocks writes");
        }
        cluster.kill(last);
        self.proxy.release();
    }

    async fn restore(&self, backup: &Reader, tables: &Tables) {
        let (mut cluster, last) = (Cluster::new(self.shape, &NEW).await, self.shape.members - 1);
        bucket::set_restore(cluster.folder(), &self.restore);
        (0..=last).for_each(|member| cluster.start(member));
        let chosen = bucket::choose(&cluster.admin(0), cluster.folder(), &self.restore).await.unwrap();
        assert_eq!(chosen.backup, backup.manifest().summary.name);
        if self.faults {
            self.interrupt_restores(&mut cluster, backup).await;
        } else {
            cluster.grant(MemberState::Empty).await;
        }
        let first_login = until("the new password works", async || {
            for (user, password) in [("former", OLD.password), ("former", ""), ("app", OLD.password)] {
                assert!(cluster.connect(0, user, password).await.is_err(), "{user} logs in");
            }
            cluster.connect(0, "app", NEW.password).await.ok()
        });
        first_login.await;
        cluster.settle().await;
        let history = cluster.reaches(0, MemberState::Synced).await.position.unwrap().cluster;
        assert_ne!(history, position(backup).cluster);
        for member in 0..=last {
            let mut connection = cluster.connect(member, "app", NEW.password).await.unwrap();
            let found =
                [small_tables(&mut connection).await, checksums(&mut connection, "bulk").await].concat();
            assert_eq!(&found, tables, "member {member}");
        }
        self.check_other_version(&cluster).await;
        if self.faults {
            // The restore is not repeated, although its settings are still there.
            bucket::set_restore(cluster.folder(), &Restore { chosen: Some(chosen), ..self.restore.clone() });
            let mut connection = cluster.connect(0, "app", NEW.password).await.unwrap();
            connection.query_drop("INSERT INTO items VALUES (-2, 0)").await.unwrap();
            let newer = small_tables(&mut connection).await;
            (0..=last).rev().for_each(|member| cluster.kill(member));
            if last > 0 {
                std::fs::remove_dir_all(cluster.data(last)).unwrap();
            }
            (0..=last).for_each(|member| cluster.start(member));
            cluster.grant(MemberState::Waiting).await;
            cluster.settle().await;
            assert_eq!(
                small_tables(&mut cluster.connect(last, "app", NEW.password).await.unwrap()).await,
                newer
            );
        }
    }

    /// Ends with a restore that is about to succeed.
    async fn interrupt_restores(&self, cluster: &mut Cluster, backup: &Reader) {
        // During the download, and after it: as soon as the first server has created its temporary files.
        for (pace, file) in [(MIB / 4, "ibdata1"), (u64::MAX, "ibtmp1")] {
            cluster.grant(MemberState::Empty).await;
            let file = cluster.data(0).join(file);
            let has_come = async || {
                self.proxy.hold_after(pace);
                file.exists().then_some(())
            };
            until("the restore has come so far", has_come).await;
            cluster.kill(0);
            cluster.start(0);
        }
        let (folder, key) = (backup.cluster().child(&backup.manifest().summary.name), "mbstream/00000001");
        let whole = folder.get(key).await.unwrap();
        let mut damaged = whole.to_vec();
        damaged[fastrand::usize(..whole.len())] ^= 1;
        let fails_with = async |text: &str| {
            let error =
                async || cluster.admin(0).backups().await.ok()?.restore?.error.filter(|it| it.contains(text));
            until(text, error).await;
            assert_eq!(cluster.report(0).await.unwrap().state, MemberState::Initialising);
            assert!(matches!(cluster.connect(0, "app", NEW.password).await, Err(mysql_async::Error::Io(_))));
        };
        folder.put(key, damaged).await.unwrap();
        cluster.grant(MemberState::Empty).await;
        fails_with("00000001 is damaged").await;
        folder.delete(vec![key.into()]).await.unwrap();
        fails_with("00000001 is missing").await;
        folder.put(key, whole).await.unwrap();
    }

    async fn check_other_version(&self, cluster: &Cluster) {
        let name = backup::name("shop-2", jiff::Timestamp::now());
        let other = Writer::begin(self.server.prefix().child("shop-2"), KIND, &name).await.unwrap();
        other.complete(json!({"version": "10.6"})).await.unwrap();
        let restore = Restore { revision: "2".into(), backup: name, ..self.restore.clone() };
        bucket::set_restore(cluster.folder(), &restore);
        let error = bucket::choose(&cluster.admin(0), cluster.folder(), &restore).await.unwrap_err();
        assert!(error.contains("is a backup of MariaDB 10.6") && error.contains("spec.version"), "{error}");
    }
}

fn position(backup: &Reader) -> Position {
    backup.manifest().details["position"].as_str().expect("the manifest has no position").parse().unwrap()
}

/// Names and checksums.
type Tables = Vec<(String, u64)>;

async fn checksums(connection: &mut Conn, tables: &str) -> Tables {
    connection.query(format!("CHECKSUM TABLE {tables}")).await.unwrap()
}

async fn small_tables(connection: &mut Conn) -> Tables {
    let names: Vec<String> = connection.query("SHOW TABLES WHERE Tables_in_shop <> 'bulk'").await.unwrap();
    checksums(connection, &names.join(", ")).await
}

/// The only client that writes. It records the tables after each of its random statements.
struct Load {
    connection: Conn,
    renames: u32,
    /// The tables at each seqno.
    history: BTreeMap<u64, Tables>,
}

impl Load {
    async fn new(cluster: &Cluster) -> Self {
        let connection = cluster.connect(0, "app", OLD.password).await.unwrap();
        Self { connection, renames: 0, history: BTreeMap::new() }
    }

    async fn step(&mut self) {
        let (id, table) = (fastrand::u32(..300), self.renames);
        let statement = match fastrand::u8(..20) {
            0 => format!("RENAME TABLE t{table} TO t{}", table + 1),
            1 => format!("ALTER TABLE t{table} FORCE"),
            2..5 => format!("INSERT IGNORE INTO t{table} VALUES ({id})"),
            5..7 => format!("DELETE FROM items WHERE id = {id}"),
            7..10 => format!("UPDATE items SET amount = amount + 1 WHERE id < {id}"),
            _ => format!("REPLACE INTO items VALUES ({id}, {})", fastrand::u16(..)),
        };
        match self.connection.query_drop(&statement).await {
            // A paused member refuses DDL.
            Err(mysql_async::Error::Server(error)) if error.message.contains("Replication paused") => return,
            done => done.unwrap(),
        }
        self.renames += u32::from(statement.starts_with("RENAME"));
        let status = self.connection.query_first("SHOW STATUS LIKE 'wsrep_last_committed'").await.unwrap();
        let (_, seqno): (String, u64) = status.unwrap();
        let tables = small_tables(&mut self.connection).await;
        self.history.insert(seqno, tables);
    }
}

/// A member counts as a donor only after a backup has paused its server for 15 s.
async fn check_that_short_pause_is_hidden(cluster: &Cluster, member: usize, has_ended: impl Fn() -> bool) {
    // The member counts from a line of the server's log, which can come before the status changes.
    const SHORT_PAUSE: Duration = Duration::from_secs(14);
    const IF_SYNCED: &str =
        "SHOW STATUS WHERE Variable_name = 'wsrep_local_state_comment' AND Value = 'Synced'";

    let (mut before_pause, mut has_paused) = (Instant::now(), false);
    let mut server = cluster.connect(member, "app", OLD.password).await.unwrap();
    until("the backup ends", async || {
        if !has_paused {
            let asked = Instant::now();
            if server.query_first::<Row, _>(IF_SYNCED).await.unwrap().is_some() {
                before_pause = asked;
            } else {
                has_paused = true;
            }
        }

        let state = cluster.report(member).await?.state;
        let is_hidden = ![MemberState::Donor, MemberState::Joining].contains(&state);
        assert!(is_hidden || before_pause.elapsed() > SHORT_PAUSE, "a short pause shows as {state:?}");
        has_ended().then_some(())
    })
    .await;
}
