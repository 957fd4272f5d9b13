//! Statements and transactions that fail on some members.

use std::path::Path;

use mysql_async::prelude::Queryable;
use quartet_client::galera::MemberState;
use quartet_galera::server::Children;
use quartet_galera::trial;
use quartet_security::Mode;
use quartet_test_support::{Signal, random, server_folder, signal, sized, until, until_true};

use super::OLD;
use super::member::{Cluster, Shape, Spec};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE orders (id INT PRIMARY KEY); CREATE TABLE keyless (n INT); INSERT INTO keyless VALUES (1), (2)",
    ..OLD
};
/// These have no effect.
const MISTAKES: [&str; 8] = [
    "ALTER TABLE keyless ADD FOREIGN KEY (n) REFERENCES odrers (id)",
    "CREATE TABLE parts (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES orders (di))",
    "CREATE TABLE parts (id INT, number INT AUTO_INCREMENT)",
    "CREATE TRIGGER noted BEFORE INSERT ON orders FOR EACH ROW SET NEW.di = 1",
    "RENAME TABLE orders TO renamed, missing TO found",
    "DROP VIEW missing",
    "DROP USER missing",
    "LOCK TABLES orders READ; DROP TABLE keyless, orders",
];
const FULL_COPY: &str = "requesting a full copy";

async fn start(members: usize) -> Cluster {
    let mut cluster = Cluster::new(Shape { members, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    cluster
}

async fn run(cluster: &Cluster, member: usize, statements: &str) -> mysql_async::Result<()> {
    cluster
        .connect_as_manager(member)
        .await
        .query_drop(format!("USE shop; SET wsrep_sync_wait = 15; {statements}"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_transaction_is_kept_although_most_members_cannot_apply_it() {
    let mut cluster = start(3).await;
    for (order, crashes) in [(1, false), (2, true)] {
        run(&cluster, 2, "SELECT * FROM keyless; SET wsrep_on = OFF; UPDATE keyless SET n = n + 10")
            .await
            .unwrap();
        // The others receive the transaction, but apply it only after the client has its answer.
        let mut locks = Vec::new();
        for member in 0..2 {
            let mut lock = cluster.connect_as_manager(member).await;
            lock.query_drop("FLUSH TABLES WITH READ LOCK").await.unwrap();
            locks.push(lock);
        }
        let transaction =
            format!("BEGIN; UPDATE keyless SET n = n + 1; INSERT INTO orders VALUES ({order}); COMMIT");
        run(&cluster, 2, &transaction).await.unwrap();
        if crashes {
            cluster.kill(2);
        }

        cluster.allowed_copies[0] += 1;
        cluster.allowed_copies[1] += 1;
        let expelled = cluster.expulsions();
        drop(locks);
        until_true("both members have stopped", async || cluster.expulsions() >= expelled + 2).await;
        for member in 0..2 {
            cluster.reaches(member, MemberState::Waiting).await;
        }
        if crashes {
            cluster.start(2);
        }
        cluster.recover().await;

        let wanted = [(1 + 11 * order).to_string(), (2 + 11 * order).to_string()];
        for member in 0..3 {
            assert_eq!(cluster.rows(member, "SELECT MAX(id) FROM shop.orders").await, [order.to_string()]);
            assert_eq!(cluster.rows(member, "SELECT n FROM shop.keyless ORDER BY n").await, wanted);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_ddl_costs_an_absent_member_no_copy() {
    let mut cluster = start(3).await;
    refuses_to_number_rows_in_different_orders(&cluster).await;
    refuses_to_drop_partitions_that_differ(&cluster).await;

    let view = "CREATE DEFINER = app VIEW v AS SELECT 1; ALTER VIEW v AS SELECT CURRENT_USER()";
    run(&cluster, 0, view).await.unwrap();
    assert_eq!(cluster.rows(1, "SELECT * FROM shop.v").await, cluster.rows(0, "SELECT * FROM shop.v").await);
    run(&cluster, 0, "DROP VIEW v").await.unwrap();

    // Without a binary log, MariaDB would send the question mark.
    let with_parameter = "EXECUTE IMMEDIATE 'ALTER TABLE orders ADD n INT DEFAULT ?' USING 7";
    let refusal = run(&cluster, 0, with_parameter).await.unwrap_err().to_string();
    assert!(refusal.contains("Put the values into the statement's text"), "{refusal}");

    cluster.kill(2);
    reaches_size(&cluster, 2).await;
    for (member, mistake) in (0..2).cycle().zip(MISTAKES) {
        run(&cluster, member, mistake).await.expect_err(mistake);
    }
    run(&cluster, 0, "INSERT INTO orders VALUES (1)").await.unwrap();
    cluster.start(2);
    cluster.reaches(2, MemberState::Synced).await;

    assert!(!cluster.log(2).contains(FULL_COPY));
    assert_eq!(cluster.rows(2, "SHOW TABLES FROM shop").await, ["keyless", "orders"]);
    assert_eq!(cluster.rows(2, "SELECT id FROM shop.orders").await, ["1"]);
    assert_eq!(cluster.expulsions(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_that_fails_during_a_join_stops_nobody_and_costs_a_copy_only_after_an_effect() {
    const PARTLY: &str = "CREATE OR REPLACE TABLE replaced (n INT, n INT)";
    let mut cluster = start(3).await;
    cluster.config = "wsrep_slave_threads = 4";

    let cases = [(MISTAKES[0], false, true), (PARTLY, true, false), (PARTLY, true, true)];

    for (mistake, has_effect, group_changes) in cases.into_iter().take(sized(2, 3)) {
        cluster.allowed_copies[2] += usize::from(has_effect);
        cluster.kill(2);
        reaches_size(&cluster, 2).await;
        run(&cluster, 0, "CREATE OR REPLACE TABLE replaced (n INT)").await.unwrap();

        // The joiner is in the group, and requests its IST when its script is ready.
        cluster.start(2);
        let script = until("the joiner's script runs", async || cluster.find(2, "--role")).await;
        signal(script, Signal::STOP);
        let logged = cluster.log(2).len();
        run(&cluster, 0, mistake).await.expect_err(mistake);

        // An IST reaches to the last change of the group, so it then has the statement too.
        if group_changes {
            reaches_size(&cluster, 3).await;
            cluster.kill(1);
            reaches_size(&cluster, 2).await;
            cluster.start(1);
            reaches_size(&cluster, 3).await;
        }
        signal(script, Signal::CONT);
        cluster.settle().await;

        run(&cluster, 1, "ALTER TABLE orders FORCE").await.unwrap();
        let tables = "SHOW TABLES FROM shop";
        assert_eq!(cluster.rows(2, tables).await, cluster.rows(0, tables).await, "{mistake}");
        let log = cluster.log(2).split_off(logged);
        println!("{mistake}: an applier has failed: {}", log.contains("Failed to process action"));
        assert_eq!(log.contains(FULL_COPY), has_effect, "{mistake}");
        assert!(!log.contains("remedy=Restart"), "the member has waited for its time limit");

        // A joiner cannot vote until the group has confirmed its join. If the statement fails on it before that, Galera
        // marks its data as inconsistent, and the manager names that cause.
        let could_not_vote = log.contains("Can't vote when not at least JOINED");
        let is_true =
            |cause: &str| cause.contains("statement") || (could_not_vote && cause.contains("inconsistent"));
        let copy = cluster.admin(2).journal().await.unwrap().last_full_copy;
        assert_eq!(copy.as_ref().map(|copy| is_true(&copy.cause)), has_effect.then_some(true), "{copy:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_that_fails_while_a_member_dies_stops_nobody() {
    let mut cluster = start(3).await;
    let mut random = random();

    for order in 1..=sized(1, 5) {
        let victim = random.usize(..3);
        let survivor = (victim + random.usize(1..3)) % 3;
        let mut session = cluster.connect_as_manager(survivor).await;
        let (count, mut counted) = tokio::sync::watch::channel(0);
        let failing = tokio::spawn(async move {
            for done in 1..=30 {
                session.query_drop("CREATE TABLE shop.orders (n INT)").await.unwrap_err();
                count.send_replace(done);
            }
        });

        let before_kill = random.u32(1..10);
        counted.wait_for(|done| *done >= before_kill).await.unwrap();
        // It may be in the middle of a statement.
        cluster.allowed_copies[victim] += 1;
        cluster.kill(victim);
        until_true("all statements have an answer", async || failing.is_finished()).await;
        failing.await.unwrap();

        cluster.start(victim);
        cluster.recover().await;
        run(&cluster, survivor, &format!("INSERT INTO orders VALUES ({order})")).await.unwrap();
        for member in 0..3 {
            assert_eq!(cluster.rows(member, "SELECT COUNT(*) FROM shop.orders").await, [order.to_string()]);
        }
        let lost: usize =
            (0..3).map(|member| cluster.log(member).matches("lost this member's vote").count()).sum();
        println!("{lost} votes were lost in {order} rounds");
    }

    // The restart after a lost vote can interrupt a statement too.
    for member in 0..3 {
        cluster.allowed_copies[member] += cluster.log(member).matches("lost this member's vote").count();
    }
}

async fn reaches_size(cluster: &Cluster, size: u32) {
    let has_size = async || cluster.report(0).await?.server.filter(|server| server.cluster_size == size);
    until("the group has changed", has_size).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_stay_equal_if_ddl_interrupts_the_replacement_of_a_table() {
    const REPLACE: &str =
        "SET wsrep_retry_autocommit = 0; CREATE OR REPLACE TABLE raced SELECT SLEEP(600) AS n";
    const SLEEPS: &str = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE = 'User sleep'";
    const COLUMNS: &str = "SELECT CONCAT(TABLE_NAME, '.', COLUMN_NAME) FROM information_schema.COLUMNS \
        WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME LIKE 'raced%'";
    let mut cluster = start(3).await;

    for (ddl, columns, costs_copy) in [
        ("CREATE OR REPLACE TABLE raced (new INT)", &["raced.new"][..], false),
        ("CREATE TABLE IF NOT EXISTS raced (old INT)", &[], false),
        ("RENAME TABLE IF EXISTS raced TO raced_away", &["raced_away.old"], true),
    ] {
        run(&cluster, 0, "CREATE OR REPLACE TABLE raced (old INT); INSERT INTO raced VALUES (1)")
            .await
            .unwrap();
        let interrupting = async {
            until("the old table is dropped", async || cluster.rows(0, SLEEPS).await.pop()).await;
            run(&cluster, 1, ddl).await.unwrap();
        };
        let (replaced, ()) = tokio::join!(run(&cluster, 0, REPLACE), interrupting);
        replaced.expect_err(ddl);

        if costs_copy {
            cluster.allowed_copies[0] += 1;
            until_true("the member stops", async || cluster.log(0).contains(FULL_COPY)).await;
            cluster.recover().await;
        }
        for member in 0..3 {
            assert_eq!(cluster.rows(member, COLUMNS).await, columns, "{ddl}, member {member}");
        }
    }
}

/// An earlier release has allowed `AUTO`.
async fn refuses_to_drop_partitions_that_differ(cluster: &Cluster) {
    const HOURLY: &str = "PARTITION BY SYSTEM_TIME INTERVAL 1 HOUR STARTS '2000-01-01'";
    const DROP: &str = "ALTER TABLE kept DROP PARTITION p0";
    for member in 0..3 {
        let create = format!(
            "CREATE TABLE kept (n INT) WITH SYSTEM VERSIONING {HOURLY} AUTO PARTITIONS {}",
            member + 2
        );
        run(cluster, member, &format!("SET wsrep_on = OFF; {create}")).await.unwrap();
    }
    let refusal = run(cluster, 1, DROP).await.unwrap_err().to_string();
    assert!(refusal.contains("without AUTO"), "{refusal}");
    run(cluster, 1, &format!("ALTER TABLE kept {HOURLY} PARTITIONS 9; {DROP}; DROP TABLE kept"))
        .await
        .unwrap();
}

async fn refuses_to_number_rows_in_different_orders(cluster: &Cluster) {
    const NUMBER: &str = "ALTER TABLE keyless ADD id SERIAL";
    run(cluster, 1, "SELECT * FROM keyless; SET wsrep_on = OFF; ALTER TABLE keyless ORDER BY n DESC")
        .await
        .unwrap();
    let refusal = run(cluster, 0, NUMBER).await.unwrap_err().to_string();
    assert!(refusal.contains("ORDER BY with all columns"), "{refusal}");

    run(cluster, 0, &format!("ALTER TABLE keyless ORDER BY n; {NUMBER}")).await.unwrap();
    for member in 0..3 {
        assert_eq!(cluster.rows(member, "SELECT n FROM shop.keyless ORDER BY id").await, ["1", "2"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_stay_equal_if_a_row_or_a_time_limit_comes_during_a_statement() {
    let cluster = start(2).await;
    let mut altering = cluster.connect_as_manager(0).await;
    let mut writing = cluster.connect_as_manager(1).await;

    for _ in 0..sized(20, 200) {
        altering.query_drop("CREATE OR REPLACE TABLE shop.raced (id SERIAL PRIMARY KEY)").await.unwrap();
        let insert = format!("DO SLEEP({}); INSERT INTO shop.raced () VALUES ()", fastrand::f32() / 50.0);
        let alter = altering.query_drop("ALTER TABLE shop.raced ADD u UUID DEFAULT UUID()");
        // Either of them can lose.
        let (altered, _) = tokio::join!(alter, writing.query_drop(insert));

        let query = if altered.is_ok() { "SELECT u FROM shop.raced" } else { "SELECT * FROM shop.raced" };
        assert_eq!(cluster.rows(0, query).await, cluster.rows(1, query).await);
    }

    // Each row takes a while, so the statement ends after the others' usual wait.
    run(&cluster, 0, "INSERT INTO orders SELECT seq FROM seq_1_to_20000").await.unwrap();
    let slow =
        "SET max_statement_time = 7; ALTER TABLE orders ADD c CHAR(32) DEFAULT (MD5(REPEAT(id, 2000000)))";
    let error = run(&cluster, 0, slow).await.unwrap_err().to_string();
    assert!(error.contains("max_statement_time"), "{error}");
    assert_eq!(cluster.rows(1, "SELECT * FROM shop.orders LIMIT 1").await, ["1"]);
    assert_eq!(cluster.expulsions(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trial_of_a_new_version_passes_only_with_the_corrections() {
    // A member writes the library when it starts.
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start(0);
    cluster.reaches(0, MemberState::Empty).await;
    let library = cluster.folder().join("0.run/libgalera_quartet.so");
    let (children, root) = (Children::default(), server_folder());
    let folder = root.path().join("trial");

    assert_eq!(trial::run(&children, &folder, &library).await, Ok(()));

    let plain = Path::new("/usr/lib/galera/libgalera_smm.so");
    let why = trial::run(&children, &folder, plain).await.unwrap_err();
    assert!(why.starts_with("DDL with the privileges of its session"), "{why}");
    assert!(!folder.exists());
}
