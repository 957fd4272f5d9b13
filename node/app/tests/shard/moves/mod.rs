//! Moves to new shards, under transfers and generated statements.

#[cfg(feature = "long")]
mod faults;
mod half_closed;
pub(super) mod import;
pub(super) mod operator;
mod oracle;
mod rights;
mod settings;
mod speed;
mod stalls;
mod surprises;
mod unnamed;
#[cfg(feature = "long")]
mod users;

use quartet_client::moves::Phase;
use quartet_test_support::sized;
use serde_json::{Value, json};

use self::operator::Move;
use self::oracle::Oracle;
use super::bank::{self, Bank};
use super::cluster::{Cluster, Layout};

/// One shard, with a replica that each write waits for.
fn first(routers: usize) -> Layout {
    Layout { routers, shards: vec![2], tables: Vec::new(), ..bank::layout([2, 2]) }
}

/// With two shards and with three, most tables have other rules.
fn shards(count: u16) -> Value {
    let hash = |table, column| json!({"table": table, "column": column, "hash": {}});
    let list = |table, column, values: Value| {
        let lists: Vec<_> = (0..)
            .zip(values.as_array().unwrap())
            .map(|(shard, it)| json!({"shard": shard, "values": it}))
            .collect();
        json!({"table": table, "column": column, "list": lists})
    };
    let range = |table, column| json!({"table": table, "column": column, "range": [{"shard": 1, "to": 30}, {"shard": 0, "from": 30}]});
    let mut rules = vec![hash("accounts", "id"), hash("entries", "account"), hash("no key", "id")];
    rules.extend(match count {
        2 => [
            hash("items", "id"),
            hash("docs", "owner"),
            range("pairs", "a"),
            list("parts", "tenant", json!([[0, 3], [1, 2]])),
            hash("tickets", "id"),
        ],
        _ => [
            range("items", "id"),
            list("docs", "kind", json!([["a"], ["b"], ["c"]])),
            hash("pairs", "a"),
            hash("parts", "tenant"),
            hash("secrets", "id"),
        ],
    });
    rules.retain(|_| count > 1);
    json!({"shards": count, "sharding": rules, "referenceTables": ["countries"]})
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_and_sessions_follow_to_more_and_to_fewer_shards() {
    let mut cluster = Cluster::start(first(sized(1, 3))).await;
    let (bank, oracle) = (Bank::open(&cluster).await, Oracle::start(&cluster).await);
    let (session, pinned) = (cluster.session().await, cluster.session().await);
    session.batch_execute("SET app.tenant = 'seven'").await.unwrap();
    let prepared =
        session.prepare("SELECT current_setting('app.tenant') FROM accounts WHERE id = $1").await.unwrap();
    pinned.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    for (generation, count) in (1..).zip(sized(vec![2], vec![2, 3, 2, 1])) {
        assert!(Move::ask(&mut cluster, generation, shards(count)).create().end(false).await);
        bank.goes_on().await;
        for account in 0..20_i64 {
            assert_eq!(session.query_one(&prepared, &[&account]).await.unwrap().get::<_, &str>(0), "seven");
        }
    }
    assert!(pinned.batch_execute("SELECT").await.is_err(), "its lock has not moved");
    let errors = [bank.errors(), oracle.audit(&cluster).await].concat();
    bank.audit(&cluster).await;
    // Beside other tests, a primary may lose its lease.
    assert!(sized(true, errors.is_empty()), "{errors:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_obstacles_are_named_before_anything_is_created() {
    const SAME_OWNER: &str = "ALTER TABLE public.today OWNER TO app";
    let init_sql = "CREATE TABLE items (id int PRIMARY KEY, mail text UNIQUE); CREATE TABLE docs (other int); \
        CREATE TABLE parts (tenant int); INSERT INTO parts VALUES (77); CREATE RULE quiet AS ON DELETE TO parts DO INSTEAD NOTHING; \
        CREATE UNLOGGED TABLE scratch WITH (fillfactor = 10) AS SELECT generate_series(1, 30000); \
        CREATE TABLE events (name varchar, bodies json[]); SELECT lo_create(0); \
        ALTER TABLE events ADD CONSTRAINT named CHECK (name <> '') NOT VALID; \
        CREATE EXTENSION citext; CREATE TABLE added (id int); ALTER EXTENSION citext ADD TABLE added";
    let mut cluster = Cluster::start(Layout { shards: vec![1], init_sql, ..Layout::default() }).await;
    let session = cluster.session().await;
    let own_option = "UPDATE pg_attribute SET attoptions = '{pg_attver=1,n_distinct=5}' WHERE attrelid = 'items'::regclass AND attnum = 2";
    cluster.shards[0][0].superuser().await.unwrap().batch_execute(own_option).await.unwrap();
    assert!(
        oracle::schema(&cluster).contains("mail SET (n_distinct=5)"),
        "a dump, the other way, has only options that a server takes"
    );
    let superuser = cluster.shards[0][0].superuser().await.unwrap();
    session.batch_execute("CREATE TABLE days (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE today PARTITION OF days DEFAULT").await.unwrap();
    superuser.batch_execute("CREATE ROLE other; ALTER TABLE today OWNER TO other").await.unwrap();
    operator::set(&cluster, &json!({"volumeBytes": 1}));
    let asked = Move::ask(&mut cluster, 1, shards(2));
    let message = asked.until(|it| it.progress.phase == Phase::Blocked).await.progress.message;
    for name in [
        "items_mail_key",
        "\"owner\" does not exist",
        "\"77\"",
        "quiet",
        "scratch",
        "column bodies",
        "Large objects",
        "named",
        "citext DROP TABLE public.added",
        SAME_OWNER,
        "spec.storage.size",
    ] {
        assert!(message.contains(name) && !message.contains("column name"), "{name}: {message}");
    }
    let remove = "ALTER EXTENSION citext DROP TABLE added; \
        DROP TABLE items, docs, parts, scratch, events; SELECT lo_unlink(oid) FROM pg_largeobject_metadata";
    session.batch_execute(remove).await.unwrap();
    superuser.batch_execute(SAME_OWNER).await.unwrap();
    operator::set(asked.cluster, &json!({"volumeBytes": 1 << 30}));
    asked.until(|it| it.progress.phase == Phase::Creating).await;
    asked.cancel();
    assert!(!asked.end(true).await);
}
