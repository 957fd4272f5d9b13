//! Data whose indexes were built with another order of text. Giving a collation another locale stands for another ICU.

use quartet_test_support::{random, until, until_true};

use crate::shard::cluster::{Cluster, Layout, connect};

const SCHEMA: &str = "CREATE COLLATION own (provider = icu, locale = 'de'); CREATE TYPE pair AS (word text COLLATE own);
    CREATE TABLE words (word text COLLATE own PRIMARY KEY, pair pair UNIQUE, list text[] COLLATE own UNIQUE, plain text);
    CREATE INDEX ON words ((plain || '' COLLATE own)); CREATE INDEX ON words (plain) WHERE word < 'm';
    CREATE TABLE ranged (word text COLLATE own) PARTITION BY RANGE (word);
    CREATE TABLE early PARTITION OF ranged FOR VALUES FROM ('a') TO ('m')";
/// The rows that an index misses, or has too many.
const WRONG: &str = "SELECT count(*) FROM words w WHERE (SELECT count(*) FROM words WHERE word = w.word) <> 1
    OR (SELECT count(*) FROM words WHERE pair = w.pair) <> 1 OR (SELECT count(*) FROM words WHERE list = w.list) <> 1
    OR (SELECT count(*) FROM words WHERE plain || '' COLLATE own = w.plain) <> 1
    OR (SELECT count(*) FROM words WHERE plain = w.plain AND word < 'm') <> (w.word < 'm')::int";

#[tokio::test(flavor = "multi_thread")]
async fn no_client_uses_an_index_in_another_order() {
    let (mut cluster, mut random) =
        (Cluster::start(Layout { init_sql: SCHEMA, ..Layout::default() }).await, random());
    let word = |_| (0..6).filter_map(|_| random.choice(['a', 'ä', 'b', 'o', 'ö', 'z'])).collect();
    let words: Vec<String> = (0..2000).map(word).collect();
    let (session, primary) = (cluster.session().await, &cluster.shards[0][cluster.primary(0).await]);
    let fill = "INSERT INTO words SELECT w, ROW(w)::pair, ARRAY[w], w FROM unnest($1::text[]) w ON CONFLICT DO NOTHING";
    session.execute(fill, &[&words]).await.unwrap();
    session.batch_execute("INSERT INTO ranged VALUES ('ä')").await.unwrap();
    let change = "DO $$ BEGIN EXECUTE format('UPDATE pg_collation SET %I = ''sv'', collversion = ''1'' WHERE collname = ''own''', \
        (SELECT attname FROM pg_attribute WHERE attrelid = 'pg_collation'::regclass AND attname ~ 'locale')); END $$";
    primary.superuser().await.unwrap().batch_execute(change).await.unwrap();
    let wrong = async |port| Some(connect(&[port]).await?.query_one(WRONG, &[]).await.ok()?.get::<_, i64>(0));
    for instance in &cluster.shards[0] {
        until_true("the indexes are wrong", async || wrong(instance.port).await > Some(0)).await;
    }
    for instance in &mut cluster.shards[0] {
        instance.kill();
        std::fs::write(instance.data().join("pgdata/quartet_collations"), "of another image").unwrap();
        instance.start();
    }
    let refusing = until("the misplaced row is reported", async || {
        for instance in &cluster.shards[0] {
            assert!(!instance.serves().await);
        }
        let primary = cluster.primary(0).await;
        cluster.shards[0][primary]
            .report()
            .await?
            .schema_error?
            .contains("early of database app: it has rows")
            .then_some(primary)
    });
    let refusing = refusing.await;
    let primary = &mut cluster.shards[0][refusing];
    primary.superuser().await.unwrap().batch_execute("DELETE FROM public.early").await.unwrap();
    primary.start();
    let ports = cluster.shards[0].iter().map(|instance| instance.port).chain(cluster.ports());
    let first_answer = async |port| until("clients are let in", async || wrong(port).await).await;
    assert_eq!(futures::future::join_all(ports.map(first_answer)).await, [0; 3]);
}
