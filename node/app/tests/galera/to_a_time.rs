//! Restores to times before and after faults. The oracle is what the cluster itself contained at those times.

mod holes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use jiff::{SignedDuration, Timestamp};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_backup::{Archive, Restore, Target};
use quartet_client::backup::LATEST;
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::{pause, random, until, until_true};
use tokio::task::JoinSet;

use super::member::{Cluster, Shape, Spec};
use super::{KIND, NEW, OLD, Tables, checksums};
use crate::bucket::{self, Server};
use crate::faulty_bucket::{Fault, FaultyBucket};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE items (id INT PRIMARY KEY, amount INT); CREATE TABLE keyless (id INT, text TEXT); \
        CREATE TABLE parts (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES items (id) ON DELETE CASCADE); \
        CREATE TABLE journal (id SERIAL PRIMARY KEY, at TIMESTAMP(6) DEFAULT NOW(6), body LONGBLOB); \
        CREATE TRIGGER noted AFTER DELETE ON items FOR EACH ROW INSERT INTO journal (body) VALUES (UUID())",
    ..OLD
};
/// Logs for consumers have other names and GTIDs.
const CONSUMERS: &str = "binlog_expire_logs_seconds = 1\nwsrep_gtid_mode = ON\n";
/// `#` is a random number.
const WRITES: [&str; 7] = [
    "REPLACE INTO items VALUES (#, RAND() * 1000)",
    "UPDATE items SET amount = amount + 1 WHERE id < #",
    "DELETE FROM items WHERE id = #",
    "INSERT IGNORE INTO parts VALUES (#)",
    "INSERT INTO keyless VALUES (#, 'é😀')",
    "INSERT INTO journal (body) VALUES (RANDOM_BYTES(# + 1))",
    "BEGIN; INSERT INTO keyless VALUES (#, 'kept'); SAVEPOINT s; INSERT INTO journal () VALUES (); ROLLBACK TO s; COMMIT",
];
const CHANGES: [&str; 15] = [
    "CREATE TABLE a# (PRIMARY KEY (id)) SELECT * FROM items",
    "ALTER TABLE a# ADD note VARCHAR(20) DEFAULT 'ü /*!*/;'",
    "RENAME TABLE a# TO b#",
    "CREATE TABLE c# LIKE b#; INSERT INTO c# SELECT * FROM b#; TRUNCATE b#; OPTIMIZE TABLE c#",
    "CREATE VIEW v# AS SELECT * FROM c#",
    "CREATE PROCEDURE p#() BEGIN DELETE FROM c# LIMIT 1; END",
    "CALL p#()",
    "CREATE EVENT e# ON SCHEDULE EVERY 1 DAY DO DELETE FROM c#",
    "CREATE SEQUENCE s# INCREMENT 0 NOCACHE; INSERT INTO b# (id) VALUES (NEXTVAL(s#)); DROP SEQUENCE s#",
    "CREATE TEMPORARY TABLE t# SELECT * FROM c#; REPLACE INTO b# SELECT * FROM t#; DROP TABLE t#",
    "SET wsrep_trx_fragment_size = 4096; INSERT INTO keyless SELECT seq, UUID() FROM seq_1_to_500; \
     SET wsrep_trx_fragment_size = 0",
    "INSERT INTO journal (body) SELECT REPEAT(UUID(), 30000) FROM seq_1_to_6",
    "DROP TABLE b#",
    "CREATE TABLE d# (PRIMARY KEY (id)) SELECT seq AS id, UUID() AS u FROM seq_1_to_3",
    // With fractions of a second or local times, Galera's members would differ from each other.
    "SET time_zone = '+13:00'; ALTER TABLE d# ADD (a TIMESTAMP DEFAULT NOW(), b DATETIME DEFAULT UTC_TIMESTAMP)",
];

#[tokio::test(flavor = "multi_thread")]
async fn times_are_restored_through_a_new_writer_a_state_transfer_and_a_crash_of_all() {
    let mut life = Box::pin(Life::begin(3)).await;
    let load = life.load().await;
    bucket::back_up(&life.cluster.admin(1), &life.target).await.unwrap();
    life.remember(load).await;

    // The writer dies with pieces that it could not send. The second time it loses its data.
    for loses_data in [false, true] {
        life.proxy.rules().always = Some(("binlog".into(), Fault::Unavailable));
        let (load, writer) = (life.load().await, life.writer().await);
        life.cluster.kill(writer);
        life.proxy.rules().always = None;
        if loses_data {
            std::fs::remove_dir_all(life.cluster.data(writer)).unwrap();
        }
        assert_ne!(life.writer().await, writer);
        life.cluster.start(writer);
        life.remember(load).await;
    }

    // It misses more than the others have cached, so an SST replaces its data behind its logs.
    let away = life.writer().await;
    life.cluster.allowed_copies[away] += 1;
    life.cluster.kill(away);
    let mut connection = life.connect(life.writer().await).await;
    for _ in 0..4 {
        connection.query_drop(CHANGES[11]).await.unwrap();
    }
    life.cluster.start(away);
    life.crash().await;
    let load = life.load().await;
    life.remember(load).await;
    for member in 0..3 {
        let logs = || {
            std::fs::read_dir(life.cluster.data(member))
                .unwrap()
                .flatten()
                .filter(|it| it.file_name().to_string_lossy().starts_with("quartet-binlog"))
        };
        let count = || logs().filter(|it| it.file_name().to_string_lossy().contains(".0000")).count();
        until_true("archived logs are removed", async || count() <= 2).await;
    }
    Box::pin(life.restore_all()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_without_logs_is_refused_and_a_new_backup_continues_the_archive() {
    let mut life = Box::pin(Life::begin(1)).await;
    let load = life.load().await;
    bucket::back_up(&life.cluster.admin(0), &life.target).await.unwrap();
    life.remember(load).await;
    // Consumers would keep the log on.
    for (archives, config) in [(false, ""), (true, life.cluster.config)] {
        (life.cluster.archives, life.cluster.config) = (archives, config);
        life.crash().await;
    }
    let load = life.load().await;
    until("a backup is asked for", async || life.archive().await?.needs_backup_after).await;
    let restore = Restore { time: Some(Timestamp::now()), ..life.server.restore(KIND, LATEST) };
    bucket::back_up(&life.cluster.admin(0), &life.target).await.unwrap();
    life.remember(load).await;
    bucket::set_restore(life.cluster.folder(), &restore);
    let refusal = bucket::choose(&life.cluster.admin(0), life.cluster.folder(), &restore).await.unwrap_err();
    assert!(refusal.starts_with("spec.restore.time: transactions after"), "{refusal}");
    Box::pin(life.restore_all()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_of_random_values_is_restored_from_a_new_backup() {
    let mut life = Box::pin(Life::begin(1)).await;
    let load = life.load().await;
    bucket::back_up(&life.cluster.admin(0), &life.target).await.unwrap();
    life.connect(0).await.query_drop("ALTER TABLE journal ADD token UUID DEFAULT UUID()").await.unwrap();
    until("a backup is asked for", async || life.archive().await?.needs_backup_after).await;
    bucket::back_up(&life.cluster.admin(0), &life.target).await.unwrap();
    life.remember(load).await;
    Box::pin(life.restore_all()).await;
}

pub(super) struct Life {
    shape: Shape,
    pub(super) cluster: Cluster,
    proxy: FaultyBucket,
    server: Server,
    pub(super) target: Target,
    pub(super) random: fastrand::Rng,
    pub(super) backs_up_after_gaps: bool,
    states: Vec<(Timestamp, State)>,
}

/// Checksums and definitions.
pub(super) type State = (Tables, Vec<String>);

/// Clients on all members. Each ends with its connection, and returns the acknowledged rows of `journal`.
pub(super) struct Load {
    clients: JoinSet<Vec<u64>>,
    is_over: Arc<AtomicBool>,
}

impl Load {
    pub(super) async fn stop(self) -> Vec<u64> {
        self.is_over.store(true, Ordering::Relaxed);
        self.clients.join_all().await.concat()
    }
}

impl Life {
    pub(super) async fn begin(members: usize) -> Self {
        let (mut random, server) = (random(), Server::start().await);
        let shape =
            Shape { members, sst: if random.bool() { "rsync" } else { "mariabackup" }, tls: Mode::Off };
        println!("{shape:?}");
        let (proxy, mut cluster) = (FaultyBucket::before(&server.s3).await, Cluster::new(shape, &SPEC).await);
        let target = Target { s3: proxy.s3.clone(), keep: 20, ..server.target(KIND, "shop-1") };
        bucket::set_target(cluster.folder(), &target);
        cluster.archives = true;
        cluster.config = if random.bool() { CONSUMERS } else { "" };
        println!("{:?}", cluster.config);
        cluster.start_all().await;
        Self { shape, cluster, proxy, server, target, random, states: Vec::new(), backs_up_after_gaps: false }
    }

    pub(super) async fn connect(&self, member: usize) -> Conn {
        self.cluster.reaches(member, MemberState::Synced).await;
        // A donor closes idle connections, also for some seconds after the copy.
        until("the member keeps its clients", async || {
            self.cluster.report(member).await.filter(|it| !it.draining)
        })
        .await;
        until("a connection", async || self.cluster.connect(member, "app", OLD.password).await.ok()).await
    }

    pub(super) async fn synced(&self) {
        for member in 0..self.shape.members {
            self.cluster.reaches(member, MemberState::Synced).await;
        }
    }

    pub(super) async fn writer(&self) -> usize {
        let mut members = (0..self.shape.members).cycle();
        let writer = async || self.cluster.report(members.next()?).await.filter(|it| it.writes);
        until("a member is the writer", writer).await.ordinal.into()
    }

    pub(super) async fn archive(&self) -> Option<Archive> {
        Some(self.cluster.admin(self.writer().await).backups().await.ok()?.archive)
    }

    /// Returns after some writes.
    pub(super) async fn load(&mut self) -> Load {
        self.synced().await;
        let mut load = Load { clients: JoinSet::new(), is_over: Arc::default() };
        for member in (0..self.shape.members).cycle().take(4) {
            load.clients.spawn(write(
                self.connect(member).await,
                self.random.fork(),
                Arc::clone(&load.is_over),
            ));
        }
        let mut connection = self.connect(0).await;
        let mut count =
            async || connection.query_first::<u32, _>("SELECT COUNT(*) FROM journal").await.ok()?;
        let wanted = count().await.unwrap() + self.random.u32(50..150);
        until_true("clients have written", async || count().await >= Some(wanted)).await;
        load
    }

    /// Under load. No acknowledged write is lost.
    async fn crash(&mut self) {
        let (load, mut positions) = (self.load().await, Vec::new());
        self.cluster.crash();
        for member in 0..self.shape.members {
            self.cluster.start(member);
            positions.push((
                self.cluster.reaches(member, MemberState::Waiting).await.position.unwrap().seqno,
                member,
            ));
        }
        let (_, newest) = positions.into_iter().max().unwrap();
        self.cluster.grant_to(newest, MemberState::Waiting).await;
        self.synced().await;
        let found: Vec<u64> =
            self.connect(newest).await.query("SELECT id FROM journal ORDER BY id").await.unwrap();
        for id in load.clients.join_all().await.concat() {
            assert!(found.binary_search(&id).is_ok(), "row {id} is lost");
        }
    }

    /// Changes the schema, and records the state with a time that can be restored.
    async fn remember(&mut self, load: Load) {
        self.synced().await;
        load.stop().await;
        let (number, member) = (self.states.len().to_string(), self.random.usize(..self.shape.members));
        let mut connection = self.connect(member).await;
        connection.query_drop("SET wsrep_sync_wait = 15").await.unwrap();
        for change in CHANGES {
            connection.query_drop(change.replace('#', &number)).await.expect(change);
        }
        let mut manager = self.cluster.connect_as_manager(member).await;
        let account = "CREATE USER u# IDENTIFIED BY 'x'; GRANT SELECT ON shop.c# TO u#";
        manager.query_drop(account.replace('#', &number)).await.unwrap();
        self.record(member).await;
    }

    /// Records this member's state with a time that can be restored.
    pub(super) async fn record(&mut self, member: usize) {
        let (number, mut manager) = (self.states.len(), self.cluster.connect_as_manager(member).await);
        manager.query_drop(format!("CREATE TABLE other.t{number} (id SERIAL)")).await.unwrap();
        let state = state(&self.cluster, member).await;
        // The second point from now has its cut after these writes.
        let mut time = Timestamp::now();
        for _ in 0..2 {
            let later = async || {
                manager.query_drop(format!("INSERT INTO other.t{number} () VALUES ()")).await.ok()?;
                let Archive { problem, needs_backup_after, .. } = self.archive().await?;
                let is_copied = problem.is_some_and(|it| it.contains("has got a full copy"));
                if (self.backs_up_after_gaps || is_copied) && needs_backup_after.is_some() {
                    bucket::back_up(&self.cluster.admin(member), &self.target).await.ok()?;
                    until("the backup is found", async || {
                        self.archive().await.filter(|it| it.needs_backup_after.is_none())
                    })
                    .await;
                }
                let archive = self.archive().await.filter(|it| it.problem.is_none())?;
                archive.until.filter(|until| *until > time + SignedDuration::from_secs(1))
            };
            time = until("the writes can be restored", later).await;
        }
        until_true("that time has come", async || Timestamp::now() > time).await;
        self.states.push((time, state));
    }

    /// Returns the last restored cluster.
    pub(super) async fn restore_all(self) -> Cluster {
        Box::pin(self.restore_until(None)).await
    }

    /// `end`: the time at which the last state is restored. Default: the newest point.
    pub(super) async fn restore_until(mut self, end: Option<Timestamp>) -> Cluster {
        self.cluster.crash();
        let last = self.states.len() - 1;
        for (number, (time, wanted)) in self.states.iter().enumerate() {
            let restore = Restore {
                time: (number < last).then_some(*time).or(end),
                ..self.server.restore(KIND, LATEST)
            };
            let mut cluster = Cluster::new(Shape { members: 1, ..self.shape }, &NEW).await;
            bucket::set_restore(cluster.folder(), &restore);
            cluster.archives = self.random.bool();
            cluster.start(0);
            bucket::choose(&cluster.admin(0), cluster.folder(), &restore).await.unwrap();
            cluster.grant(MemberState::Empty).await;
            let has_logged = |cluster: &Cluster, text| {
                let log = cluster.log(0);
                assert_eq!(log.lines().find(|line| line.contains("the restore failed")), None);
                log.contains(text)
            };
            if number == last {
                until_true("the replay begins", async || has_logged(&cluster, "replaying transactions"))
                    .await;
                cluster.kill(0);
                cluster.start(0);
                cluster.grant(MemberState::Empty).await;
            }
            until_true("the server runs", async || has_logged(&cluster, "ready for connections")).await;
            cluster.settle().await;
            assert_eq!(&state(&cluster, 0).await, wanted, "state {number} at {time}");
            assert!(cluster.connect(0, "app", OLD.password).await.is_err());
            if number == last {
                return cluster;
            }
        }
        unreachable!("no state was recorded")
    }
}

async fn write(mut connection: Conn, mut random: fastrand::Rng, is_over: Arc<AtomicBool>) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let statement = random.choice(WRITES).unwrap().replace('#', &random.u8(..100).to_string());
        match connection.query_drop(&statement).await {
            Ok(()) if statement.starts_with("INSERT INTO journal") => {
                acknowledged.extend(connection.last_insert_id());
            }
            Ok(()) => pause().await,
            // Conflicts between the clients.
            Err(Error::Server(_)) if connection.query_drop("ROLLBACK").await.is_ok() => pause().await,
            Err(_) => break,
        }
    }
    acknowledged
}

pub(super) async fn state(cluster: &Cluster, member: usize) -> State {
    const TABLES: &str = "SELECT CONCAT('shop.', TABLE_NAME) FROM information_schema.TABLES \
        WHERE TABLE_SCHEMA = 'shop' AND TABLE_TYPE = 'BASE TABLE' ORDER BY 1";
    const DEFINITIONS: [&str; 5] = [
        "TABLE_NAME, COLUMN_NAME, ORDINAL_POSITION, COLUMN_TYPE, COLUMN_KEY, COLUMN_DEFAULT, COLLATION_NAME) \
         FROM information_schema.COLUMNS WHERE TABLE_SCHEMA",
        "TABLE_NAME, DEFINER) FROM information_schema.VIEWS WHERE TABLE_SCHEMA",
        "name, definer) FROM mysql.proc WHERE db",
        "name, definer) FROM mysql.event WHERE db",
        "User, Table_name) FROM mysql.tables_priv WHERE Db",
    ];
    let (mut connection, mut definitions) = (cluster.connect_as_manager(member).await, Vec::<String>::new());
    connection.query_drop("SET wsrep_sync_wait = 15").await.unwrap();
    for query in DEFINITIONS {
        let found: Vec<String> =
            connection.query(format!("SELECT CONCAT_WS(' ', {query} = 'shop' ORDER BY 1")).await.unwrap();
        definitions.extend(found);
    }
    let tables: Vec<String> = connection.query(TABLES).await.unwrap();
    (checksums(&mut connection, &tables.join(", ")).await, definitions)
}
