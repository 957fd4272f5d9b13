//! Tests of sessions: transactions, settings, parameters, authentication and the choice of instances.

use std::time::{Duration, Instant};

use quartet_client::sharding::{Reads, Source};
use quartet_topology::view::Primary;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use crate::fixture::{Cluster, replica, shared, view};

pub(crate) const TABLE: &str = "CREATE TABLE data (id bigint PRIMARY KEY, value text)";

pub(crate) fn test<F: Future<Output = ()>>(body: impl FnOnce(Cluster) -> F) {
    shared().block_on(async {
        let cluster = Cluster::start().await;
        run(&cluster.client().await, TABLE).await;
        body(cluster).await;
    });
}

pub(crate) async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap();
}

/// Returns the SQLSTATE of the error.
pub(crate) async fn refused(client: &Client, sql: &str) -> String {
    code(&client.batch_execute(sql).await.unwrap_err()).to_owned()
}

pub(crate) async fn ids(client: &Client) -> Vec<i64> {
    client.query("SELECT id FROM data ORDER BY id", &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

pub(crate) fn code(error: &tokio_postgres::Error) -> &str {
    error.code().map_or("none", SqlState::code)
}

#[test]
fn parameters_of_all_types_find_the_shard() {
    test(async |cluster| {
        let client = cluster.client().await;
        let insert = client.prepare("INSERT INTO data VALUES ($1, $2)").await.unwrap();
        for id in 1_i64..=10 {
            client.execute(&insert, &[&id, &format!("v{id}")]).await.unwrap();
        }
        client
            .execute("INSERT INTO data (value, id) VALUES ($1, $2), ($3, $4)", &[&"a", &11_i64, &"b", &0_i64])
            .await
            .unwrap_err();
        let split = "INSERT INTO data (value, id) VALUES ($1, $2), ($3, $4), ($1, $5) RETURNING id";
        let rows = client.query(split, &[&"a", &11_i64, &"b", &12_i64, &13_i64]).await.unwrap();
        assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<i64>>(), [11, 12, 13]);
        let one = client.query_one("SELECT value FROM data WHERE id = $1", &[&7_i64]).await.unwrap();
        assert_eq!(one.get::<_, &str>(0), "v7");
        let some =
            "SELECT id, value FROM data WHERE id > $1 AND value <> $2 ORDER BY id DESC LIMIT $3 OFFSET $4";
        let rows = client.query(some, &[&4_i64, &"v9", &3_i64, &2_i64]).await.unwrap();
        assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<i64>>(), [11, 10, 8]);
        // Each shard has only its own rows.
        for (shard, expected) in [(0, 5_i64), (1, 8)] {
            let own = cluster.shards[shard].client("postgres").await;
            assert_eq!(
                own.query_one("SELECT count(*) FROM data", &[]).await.unwrap().get::<_, i64>(0),
                expected
            );
        }
    });
}

#[test]
fn a_parameter_without_a_length_is_stored_whole() {
    test(async |cluster| {
        let client = cluster.client().await;
        for rows in
            ["VALUES (1, $1::pg_catalog.bpchar), (9, $1)", "SELECT id + 1, $1::pg_catalog.bpchar FROM data"]
        {
            let stored =
                client.query(&format!("INSERT INTO data {rows} RETURNING value"), &[&"abc"]).await.unwrap();
            assert_eq!(stored.iter().map(|row| row.get(0)).collect::<Vec<&str>>(), ["abc"; 2]);
        }
    });
}

#[test]
fn a_transaction_on_multiple_shards_is_committed_or_rolled_back() {
    test(async |cluster| {
        let (mut client, other) = (cluster.client().await, cluster.client().await);
        let transaction = client.transaction().await.unwrap();
        transaction.batch_execute("INSERT INTO data VALUES (1, 'a'), (9, 'b')").await.unwrap();
        assert_eq!(
            transaction.query("SELECT id FROM data", &[]).await.unwrap().len(),
            2,
            "a transaction sees its own rows"
        );
        assert!(ids(&other).await.is_empty());
        transaction.rollback().await.unwrap();
        assert!(ids(&other).await.is_empty());

        run(
            &client,
            "BEGIN; INSERT INTO data VALUES (1, 'a'); SAVEPOINT s; INSERT INTO data VALUES (9, 'b')",
        )
        .await;
        assert_eq!(refused(&client, "INSERT INTO data VALUES (1, 'double')").await, "23505");
        assert_eq!(refused(&client, "SELECT 1").await, "25P02");
        run(&client, "ROLLBACK TO s; INSERT INTO data VALUES (8, 'c'); COMMIT").await;
        assert_eq!(ids(&other).await, [1, 8]);
    });
}

#[test]
fn statements_of_one_message_form_one_transaction() {
    test(async |cluster| {
        let client = cluster.client().await;
        let double = "INSERT INTO data VALUES (2, 'x'); INSERT INTO data VALUES (7, 'y'); INSERT INTO data VALUES (2, 'z')";
        assert_eq!(refused(&client, double).await, "23505");
        assert!(ids(&client).await.is_empty());
        run(&client, "INSERT INTO data VALUES (2, 'x'); INSERT INTO data VALUES (7, 'y')").await;
        assert_eq!(ids(&client).await, [2, 7]);
    });
}

#[test]
fn settings_apply_to_all_shards_and_one_client() {
    test(async |cluster| {
        let (client, other) = (cluster.client().await, cluster.client().await);
        run(&client, "INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        run(&client, "SET TimeZone = 'Asia/Tokyo'").await;
        let hours = "SELECT DISTINCT extract(hour FROM '2024-01-01 00:00+00'::timestamptz)::int FROM data";
        let hour = async |client: &Client| -> Vec<i32> {
            client.query(hours, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
        };
        assert_eq!(hour(&client).await, [9]);
        assert_ne!(hour(&other).await, [9]);
        run(&client, "BEGIN; SET TimeZone = 'UTC'; ROLLBACK").await;
        assert_eq!(hour(&client).await, [9]);
        run(&client, "BEGIN; SET LOCAL TimeZone = 'UTC'").await;
        assert_eq!(hour(&client).await, [0]);
        run(&client, "COMMIT").await;
        assert_eq!(hour(&client).await, [9]);
        run(&client, "DISCARD ALL").await;
        assert_eq!(hour(&client).await, hour(&other).await);
        // Changes on two shards in one transaction, in a session that has read no settings back yet.
        let zone = "SELECT set_config('TimeZone', 'Asia/Tokyo', false) FROM data WHERE id = 9";
        run(&other, &format!("BEGIN; {zone}; SELECT set_config('app.tenant', 'a', false); COMMIT")).await;
        assert_eq!(hour(&other).await, [9]);
        run(&client, &format!("BEGIN; SET TimeZone = 'Europe/Paris'; {zone}; SET work_mem = '5MB'; COMMIT"))
            .await;
        assert_eq!(hour(&client).await, [9]);
    });
}

#[test]
fn results_can_be_read_in_parts() {
    test(async |cluster| {
        let mut client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (1, 'a'), (2, 'b'), (8, 'c'), (9, 'd'), (10, 'e')").await;
        let transaction = client.transaction().await.unwrap();
        let portal = transaction.bind("SELECT id FROM data ORDER BY id", &[]).await.unwrap();
        let mut parts = Vec::new();
        for _ in 0..4 {
            parts.push(transaction.query_portal(&portal, 2).await.unwrap().len());
        }
        assert_eq!(parts, [2, 2, 1, 0]);
    });
}

#[test]
fn a_statement_canceled_through_any_router_never_runs() {
    test(async |cluster| {
        let (client, holder) = (cluster.client().await, cluster.client().await);
        run(&client, "INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        for (port, statement) in cluster.ports.iter().zip(["TRUNCATE data", "DELETE FROM data"]) {
            run(&holder, "BEGIN; UPDATE data SET value = 'x' WHERE id = 9").await;
            let cancel = async {
                cluster.shards[1].until("EXISTS (SELECT FROM pg_locks WHERE NOT granted)").await;
                let stream = tokio::net::TcpStream::connect(("127.0.0.1", *port)).await.unwrap();
                client.cancel_token().cancel_query_raw(stream, NoTls).await.unwrap();
            };
            assert_eq!(tokio::join!(refused(&client, statement), cancel).0, "57014");
            run(&holder, "COMMIT").await;
            assert_eq!(ids(&client).await, [1, 9]);
        }
    });
}

#[test]
fn a_session_outlives_a_change_of_its_password() {
    test(async |cluster| {
        let client = cluster.client().await;
        assert_eq!(refused(&client, "ALTER ROLE app PASSWORD 'mine'").await, "0A000");
        for shard in &cluster.shards {
            run(&shard.superuser().await, "ALTER ROLE app PASSWORD 'rotated'").await;
        }
        std::fs::write(cluster.passwords.path().join("app"), "rotated").unwrap();
        run(&client, "INSERT INTO data VALUES (9, 'on a shard that is new to the session')").await;
    });
}

#[test]
fn a_new_term_ends_statements_and_tells_the_holders_of_advisory_locks() {
    test(async |cluster| {
        let (sleeper, holder, former) =
            (cluster.client().await, cluster.client().await, cluster.client().await);
        run(&holder, "SELECT pg_advisory_lock(1)").await;
        run(&former, "SELECT pg_advisory_lock(2); SELECT pg_advisory_unlock(2)").await;
        run(&sleeper, "BEGIN").await;
        let failover = async {
            cluster.shards[0]
                .until("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')")
                .await;
            cluster.view.send_modify(|view| view.shards[0].term += 1);
        };
        assert_eq!(tokio::join!(refused(&sleeper, "SELECT pg_sleep(600)"), failover).0, "40001");
        run(&sleeper, "ROLLBACK; SELECT 1").await;
        run(&former, "SELECT 1").await;
        assert!(holder.batch_execute("SELECT 1").await.is_err());
    });
}

#[test]
fn a_full_shard_refuses_new_data_and_allows_deleting() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (8, 'a'), (9, 'b')").await;
        cluster.view.send_modify(|view| view.shards[1].primary.as_mut().unwrap().full = true);
        for adds in [
            "INSERT INTO data VALUES (7, 'c')",
            "UPDATE data SET value = 'x'",
            "CREATE INDEX ON data (value)",
        ] {
            assert_eq!(refused(&client, adds).await, "53100", "{adds}");
        }
        for frees in [
            "INSERT INTO data VALUES (1, 'c')",
            "DELETE FROM data WHERE id = 8",
            "VACUUM data",
            "TRUNCATE data",
            "DROP TABLE data",
        ] {
            run(&client, frees).await;
        }
    });
}

#[test]
fn wrong_credentials_are_rejected() {
    test(async |cluster| {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(cluster.ports[0]).dbname("postgres");
        for (user, password) in [("app", "wrong"), ("postgres", ""), ("quartet", "x")] {
            let refused = config.user(user).password(password).connect(NoTls).await;
            assert_eq!(code(&refused.err().unwrap()), "28P01");
        }
        let missing = config.user("app").password("a b'c").dbname("nothing").connect(NoTls).await;
        assert_eq!(code(&missing.err().unwrap()), "3D000");
    });
}

#[test]
fn reads_use_replicas_within_the_maximum_lag() {
    shared().block_on(async {
        let max_lag_ms = 1000;
        let cluster = Cluster::with(|settings| {
            settings.reads = Reads { from: Source::Replica, max_lag_ms, read_your_writes: false };
        });
        let cluster = cluster.await;
        let client = cluster.client().await;
        run(&client, TABLE).await;
        run(&client, "INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        // The other shard is used as a replica, because its rows show which instance responded.
        let read = "SELECT id FROM data WHERE id = 1";
        let lag = |lag| {
            let mut view = view(&cluster.shards, Duration::from_mins(10));
            view.shards[0].replicas = vec![replica(&cluster.shards[1], lag)];
            cluster.view.send_replace(view);
        };
        assert_eq!(client.query(read, &[]).await.unwrap().len(), 1, "no replica: from the primary");
        lag(Duration::from_secs(1));
        assert!(client.query(read, &[]).await.unwrap().is_empty(), "from the replica");
        run(&client, "BEGIN").await;
        assert_eq!(client.query(read, &[]).await.unwrap().len(), 1, "in a transaction: from the primary");
        run(&client, "COMMIT").await;
        assert_eq!(client.query(&format!("{read} FOR UPDATE"), &[]).await.unwrap().len(), 1);
        lag(Duration::from_secs(2));
        assert_eq!(client.query(read, &[]).await.unwrap().len(), 1, "too far behind");
    });
}

#[test]
fn writes_wait_for_a_primary_and_need_its_lease() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (1, 'a')").await;
        let known = cluster.view.borrow().clone();
        let without = |cluster: &Cluster| cluster.view.send_modify(|view| view.shards[0].primary = None);
        without(&cluster);
        let (written, _) = tokio::join!(client.batch_execute("INSERT INTO data VALUES (2, 'b')"), async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cluster.view.send_replace(known.clone())
        });
        written.unwrap();

        // The lease expires while the statement runs.
        let (late, ()) = tokio::join!(
            client.batch_execute("UPDATE data SET value = pg_sleep(0.3)::text WHERE id = 1"),
            async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                without(&cluster);
            }
        );
        assert_eq!(code(&late.unwrap_err()), "08007");

        // After a change of the primary, earlier writes of the transaction are lost.
        cluster.view.send_replace(known.clone());
        run(&client, "BEGIN; INSERT INTO data VALUES (4, 'd')").await;
        cluster.view.send_modify(|view| {
            view.shards[0].term = 2;
            let lease_until = Instant::now() + Duration::from_mins(10);
            view.shards[0].primary =
                Some(Primary { address: cluster.shards[0].address(), lease_until, full: false });
        });
        assert_eq!(refused(&client, "COMMIT").await, "40001");
        run(&client, "ROLLBACK").await;
        assert_eq!(ids(&client).await, [1, 2]);
    });
}

#[test]
fn a_commit_that_fails_on_one_shard_is_an_error() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, "BEGIN; INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        let own = cluster.shards[1].client("postgres").await;
        run(
            &own,
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'idle in transaction'",
        )
        .await;
        let lost = client.batch_execute("COMMIT").await.unwrap_err();
        assert!(lost.is_closed() || code(&lost) == "57P01", "{lost:?}");
        assert!(ids(&cluster.client().await).await.is_empty(), "nothing was committed anywhere");
    });
}

#[test]
fn what_the_router_answers_alone_also_fixes_the_isolation_level() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, "BEGIN; DEALLOCATE ALL").await;
        assert_eq!(refused(&client, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await, "25001");
        run(&client, "ROLLBACK; BEGIN").await;
        client.prepare("SELECT id FROM data").await.unwrap();
        assert_eq!(refused(&client, "BEGIN ISOLATION LEVEL SERIALIZABLE").await, "25001");
    });
}
