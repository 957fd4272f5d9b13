//! A healthy database logs little, but names the tables that are dropped.

use jiff::Timestamp;
use quartet_test_support::{Process, sized, until, until_true};
use serde_json::Value;

use super::cluster::{Cluster, Layout};
use super::users::edit;

const START_LINES_MAX: usize = 200;
/// Each new session logs its first statement.
const IDLE_LINES_MAX: usize = 10;

/// For a search for secrets: the server also logs all statements of its manager and of the routers.
pub(super) fn log_all_statements(settings: &mut Value) {
    let parameters = &mut settings["parameters"];
    parameters["log_statement"] = "all".into();
    parameters["quartet.log_own_statements"] = "on".into();
    parameters["log_line_prefix"] = "%m [%p] %q%u in %a ".into();
}

pub(super) fn assert_has_all_statements(log: &str) {
    for application in ["quartet", "quartet-router"] {
        let prefix = format!("] quartet in {application} LOG:  ");
        // A session's first statements, and those beside DDL, are always logged.
        let is_single_query = |line: &str| line.contains(": SELECT ") && !line.contains(';');
        let has_query = log.lines().any(|line| line.contains(&prefix) && is_single_query(line));
        assert!(has_query, "the log lacks the queries of {application}");
    }
}

fn logs(cluster: &Cluster) -> Vec<String> {
    let instances = cluster.shards.iter().flatten().map(|instance| &instance.process);
    instances.chain(cluster.routers.iter().map(|router| &router.process)).map(Process::output).collect()
}

/// Waits until the log says when the user `app` has dropped this table.
pub(super) async fn time_of_drop(cluster: &Cluster, table: &str) -> Timestamp {
    let start = format!("LOG:  dropped table {table} in database app by user app at ");
    let time =
        async || logs(cluster).concat().lines().find_map(|line| line.split_once(&start)?.1.parse().ok());
    until(&format!("the drop of {table} is logged"), time).await
}

/// Waits until an instance of shard 0 has probed its server and reported so often.
async fn reports(cluster: &Cluster, ordinal: usize, count: u64) {
    let sequence = async || Some(cluster.overview(0).await?.instances[ordinal].report.sequence);
    let first = until("the topology answers", &sequence).await;
    until_true("the instance reports", async || sequence().await >= Some(first + count)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_logs_no_errors_and_an_idle_database_next_to_nothing() {
    let mut cluster = Cluster::start(Layout { routers: 3, shards: vec![2, 1], ..Layout::default() }).await;
    cluster.session().await.batch_execute("INSERT INTO data VALUES (1)").await.unwrap();
    let primary = cluster.primary(0).await;

    let setting = "SELECT WHERE current_setting('log_statement') = 'all'";
    let started = logs(&cluster);
    edit(&cluster, "database-0.json", |settings| settings["parameters"]["log_statement"] = "all".into());
    for instance in &cluster.shards[0] {
        let session = until("it answers", async || instance.superuser().await).await;
        until("it logs all statements", async || session.query_one(setting, &[]).await.ok()).await;
    }
    cluster.session().await.batch_execute("INSERT INTO data VALUES (42)").await.unwrap();
    until_true("a user's statement is logged", async || logs(&cluster)[primary].contains("VALUES (42)"))
        .await;

    let before = logs(&cluster);
    reports(&cluster, primary, sized(10, 100)).await;
    for (before, after) in before.iter().zip(logs(&cluster)) {
        let idle = &after[before.len()..];
        assert!(idle.lines().count() <= IDLE_LINES_MAX, "{idle}");
    }
    for log in started {
        // This test tries to log in until its database exists.
        let lines: Vec<_> =
            log.lines().filter(|line| !line.contains(r#"database "app" does not exist"#)).collect();
        let errors: Vec<_> =
            lines.iter().filter(|line| line.contains("ERROR") || line.contains("FATAL")).collect();
        assert!(errors.is_empty(), "{errors:#?}");
        assert!(lines.len() < START_LINES_MAX, "{log}");
    }

    // A replica that knows no primary dials one all the time.
    cluster.routers.iter_mut().for_each(|router| router.process.kill());
    let replica = &mut cluster.shards[0][1 - primary];
    replica.kill();
    let before = replica.process.output().len();
    replica.start();
    until_true("it has dialled", async || replica.process.output()[before..].contains("waiting for WAL"))
        .await;
    let log = replica.process.output().split_off(before);
    assert!(!log.contains("FATAL"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_tables_are_logged_without_their_statements() {
    let cluster = Cluster::start(Layout { shards: vec![1, 1], ..Layout::default() }).await;
    let session = cluster.session().await;

    // As in a database of release 0.7.0.
    let earlier = "CREATE OR REPLACE FUNCTION quartet.check_definition() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; \
        DROP FUNCTION quartet.log_dropped_tables; COMMENT ON SCHEMA quartet IS '9'";
    for shard in cluster.shards.iter().rev() {
        shard[0].superuser().await.unwrap().batch_execute(earlier).await.unwrap();
    }
    for shard in &cluster.shards {
        let server = shard[0].superuser().await.unwrap();
        let exists = "SELECT FROM pg_proc WHERE proname = 'log_dropped_tables'";
        until("the schema is upgraded", async || server.query_one(exists, &[]).await.ok()).await;
    }

    let began = Timestamp::from_millisecond(Timestamp::now().as_millisecond()).unwrap();
    for statement in [
        "SET timezone = 'Asia/Tokyo'",
        "CREATE TEMPORARY TABLE scratch (id int)",
        "DROP TABLE scratch",
        "DROP TABLE IF EXISTS missing",
        "DROP TABLE /* secret */ data",
        "CREATE TABLE inner_table (id int)",
        "DO $$ BEGIN DROP TABLE /* secret */ inner_table; END $$",
        "CREATE SCHEMA shop",
        "CREATE TABLE shop.\"two\nlines\" (id int PRIMARY KEY)",
        "DROP SCHEMA shop /* secret */ CASCADE",
    ] {
        session.batch_execute(statement).await.unwrap();
    }

    for table in ["public.data", "public.inner_table", "shop.\"two?lines\""] {
        let time = time_of_drop(&cluster, table).await;
        assert!((began..=Timestamp::now()).contains(&time), "{table}: {time}");
    }
    let first = &cluster.shards[0][0].process;
    let log = until("the last drop is logged", async || {
        Some(first.output()).filter(|log| log.contains("two?lines"))
    })
    .await;
    assert_eq!(log.matches("dropped table").count(), 3, "{log}");
    assert!(!log.contains("secret"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_that_cannot_wait_for_a_query_keeps_its_connection() {
    let cluster = Cluster::start(Layout { shards: vec![1, 1], ..Layout::default() }).await;
    let router = cluster.routers[0].admin();
    let tables = async || router.moves().await.ok()?.tables;
    until("the router reports the tables", &tables).await;

    let server = cluster.shards[0][0].superuser().await.unwrap();
    server.batch_execute("BEGIN; LOCK public.data").await.unwrap();
    assert!(tables().await.is_none());
    let waiting = "SELECT pid FROM pg_locks WHERE relation = 'public.data'::regclass AND NOT granted";
    let process: i32 =
        until("its query waits", async || server.query_one(waiting, &[]).await.ok()).await.get(0);
    server.batch_execute("COMMIT").await.unwrap();

    until("the router reports them again", &tables).await;
    let idle = "SELECT FROM pg_stat_activity WHERE pid = $1 AND state = 'idle'";
    until("the same session is idle", async || server.query_one(idle, &[&process]).await.ok()).await;
    let log = cluster.shards[0][0].process.output();
    assert!(!log.contains("connection to client lost"), "{log}");
}
