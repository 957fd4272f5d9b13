//! A move ends under long transactions, keeps what depends on settings, and says beforehand what will be refused.

use quartet_client::moves::Phase;
use quartet_test_support::{sized, until};
use serde_json::{Value, json};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::operator::{hold_back, set};
use super::oracle::{rows, schema};
use super::{Cluster, Layout, Move};

const ORDERS: &str = "CREATE TABLE orders (k int PRIMARY KEY, n int); INSERT INTO orders SELECT generate_series(1, 40), 0; \
    CREATE UNLOGGED TABLE carts AS TABLE orders; CREATE TABLE kinds AS SELECT 'one' AS name; CREATE VIEW big AS SELECT * FROM orders WHERE n >= 0; \
    CREATE FUNCTION total(who int) RETURNS bigint LANGUAGE sql AS 'SELECT sum(n) FROM orders WHERE k = who'; \
    CREATE FUNCTION forget() RETURNS void LANGUAGE sql AS 'DELETE FROM kinds'; \
    CREATE TABLE audit (k int); CREATE FUNCTION note(int) RETURNS void LANGUAGE sql AS 'INSERT INTO audit VALUES ($1)'; \
    CREATE FUNCTION audited() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM note(OLD.k); RETURN NULL; END'; \
    CREATE TRIGGER audited AFTER DELETE ON orders FOR EACH ROW EXECUTE FUNCTION audited()";
/// Each has a value that no preview may show.
const STATEMENTS: [&str; 9] = [
    "SELECT total(777)",
    "SELECT n FROM orders WHERE k = 777",
    "SELECT n FROM big WHERE k = 777",
    "SELECT count(*) FROM big WHERE n < 777",
    "UPDATE orders SET n = txid_current() WHERE n = 777",
    "UPDATE kinds SET name = random() WHERE name = '777'",
    "WITH gone AS (DELETE FROM carts WHERE n = 777 RETURNING k) TABLE gone",
    "DO $$ BEGIN PERFORM FROM orders WHERE n = 777; END $$",
    "BEGIN; SET LOCAL quartet.key = '777'; SELECT total(777) AS keyed; COMMIT",
];

fn layout() -> Value {
    let rule = |table| json!({"table": table, "column": "k", "range": [{"shard": 0, "to": 11}, {"shard": 1, "from": 11}]});
    json!({"shards": 2, "sharding": [rule("orders"), rule("carts")], "referenceTables": ["kinds", "typo"]})
}

async fn start() -> Cluster {
    Cluster::start(Layout { shards: vec![1], init_sql: ORDERS, ..Layout::default() }).await
}

/// Three clients whose transactions overlap, so that one is always open. It ends only with an error.
async fn overlapping(clients: &[Client; 3]) {
    let third = sized(0.25, 1.0);
    let work = clients.iter().zip(1..).map(async |(client, key)| {
        client.batch_execute(&format!("SELECT pg_sleep({key} * {third})")).await.unwrap();
        loop {
            let sql = format!("BEGIN; UPDATE orders SET n = n + 1 WHERE k = {key}; UPDATE carts SET n = n + 1 WHERE k = {key}; SELECT pg_sleep(3 * {third}); COMMIT");
            client.batch_execute(&sql).await.unwrap();
        }
    });
    futures::future::join_all(work).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_does_what_its_preview_says() {
    let mut cluster = start().await;
    let (session, router) = (cluster.session().await, cluster.routers[0].admin());
    session.batch_execute(include_str!("surprises.sql")).await.unwrap();
    let inlined = "CREATE INDEX inlined ON visits (is_word(name))";
    let (kept, dump) = ("TABLE days; TABLE visits; TABLE hens; TABLE eggs", schema(&cluster));
    let before = rows(&session, kept).await.unwrap();

    set(&cluster, &json!({"preview": layout()}));
    until("the databases are checked", async || router.preview().await.ok()??.preview.checked_at).await;
    for statement in STATEMENTS.repeat(3) {
        session.batch_execute(statement).await.unwrap();
    }
    let planned =
        async || Some(router.preview().await.ok()??.preview).filter(|it| it.planned_statements == 30);
    let preview = until("all statements are planned", planned).await;
    assert!(matches!(&preview.obstacles[..], [only] if only.starts_with("Table typo ")), "{preview:#?}");
    assert!(preview.tables[0].rows == [10, 30] && preview.refused_code.len() == 3, "{preview:#?}");
    assert!(
        preview.statements.iter().all(|it| it.count == 3 && !format!("{it:?}").contains("77")),
        "{preview:#?}"
    );
    let (refused, spread): (Vec<_>, Vec<_>) = preview.statements.iter().partition(|it| it.refusal.is_some());
    assert_eq!(
        spread.iter().map(|it| &it.text).collect::<Vec<_>>(),
        ["SELECT count(*) FROM big WHERE n < ?"]
    );

    session.batch_execute(inlined).await.unwrap();
    set(&cluster, &json!({"preview": null}));
    let workers = [cluster.session().await, cluster.session().await, cluster.session().await];
    let asked = Move::ask(&mut cluster, 1, layout()).create();
    let message = asked.until(|it| it.progress.phase == Phase::Blocked).await.progress.message;
    assert!(
        ["total()", "forget()", "audited()", "is_word"].iter().all(|it| message.contains(it)),
        "{message}"
    );
    session.batch_execute("DROP INDEX inlined").await.unwrap();
    set(asked.cluster, &json!({"allowRefusedCode": true, "maxPauseMs": 20_000}));
    asked.until(|it| it.progress.phase > Phase::Blocked).await;
    tokio::select! {
        () = overlapping(&workers) => {}
        is_done = asked.end(false) => assert!(is_done),
    }

    assert_eq!((rows(&session, kept).await.unwrap(), schema(&cluster)), (before, dump));
    assert_eq!(rows(&session, "SELECT FROM pg_stats WHERE tablename = 'days'").await.unwrap().len(), 2);
    assert_eq!(rows(&session, "SELECT FROM orders JOIN carts USING (k, n)").await.unwrap().len(), 40);
    let is_refused = async |sql| {
        session.batch_execute(sql).await.is_err_and(|it| it.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED))
    };
    for statement in STATEMENTS {
        let is_listed = refused.iter().any(|it| statement.starts_with(it.text.split('?').next().unwrap()));
        assert_eq!(is_refused(statement).await, is_listed, "{statement}");
    }
    assert!(is_refused("SELECT forget()").await && is_refused("DELETE FROM orders WHERE k = 40").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_cannot_reach_the_old_shards_and_a_move_that_is_held_up_gives_up() {
    let mut cluster = start().await;
    let (session, open) = (cluster.session().await, cluster.session().await);
    let held = hold_back(&cluster).await;
    open.batch_execute("SET application_name = report").await.unwrap();
    set(&cluster, &json!({"allowRefusedCode": true, "maxPauseMs": 1000}));
    let moving = Move::ask(&mut cluster, 1, json!({"shards": 1})).create();
    moving.until(|it| it.progress.phase == Phase::Comparing).await;

    // A copy has the volume, but not the folder with the file of services.
    let new = moving.new[0][0].superuser().await.unwrap();
    let stored: String = new.query_one("SELECT subconninfo FROM pg_subscription", &[]).await.unwrap().get(0);
    let tried = std::process::Command::new("psql")
        .args(["-Xwc", "SELECT", &stored])
        .env("LC_ALL", "C")
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&tried.stderr).contains("definition of service"), "{tried:?}");

    open.batch_execute("BEGIN; TABLE orders").await.unwrap();
    drop(held);
    moving
        .until(|it| ["maxPause", "user app (report"].iter().all(|part| it.progress.message.contains(part)))
        .await;
    set(moving.cluster, &json!({"giveUpAfterMs": 10_000}));
    let message = moving.until(|it| it.progress.phase == Phase::Failed).await.progress.message;
    assert!(message.contains("user app (report"), "{message}");
    until("DDL works although a table is locked", async || {
        session.batch_execute("DROP TABLE audit").await.ok()
    })
    .await;
    open.batch_execute("ALTER TABLE orders RENAME TO sales; COMMIT").await.unwrap();
    moving.cancel();
    assert!(!moving.end(true).await);
}

/// What applications run when they start. Only the first time changes anything.
const AT_START: [&str; 12] = [
    "CREATE SCHEMA IF NOT EXISTS extra",
    "CREATE TABLE IF NOT EXISTS orders (k int PRIMARY KEY, made timestamptz DEFAULT now())",
    "CREATE TABLE IF NOT EXISTS plain (id serial PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS copied AS SELECT 1 AS n",
    "CREATE INDEX IF NOT EXISTS by_time ON orders (made)",
    "CREATE SEQUENCE IF NOT EXISTS numbers",
    "DO $$ BEGIN CREATE TYPE mood AS ENUM ('good'); EXCEPTION WHEN duplicate_object THEN NULL; END $$",
    "ALTER TYPE mood ADD VALUE IF NOT EXISTS 'bad'",
    "ALTER TABLE orders ADD COLUMN IF NOT EXISTS note text DEFAULT 'new'",
    "ALTER TABLE plain DROP COLUMN IF EXISTS gone, DROP CONSTRAINT IF EXISTS gone",
    "DROP TABLE IF EXISTS gone",
    "BEGIN; CREATE TABLE IF NOT EXISTS plain (); INSERT INTO orders SELECT count(*) * 9 FROM orders; COMMIT",
];

#[tokio::test(flavor = "multi_thread")]
async fn ddl_that_changes_nothing_works_during_a_move() {
    let tables = serde_json::from_value(json!([layout()["sharding"][0]])).unwrap();
    let mut cluster = Cluster::start(Layout { shards: vec![1, 1], tables, ..Layout::default() }).await;
    let session = cluster.session().await;
    for sql in AT_START {
        session.batch_execute(sql).await.unwrap();
    }
    let (dump, held) = (schema(&cluster), hold_back(&cluster).await);
    let moving = Move::ask(&mut cluster, 1, json!({"shards": 1, "sharding": [], "referenceTables": []}));
    let moving = moving.create();
    moving.until(|it| it.progress.phase == Phase::Comparing).await;

    for change in [
        "CREATE TABLE IF NOT EXISTS other ()",
        "ALTER TABLE orders ADD COLUMN IF NOT EXISTS note text, ADD COLUMN IF NOT EXISTS other int",
        "ALTER TABLE orders ALTER note DROP DEFAULT",
        "ALTER TABLE orders DROP COLUMN IF EXISTS note",
        "ALTER TYPE mood ADD VALUE IF NOT EXISTS 'other'",
        "CREATE FUNCTION catalog_version() RETURNS int RETURN 1",
    ] {
        let error = session.batch_execute(change).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::OBJECT_IN_USE), "{change}");
    }
    for sql in AT_START.repeat(2) {
        session.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    drop(held);
    assert!(moving.end(false).await);
    assert_eq!(rows(&cluster.session().await, "TABLE orders").await.unwrap().len(), 3);
    assert_eq!(schema(&cluster), dump);
}
