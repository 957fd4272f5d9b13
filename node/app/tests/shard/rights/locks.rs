//! What users can and cannot do to the tables that Quartet locks.

use quartet_test_support::{WAIT_TIMEOUT, until_true};
use serde_json::json;
use tokio_postgres::error::SqlState;

use super::{GRANTED, OWNER, READER, WRITER, add_user, superuser, texts, two_shards, with_granted};
use crate::shard::cluster::{Cluster, Layout, connect_as};
use crate::shard::users::session;

const MODES: [&str; 8] = [
    "ACCESS SHARE",
    "ROW SHARE",
    "ROW EXCLUSIVE",
    "SHARE UPDATE EXCLUSIVE",
    "SHARE",
    "SHARE ROW EXCLUSIVE",
    "EXCLUSIVE",
    "ACCESS EXCLUSIVE",
];
/// Each needs another of our tables. The second reads both shards behind the gate.
const WORK: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO data VALUES (1), (101); COMMIT; \
    SELECT count(*) FROM data; DELETE FROM data; CREATE TABLE more (); DROP TABLE more";

/// Every way that we know to lock or change a table.
fn attempts(table: &str) -> Vec<String> {
    let locks = MODES.map(|mode| format!("LOCK {table} IN {mode} MODE"));
    let others = [
        format!("SELECT FROM {table} FOR UPDATE"),
        format!("INSERT INTO {table} DEFAULT VALUES"),
        format!("DELETE FROM {table}"),
        format!("TRUNCATE {table}"),
        format!("PREPARE \"{table}\" AS DELETE FROM {table}"),
        format!("DO $$ BEGIN PERFORM nextval('{table}'); EXCEPTION WHEN OTHERS THEN NULL; END $$"),
    ];
    locks.into_iter().chain(others).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_cannot_stop_commits_through_our_tables() {
    let mut cluster = two_shards();
    with_granted(&cluster);
    add_user(&cluster, "stranger", &json!({"name": "stranger", "database": "another"}));
    cluster.start_all().await;
    let (owner, instance) = (session(&cluster, OWNER).await, &cluster.shards[0][0]);
    let (reader, writer) = (session(&cluster, READER).await, session(&cluster, WRITER).await);

    let overflow = "UPDATE quartet.serializable SET commits = 9223372036854775807";
    for statement in [overflow, "BEGIN; LOCK quartet.gate"] {
        let refused = reader.batch_execute(statement).await.unwrap_err();
        assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{statement}");
    }
    writer.batch_execute(overflow).await.unwrap();
    owner.batch_execute(WORK).await.unwrap();

    let server = superuser(instance).await;
    let tables = "SELECT 'quartet.' || tablename FROM pg_tables WHERE schemaname = 'quartet'";
    for table in texts(&server, tables).await {
        let rows = format!("SELECT count(*)::text FROM {table}");
        let before = texts(&server, &rows).await;

        // It keeps all locks that it gets.
        let reader = connect_as(READER, "secret", &[instance.port]).await.unwrap();
        reader.batch_execute("BEGIN").await.unwrap();
        for attempt in attempts(&table) {
            if reader.batch_execute(&format!("SAVEPOINT attempt; {attempt}")).await.is_err() {
                reader.batch_execute("ROLLBACK TO attempt").await.ok();
            }
        }
        if let Ok(row) = reader.query_one(&rows, &[]).await {
            assert_eq!([row.get::<_, String>(0)], before[..], "{table}");
        }

        let work = tokio::time::timeout(WAIT_TIMEOUT, owner.batch_execute(WORK));
        work.await.expect(&table).expect(&table);
    }

    let gate = "BEGIN; PREPARE weak AS DELETE FROM quartet.gate";
    let with_id = format!("{gate}; SELECT pg_current_xact_id()");
    for (user, hold) in [("stranger", gate), (GRANTED, gate), (READER, &with_id)] {
        let holder = connect_as(user, "secret", &[instance.port]).await.unwrap();
        holder.batch_execute(hold).await.unwrap();
        tokio::time::timeout(WAIT_TIMEOUT, owner.batch_execute(WORK)).await.expect(user).expect(user);
    }

    // Routers only try this key, so nobody waits for it.
    let holder = connect_as("stranger", "secret", &[instance.port]).await.unwrap();
    holder.batch_execute("SELECT pg_advisory_lock(1903518066, -3)").await.ok();
    until_true("its session has ended", async || holder.is_closed()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_cannot_replace_a_table_that_the_superuser_works_on() {
    let init_sql = "CREATE SCHEMA theirs CREATE TABLE items (); RESET ROLE; CREATE TABLE public.items ()";
    let cluster = Cluster::start(Layout { shards: vec![1], init_sql, ..Layout::default() }).await;
    let (owner, server) = (session(&cluster, OWNER).await, superuser(&cluster.shards[0][0]).await);
    let hold = include_str!("../../../../sharded/router/src/schema/guard/superusers_table.sql");
    let hold = format!("BEGIN; SET LOCAL quartet.relation = 'public.items'; {hold}");
    let swap = "ALTER SCHEMA public RENAME TO former; ALTER SCHEMA theirs RENAME TO public";

    server.batch_execute(&hold).await.unwrap();
    for statement in [swap, "DROP TABLE public.items"] {
        let waited =
            owner.batch_execute(&format!("SET LOCAL lock_timeout = 50; {statement}")).await.unwrap_err();
        assert_eq!(waited.code(), Some(&SqlState::LOCK_NOT_AVAILABLE), "{statement}");
    }
    server.batch_execute("ROLLBACK").await.unwrap();

    owner.batch_execute(swap).await.unwrap();
    assert_eq!(server.batch_execute(&hold).await.unwrap_err().code(), Some(&SqlState::OBJECT_IN_USE));
}
