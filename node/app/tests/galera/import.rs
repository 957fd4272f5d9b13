//! Imports from a server that is being written to. The oracle is the source's own `CHECKSUM TABLE`.

mod differences;
mod generated;

use mysql_async::prelude::Queryable;
use quartet_client::additions;
use quartet_client::import::{Difference, FILE, Phase, Request, Source};
use quartet_security::Mode;
use quartet_test_support::{WAIT_TIMEOUT, random, until, within};
use serde_json::json;

use super::member::{Cluster, Shape, Spec};
use super::plain::Plain;
use super::{OLD, checksums};

const SETUP: &str = r"CREATE DATABASE private; CREATE TABLE private.t (id SERIAL); CREATE TABLE legacy (id INT) ENGINE=MyISAM;
    CREATE TABLE items (id INT PRIMARY KEY, text TEXT CHARSET utf8mb4, bytes BLOB, wide DOUBLE, small FLOAT, bits BIT(9),
        at TIMESTAMP(6) DEFAULT NOW(6));
    CREATE TABLE `log é` (id SERIAL PRIMARY KEY, item INT REFERENCES items (id) ON DELETE CASCADE); CREATE TABLE keyless (n INT);
    CREATE USER old@'10.%', app@localhost; GRANT ALL ON shop.* TO old@'10.%', app@localhost;
    CREATE DEFINER = app@localhost TRIGGER logged AFTER INSERT ON items FOR EACH ROW INSERT INTO `log é` (item) VALUES (NEW.id);
    CREATE DEFINER = old@'10.%' VIEW seen AS SELECT id FROM items;
    CREATE EVENT tick ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO DELETE FROM keyless;
    INSERT INTO items (id, small) SELECT seq, 1.2345678 FROM seq_1_to_3000";
const GRANTS: &str = "GRANT SELECT, SHOW VIEW, TRIGGER, EVENT ON shop.* TO copier; \
    GRANT REPLICATION SLAVE, BINLOG MONITOR ON *.* TO copier; GRANT SELECT ON mysql.* TO copier";
/// `#` is a random number.
const WRITES: [&str; 6] = [
    "REPLACE INTO items VALUES (#, '😀\\\\\n''', RANDOM_BYTES(99), RAND(), 0.1, #, DEFAULT)",
    "DELETE FROM items WHERE id = #",
    "INSERT INTO keyless VALUES (#)",
    "INSERT INTO legacy VALUES (#)",
    "BEGIN; UPDATE items SET wide = RAND() WHERE id < #; INSERT INTO private.t VALUES (); COMMIT",
    "INSERT INTO private.t VALUES ()",
];
const DDL: &str = "ALTER TABLE keyless ADD KEY (n); CREATE TABLE later (PRIMARY KEY (id)) SELECT id FROM items; \
    CREATE PROCEDURE p() DO 1; CREATE USER intruder; GRANT ALL ON *.* TO intruder; GRANT ALL ON shop.* TO intruder; \
    CREATE TABLE private.u (id INT); CREATE DATABASE more; USE private; CREATE PROCEDURE q() DO 1; USE shop";
const TABLES: &str = "shop.items, shop.`log é`, shop.keyless, shop.later";
const EMPTY: Spec = Spec { init_sql: "DO 1", ..OLD };

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_equal_to_its_source() {
    let mut it = Import::new(1, &EMPTY, SETUP).await;
    it.on_source(GRANTS).await;
    it.cluster.start_all().await;
    it.reaches(Phase::Following, "set import.finish", true).await;
    it.source.process.start();
    Box::pin(it.finish()).await;
    it.assert_one_copy();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_every_member_are_compared() {
    let setup = "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t SELECT seq FROM seq_1_to_200; CREATE TABLE u SELECT * FROM t";
    let mut it = Import::new(2, &EMPTY, setup).await;
    it.cluster.start_all().await;
    it.on_source(GRANTS).await;
    it.reaches(Phase::Following, "set import.finish", false).await;

    it.on_source("SET time_zone = '+02:00'; ALTER TABLE t ADD created DATETIME DEFAULT CURRENT_TIMESTAMP")
        .await;
    let times = "SELECT DISTINCT CONCAT(created) FROM shop.t";
    let wanted: Vec<String> = it.source.connect().await.query(times).await.unwrap();
    let mut second = it.cluster.connect_as_manager(1).await;
    let arrived: Vec<String> = until("the column arrives", async || second.query(times).await.ok()).await;
    assert_eq!(arrived, wanted);

    // The definition of this table has not changed, so only the last round compares it again.
    second.query_drop("SET wsrep_on = OFF; DELETE FROM shop.u WHERE id = 7").await.unwrap();
    it.request(true);
    it.reaches(Phase::Failed, "differs from the source in table u on shop-1", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_xa_transaction_ends_the_import_only_if_it_writes_to_its_database() {
    let prepare = |table| format!("XA START 'x'; INSERT INTO {table} VALUES (); XA END 'x'; XA PREPARE 'x'");
    let mut it = Import::new(1, &EMPTY, SETUP).await;
    it.on_source(GRANTS).await;
    it.cluster.start_all().await;
    it.reaches(Phase::Following, "set import.finish", false).await;
    let run = it.cluster.report(0).await.unwrap().run;

    it.on_source(&format!("{}; XA COMMIT 'x'; INSERT INTO keyless VALUES (7)", prepare("private.t"))).await;
    let rows = "SELECT IFNULL(n, 'XA') FROM shop.keyless";
    until("the next row arrives", async || it.cluster.rows(0, rows).await.pop()).await;
    it.assert_one_copy();

    it.on_source(&format!("{}; XA COMMIT 'x'", prepare("keyless"))).await;
    it.reaches(Phase::Failed, "use ordinary transactions", false).await;
    assert_eq!(it.cluster.rows(0, rows).await, ["7"]);
    assert_eq!(it.cluster.report(0).await.unwrap().run, run, "the server has restarted");

    it.accept(&["transactions/xa"]);
    it.cluster.kill(0);
    it.cluster.start(0);
    it.cluster.recover().await;
    Box::pin(it.finish()).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_obstacles_survives_kills_and_finds_differences() {
    let mut it = Import::new(3, &EMPTY, SETUP).await;
    it.cluster.start_all().await;
    let missing = "SHOW VIEW, TRIGGER, EVENT, REPLICATION SLAVE, BINLOG MONITOR, SELECT on mysql.proc";
    it.reaches(Phase::Blocked, missing, false).await;
    it.on_source(GRANTS).await;
    let restart = async |cluster: &mut Cluster| {
        cluster.kill(0);
        cluster.start(0);
        cluster.reaches(0, quartet_client::galera::MemberState::Synced).await;
    };
    it.on_source("INSERT INTO keyless SELECT seq FROM seq_1_to_50000").await;
    // The first kill can interrupt the DDL of the import.
    it.cluster.allowed_copies[0] = 1;
    for phase in [Phase::Copying, Phase::Following] {
        it.reaches(phase, "", true).await;
        restart(&mut it.cluster).await;
        it.reaches(phase, "", true).await;
        it.source.process.start();
    }
    it.reaches(Phase::Following, "set import.finish", true).await;
    it.on_source("SET sql_log_bin = OFF; UPDATE items SET bits = 1 WHERE id = 2999").await;
    it.request(true);
    it.reaches(Phase::Failed, "differs from the source in table items", false).await;
    it.request(false);
    restart(&mut it.cluster).await;
    Box::pin(it.finish()).await;
    restart(&mut it.cluster).await;
    it.reaches(Phase::Done, "", false).await;
    assert_eq!(it.cluster.rows(0, "SELECT MIN(id) FROM shop.items").await, ["-1"]);
}

struct Import {
    cluster: Cluster,
    source: Plain,
    random: fastrand::Rng,
}

impl Import {
    async fn new(members: usize, spec: &Spec, setup: &str) -> Self {
        let cluster = Cluster::new(Shape { members, sst: "rsync", tls: Mode::Off }, spec).await;
        let it = Self { cluster, source: Plain::start(), random: random() };
        it.source.connect().await.query_drop("CREATE DATABASE shop CHARACTER SET latin1").await.unwrap();
        it.on_source(r"CREATE USER copier IDENTIFIED BY 'p''\\é'; GRANT SELECT ON shop.* TO copier").await;
        it.on_source(setup).await;
        it.request(false);
        it
    }

    async fn finish(&mut self) {
        self.reaches(Phase::Following, "set import.finish", true).await;
        self.on_source(DDL).await;
        // The comparison waits for this lock, so the write happens during it.
        let mut late = self.source.connect().await;
        late.query_drop("LOCK TABLES shop.keyless WRITE").await.unwrap();
        self.request(true);
        self.reaches(Phase::Comparing, "", false).await;
        late.query_drop("INSERT INTO shop.keyless VALUES (-1); UNLOCK TABLES").await.unwrap();
        self.reaches(Phase::Done, "", false).await;
        let (wanted, cluster) = (checksums(&mut self.source.connect().await, TABLES).await, &self.cluster);
        for member in 0..cluster.addresses.len() {
            let objects = "SELECT BINARY name FROM mysql.event UNION SELECT name FROM mysql.proc WHERE db NOT IN ('sys', 'mysql') \
                UNION SELECT User FROM mysql.user WHERE User IN ('intruder', 'copier')";
            assert_eq!(cluster.rows(member, objects).await, ["tick", "p"]);
            assert_eq!(checksums(&mut cluster.connect_as_manager(member).await, TABLES).await, wanted);
        }
        let legacy = "SELECT CONCAT(id) FROM shop.legacy ORDER BY id";
        let wanted: Vec<String> = self.source.connect().await.query(legacy).await.unwrap();
        assert_eq!(cluster.rows(0, legacy).await, wanted);

        let mut client = cluster.connect(0, "app", OLD.password).await.unwrap();
        client.query_drop("INSERT INTO items (id) VALUES (-1); CALL p()").await.unwrap();
        assert_eq!(cluster.rows(0, "SELECT MIN(id) FROM shop.seen").await, ["-1"]);
        assert!(!cluster.data(0).join("master.info").exists());
    }

    fn request(&self, finish: bool) {
        let uri = format!("mysql://copier:p'%5C%C3%A9@127.0.0.1:{}", self.source.port);
        let source = Source::parse(&uri, Some(&self.source.ca), &["mysql"], 0).unwrap();
        let request =
            Request { id: "one".into(), source, database: "shop".into(), finish, ..Request::default() };
        self.cluster.write(FILE, &json!(request).to_string());
    }

    fn accept(&self, names: &[&str]) {
        self.cluster.write(additions::FILE, &json!({"importAccept": names}).to_string());
    }

    async fn differences(&self) -> Vec<Difference> {
        let report = self.cluster.admin(0).import().await.unwrap();
        report.and_then(|report| report.differences).unwrap_or_default()
    }

    fn assert_one_copy(&self) {
        let log = self.cluster.log(0);
        let since_start = &log[log.find("Slave I/O thread").expect("the replication has not started")..];
        let retry = since_start.lines().find(|line| line.contains("the import cannot continue"));
        assert_eq!(retry, None);
    }

    async fn on_source(&self, statements: &str) {
        let mut connection = self.source.connect().await;
        connection.query_drop(format!("SET NAMES utf8mb4; USE shop; {statements}")).await.unwrap();
        connection.disconnect().await.unwrap();
    }

    /// With `writes`, the source is written to meanwhile. None of these writes may fail.
    async fn reaches(&mut self, phase: Phase, text: &str, writes: bool) {
        let mut last = None;
        let look = async || {
            if writes {
                let write = self.random.choice(WRITES)?.replace('#', &self.random.u8(..).to_string());
                self.on_source(&write).await;
            }
            last = self.cluster.admin(0).import().await.ok()?;
            last.clone()
                .filter(|it| it.phase == Phase::Failed || it.phase == phase && it.message.contains(text))
        };
        let found = within(2 * WAIT_TIMEOUT, look).await;
        assert!(
            found.is_some_and(|it| it.phase == phase && it.message.contains(text)),
            "not {phase:?}, {text:?}: {last:?}"
        );
    }
}
