//! What makes a move of much data fast.

use quartet_test_support::until;
use serde_json::json;

use super::oracle::rows;
use super::{Cluster, Layout, Move};

/// In a subscription, the row of each table waits for that of the other.
const SCHEMA: &str = "CREATE SEQUENCE arrived; \
    CREATE FUNCTION meet() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN \
    IF current_setting('session_replication_role') = 'replica' THEN PERFORM nextval('arrived'); \
    WHILE (SELECT last_value FROM arrived) < 2 LOOP PERFORM pg_sleep(0.05); END LOOP; END IF; RETURN true; END $$; \
    CREATE FUNCTION indexed(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN \
    RAISE LOG 'indexed by %', session_user; RETURN $1; END $$; \
    CREATE TABLE parts (id int PRIMARY KEY CHECK (meet())) PARTITION BY LIST (id); CREATE INDEX ON parts (indexed(id)); \
    CREATE TABLE one PARTITION OF parts FOR VALUES IN (1); CREATE TABLE two PARTITION OF parts FOR VALUES IN (2); \
    INSERT INTO parts VALUES (1), (2)";

#[tokio::test(flavor = "multi_thread")]
async fn a_move_fills_tables_at_once_and_their_indexes_afterwards() {
    let mut cluster = Cluster::start(Layout { shards: vec![1], init_sql: SCHEMA, ..Layout::default() }).await;
    until("the database is set up", async || rows(&cluster.session().await, "TABLE parts").await).await;

    let layout = json!({"shards": 1, "sharding": [], "referenceTables": []});
    assert!(Move::ask(&mut cluster, 1, layout).create().end(false).await);

    let log = cluster.shards[0][0].process.output();
    let calls: Vec<_> = log.lines().filter(|line| line.contains("LOG:  indexed by ")).collect();
    assert!(!calls.is_empty() && calls.iter().all(|line| line.contains("move refresher")), "{calls:#?}");

    let session = cluster.session().await;
    let unusable = "SELECT indexrelid::regclass FROM pg_index WHERE NOT (indisvalid AND indisready)";
    assert_eq!(rows(&session, unusable).await.unwrap(), [""; 0]);
    let by_index = "SET enable_seqscan = off; SELECT id FROM parts WHERE indexed(id) > 0";
    assert_eq!(rows(&session, by_index).await.unwrap().len(), 2);
}
