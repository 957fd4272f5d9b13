//! Tests of concurrent transactions over several shards and routers.

use std::cell::Cell;

use tokio_postgres::{Client, NoTls};

use crate::sessions::{code, ids, refused, run, test};

const ACCOUNTS: &str = "INSERT INTO items (customer, price) VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 0), (8, 0)";

async fn number(client: &Client, sql: &str) -> i64 {
    client.query_one(sql, &[]).await.unwrap().get(0)
}

#[test]
fn no_read_sees_half_of_a_transfer() {
    test(async |cluster| {
        run(&cluster.client().await, &format!("CREATE TABLE items (customer int, price bigint); {ACCOUNTS}"))
            .await;
        let (transfers, reads) = (Cell::new(0_u32), Cell::new(0));
        let is_done = || transfers.get() >= 150 && reads.get() >= 150;
        let transfer = async |client: Client| {
            while !is_done() {
                let turn = transfers.replace(transfers.get() + 1);
                // Always in the same order, so that they do not deadlock.
                let (from, to) = (1 + turn % 4, 5 + turn / 4 % 4);
                let change =
                    |id, sign| format!("UPDATE items SET price = price {sign} {turn} WHERE customer = {id}");
                run(&client, &format!("BEGIN; {}; {}; COMMIT", change(from, '-'), change(to, '+'))).await;
            }
        };
        let read = async |client: Client| {
            while !is_done() {
                let whole = "SELECT sum(price)::int8 FROM items";
                let total = match reads.replace(reads.get() + 1) % 4 {
                    0 => number(&client, whole).await,
                    1 => client
                        .query("SELECT price FROM items", &[])
                        .await
                        .unwrap()
                        .iter()
                        .map(|row| row.get::<_, i64>(0))
                        .sum(),
                    2 => {
                        run(&client, "BEGIN").await;
                        number(&client, whole).await
                    }
                    _ => {
                        run(&client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
                        let mut total = 0;
                        for id in 1..=8 {
                            total +=
                                number(&client, &format!("SELECT price FROM items WHERE customer = {id}"))
                                    .await;
                        }
                        total
                    }
                };
                run(&client, "COMMIT").await;
                assert_eq!(total, 0);
            }
        };
        let (one, other) = (async || cluster.client().await, async || cluster.other_client().await);
        tokio::join!(transfer(one().await), transfer(other().await), read(one().await), read(other().await));
    });
}

#[test]
fn no_read_of_fetched_rows_sees_half_of_a_transaction() {
    test(async |cluster| {
        let (writer, reader) = (cluster.client().await, cluster.other_client().await);
        run(&writer, "CREATE TABLE plain (id bigint); CREATE TABLE countries (id bigint)").await;
        let (commits, queries) = (Cell::new(0_usize), Cell::new(0));
        let is_done = || commits.get() >= 60 && queries.get() >= 60;
        let insert = async {
            while !is_done() {
                let turn = commits.replace(commits.get() + 1);
                let (id, other) = (10 + turn, ["plain", "countries"][turn % 2]);
                run(&writer, &format!("INSERT INTO data VALUES ({id}); INSERT INTO {other} VALUES ({id})"))
                    .await;
            }
        };
        let count = async {
            let odd = "SELECT count(*) FROM data FULL JOIN (TABLE plain UNION TABLE countries) AS other USING (id) \
                       WHERE data.id IS NULL OR other.id IS NULL";
            while !is_done() {
                let begin = ["", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"]
                    [queries.replace(queries.get() + 1) % 3];
                run(&reader, begin).await;
                assert_eq!(number(&reader, odd).await, 0);
                run(&reader, "COMMIT").await;
            }
        };
        tokio::join!(insert, count);
    });
}

#[test]
fn a_long_read_does_not_block_commits() {
    test(async |cluster| {
        let (mut reader, writer) = (cluster.client().await, cluster.other_client().await);
        run(&writer, "INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        let open = reader.transaction().await.unwrap();
        // More than the sockets hold, and not fetched.
        let rows = open.query_raw("SELECT repeat(value, 30000000) FROM data", [0_i32; 0]).await.unwrap();
        run(&writer, "UPDATE data SET value = 'c'").await;
        drop(rows);
    });
}

#[test]
fn serializable_transactions_fail_as_a_whole() {
    test(async |cluster| {
        let (one, other) = (cluster.client().await, cluster.other_client().await);
        run(&one, "INSERT INTO data VALUES (1, 'a'), (8, 'a'), (9, 'a')").await;
        let begin = "BEGIN ISOLATION LEVEL SERIALIZABLE";
        // Write skew: on shard 1 alone, then with one dependency on each shard.
        for (first, second) in [(8, 9), (1, 9)] {
            let step = |read, write| {
                format!(
                    "{begin}; SELECT * FROM data WHERE id = {read}; UPDATE data SET value = 'b' WHERE id = {write}"
                )
            };
            run(&one, &format!("{}; INSERT INTO data VALUES (2, 'debit')", step(first, second))).await;
            run(&other, &format!("{}; COMMIT", step(second, first))).await;
            assert_eq!(refused(&one, "COMMIT").await, "40001");
            assert_eq!(ids(&one).await, [1, 8, 9]);
        }
    });
}

#[test]
fn a_deadlock_across_shards_and_routers_ends_the_younger_transaction() {
    test(async |cluster| {
        let (older, younger) = (cluster.other_client().await, cluster.client().await);
        let deadlocks_before = cluster.metric("router_deadlocks_total");
        run(&older, "INSERT INTO data VALUES (1, 'a'), (9, 'a')").await;
        let update = |id| format!("UPDATE data SET value = 'b' WHERE id = {id}");
        run(&older, &format!("BEGIN; {}", update(1))).await;
        run(&younger, &format!("BEGIN; {}", update(9))).await;
        let (second, first) = (update(9), update(1));
        let (continued, ended) = tokio::join!(older.batch_execute(&second), younger.batch_execute(&first));
        assert_eq!(code(&ended.unwrap_err()), "40P01");
        continued.unwrap();
        run(&older, "COMMIT").await;
        assert_eq!(cluster.metric("router_deadlocks_total"), deadlocks_before + 1);
    });
}

#[test]
fn a_transaction_on_one_shard_uses_no_other() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (8, 'a')").await;
        cluster.view.send_modify(|view| view.shards[0].primary = None);
        run(&client, "BEGIN; SET LOCAL TimeZone = 'UTC'; UPDATE data SET value = now() WHERE id = 8").await;
        client.execute("INSERT INTO data VALUES ($1, 'b')", &[&9_i64]).await.unwrap();
        run(&client, "COMMIT").await;
        assert_eq!(number(&client, "SELECT count(*) FROM data WHERE id IN (8, 9)").await, 2);
    });
}

#[test]
fn a_write_that_no_replica_has_is_never_confirmed() {
    test(async |cluster| {
        let (client, shard) = (cluster.client().await, &cluster.shards[0]);
        cluster.view.send_modify(|view| view.shards[0].sync = true);
        let superuser = shard.superuser().await;
        run(&superuser, "ALTER SYSTEM SET synchronous_standby_names = 'stalled'").await;
        run(&superuser, "SELECT pg_reload_conf()").await;
        shard.until("current_setting('synchronous_standby_names') = 'stalled'").await;
        // The checkpointer makes commits wait.
        run(&superuser, "CHECKPOINT").await;
        run(&client, "SET synchronous_commit = local; SET client_min_messages = error").await;
        for write in [
            "INSERT INTO data VALUES (1)",
            "BEGIN; INSERT INTO data VALUES (2); COMMIT",
            "INSERT INTO data VALUES (3), (9)",
        ] {
            let cancel = async {
                let waits =
                    "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app')";
                shard.until(waits).await;
                client.cancel_token().cancel_query(NoTls).await.unwrap();
            };
            assert_eq!(tokio::join!(refused(&client, write), cancel).0, "08007", "{write}");
        }
    });
}
