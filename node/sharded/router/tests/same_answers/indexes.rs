//! An index that shard 0 shows as valid is valid on all shards.

use tokio_postgres::Client;

use crate::fetching::lines;
use crate::sessions::{refused, run, test};

const CREATE: &str = "CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS once ON orders (customer, no)";
const ORDERS: &str =
    "CREATE TABLE orders (customer int, no int); INSERT INTO orders SELECT generate_series(1, 20), 1";

async fn validity(client: &Client) -> Vec<String> {
    lines(client, "SELECT indisvalid FROM pg_index WHERE indrelid = 'orders'::regclass ORDER BY indexrelid")
        .await
}

async fn refuses_all_duplicates(client: &Client) {
    for customer in 1..=20 {
        assert_eq!(refused(client, &format!("INSERT INTO orders VALUES ({customer}, 1)")).await, "23505");
    }
}

#[test]
fn a_concurrent_build_that_fails_on_any_shard_leaves_an_invalid_index() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, ORDERS).await;
        for shard in &cluster.shards {
            let direct = shard.client("postgres").await;
            let twice = lines(&direct, "INSERT INTO orders TABLE orders LIMIT 1 RETURNING ctid").await;

            assert_eq!(refused(&client, CREATE).await, "23505");
            assert_eq!(validity(&client).await, ["f"]);
            run(&client, CREATE).await;
            assert_eq!(refused(&client, "REINDEX INDEX once").await, "23505");
            assert_eq!(validity(&client).await, ["f"]);
            run(&client, "DROP INDEX CONCURRENTLY once").await;
            assert_eq!(refused(&client, CREATE).await, "23505");

            run(&direct, &format!("DELETE FROM orders WHERE ctid = '{}'", twice[0])).await;
            // After a failure on shard 0, the others have nothing to rebuild.
            let is_rebuilt = client.batch_execute("REINDEX TABLE orders").await.is_ok();
            assert_eq!(is_rebuilt, shard.port() != cluster.shards[0].port());
            assert_eq!(validity(&client).await, [if is_rebuilt { "t" } else { "f" }]);

            run(&client, "DROP INDEX CONCURRENTLY once").await;
            run(&client, CREATE).await;
            assert_eq!(validity(&client).await, ["t"]);
            refuses_all_duplicates(&client).await;
            run(&client, "DROP INDEX once").await;
        }
    });
}

#[test]
fn an_index_is_invalid_until_the_last_shard_has_it() {
    test(async |cluster| {
        let (client, observer) = (cluster.client().await, cluster.other_client().await);
        let (first, last) =
            (cluster.shards[0].client("postgres").await, cluster.shards[1].client("postgres").await);
        run(&client, ORDERS).await;
        run(&first, "SET enable_seqscan = off; PREPARE find AS SELECT FROM orders WHERE customer = 1").await;
        let uses_index = async || lines(&first, "EXPLAIN EXECUTE find").await.concat().contains("once");

        run(&last, "BEGIN; LOCK orders IN ROW EXCLUSIVE MODE").await;
        let watch = async {
            cluster.shards[1].until("EXISTS (SELECT FROM pg_locks WHERE NOT granted)").await;
            assert_eq!(validity(&observer).await, ["f"]);
            assert!(!uses_index().await);
            run(&observer, CREATE).await;
            run(&last, "COMMIT").await;
        };
        tokio::join!(run(&client, CREATE), watch);
        assert_eq!(validity(&observer).await, ["t"]);
        assert!(uses_index().await);

        // What release 0.4.0 has left after a failure: no index on a later shard, or an invalid one.
        run(&last, "DROP INDEX once").await;
        run(&client, CREATE).await;
        refuses_all_duplicates(&client).await;
        let invalidate = "UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'once'::regclass";
        run(&cluster.shards[1].superuser().await, invalidate).await;
        assert_eq!(refused(&client, CREATE).await, "55000");
        assert_eq!(validity(&client).await, ["f"]);

        // Only shard 0 has an index with the name that PostgreSQL chooses first.
        run(&first, "CREATE INDEX ON orders (no)").await;
        run(&client, "CREATE INDEX CONCURRENTLY ON orders (no)").await;
        assert_eq!(
            lines(&last, "SELECT indexname FROM pg_indexes WHERE indexname ~ '_no_'").await,
            ["orders_no_idx1"]
        );
    });
}

#[test]
fn no_command_makes_a_unique_index_valid_that_a_shard_lacks() {
    test(async |cluster| {
        let (client, first) = (cluster.client().await, cluster.shards[0].client("postgres").await);
        run(&client, ORDERS).await;
        run(&first, "INSERT INTO orders SELECT customer, 2 FROM orders, generate_series(1, 2)").await;
        assert_eq!(refused(&client, CREATE).await, "23505");
        run(&client, "DELETE FROM orders WHERE no = 2; ALTER TABLE orders ADD note text").await;

        let rebuilds = [
            "ALTER TABLE orders ADD noise float8 DEFAULT random()",
            "ALTER TABLE orders ALTER no TYPE bigint",
            "SELECT; REINDEX TABLE orders",
        ];
        for sql in rebuilds {
            assert_eq!(refused(&client, sql).await, "55000", "{sql}");
        }
        assert_eq!(validity(&client).await, ["f"]);

        run(&client, "DROP INDEX once").await;
        for sql in [CREATE].into_iter().chain(rebuilds) {
            run(&client, sql).await;
        }
    });
}
