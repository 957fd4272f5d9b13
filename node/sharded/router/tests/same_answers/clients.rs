//! What a driver relies on: its process ID, its timeouts, and the messages of COPY.

use futures::TryStreamExt;
use quartet_client::database::ROUTER_CHECK_INTERVAL;
use quartet_test_support::until_true;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, NoTls};

use crate::fetching::lines;
use crate::fixture::{Cluster, PASSWORD, Server, shared};
use crate::sessions::{TABLE, code, ids, refused, run, test};

const WAITS: &str = "EXISTS (SELECT FROM pg_locks WHERE NOT granted)";
const IDLE: &str = "idle_in_transaction_session_timeout";

/// With the task that has its socket, and ends with the error that closes it.
async fn connect(
    port: u16,
    user: &str,
    options: &str,
) -> (Client, JoinHandle<Result<(), tokio_postgres::Error>>) {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(port).user(user).password(PASSWORD).dbname("postgres").options(options);
    let (client, connection) = config.connect(NoTls).await.unwrap();
    (client, tokio::spawn(connection))
}

/// The driver shows it only in a request to cancel.
async fn process_of(client: &Client) -> i32 {
    let (ours, mut theirs) = tokio::io::duplex(64);
    let mut request = [0; 16];
    let read = async move {
        tokio::io::AsyncReadExt::read_exact(&mut theirs, &mut request).await.unwrap();
        i32::from_be_bytes(request[8..12].try_into().unwrap())
    };
    let token = client.cancel_token();
    tokio::join!(token.cancel_query_raw(ours, NoTls), read).1
}

async fn one_shard() -> Cluster {
    let cluster = Cluster::over(vec![Server::start()], |it| (it.shards, it.tables) = (1, Vec::new())).await;
    run(&cluster.client().await, TABLE).await;
    cluster
}

async fn check_cancel(cluster: &Cluster) {
    let (client, holder) = (cluster.client().await, cluster.client().await);
    let process = process_of(&client).await;
    let constant = format!("SELECT pg_catalog.pg_cancel_backend({process}) AS done;");

    for (other, is_prepared) in [(cluster.client().await, false), (cluster.other_client().await, true)] {
        run(&holder, "BEGIN; LOCK data").await;
        let cancel = async {
            cluster.shards.last().unwrap().until(WAITS).await;
            if is_prepared {
                assert!(
                    other
                        .query_one("SELECT pg_cancel_backend($1);", &[&process])
                        .await
                        .unwrap()
                        .get::<_, bool>(0)
                );
            } else {
                assert_eq!(lines(&other, &constant).await, ["t"]);
            }
        };
        assert_eq!(tokio::join!(refused(&client, "INSERT INTO data VALUES (9)"), cancel).0, "57014");
        run(&holder, "COMMIT").await;
    }

    assert_eq!(lines(&holder, &constant).await, ["t"]);
    assert!(ids(&client).await.is_empty(), "an idle session is not affected");
    assert_eq!(refused(&client, &constant).await, "57014");
    assert_eq!(lines(&holder, &format!("SELECT pg_cancel_backend({})", process ^ 1)).await, ["f"]);
}

#[test]
fn the_process_id_of_the_login_cancels_through_any_router_for_the_same_user() {
    shared().block_on(async {
        check_cancel(&one_shard().await).await;

        let cluster = Cluster::with(|it| it.users.push("guest".into())).await;
        let client = cluster.client().await;
        run(&client, TABLE).await;
        check_cancel(&cluster).await;

        for shard in &cluster.shards {
            run(&shard.superuser().await, &format!("CREATE ROLE guest LOGIN PASSWORD $${PASSWORD}$$")).await;
        }
        std::fs::write(cluster.passwords.path().join("guest"), PASSWORD).unwrap();
        let cancel = format!("SELECT pg_cancel_backend({})", process_of(&client).await);
        for port in &cluster.ports {
            assert_eq!(refused(&connect(*port, "guest", "").await.0, &cancel).await, "42501");
        }
    });
}

/// Each gives a transaction a limit of one second: the options of the connection, and the first statements.
fn ways_to_limit() -> [(String, String); 5] {
    [
        (format!("-c {IDLE}=1000"), "BEGIN".into()),
        (String::new(), format!("SET {IDLE} = '1s'; COMMIT; BEGIN")),
        (String::new(), format!("BEGIN; INSERT INTO data VALUES (2); SET LOCAL {IDLE} = 1000")),
        (String::new(), format!("BEGIN; SELECT set_config('{IDLE}', '1000', true)")),
        (format!("-c {IDLE}=1000"), format!("BEGIN; SAVEPOINT s; SET {IDLE} = 0; ROLLBACK TO s")),
    ]
}

#[test]
fn only_the_time_of_the_client_counts_as_idle() {
    test(async |cluster| {
        let other = cluster.other_client().await;
        let slow =
            "CREATE FUNCTION slow(bigint) RETURNS bigint IMMUTABLE RETURN $1 + length(pg_sleep(1.5)::text)";
        run(&other, &format!("{slow}; INSERT INTO data VALUES (1), (9)")).await;

        let sessions = ways_to_limit().into_iter().map(async |(options, begin)| {
            let (client, connection) = connect(cluster.ports[0], "app", &options).await;
            let work = "TABLE data; SELECT id FROM data WHERE id = 9 AND pg_sleep(1.5) IS NULL";
            let shown = lines(&client, &format!("{begin}; {work}; TABLE data; SHOW {IDLE}")).await;
            assert_eq!(shown.last().unwrap(), "1s", "{begin}");
            assert_eq!(code(&connection.await.unwrap().unwrap_err()), "25P03", "{begin}");
        });
        futures::future::join_all(sessions).await;
        assert_eq!(ids(&other).await, [1, 9]);

        let (client, connection) = connect(cluster.ports[0], "app", &format!("-c {IDLE}=1000")).await;
        run(&client, "CREATE INDEX ON data (slow(id))").await;
        run(&client, &format!("BEGIN; SET LOCAL {IDLE} = 0; SELECT FROM data")).await;
        cluster.shards[1]
            .until("EXISTS (SELECT FROM pg_stat_activity WHERE state ^@ 'idle in' AND state_change < now() - interval '1.5 s')")
            .await;
        assert_eq!(refused(&client, "COMMIT; BEGIN; SELECT 1 / 0").await, "22012");
        assert_eq!(
            code(&connection.await.unwrap().unwrap_err()),
            "25P03",
            "a failed transaction is idle, too"
        );
    });
}

/// The session begins with these options and statements, after which it must have an `idle_session_timeout` of one second.
/// `number` is its own lock, and its own row on each shard.
async fn check_idle_session(cluster: &Cluster, number: u32, options: &str, first: &str) {
    let (client, connection) = connect(cluster.ports[0], "app", options).await;
    run(&client, &format!("SELECT pg_advisory_lock({number})")).await;
    run(&client, "CREATE TEMP TABLE own AS SELECT 7").await;
    run(&client, first).await;

    // Shard 0 waits: between transactions, beside one, and after a commit in two phases.
    let busy = "SELECT FROM data WHERE id = 99 AND pg_sleep(1.2) IS NULL";
    let write = format!("UPDATE data SET value = 'x' WHERE id IN ({number}, {})", number + 5);
    run(&client, busy).await;
    run(&client, &format!("BEGIN; {busy}; {write}; COMMIT")).await;
    run(&client, busy).await;

    let state = lines(&client, "TABLE own; SHOW idle_session_timeout").await;
    assert_eq!(state, ["7", "1s"], "{options}{first}");
    assert_eq!(code(&connection.await.unwrap().unwrap_err()), "57P05", "{options}{first}");
    let lock = format!("SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = {number}");
    cluster.shards[0].until(&format!("NOT EXISTS ({lock})")).await;
}

#[test]
fn an_idle_session_ends_but_one_that_is_busy_on_another_shard_loses_nothing() {
    test(async |cluster| {
        let limit = "SET idle_session_timeout = '1s'";
        let other = cluster.other_client().await;
        run(&other, "INSERT INTO data SELECT generate_series(1, 99)").await;
        run(&other, &format!("CREATE PROCEDURE set_limit() LANGUAGE plpgsql AS $$BEGIN {limit}; END$$"))
            .await;

        let in_transaction = format!("BEGIN; TABLE data; {limit}; COMMIT");
        tokio::join!(
            check_idle_session(&cluster, 1, "-c idle_session_timeout=1000", "RESET ALL"),
            check_idle_session(&cluster, 2, "", limit),
            check_idle_session(&cluster, 3, "", &in_transaction),
            check_idle_session(&cluster, 4, "", "SELECT set_config('idle_session_timeout', '1000', false)"),
            check_idle_session(&cluster, 5, "", "CALL set_limit()"),
        );
    });
}

#[test]
fn the_idle_session_timeout_of_a_role_a_database_or_a_server_counts_the_same() {
    test(async |cluster| {
        run(&cluster.other_client().await, "INSERT INTO data SELECT generate_series(1, 99)").await;
        let mut superusers = Vec::new();
        for shard in &cluster.shards {
            let superuser = shard.superuser().await;
            run(&superuser, "SET idle_session_timeout = 0; ALTER ROLE quartet SET idle_session_timeout = 0")
                .await;
            superusers.push(superuser);
        }

        for owner in ["ROLE app", "DATABASE postgres", "SYSTEM"] {
            for (shard, superuser) in cluster.shards.iter().zip(&superusers) {
                run(superuser, &format!("ALTER {owner} SET idle_session_timeout = '1s'")).await;
                run(superuser, "SELECT pg_reload_conf()").await;
                let shown =
                    async || lines(&shard.client("postgres").await, "SHOW idle_session_timeout").await;
                until_true("new sessions have the limit", async || shown().await == ["1s"]).await;
            }

            check_idle_session(&cluster, 1, "", &format!("SELECT '{owner}'")).await;
            for superuser in &superusers {
                run(superuser, &format!("ALTER {owner} RESET idle_session_timeout")).await;
            }
        }
    });
}

#[test]
fn a_client_that_dies_during_a_statement_loses_its_locks_if_it_is_checked() {
    test(async |cluster| {
        let other = cluster.other_client().await;
        run(&other, "INSERT INTO data VALUES (1, ''), (9, '')").await;
        let die = async |options: &str, sql: &str| {
            let (client, connection) = connect(cluster.ports[0], "app", options).await;
            let kill = async {
                cluster.shards[1]
                    .until("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')")
                    .await;
                connection.abort();
            };
            assert!(tokio::join!(client.batch_execute(sql), kill).0.is_err());
        };

        let hold = "UPDATE data SET value = 'lost'; SELECT FROM data WHERE id = 9 AND pg_sleep(600) IS NULL";
        let set = "SET client_connection_check_interval = 100";
        for (options, before) in [("-c client_connection_check_interval=100", "BEGIN"), ("", set)] {
            die(options, &format!("{before}; {hold}")).await;
            run(&other, "SET LOCAL lock_timeout = '60s'; UPDATE data SET value = value || 'a'").await;
        }
        assert_eq!(lines(&other, "SELECT value FROM data").await, ["aa", "aa"]);

        let of_managers = format!("-c client_connection_check_interval={ROUTER_CHECK_INTERVAL}");
        die(&of_managers, "UPDATE data SET value = 'done' || pg_sleep(4)::text WHERE id = 9").await;
        let is_done = async || lines(&other, "SELECT value FROM data WHERE id = 9").await == ["done"];
        until_true("the statement ends without the setting", is_done).await;
    });
}

#[test]
fn binary_copy_has_the_messages_of_postgresql() {
    test(async |cluster| {
        let (client, one) = (cluster.client().await, cluster.shards[0].client("postgres").await);
        run(&client, "INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        let messages = async |client: &Client, sql: String| -> Vec<_> {
            client.copy_out(&sql).await.unwrap().try_collect().await.unwrap()
        };

        for (condition, options) in [("true", "BINARY"), ("id < 0", "BINARY"), ("true", "CSV HEADER")] {
            let copy = |from| {
                format!("COPY (SELECT * FROM {from} WHERE {condition} ORDER BY id) TO STDOUT {options}")
            };
            let rows = "(VALUES (1::bigint, 'a'), (9, 'b')) AS data (id, value)";
            assert_eq!(messages(&client, copy("data")).await, messages(&one, copy(rows)).await);
        }
    });
}
