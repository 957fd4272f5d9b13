//! A session is like one server process: it has one start of its transaction, and can be terminated.

use quartet_test_support::until_true;

use crate::fetching::lines;
use crate::fixture::{Cluster, Server, shared};
use crate::sessions::{TABLE, ids, refused, run, test};

const IN_TRANSACTION: &str = "FROM pg_stat_activity WHERE usename = 'app' AND xact_start IS NOT NULL";
const SLEEPING: &str = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'relation' AND usename = 'app'";

async fn one_shard() -> Cluster {
    Cluster::over(vec![Server::start()], |it| (it.shards, it.tables) = (1, Vec::new())).await
}

async fn terminate(server: &Server, which: &str) {
    server.until(&format!("EXISTS (SELECT {which})")).await;
    run(&server.superuser().await, &format!("SELECT pg_terminate_backend(pid) {which}")).await;
}

async fn check_time_and_termination(cluster: &Cluster) {
    let (client, other) = (cluster.client().await, cluster.shards[0].superuser().await);
    run(&client, "ALTER TABLE data ADD made timestamptz DEFAULT now()").await;
    for (id, begin) in (7..).zip(["BEGIN", "COMMIT AND CHAIN", "COMMIT; BEGIN; SET LOCAL work_mem = '1MB'"]) {
        run(&client, begin).await;
        cluster.shards[0]
            .until(&format!("EXISTS (SELECT {IN_TRANSACTION} AND xact_start < now() - interval '50 ms')"))
            .await;
        let began = lines(&other, &format!("SELECT xact_start {IN_TRANSACTION}")).await;
        run(&client, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await;
        assert_eq!(
            lines(&client, &format!("INSERT INTO data VALUES ({id}) RETURNING made")).await,
            began,
            "{begin}"
        );
        assert_eq!(lines(&client, "SELECT now()").await, began, "{begin}");
    }
    run(&client, "COMMIT").await;

    let last = cluster.shards.last().unwrap();
    let holder = last.superuser().await;
    run(&holder, "BEGIN; LOCK data").await;
    for sql in
        ["SELECT * FROM data WHERE id = 7", "SELECT count(*) FROM data", "DELETE FROM data WHERE id = 7"]
    {
        let client = cluster.client().await;
        assert_eq!(tokio::join!(refused(&client, sql), terminate(last, WAITING)).0, "57P01", "{sql}");
        until_true("the session ends", async || client.is_closed()).await;
    }
}

#[test]
fn now_is_the_time_of_begin_and_a_terminated_read_is_not_repeated() {
    test(async |cluster| check_time_and_termination(&cluster).await);
    shared().block_on(async {
        let cluster = one_shard().await;
        run(&cluster.client().await, TABLE).await;
        check_time_and_termination(&cluster).await;
    });
}

async fn check_beside_locked_table(cluster: &Cluster) {
    let (client, holder) = (cluster.client().await, cluster.shards[0].superuser().await);
    for sql in [
        "CREATE TABLE held (made timestamptz DEFAULT now())",
        "CREATE POLICY past ON held USING (made < now()) WITH CHECK (made <= now())",
        "CREATE FUNCTION age_of_held() RETURNS interval RETURN (SELECT now() - min(made) FROM held)",
    ] {
        run(&client, sql).await;
    }
    run(&holder, "BEGIN; LOCK held").await;
    run(&client, "SET lock_timeout = '20s'; BEGIN; CREATE TABLE other (id int); COMMIT").await;
    assert_eq!(lines(&cluster.client().await, "SELECT count(*) FROM other").await, ["0"]);
}

#[test]
fn a_locked_table_whose_code_reads_the_clock_blocks_no_login_and_no_other_table() {
    test(async |cluster| check_beside_locked_table(&cluster).await);
    shared().block_on(async { check_beside_locked_table(&one_shard().await).await });
}

#[test]
fn a_terminated_session_loses_its_locks_on_all_shards() {
    test(async |cluster| {
        let other = cluster.other_client().await;
        run(&other, "INSERT INTO data VALUES (1), (8)").await;
        for (shard, is_busy) in [(0, false), (1, false), (0, true), (1, true)] {
            let client = cluster.client().await;
            run(&client, "BEGIN; SELECT pg_advisory_lock(1); INSERT INTO data VALUES (2), (9)").await;
            let end = terminate(&cluster.shards[shard], IN_TRANSACTION);
            if is_busy {
                let end = async {
                    cluster.shards[1].until(&format!("EXISTS (SELECT {SLEEPING})")).await;
                    end.await;
                };
                assert_eq!(
                    tokio::join!(refused(&client, "SELECT pg_sleep(600) FROM data WHERE id = 8"), end).0,
                    "57P01"
                );
            } else {
                end.await;
            }
            run(
                &other,
                "BEGIN; SET LOCAL lock_timeout = '60s'; LOCK data; SELECT pg_advisory_xact_lock(1); COMMIT",
            )
            .await;
            until_true("the session ends", async || client.is_closed()).await;
            assert_eq!(ids(&other).await, [1, 8]);
        }
    });
}

#[test]
fn a_session_outlives_the_shutdown_of_a_server() {
    test(async |cluster| {
        let client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (1), (8)").await;
        assert_eq!(refused(&client, "DO 'BEGIN RAISE admin_shutdown; END'").await, "57P01");
        let shut_down = async {
            cluster.shards[1].until(&format!("EXISTS (SELECT {SLEEPING})")).await;
            let file =
                lines(&cluster.shards[1].superuser().await, "SELECT pg_read_file('postmaster.pid')").await;
            let signal = format!("kill -INT {}", file[0].lines().next().unwrap());
            assert!(std::process::Command::new("sh").args(["-c", &signal]).status().unwrap().success());
        };
        assert_eq!(
            tokio::join!(refused(&client, "BEGIN; SELECT pg_sleep(600) FROM data WHERE id = 8"), shut_down).0,
            "40001"
        );
        assert_eq!(lines(&client, "ROLLBACK; SELECT id FROM data WHERE id = 1").await, ["1"]);
    });
}
