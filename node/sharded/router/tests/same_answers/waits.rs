//! Sessions wait for each other only where they would on one server, or where the manual says so.

use crate::fetching::lines;
use crate::sessions::{ids, run, test};

const WAITS: &str =
    "EXISTS (SELECT FROM pg_locks WHERE NOT granted AND waitstart < now() - interval '0.1 s')";

#[test]
fn a_read_that_waits_for_an_index_or_a_partition_leaves_the_gate_open() {
    test(async |cluster| {
        let (reader, holder) = (cluster.client().await, cluster.client().await);
        let tables = "CREATE TABLE events (id int, day int) PARTITION BY LIST (day);
            CREATE TABLE first_day PARTITION OF events FOR VALUES IN (1); CREATE TABLE orders (customer int);
            INSERT INTO events SELECT generate_series(1, 10), 1; INSERT INTO data VALUES (1), (9)";
        run(&holder, tables).await;

        for (lock, read, rows) in [
            ("REINDEX TABLE data", "SELECT id FROM data", "1 9"),
            ("REINDEX TABLE data", "BEGIN; SELECT count(*) FROM data; COMMIT", "2"),
            ("REINDEX TABLE data", "BEGIN; DECLARE c CURSOR FOR TABLE data; FETCH ALL c; COMMIT", "1 9"),
            ("LOCK first_day", "SELECT array_length(array_agg(id), 1) FROM events", "10"),
            ("LOCK first_day", "INSERT INTO orders SELECT id FROM events; SELECT count(*) FROM events", "10"),
        ] {
            run(&holder, &format!("BEGIN; {lock}")).await;
            let check = async {
                cluster.shards[0].until(WAITS).await;
                let gates = "SELECT count(*) FROM pg_locks WHERE relation = 'quartet.gate'::regclass";
                for shard in &cluster.shards {
                    assert_eq!(lines(&shard.superuser().await, gates).await, ["0"], "{read}");
                }
                run(&holder, "COMMIT").await;
            };
            assert_eq!(tokio::join!(lines(&reader, read), check).0.join(" "), rows);
        }
    });
}

#[test]
fn a_commit_on_two_shards_prepares_nothing_while_either_gate_is_closed() {
    test(async |cluster| {
        let (client, last) = (cluster.client().await, cluster.shards[1].superuser().await);
        run(&client, "INSERT INTO data VALUES (1), (9); SET lock_timeout = '50ms'").await;
        let held = "SELECT (SELECT count(*) FROM pg_prepared_xacts) + count(*) FROM pg_locks
            WHERE relation = 'quartet.gate'::regclass AND granted AND mode = 'RowExclusiveLock'";

        for (shard, cancels, value) in [(0, false, "0"), (1, true, "0"), (1, false, "1")] {
            let gate = cluster.shards[shard].superuser().await;
            run(&client, &format!("BEGIN; UPDATE data SET value = '{shard}'")).await;
            run(&gate, "BEGIN; LOCK quartet.gate IN SHARE MODE").await;
            let check = async {
                cluster.shards[shard].until(WAITS).await;
                assert_eq!(lines(&last, held).await, ["0"]);
                if cancels {
                    client.cancel_token().cancel_query(tokio_postgres::NoTls).await.unwrap();
                    cluster.shards[shard].until(&format!("NOT {WAITS}")).await;
                }
                run(&gate, "ROLLBACK").await;
            };
            assert_eq!(tokio::join!(client.batch_execute("COMMIT"), check).0.is_err(), cancels);
            assert_eq!(lines(&client, "SELECT value FROM data").await, [value; 2]);
        }
    });
}

#[test]
fn a_migration_waits_for_a_transaction_of_one_tenant_that_has_read_shard_0() {
    test(async |cluster| {
        let (client, migrator) = (cluster.client().await, cluster.other_client().await);
        run(&migrator, "CREATE TABLE plain (n int); ALTER TABLE data ADD no serial").await;

        for id in 7..10 {
            run(&client, "BEGIN; TABLE plain; SELECT FROM data WHERE id = 9").await;
            let insert = async {
                cluster.shards[1].until(WAITS).await;
                run(&client, &format!("INSERT INTO data (id) VALUES ({id})")).await;
                client.query("SELECT no FROM data WHERE id = $1", &[&9_i64]).await.unwrap();
                run(&client, "COMMIT").await;
            };
            let alter = format!("ALTER TABLE data ADD more{id} int");
            tokio::join!(run(&migrator, &alter), insert);
        }
        assert_eq!(ids(&client).await, [7, 8, 9]);
    });
}

#[test]
fn a_deadlock_on_the_routers_lock_of_a_table_names_the_level_that_needs_none() {
    test(async |cluster| {
        let clients = [cluster.client().await, cluster.other_client().await];
        let tables = "INSERT INTO data VALUES (1), (9); CREATE TABLE plain AS SELECT generate_series(0, 1) AS id, 0 AS n";
        run(&clients[0], tables).await;

        for (level, deadlocks) in [("READ COMMITTED", 1), ("REPEATABLE READ", 0)] {
            for (id, client) in clients.iter().enumerate() {
                run(
                    client,
                    &format!("BEGIN ISOLATION LEVEL {level}; UPDATE plain SET n = 1 WHERE id = {id}"),
                )
                .await;
            }
            let ends = clients.iter().enumerate().map(async |(id, client)| {
                let sql = format!("UPDATE plain SET n = (SELECT count(*) FROM data) WHERE id = {id}");
                let error = client.batch_execute(&sql).await.err();
                run(client, "COMMIT").await;
                error
            });

            let errors: Vec<_> = futures::future::join_all(ends).await.into_iter().flatten().collect();
            assert_eq!(errors.len(), deadlocks, "{errors:?}");
            for error in errors.iter().map(|error| error.as_db_error().unwrap()) {
                assert!(error.code().code() == "40P01" && error.hint().unwrap().contains("REPEATABLE READ"));
            }
        }
        assert_eq!(lines(&clients[0], "SELECT n FROM plain").await, ["2", "2"]);
    });
}
