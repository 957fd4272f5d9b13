//! Who waits for a DDL statement: the writers on its origin, and the other members.

mod backups;
mod endings;
mod locks;

use std::fs;
use std::time::Instant;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_galera::server::PROGRAM;
use quartet_security::Mode;
use quartet_test_support::{Signal, signal, until, until_true};
use tokio::task::JoinHandle;

use super::OLD;
use super::member::{Cluster, Shape, Spec};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE altered (id SERIAL PRIMARY KEY); CREATE TABLE held LIKE altered; CREATE TABLE other LIKE altered",
    ..OLD
};
const ORIGIN: usize = 1;
const COLUMNS: &str = "SELECT COLUMN_NAME FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = 'altered' ORDER BY ORDINAL_POSITION";
/// Longer than the head start of a statement.
const LAG_S: u32 = 7;

// Errors of the server.
const DEADLOCK: u16 = 1213;
const TIME_LIMIT: u16 = 1969;

#[tokio::test(flavor = "multi_thread")]
async fn writers_sleep_until_the_decision_unless_they_are_aborted() {
    const WRITERS: u32 = 200;
    let cluster = start(2).await;

    // The statement stays undecided, because the other member cannot apply it.
    let lock = hold_appliers(&cluster, 0).await;
    let undecided = Sent::new(&cluster, "ALTER TABLE held ADD n INT").await;
    let mut origin = connect(&cluster, ORIGIN).await;
    until("the origin has run it", async || origin.query_drop("SELECT n FROM held").await.ok()).await;

    let mut writers = Vec::new();
    for _ in 0..WRITERS {
        writers.push(Sent::new(&cluster, "INSERT INTO other () VALUES ()").await);
    }
    let aborted = Sent::new(&cluster, "SET wsrep_retry_autocommit = 0; INSERT INTO altered VALUES (1)").await;
    let retried = Sent::new(&cluster, "INSERT INTO altered (id) VALUES (2)").await;
    let killed = Sent::new(&cluster, "INSERT INTO held VALUES (1, 1)").await;
    killed.has_run_for(&cluster, 1).await;

    let sent = write_sets_sent(&mut origin).await;
    origin.query_drop(format!("KILL {}", killed.session)).await.unwrap();
    let rate = wake_ups_per_second(&cluster).await / f64::from(WRITERS);
    assert!(rate < 10.0, "each writer wakes {rate} times a second");
    assert_eq!(write_sets_sent(&mut origin).await, sent, "rows were sent before the decision");

    // This statement needs the locks of two writers.
    let second = Sent::new(&cluster, "ALTER TABLE altered ADD n INT DEFAULT 7, FORCE").await;
    assert_eq!(aborted.error_code().await, DEADLOCK);
    assert!(writers.iter().all(|writer| !writer.task.is_finished()));

    drop(lock);
    for statement in writers.into_iter().chain([undecided, second, retried]) {
        statement.result().await.unwrap();
    }
    killed.result().await.unwrap_err();

    assert_everywhere(&cluster, "SELECT id FROM shop.held", &[]).await;
    assert_everywhere(&cluster, "SELECT COUNT(*) FROM shop.other", &[&WRITERS.to_string()]).await;
    assert_everywhere(&cluster, "SELECT CONCAT(id, ' ', n) FROM shop.altered", &["2 7"]).await;
    assert_no_repair(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_others_wait_for_an_origin_that_lags_behind() {
    let cluster = start(3).await;

    for (statement, error) in [
        ("SET max_statement_time = 3; ALTER TABLE altered ADD late INT, ADD KEY (late)", Some(TIME_LIMIT)),
        ("ALTER TABLE altered ADD n INT", None),
    ] {
        let before = cluster.rows(0, COLUMNS).await;
        let lock = make_origin_lag(&cluster).await;
        let alter = Sent::new(&cluster, statement).await;
        alter.has_run_for(&cluster, LAG_S).await;
        assert_eq!(current_columns(&cluster, 0).await, Some(before), "member 0 has not waited: {statement}");

        drop(lock);
        match error {
            Some(code) => assert_eq!(alter.error_code().await, code),
            None => alter.result().await.unwrap(),
        }
    }

    assert_everywhere(&cluster, COLUMNS, &["id", "n"]).await;
    assert_no_repair(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_others_continue_without_an_origin_that_cannot_begin() {
    let mut cluster = start(3).await;
    pause_origin(&cluster).await;

    for (column, fault) in [("killed", Signal::KILL), ("frozen", Signal::STOP)] {
        let server = cluster.find(ORIGIN, PROGRAM).unwrap();
        let _lock = make_origin_lag(&cluster).await;
        let alter = add_column(&cluster, column).await;
        signal(server, fault);
        others_continue(&cluster, column).await;

        signal(server, Signal::KILL);
        alter.result().await.unwrap_err();
        origin_returns(&cluster).await;
    }

    let _lock = make_origin_lag(&cluster).await;
    add_column(&cluster, "gone").await;
    cluster.kill(ORIGIN);
    others_continue(&cluster, "gone").await;
    cluster.start(ORIGIN);
    origin_returns(&cluster).await;

    assert_everywhere(&cluster, COLUMNS, &["id", "paused", "killed", "frozen", "gone"]).await;
    assert_no_repair(&cluster);
    cluster.allowed_copies[ORIGIN] = 1;
    make_origin_need_a_vote(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_others_wait_for_a_time_limit_only_while_the_origin_is_in_their_component() {
    let mut cluster = start(3).await;

    for (column, scope) in [("frozen", "SESSION"), ("isolated", "SESSION"), ("isolated_too", "GLOBAL")] {
        let server = cluster.find(ORIGIN, PROGRAM).unwrap();
        let before = cluster.rows(ORIGIN, COLUMNS).await;
        let mut lock = run(&cluster, ORIGIN, "FLUSH TABLES altered WITH READ LOCK").await;
        let statements =
            format!("SET {scope} max_statement_time = 600; ALTER TABLE altered ADD {column} INT");
        let alter = Sent::new(&cluster, &statements).await;
        alter.has_run_for(&cluster, LAG_S).await;
        assert_eq!(current_columns(&cluster, 0).await, Some(before), "member 0 has not waited: {column}");

        if column == "frozen" {
            signal(server, Signal::STOP);
        } else {
            lock.query_drop("SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'").await.unwrap();
        }
        others_continue(&cluster, column).await;
        assert_eq!(
            cluster.find(ORIGIN, PROGRAM),
            Some(server),
            "they waited until the server ended: {column}"
        );

        cluster.allowed_copies[ORIGIN] += 1;
        signal(server, Signal::KILL);
        alter.result().await.unwrap_err();
        origin_returns(&cluster).await;
    }

    assert_everywhere(&cluster, COLUMNS, &["id", "frozen", "isolated", "isolated_too"]).await;
    assert_no_repair(&cluster);
}

/// A paused server refuses new DDL. So the pause begins while the statement waits for its manager.
async fn pause_origin(cluster: &Cluster) {
    let manager = cluster.manager(ORIGIN).unwrap();
    signal(manager, Signal::STOP);
    let alter = Sent::new(cluster, "ALTER TABLE altered ADD paused INT").await;
    alter.has_run_for(cluster, 1).await;
    let lock = run(cluster, ORIGIN, "FLUSH TABLES WITH READ LOCK").await;
    run(cluster, 0, "INSERT INTO held () VALUES ()").await;
    signal(manager, Signal::CONT);

    others_continue(cluster, "paused").await;
    drop(lock);
    alter.result().await.unwrap();
    cluster.settle().await;
}

/// An earlier statement fails only on the origin. The others cannot vote on it while they wait.
async fn make_origin_need_a_vote(cluster: &Cluster) {
    run(cluster, ORIGIN, "SET wsrep_on = OFF; CREATE TABLE extra LIKE other").await;
    let lock = make_origin_lag(cluster).await;
    run(cluster, 0, "CREATE TABLE extra LIKE other").await;
    add_column(cluster, "outvoted").await;

    drop(lock);
    others_continue(cluster, "outvoted").await;
}

/// Statements that a session of the origin is running.
struct Sent {
    session: u32,
    task: JoinHandle<mysql_async::Result<()>>,
}

impl Sent {
    async fn new(cluster: &Cluster, statements: &str) -> Self {
        let mut connection = connect(cluster, ORIGIN).await;
        let statements = statements.to_owned();
        Self {
            session: connection.id(),
            task: tokio::spawn(async move { connection.query_drop(statements).await }),
        }
    }

    async fn has_run_for(&self, cluster: &Cluster, seconds: u32) {
        let mut origin = connect(cluster, ORIGIN).await;
        let query = format!(
            "SELECT INFO IS NOT NULL AND TIME >= {seconds} FROM information_schema.PROCESSLIST WHERE ID = {}",
            self.session
        );
        let has_run = async || origin.query_first(&query).await.unwrap().expect("the statement has ended");
        until_true("the statement has waited", has_run).await;
    }

    async fn result(self) -> mysql_async::Result<()> {
        until_true("the statement ends", async || self.task.is_finished()).await;
        self.task.await.unwrap()
    }

    async fn error_code(self) -> u16 {
        match self.result().await {
            Err(mysql_async::Error::Server(error)) => error.code,
            other => panic!("no error of the server: {other:?}"),
        }
    }
}

async fn start(members: usize) -> Cluster {
    // Then no applier is free while a member waits, as under load.
    start_with(members, "wsrep_slave_threads = 1").await
}

async fn start_with(members: usize, config: &'static str) -> Cluster {
    let mut cluster = Cluster::new(Shape { members, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.config = config;
    cluster.start_all().await;
    assert_everywhere(&cluster, "SELECT COUNT(*) FROM shop.other", &["0"]).await;
    cluster
}

async fn connect(cluster: &Cluster, member: usize) -> Conn {
    let mut connection = cluster.connect_as_manager(member).await;
    connection.query_drop("USE shop").await.unwrap();
    connection
}

async fn run(cluster: &Cluster, member: usize, statements: &str) -> Conn {
    let mut connection = connect(cluster, member).await;
    connection.query_drop(statements).await.expect(statements);
    connection
}

/// The member applies no change of `held` until the session ends. This lock does not pause it.
async fn hold_appliers(cluster: &Cluster, member: usize) -> Conn {
    cluster.rows(member, "SELECT id FROM shop.held").await;
    run(cluster, member, "FLUSH TABLES held WITH READ LOCK").await
}

/// Stands for a large transaction, which the origin applies until the session ends.
async fn make_origin_lag(cluster: &Cluster) -> Conn {
    let lock = hold_appliers(cluster, ORIGIN).await;
    run(cluster, 0, "INSERT INTO held () VALUES ()").await;
    lock
}

async fn add_column(cluster: &Cluster, column: &str) -> Sent {
    send_ordered(cluster, &format!("ALTER TABLE altered ADD {column} INT")).await
}

/// Returns when Galera has ordered the statement.
async fn send_ordered(cluster: &Cluster, statement: &str) -> Sent {
    let mut origin = connect(cluster, ORIGIN).await;
    let before = write_sets_sent(&mut origin).await;
    let sent = Sent::new(cluster, statement).await;
    until_true("the statement is sent", async || write_sets_sent(&mut origin).await > before).await;
    sent
}

async fn others_continue(cluster: &Cluster, column: &str) {
    for member in [0, 2] {
        let has_column =
            async || current_columns(cluster, member).await.into_iter().flatten().any(|name| name == column);
        until_true(&format!("member {member} has the column {column}"), has_column).await;
        run(cluster, member, "INSERT INTO other () VALUES ()").await;
    }
}

async fn origin_returns(cluster: &Cluster) {
    until("a new server runs", async || cluster.connect(ORIGIN, "app", SPEC.password).await.ok()).await;
    cluster.settle().await;
}

/// Does not wait for running DDL. `None` if DDL has aborted the query, which opens the table.
async fn current_columns(cluster: &Cluster, member: usize) -> Option<Vec<String>> {
    match connect(cluster, member).await.query(COLUMNS).await {
        Err(mysql_async::Error::Server(error)) if error.code == DEADLOCK => None,
        columns => Some(columns.unwrap()),
    }
}

async fn write_sets_sent(server: &mut Conn) -> u64 {
    let status = server.query_first("SHOW GLOBAL STATUS LIKE 'wsrep_replicated'").await.unwrap();
    let (_, count): (String, u64) = status.unwrap();
    count
}

/// The IDs of the member's sessions that fulfill the condition. Does not wait for other members' writes.
async fn sessions(cluster: &Cluster, member: usize, condition: &str) -> Vec<u32> {
    let query = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE {condition}");
    let mut connection = connect(cluster, member).await;
    let ids = connection.query(query).await.unwrap();
    connection.disconnect().await.unwrap();
    ids
}

/// Counts those of all threads of the origin's server.
async fn wake_ups_per_second(cluster: &Cluster) -> f64 {
    const SAMPLE: f64 = 2000.0;
    let server = cluster.find(ORIGIN, PROGRAM).unwrap();
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<f64>().ok())
    };
    let total =
        || fs::read_dir(format!("/proc/{server}/task")).unwrap().flatten().filter_map(of_thread).sum::<f64>();

    let start = Instant::now();
    let before = total();
    let count =
        until("the threads wake", async || Some(total() - before).filter(|count| *count > SAMPLE)).await;
    count / start.elapsed().as_secs_f64()
}

async fn assert_everywhere(cluster: &Cluster, query: &str, wanted: &[&str]) {
    for member in 0..cluster.addresses.len() {
        assert_eq!(cluster.rows(member, query).await, wanted, "member {member}");
    }
}

/// No member was expelled, or has had a full copy after its first one.
fn assert_no_repair(cluster: &Cluster) {
    assert_eq!(cluster.expulsions(), 0);
    cluster.assert_no_needless_copy();
}
