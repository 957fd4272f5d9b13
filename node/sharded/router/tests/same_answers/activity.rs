//! Finding a slow query: `quartet.activity`, `quartet.tables` and EXPLAIN ANALYZE.

use quartet_test_support::until;

use crate::fetching::{add_role, lines};
use crate::lookups::moved;
use crate::sessions::{ids, refused, run, test};

#[test]
fn a_blocked_query_is_seen_and_canceled_by_those_whom_postgresql_allows() {
    test(async |cluster| {
        add_role(&cluster).await;
        let (holder, waiter, client) =
            (cluster.client().await, cluster.client().await, cluster.other_client().await);
        run(&client, "INSERT INTO data VALUES (1), (8); CREATE VIEW kept AS TABLE quartet.activity").await;
        run(&holder, "BEGIN; UPDATE data SET value = 'held' WHERE id = 8").await;
        for (function, code) in [("pg_cancel_backend", "57014"), ("pg_terminate_backend", "57P01")] {
            let cancel = async {
                let sql = "SELECT w.shard, w.pid FROM quartet.activity w JOIN QUARTET.\"activity\" h
                    ON h.shard = w.shard AND h.pid = ANY (w.blocked_by) WHERE h.query LIKE $1 AND w.query_start <= now()";
                let found =
                    until("the query waits", async || client.query_opt(sql, &[&"%held%"]).await.unwrap())
                        .await;
                assert_eq!(found.get::<_, i32>(0), 1);
                let from =
                    format!("FROM quartet.activity WHERE shard = 1 AND pid = {}", found.get::<_, i32>(1));
                let end = format!("SELECT {function}(pid) {from}");
                run(&client, "SET ROLE guest").await;
                assert_eq!(
                    lines(&client, &format!("SELECT query {from}")).await,
                    ["<insufficient privilege>"]
                );
                assert_eq!(refused(&client, &end).await, "42501");
                run(&client, "RESET ROLE").await;
                assert_eq!(refused(&client, &format!("{end} ORDER BY pid LIMIT 1")).await, "0A000");
                assert_eq!(lines(&client, &end).await, ["t"]);
            };
            assert_eq!(tokio::join!(refused(&waiter, "DELETE FROM data WHERE id = 8"), cancel).0, code);
        }
        // Only shard 1 uses these transaction IDs, so only there the holder's ID is that old.
        let direct = cluster.shards[1].superuser().await;
        run(&holder, "DECLARE held CURSOR FOR SELECT * FROM data WHERE id = 8").await;
        run(&direct, &"SELECT pg_current_xact_id(); COMMIT;".repeat(500)).await;
        let ages = "SELECT shard FROM quartet.activity WHERE usename = 'app' AND xid_age BETWEEN 500 AND 999 AND xmin_age BETWEEN 500 AND 999";
        assert_eq!(lines(&client, ages).await, ["1"]);
        let own = "SELECT shard FROM quartet.activity WHERE pid = pg_backend_pid() ORDER BY 1";
        assert_eq!(lines(&client, own).await, ["0", "1"]);
        assert_eq!(refused(&client, &format!("{own}; TABLE kept")).await, "0A000");

        run(&holder, "CREATE TABLE tables AS SELECT 1 AS n; CREATE TABLE countries (n int); COMMIT").await;
        run(&holder, "INSERT INTO data SELECT generate_series(11, 60); ANALYZE data, tables").await;
        run(&holder, "BEGIN; LOCK tables").await;
        let sql = "SELECT concat_ws(' ', relname, shard, distribution, estimated_rows, total_bytes > 0) FROM quartet.tables ORDER BY 1";
        assert_eq!(
            lines(&client, sql).await,
            [
                "countries 0 reference 0 f",
                "countries 1 reference 0 f",
                "data 0 sharded 1 t",
                "data 1 sharded 51 t",
                "tables 0 unsharded 1"
            ]
        );
    });
}

#[test]
fn explain_analyze_changes_rows_once_and_shows_the_plan_of_each_shard() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(
            &client,
            "CREATE TABLE countries (n int); CREATE SEQUENCE s START 5; CREATE TABLE plain AS SELECT 1 AS n",
        )
        .await;
        for (sql, expected) in [
            ("INSERT INTO data VALUES (1, ''), (8, '') RETURNING *", 0),
            ("INSERT INTO data SELECT nextval('s'), '' FROM generate_series(1, 2)", 2),
            (
                "INSERT INTO data SELECT * FROM data ON CONFLICT (id) DO UPDATE SET value = data.value || 'a'",
                0,
            ),
            ("INSERT INTO countries VALUES (1)", 0),
            ("UPDATE data SET value = value || 'b'", 0),
            ("UPDATE data SET value = value || n FROM plain", 2),
            ("VERBOSE TABLE data", 4),
            ("(SELECT count(*) FROM data)", 2),
            ("SELECT nextval('s') FROM data", 4),
        ] {
            let (rows, plan) = moved(&client, sql).await;
            assert_eq!(rows, expected, "{sql}\n{plan}");
            assert!(
                ["On shard 0:", "On shard 1:", "actual time"].iter().all(|it| plan.contains(it)),
                "{plan}"
            );
        }
        run(&client, "BEGIN; EXPLAIN (ANALYZE, BUFFERS) DELETE FROM data; ROLLBACK; EXPLAIN (ANALYZE 0) DELETE FROM data").await;
        assert_eq!(ids(&client).await, [1, 5, 6, 8]);
        assert_eq!(
            lines(&client, "SELECT DISTINCT value FROM data; TABLE countries; SELECT nextval('s')").await,
            ["ab1", "1", "11"]
        );
    });
}
