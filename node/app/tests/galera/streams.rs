//! Real consumers of the binary log change their member. They get every row, or an error.

use std::collections::BTreeSet;
use std::process::Command;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use quartet_client::galera::Privileges;
use quartet_security::Mode;
use quartet_test_support::installed::{java_arguments, tests_folder};
use quartet_test_support::{Process, WAIT_TIMEOUT, random, until, until_true, within};

use super::OLD;
use super::member::{Cluster, Shape, Spec};
use super::plain::Plain;

const TABLE: &str = "CREATE TABLE shop.t (id INT PRIMARY KEY)";
const REPORT: &str = "CREATE TABLE shop.report (id INT AUTO_INCREMENT PRIMARY KEY)";
const BY_GTID: &str = "MASTER_USE_GTID = slave_pos";
const SPEC: Spec = Spec { init_sql: TABLE, users: &["app", "cdc"], ..OLD };

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_continues_on_any_member_or_gets_an_error() {
    let (mut random, outside) = (random(), Plain::start());
    let shape =
        Shape { members: 3, sst: if random.bool() { "rsync" } else { "mariabackup" }, tls: Mode::Off };
    let mut cluster = Cluster::new(shape, &SPEC).await;
    // The members begin with logs whose GTIDs differ.
    cluster.archives = true;
    cluster.start_all().await;
    cluster.config = Privileges::REPLICATION_CONFIG;
    for member in (0..3).rev() {
        cluster.kill(member);
        cluster.start(member);
        cluster.settle().await;
    }
    cluster.limit_users(&[("cdc", false, true)]).await;
    // The replica does not have this event, and its member is lost later.
    cluster.rows(1, "CREATE EVENT shop.tick ON SCHEDULE EVERY 1 DAY DO DO 1").await;
    let (mut replica, mut rows) = (empty_replica(&outside, &cluster).await, 0);
    for step in 0..9 {
        if step == 2 {
            // An IST leaves out failed statements, which the others have counted.
            cluster.kill(2);
            cluster.connect_as_manager(0).await.query_drop(TABLE).await.unwrap_err();
            insert(&cluster, 0, &mut rows).await;
            cluster.start(2);
            cluster.settle().await;
        }
        insert(&cluster, random.usize(..3), &mut rows).await;
        assert_eq!(follow(&mut replica, &cluster, step % 3, BY_GTID, rows).await, Ok(()));
    }

    // After a full copy, the member has no log of the rows that the replica lacks.
    insert(&cluster, 0, &mut rows).await;
    cluster.kill(1);
    let is_taken_over = async || {
        let enabled = "SELECT name FROM mysql.event WHERE status = 'ENABLED'";
        [cluster.rows(0, enabled).await, cluster.rows(2, enabled).await].concat() == ["tick"]
    };
    until_true("another member runs the event", is_taken_over).await;
    std::fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.start(1);
    cluster.settle().await;
    insert(&cluster, 1, &mut rows).await;
    assert_eq!(follow(&mut replica, &cluster, 1, BY_GTID, rows).await, Err(1236));
    for member in [2, 1] {
        assert_eq!(follow(&mut replica, &cluster, member, BY_GTID, rows).await, Ok(()));
        insert(&cluster, member, &mut rows).await;
    }
    let logs: Vec<(String, u64)> =
        cluster.connect_as_manager(0).await.query("SHOW BINARY LOGS").await.unwrap();
    let by_file = format!("MASTER_USE_GTID = no, MASTER_LOG_FILE = '{}', MASTER_LOG_POS = 4", logs[0].0);
    assert_eq!(follow(&mut replica, &cluster, 2, &by_file, rows).await, Err(1236));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_one_member_has_logged_never_reaches_a_replica_late() {
    let (mut random, outside) = (random(), Plain::start());
    let mut cluster = Cluster::new(Shape { members: 3, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.config = Privileges::REPLICATION_CONFIG;
    cluster.start_all().await;
    cluster.limit_users(&[("cdc", false, true)]).await;
    let mut replica = empty_replica(&outside, &cluster).await;
    cluster.rows(0, REPORT).await;

    let mut rows = 0;
    for _ in 0..60 {
        for _ in 0..random.usize(..4) {
            let member = random.usize(..3);
            match random.u8(..4) {
                0 => fail_to_replace(&cluster, member, random.bool()).await,
                1 => _ = cluster.rows(member, "FLUSH LOCAL BINARY LOGS").await,
                _ => _ = cluster.rows(member, "INSERT INTO shop.report VALUES ()").await,
            }
        }
        insert(&cluster, random.usize(..3), &mut rows).await;

        let member = random.usize(..3);
        assert_eq!(follow(&mut replica, &cluster, member, BY_GTID, rows).await, Ok(()));
        let report = "SELECT id FROM shop.report ORDER BY id";
        assert_eq!(replica.query::<String, _>(report).await.unwrap(), cluster.rows(member, report).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_continues_on_another_member() {
    let folder = tests_folder("galera/debezium");
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.config = Privileges::REPLICATION_CONFIG;
    cluster.start_all().await;
    cluster.limit_users(&[("cdc", false, true)]).await;
    let mut java = Command::new("java");
    java.args(java_arguments(&folder)).arg(folder.join("Consumer.java")).current_dir(cluster.folder());
    let (mut consumer, mut rows) = (Process::logged(java, cluster.folder().join("debezium.log")), 0);
    cluster.rows(0, REPORT).await;
    for member in [0, 1, 0, 1] {
        insert(&cluster, 0, &mut rows).await;
        cluster.rows(member, "FLUSH LOCAL BINARY LOGS").await;
        consumer.command.env("MEMBER", cluster.addresses[member].to_string());
        consumer.start();
        for round in 0..3 {
            if round > 0 {
                fail_to_replace(&cluster, round - 1, false).await;
            }
            if round == 2 {
                // The log has the manager's statement for that, which Debezium must be able to read.
                cluster.write("app", &format!("password-{rows}"));
                cluster.limit_users(&[("cdc", false, true)]).await;
            }
            insert(&cluster, 1, &mut rows).await;
            let look = async || {
                assert!(consumer.runs(), "{}", consumer.output());
                let seen: BTreeSet<u32> = consumer
                    .output()
                    .lines()
                    .filter_map(|line| line.split_once("row ")?.1.parse().ok())
                    .collect();
                seen.into_iter().eq(0..rows).then_some(())
            };
            within(5 * WAIT_TIMEOUT, look).await.expect("rows are missing");
        }
        // Debezium rewrites this file in place, so a kill can leave it empty. A serialized map ends with `x`.
        let file = cluster.folder().join("offsets");
        let whole = async || std::fs::read(&file).ok().filter(|bytes| bytes.ends_with(b"}x"));
        let offsets = until("the position is saved", whole).await;
        consumer.kill();
        std::fs::write(&file, offsets).unwrap();
    }
    assert_eq!(consumer.output().matches("r row 0\n").count(), 1, "only the first start reads the table");
}

async fn empty_replica(server: &Plain, cluster: &Cluster) -> Conn {
    let start = cluster.rows(1, "SELECT @@gtid_binlog_pos").await.concat();
    let setup = format!(
        "CREATE DATABASE shop; {TABLE}; SET GLOBAL server_id = 9; SET GLOBAL replicate_wild_do_table = 'shop.%'; \
         SET GLOBAL gtid_slave_pos = '{start}'"
    );
    let mut replica = server.connect().await;
    replica.query_drop(setup).await.unwrap();
    replica
}

/// This member logs a `DROP TABLE` that the others do not have. Then the table is created again.
async fn fail_to_replace(cluster: &Cluster, member: usize, after_a_row: bool) {
    let key = if after_a_row { "id" } else { "missing" };
    let replace = format!(
        "CREATE OR REPLACE TABLE shop.report (PRIMARY KEY ({key})) SELECT 1 AS id UNION ALL SELECT 1"
    );
    cluster.rows(member, "SELECT COUNT(*) FROM shop.report").await;
    cluster.connect_as_manager(member).await.query_drop(replace).await.unwrap_err();
    cluster.rows(member, REPORT).await;
}

async fn insert(cluster: &Cluster, member: usize, rows: &mut u32) {
    for id in *rows..*rows + 5 {
        cluster.rows(member, &format!("INSERT INTO shop.t VALUES ({id})")).await;
    }
    *rows += 5;
}

/// Waits for the last row, and stops the replica. Returns the member's error.
async fn follow(
    replica: &mut Conn,
    cluster: &Cluster,
    member: usize,
    from: &str,
    rows: u32,
) -> Result<(), u16> {
    let (host, password) = (cluster.addresses[member], SPEC.password);
    let change = format!(
        "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_USER = 'cdc', MASTER_PASSWORD = '{password}', {from}; START SLAVE"
    );
    replica.query_drop(change).await.unwrap();
    let look = async || {
        let status: Row = replica.query_first("SHOW SLAVE STATUS").await.unwrap()?;
        assert_eq!(status.get::<String, _>("Last_SQL_Error")?, "");
        let (count, end): (u32, u32) =
            replica.query_first("SELECT COUNT(*), IFNULL(MAX(id) + 1, 0) FROM shop.t").await.unwrap()?;
        assert_eq!(count, end, "rows are missing");
        match status.get::<String, _>("Slave_IO_Running")?.as_str() {
            "No" => status.get::<u16, _>("Last_IO_Errno").map(Err),
            _ => (end == rows).then_some(Ok(())),
        }
    };
    let result = until("the replica has all rows or an error", look).await;
    replica.query_drop("STOP SLAVE").await.unwrap();
    result
}
