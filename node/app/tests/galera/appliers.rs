//! Several appliers share their syncs, keep the members equal, and do not stay deadlocked.

use futures::future::join_all;
use mysql_async::prelude::Queryable;
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::{random, sized, until_true, within};

use super::member::{Cluster, START_TIMEOUT, Shape, Spec};
use super::{OLD, checksums};

const CLIENTS: u32 = 16;
/// With this method, member 0 keeps its clients while it is the donor of a restarted member 1.
const SHAPE: Shape = Shape { members: 2, sst: "mariabackup", tls: Mode::Off };
const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE plain (id INT PRIMARY KEY); CREATE TABLE keyless (n INT); \
        CREATE TABLE parent (id INT PRIMARY KEY, name INT UNIQUE); \
        CREATE TABLE child (id SERIAL PRIMARY KEY, parent INT REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    ..OLD
};
/// They depend on each other in every way. `#` and `$` are small random numbers.
const WRITES: [&str; 9] = [
    "REPLACE INTO parent VALUES (#, $)",
    "INSERT INTO parent VALUES (#, $) ON DUPLICATE KEY UPDATE name = NULL",
    "UPDATE IGNORE parent SET id = # WHERE name = $",
    "DELETE FROM parent WHERE name = $",
    "INSERT INTO child (parent) SELECT id FROM parent WHERE id BETWEEN # AND $",
    "UPDATE child SET parent = # WHERE parent = $",
    "INSERT INTO keyless VALUES (#)",
    "DELETE FROM keyless WHERE n = #",
    "ALTER TABLE child COMMENT '#'",
];
/// A changed row, a duplicate, a deadlock and a missing parent.
const CONFLICTS: [u16; 4] = [1020, 1062, 1213, 1452];
/// Galera can abort an `ALTER` before it is sent, if other DDL changes the table (MDEV-32938).
const INTERRUPTED: u16 = 1317;

#[tokio::test(flavor = "multi_thread")]
async fn appliers_share_syncs_and_keep_the_order_of_dependent_writes() {
    let mut cluster = Cluster::new(SHAPE, &SPEC).await;
    cluster.archives = true;
    cluster.start_all().await;

    // The wait stands for a slow sync, during which further commits can join.
    cluster.rows(1, "SET GLOBAL binlog_commit_wait_count = 8, GLOBAL binlog_commit_wait_usec = 200000").await;
    let syncs = async || {
        cluster.rows(1, "SELECT COUNT(*) FROM shop.plain").await;
        status(&cluster, 1, "BINLOG_GROUP_COMMITS").await
    };
    let before = syncs().await;
    let inserts =
        |client| (0..20).map(|row| format!("INSERT INTO plain VALUES ({})", 100 * client + row)).collect();
    join_all((0..CLIENTS).map(|client| run(&cluster, inserts(client)))).await;
    let shared = syncs().await - before;
    println!("{shared} syncs for {} commits", CLIENTS * 20);
    assert!(3 * shared <= u64::from(CLIENTS) * 20);

    cluster.rows(1, "SET GLOBAL binlog_commit_wait_usec = 2000").await;
    let mut random = random();
    let mut write = |_| {
        let write = WRITES[random.usize(..WRITES.len())];
        let write = if write.starts_with("ALTER") && random.u8(..20) > 0 { WRITES[0] } else { write };
        write.replace('#', &random.u8(..30).to_string()).replace('$', &random.u8(..30).to_string())
    };
    let scripts: Vec<_> = (0..CLIENTS).map(|_| (0..sized(150, 3000)).map(&mut write).collect()).collect();
    join_all(scripts.into_iter().map(|script| run(&cluster, script))).await;

    await_catch_up(&cluster).await;
    println!("{} deadlocks of appliers", deadlocks(&cluster));
    let mut tables = Vec::new();
    for member in 0..2 {
        assert_eq!(cluster.rows(member, "SELECT COUNT(*) FROM shop.plain").await, ["320"]);
        let mut connection = cluster.connect_as_manager(member).await;
        tables.push(checksums(&mut connection, "shop.parent, shop.child, shop.keyless").await);
    }
    assert_eq!(tables[0], tables[1]);
    assert_eq!(cluster.expulsions(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deadlocked_appliers_cost_one_restart_while_the_other_member_serves() {
    const APPLIERS: &str = "SELECT @@wsrep_slave_threads";
    let mut cluster = Cluster::new(SHAPE, &SPEC).await;
    cluster.start_all().await;
    let connect = async || cluster.connect(0, "app", SPEC.password).await.unwrap();
    let (mut holder, mut mover) = (connect().await, connect().await);
    holder.query_drop("INSERT INTO parent VALUES (1, 1), (2, 2)").await.unwrap();
    holder.query_drop("INSERT INTO child VALUES (1, 1)").await.unwrap();
    assert_eq!(cluster.rows(1, "SELECT parent FROM shop.child").await, ["1"]);
    let appliers = cluster.rows(1, APPLIERS).await;

    // Member 1 begins both transactions at once, and the inserts delay the earlier one.
    let mut pause = cluster.connect_as_manager(1).await;
    pause.query_drop("FLUSH TABLES WITH READ LOCK").await.unwrap();
    mover.query_drop("BEGIN").await.unwrap();
    mover.query_drop("INSERT INTO plain SELECT seq FROM seq_1_to_100000").await.unwrap();

    // Because the child's update waits for its old parent, it does not send that parent's key.
    holder.query_drop("BEGIN").await.unwrap();
    holder.query_drop("SELECT id FROM parent WHERE id = 1 FOR UPDATE").await.unwrap();
    let release = async {
        let waits = async || status(&cluster, 0, "INNODB_ROW_LOCK_CURRENT_WAITS").await == 1;
        until_true("the update waits", waits).await;
        holder.query_drop("ROLLBACK").await.unwrap();
    };
    tokio::join!(mover.query_drop("UPDATE child SET parent = 2 WHERE id = 1"), release).0.unwrap();
    mover.query_drop("COMMIT").await.unwrap();
    mover.query_drop("DELETE FROM parent WHERE id = 1").await.unwrap();
    pause.query_drop("UNLOCK TABLES").await.unwrap();

    // Flow control would stop these for good. None of them may fail.
    for row in 1..=500 {
        mover.query_drop(format!("INSERT INTO plain VALUES (-{row})")).await.unwrap();
    }

    await_catch_up(&cluster).await;
    assert_eq!(deadlocks(&cluster), 1);
    assert_eq!(cluster.rows(1, "SELECT parent FROM shop.child").await, ["2"]);
    assert_eq!(cluster.rows(1, "SELECT COUNT(*) FROM shop.plain").await, ["100500"]);
    until_true("all appliers run again", async || cluster.rows(1, APPLIERS).await == appliers).await;
    cluster.assert_no_needless_copy();
}

/// Member 1 may be restarted on its way.
async fn await_catch_up(cluster: &Cluster) {
    let last = status(cluster, 0, "WSREP_LAST_COMMITTED").await;
    let has_caught_up = async || {
        let report = cluster.report(1).await.filter(|report| report.state == MemberState::Synced)?;
        report.position.filter(|position| position.seqno >= last)
    };
    within(START_TIMEOUT, has_caught_up).await.expect("member 1 does not catch up");
}

async fn status(cluster: &Cluster, member: usize, name: &str) -> u64 {
    let query =
        format!("SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = '{name}'");
    cluster.rows(member, &query).await.concat().parse().unwrap()
}

fn deadlocks(cluster: &Cluster) -> usize {
    cluster.log(1).matches("the appliers wait for each other").count()
}

async fn run(cluster: &Cluster, statements: Vec<String>) {
    let mut client = cluster.connect(0, "app", SPEC.password).await.unwrap();
    for statement in statements {
        match client.query_drop(&statement).await {
            Err(mysql_async::Error::Server(error)) if CONFLICTS.contains(&error.code) => {}
            Err(mysql_async::Error::Server(error))
                if error.code == INTERRUPTED && statement.starts_with("ALTER") => {}
            done => done.expect(&statement),
        }
    }
}
