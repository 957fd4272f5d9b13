//! Locks that hold up replication or clients, and DDL that only looks like them.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::findings::FindingKind::{ReplicaStalled, ReplicationHeldUp, SessionsBlocked};
use quartet_test_support::{sized, until_true, within};
use tokio::task::{JoinHandle, JoinSet};

use super::{Cluster, all_clear, assert_unchanged_state, connect, reported, run, start, stop};

const HOLDER: &str = "has locked a table, probably as the user app in the database shop";
/// The statements of the manual.
const SHOW_LOCKS: [&str; 3] = [
    "SET wsrep_on = OFF; INSTALL SONAME 'metadata_lock_info'",
    "SELECT ID, USER, TABLE_SCHEMA, TABLE_NAME FROM information_schema.METADATA_LOCK_INFO \
     JOIN information_schema.PROCESSLIST ON ID = THREAD_ID \
     WHERE TABLE_NAME <> '' AND USER <> 'system user' AND STATE NOT LIKE 'Waiting%' ORDER BY TIME DESC",
    "UNINSTALL SONAME 'metadata_lock_info'",
];
const SHOW_BLOCKER: &str = "SELECT DISTINCT trx_mysql_thread_id FROM information_schema.INNODB_TRX \
    JOIN information_schema.INNODB_LOCK_WAITS ON blocking_trx_id = trx_id WHERE trx_state <> 'LOCK WAIT'";

#[tokio::test(flavor = "multi_thread")]
async fn the_member_with_a_locked_table_names_its_holder() {
    let mut cluster = start(2, "").await;

    // An applier waits for the lock, and DDL for that applier. There is no flow control.
    let lock = run(&cluster, 1, "LOCK TABLES t READ").await;
    run(&cluster, 0, "INSERT INTO t VALUES ()").await;
    let alter = send(&cluster, 1, "ALTER TABLE u ADD n INT").await;
    has_session(&cluster, 1, "INFO LIKE 'ALTER%' AND TIME >= 2").await;
    let write = send(&cluster, 0, "INSERT INTO v VALUES ()").await;
    reported(&cluster, 1, ReplicationHeldUp, HOLDER).await;
    assert_unchanged_state(&cluster, 1).await;
    assert!(!alter.is_finished() && !write.is_finished());

    let mut administrator = cluster.connect_as_manager(1).await;
    let [install, show, uninstall] = SHOW_LOCKS;
    administrator.query_drop(install).await.unwrap();
    let (holder, ..): (u32, String, String, String) = administrator.query_first(show).await.unwrap().unwrap();
    assert_eq!(holder, lock.id());
    administrator.query_drop(format!("{uninstall}; KILL {holder}")).await.unwrap();
    administrator.disconnect().await.unwrap();
    finish(alter).await.unwrap();
    finish(write).await.unwrap();
    all_clear(&cluster, 1).await;

    // The member's own DDL waits for the lock, and the appliers for that DDL.
    let _lock = run(&cluster, 1, "LOCK TABLES t READ").await;
    let alter = send(&cluster, 1, "ALTER TABLE t ADD n INT").await;
    reported(&cluster, 1, ReplicationHeldUp, HOLDER).await;
    assert!(!alter.is_finished());

    stop(&cluster, 1).await;
    cluster.start(1);
    cluster.settle().await;
    run(&cluster, 1, "INSERT INTO t (n) VALUES (1)").await;
    assert_eq!(cluster.findings(1).await, []);
    cluster.assert_no_finding(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_global_read_lock_is_held_up_and_then_stalled() {
    let cluster = start(2, "").await;

    for (statements, stalls) in
        [("BACKUP STAGE START; BACKUP STAGE BLOCK_COMMIT", false), ("FLUSH TABLES WITH READ LOCK", true)]
    {
        let mut lock = cluster.connect_as_manager(1).await;
        lock.query_drop(statements).await.unwrap();
        run(&cluster, 0, "INSERT INTO t VALUES ()").await;
        let held_up = reported(&cluster, 1, ReplicationHeldUp, "a global read lock").await;

        if stalls {
            let has_stalled = async || cluster.logged_findings(1).contains(&ReplicaStalled).then_some(());
            within(Duration::from_mins(4), has_stalled).await.expect("the member does not stall");
            assert_eq!(reported(&cluster, 1, ReplicaStalled, "").await.remedy, held_up.remedy);
        }

        cluster.connect_as_manager(1).await.query_drop(format!("KILL {}", lock.id())).await.unwrap();
        all_clear(&cluster, 1).await;
        cluster.settle().await;
    }

    assert_eq!(cluster.rows(1, "SELECT COUNT(*) FROM shop.t").await, ["2"]);
    cluster.assert_no_finding(0);
}

/// Other DDL waits behind it on both members, in the same state as DDL that waits for a lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_alter_is_no_finding() {
    // Longer than a lock may hold up a member. In the long tier, also longer than a member may stall.
    let seconds = sized(45, 135);
    let cluster = start(2, "").await;
    run(&cluster, 0, "CREATE EVENT later ON SCHEDULE AT NOW() + INTERVAL 1 DAY DO DO 1").await;

    // Unlike that of a large table, this statement takes its time on any machine, and needs no processor.
    let slow = format!("ALTER EVENT later ON SCHEDULE AT NOW() + INTERVAL 9999 + SLEEP({seconds}) SECOND");
    let mut statements = vec![send(&cluster, 0, &slow).await];
    has_session(&cluster, 0, "STATE = 'User sleep' AND INFO LIKE 'ALTER%'").await;
    for (member, statement) in
        [(0, "ALTER TABLE t FORCE"), (1, "ALTER TABLE u FORCE"), (1, "INSERT INTO v VALUES ()")]
    {
        statements.push(send(&cluster, member, statement).await);
    }

    for statement in statements {
        let has_ended = async || statement.is_finished().then_some(());
        within(Duration::from_secs(3 * seconds), has_ended).await.expect("a statement does not end");
        statement.await.unwrap().unwrap();
    }
    cluster.assert_no_finding(0);
    cluster.assert_no_finding(1);
}

/// The waits on member 2 begin first, so a finding about them would come first.
#[tokio::test(flavor = "multi_thread")]
async fn a_locked_row_or_table_that_clients_wait_for_is_reported_but_no_hot_row() {
    let cluster = start(3, "").await;
    for member in 0..3 {
        cluster.takes_clients(member).await;
    }
    run(&cluster, 2, "INSERT INTO t VALUES (1); INSERT INTO v VALUES (1)").await;
    let mut clients = JoinSet::new();
    let mut repeat = |mut connection: Conn, statements: &'static str| {
        clients.spawn(async move {
            loop {
                let _ = connection.query_drop(statements).await;
            }
        });
    };
    for _ in 0..3 {
        repeat(connect(&cluster, 2).await, "BEGIN; SELECT id FROM v FOR UPDATE; DO SLEEP(4); COMMIT");
    }
    repeat(run(&cluster, 2, "DO GET_LOCK('leader', 1)").await, "DO SLEEP(600)");
    repeat(connect(&cluster, 2).await, "DO GET_LOCK('leader', 600)");
    has_session(&cluster, 2, "STATE = 'User lock' AND TIME >= 5").await;

    // These clients time out, and try again.
    let row = run(&cluster, 0, "SET wsrep_sync_wait = 1; BEGIN; SELECT id FROM t FOR UPDATE").await;
    for seconds in [7, 50] {
        let connection = run(&cluster, 0, &format!("SET innodb_lock_wait_timeout = {seconds}")).await;
        repeat(connection, "SELECT id FROM t FOR UPDATE");
    }
    let mut table = run(&cluster, 1, "LOCK TABLES u WRITE").await;
    let reader = send(&cluster, 1, "SELECT id FROM u").await;

    let both_report = async || {
        [0, 1].iter().all(|member| cluster.logged_findings(*member).contains(&SessionsBlocked)).then_some(())
    };
    within(Duration::from_mins(3), both_report).await.expect("no sessions are reported as blocked");
    reported(&cluster, 0, SessionsBlocked, "a transaction of the user app in the database shop").await;
    reported(&cluster, 1, SessionsBlocked, "in the database shop keep waiting for a table").await;
    cluster.assert_no_finding(2);

    let mut administrator = cluster.connect_as_manager(0).await;
    let holder: u32 = administrator.query_first(SHOW_BLOCKER).await.unwrap().unwrap();
    assert_eq!(holder, row.id());
    administrator.query_drop(format!("KILL {holder}")).await.unwrap();
    clients.abort_all();
    table.query_drop("UNLOCK TABLES").await.unwrap();
    finish(reader).await.unwrap();
    all_clear(&cluster, 0).await;
    all_clear(&cluster, 1).await;
}

async fn send(cluster: &Cluster, member: usize, statement: &str) -> JoinHandle<mysql_async::Result<()>> {
    let mut connection = connect(cluster, member).await;
    let statement = statement.to_owned();
    tokio::spawn(async move { connection.query_drop(statement).await })
}

async fn finish(statement: JoinHandle<mysql_async::Result<()>>) -> mysql_async::Result<()> {
    until_true("the statement ends", async || statement.is_finished()).await;
    statement.await.unwrap()
}

async fn has_session(cluster: &Cluster, member: usize, condition: &str) {
    let mut connection = cluster.connect_as_manager(member).await;
    let query = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE {condition}");
    until_true(condition, async || connection.query_first::<u64, _>(&query).await.unwrap().is_some()).await;
    connection.disconnect().await.unwrap();
}
