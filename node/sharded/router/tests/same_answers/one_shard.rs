//! With one shard, the router reads the catalog and parses statements less often. No client can tell.

use quartet_test_support::sized;
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use crate::fetching::lines;
use crate::fixture::{Cluster, Server, shared};
use crate::nested::seeded;
use crate::pool::{SLOTS, tiny_pool_of};
use crate::sessions::{refused, run};
use crate::{Answer, Raw, error, simple};

/// `note` changes a setting whose name only its body has.
const MIGRATED: &str = "CREATE TABLE first (id int PRIMARY KEY, n int); INSERT INTO first VALUES (1, 1);
    CREATE FUNCTION note(n int) RETURNS int LANGUAGE sql AS $$ SELECT set_config('app.old', n::text, false)::int $$";

/// Some attach code, and others run it. `#` is a number.
const COMMANDS: [&str; 18] = [
    "CREATE OR REPLACE FUNCTION later(n int) RETURNS int LANGUAGE sql AS $$ SELECT n $$",
    "CREATE OR REPLACE FUNCTION later(n int) RETURNS int LANGUAGE sql AS $$ SELECT set_config('app.new', '#', false)::int $$",
    "DO $$ BEGIN EXECUTE 'CREATE OR REPLACE FUNCTION later(n int) RETURNS int RETURN note(#)'; END $$",
    "ALTER TABLE first ADD CONSTRAINT rule CHECK (note(#) > 0) NOT VALID",
    "ALTER TABLE first ADD CONSTRAINT rule CHECK (later(#) > 0) NOT VALID",
    "ALTER TABLE first ADD CONSTRAINT rule CHECK (set_config('work_mem', '#MB', false) <> '') NOT VALID",
    "ALTER TABLE first VALIDATE CONSTRAINT rule",
    "ALTER TABLE first VALIDATE CONSTRAINT rule",
    "ALTER TABLE first DROP CONSTRAINT rule",
    "ALTER TABLE first ADD FOREIGN KEY (n) REFERENCES first",
    "ALTER TABLE first DISABLE TRIGGER USER",
    "ALTER TABLE first ADD CHECK (note(#) > 0)",
    "ALTER TABLE first ADD added_# int DEFAULT note(#)",
    "ALTER TABLE first ADD added_# int DEFAULT later(#)",
    "ALTER TABLE first ADD added_# noted DEFAULT #",
    "CREATE DOMAIN noted AS int CHECK (note(VALUE) > 0)",
    "CREATE TABLE table_# (LIKE first INCLUDING ALL)",
    "CREATE INDEX ON first (n) WHERE n > #",
];
const UNDO: &str =
    "DROP TABLE first; DROP FUNCTION IF EXISTS note, later CASCADE; DROP DOMAIN IF EXISTS noted CASCADE";
const SETTINGS: &str = "SELECT coalesce(current_setting('app.old', true), ''), \
    coalesce(current_setting('app.new', true), ''), current_setting('work_mem')";

/// Makes every other session of the first router give up its connection.
async fn use_whole_pool(cluster: &Cluster) {
    let clients = futures::future::join_all((0..SLOTS).map(|_| cluster.client())).await;
    for sql in ["BEGIN", "COMMIT"] {
        for client in &clients {
            run(client, sql).await;
        }
    }
}

#[test]
fn settings_that_generated_migrations_change_follow_their_session() {
    shared().block_on(async {
        let server = Server::start();
        let cluster = tiny_pool_of(1).await;
        let mut random = seeded();

        for _ in 0..sized(25, 500) {
            let clients = [server.client("postgres").await, cluster.client().await];
            let mut sent = Vec::new();
            for client in &clients {
                run(client, MIGRATED).await;
                run(client, "BEGIN").await;
            }

            for _ in 0..8 {
                let sql = random.choice(COMMANDS).unwrap().replace('#', &random.u16(1..1000).to_string());
                let attempt = format!("SAVEPOINT attempt; {sql}");
                sent.push(sql);
                let expected = simple(&clients[0], &attempt).await;
                assert_eq!(simple(&clients[1], &attempt).await, expected, "{sent:#?}");
                if matches!(expected, Answer::Error(_)) {
                    for client in &clients {
                        run(client, "ROLLBACK TO attempt").await;
                    }
                }
            }

            for client in &clients {
                run(client, "COMMIT").await;
            }
            use_whole_pool(&cluster).await;
            assert_eq!(simple(&clients[1], SETTINGS).await, simple(&clients[0], SETTINGS).await, "{sent:#?}");
            for client in &clients {
                run(client, UNDO).await;
            }
        }
    });
}

#[test]
fn a_migration_knows_the_functions_that_others_commit_meanwhile() {
    shared().block_on(async {
        let cluster = tiny_pool_of(1).await;
        let client = cluster.client().await;
        run(&client, "TABLE data").await;
        run(&client, "BEGIN; CREATE TABLE other_first ()").await;
        run(&cluster.client().await, MIGRATED).await;
        run(&client, "ALTER TABLE first ADD added int DEFAULT note(7); COMMIT").await;

        use_whole_pool(&cluster).await;
        assert_eq!(lines(&client, SETTINGS).await, ["7"]);
    });
}

#[test]
fn a_write_that_has_waited_for_a_new_trigger_leaves_nothing_to_other_clients() {
    const TRIGGER: &str = "CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET work_mem = 77; RETURN NULL; END';
        CREATE TRIGGER mark AFTER UPDATE ON data EXECUTE FUNCTION mark()";

    shared().block_on(async {
        let cluster = tiny_pool_of(1).await;
        let migration = cluster.client().await;
        let writer = cluster.client().await;
        run(&migration, &format!("BEGIN; {TRIGGER}")).await;
        tokio::join!(run(&writer, "UPDATE data SET value = 'a'"), async {
            cluster.shards[0].until("EXISTS (SELECT FROM pg_locks WHERE NOT granted)").await;
            run(&migration, "COMMIT").await;
        });

        let other = cluster.client().await;
        assert_eq!(lines(&other, "SELECT current_setting('work_mem')").await, ["4MB"]);
    });
}

#[test]
fn a_read_of_a_view_that_has_just_changed_leaves_nothing_to_other_clients() {
    const MIGRATION: &str = "CREATE FUNCTION mark() RETURNS int LANGUAGE plpgsql
          AS 'BEGIN SET work_mem = 77; CREATE TEMP TABLE scratch (); PERFORM pg_advisory_lock(1); RETURN 7; END';
        CREATE OR REPLACE VIEW shown AS SELECT mark() AS x";
    const STATE: &str = "SELECT concat_ws(' ', current_setting('work_mem'), to_regclass('pg_temp.scratch'), \
        (SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()))";

    shared().block_on(async {
        let cluster = tiny_pool_of(1).await;
        let reader = cluster.client().await;
        let others = futures::future::join_all((0..SLOTS).map(|_| cluster.client())).await;
        assert_eq!(lines(&reader, "TABLE shown").await, ["0"]);

        // No router announces this migration.
        run(&cluster.shards[0].client("postgres").await, MIGRATION).await;
        assert_eq!(lines(&reader, "TABLE shown").await, ["7"]);

        // Together they need every connection.
        for other in &others {
            run(other, "BEGIN").await;
            assert_eq!(lines(other, STATE).await, ["4MB"]);
        }
    });
}

#[test]
fn too_many_settings_fail_their_statement_before_the_commit() {
    shared().block_on(async {
        let cluster = tiny_pool_of(1).await;
        let client = cluster.client().await;
        let calls: Vec<_> =
            (0..1000).map(|number| format!("set_config('app.name{number}', 'a', true)")).collect();
        run(&client, "BEGIN").await;
        assert_eq!(refused(&client, &format!("SELECT {}", calls.join(", "))).await, "53400");
    });
}

#[test]
fn a_timer_that_set_config_starts_ends_the_idle_transaction() {
    shared().block_on(async {
        let cluster = tiny_pool_of(1).await;
        let client = cluster.client().await;
        let limit = "SELECT set_config('idle_in_transaction_session_timeout', '100ms', true)";
        run(&client, &format!("BEGIN; {limit}")).await;

        quartet_test_support::until_true("the session has ended", async || client.is_closed()).await;
        let is_rolled_back = "NOT EXISTS (SELECT FROM pg_stat_activity WHERE state = 'idle in transaction')";
        cluster.shards[0].until(is_rolled_back).await;
    });
}

const SHOP: &str =
    "CREATE TABLE goods (id serial PRIMARY KEY, n int); INSERT INTO goods (n) SELECT generate_series(1, 9);
    CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n'";

/// `@` is the value, and `~` a list that may make the text long.
const STATEMENTS: [&str; 9] = [
    "SELECT * FROM goods WHERE id = @",
    "SELECT id, twice(n) FROM goods WHERE n IN (@ ~) ORDER BY id;",
    "select count(*) from goods where n > @ and id not in (0 ~) -- $1",
    "INSERT INTO goods (n) SELECT @ WHERE 1 NOT IN (0 ~) RETURNING *",
    "UPDATE goods SET n = n + 1 WHERE id IN (@ ~) RETURNING n",
    "DELETE FROM goods WHERE id = 20 + @",
    "SELECT relname::text FROM pg_class WHERE relname = 'goods' AND @ > 0 ORDER BY oid",
    "SELECT current_setting('app.twice', true) = '1', @",
    "SELECT @; SELECT 2",
];
/// After these, the same texts mean something else.
const CHANGES: [&str; 7] = [
    "ALTER TABLE goods ADD IF NOT EXISTS note text",
    "ALTER TABLE goods DROP IF EXISTS note",
    "CREATE TEMP TABLE IF NOT EXISTS goods (id serial, n int DEFAULT 3)",
    "DISCARD TEMP",
    "CREATE OR REPLACE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS $$ SELECT set_config('app.twice', '1', false)::int $$",
    "BEGIN",
    "COMMIT",
];

/// Parses, binds and runs an unnamed statement in one group of messages.
async fn unnamed(client: &Client, sql: &str, value: i32) -> Answer {
    let parameter: &(dyn ToSql + Sync) = &value;
    match client.query_typed(sql, &[(parameter, Type::INT4)]).await {
        Err(why) => error(&why),
        Ok(rows) => {
            let values = |row: &tokio_postgres::Row| {
                (0..row.len()).map(|at| row.get::<_, Option<Raw>>(at).map(|value| value.0)).collect()
            };
            Answer::Rows { columns: Vec::new(), rows: rows.iter().map(values).collect() }
        }
    }
}

#[test]
fn generated_long_and_unnamed_statements_give_the_results_of_one_server() {
    shared().block_on(async {
        let server = Server::start();
        let cluster = Cluster::with_one_shard(Server::start()).await;
        let one = server.client("postgres").await;
        let routed = cluster.client().await;
        tokio::join!(run(&one, SHOP), run(&routed, SHOP));

        let mut random = seeded();
        let mut with_rows = 0;
        for _ in 0..sized(400, 10_000) {
            let value = random.i32(1..12);
            let list = ", 1000".repeat(random.choice([0, 0, 0, 1000, 12_000]).unwrap());
            let form = random.choice(STATEMENTS).unwrap().replace('~', &list);

            let (expected, found) = match random.u8(..10) {
                0 => {
                    let sql = random.choice(CHANGES).unwrap();
                    tokio::join!(simple(&one, sql), simple(&routed, sql))
                }
                1..4 => {
                    let sql = form.replace('@', &value.to_string());
                    tokio::join!(simple(&one, &sql), simple(&routed, &sql))
                }
                _ => {
                    let sql = form.replace('@', "$1");
                    tokio::join!(unnamed(&one, &sql, value), unnamed(&routed, &sql, value))
                }
            };
            with_rows += usize::from(matches!(&found, Answer::Rows { rows, .. } if !rows.is_empty()));
            assert_eq!(found.sorted(false), expected.sorted(false), "{form:.200}");
        }
        assert!(with_rows > 50, "only {with_rows} statements had rows");
    });
}
