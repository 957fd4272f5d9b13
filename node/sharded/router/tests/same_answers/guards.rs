//! Tests of what the shards enforce, also in databases from before there were guards.

use std::sync::Arc;

use futures::future::join_all;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;
use xxhash_rust::xxh3::xxh3_64;

use crate::fixture::{Cluster, PASSWORD, Server, shared};
use crate::sessions::{TABLE, ids, refused, run, test};

const PROBLEM: &str = "(SELECT coalesce(string_agg(setconfig::text, ''), '') FROM pg_db_role_setting)";

/// The shard of a key in format version 1.
fn released_shard(key: &str) -> usize {
    usize::from(xxh3_64(key.trim().as_bytes()) >= 1 << 63)
}

#[test]
fn rows_of_format_version_1_stay_where_they_are_and_shards_check_new_ones() {
    shared().block_on(async {
        let mut runner = TestRunner::deterministic();
        let lengths = (0..=260).chain([511, 512, 1023, 1024, 1025, 2049]);
        let mut key = |length| {
            let (key, padding) = (format!("[a-z]{{{length}}}"), "[ \t\u{a0}\u{3000}é]{0,1}");
            let strategy = proptest::string::string_regex(&format!("{padding}{key}{padding}")).unwrap();
            strategy.prop_map(String::from).new_tree(&mut runner).unwrap().current()
        };
        let keys: Vec<String> = lengths.map(&mut key).collect();
        let shards = vec![Server::start(), Server::start()];
        let direct = [shards[0].client("postgres").await, shards[1].client("postgres").await];
        for client in &direct {
            run(client, "CREATE TABLE people (name text)").await;
        }
        let insert = "INSERT INTO people VALUES ($1)";
        for key in &keys {
            direct[released_shard(key)].execute(insert, &[key]).await.unwrap();
        }
        let cluster = Cluster::over(shards, |_| {}).await;
        let client = cluster.client().await;
        for shard in &cluster.shards {
            shard
                .until("EXISTS (SELECT FROM pg_constraint WHERE conname = 'quartet_shard' AND convalidated)")
                .await;
        }
        for key in &keys {
            assert!(
                !client.query("SELECT FROM people WHERE name = $1", &[key]).await.unwrap().is_empty(),
                "{key:?}"
            );
            assert!(direct[1 - released_shard(key)].execute(insert, &[key]).await.is_err(), "{key:?}");
        }
    });
}

#[test]
fn misplaced_rows_from_before_are_found_and_reported_until_they_are_gone() {
    shared().block_on(async {
        let shards = vec![Server::start(), Server::start()];
        for (shard, rows) in shards.iter().zip(["(1), (7)", "(8)"]) {
            run(&shard.client("postgres").await, &format!("{TABLE}; INSERT INTO data VALUES {rows}")).await;
        }
        let cluster = Cluster::over(shards, |_| {}).await;
        cluster.shards[0].until(&format!("{PROBLEM} LIKE '%data%has rows on other shards%'")).await;
        let client = cluster.client().await;
        // Every router has the new catalog after a definition.
        run(&client, "COMMENT ON TABLE data IS ''").await;
        assert_eq!(client.execute("DELETE FROM data WHERE id = 7", &[]).await.unwrap(), 1);
        cluster.shards[0].until(&format!("{PROBLEM} = ''")).await;
    });
}

#[test]
fn a_table_that_has_rows_when_it_is_listed_stays_whole_until_it_is_empty() {
    shared().block_on(async {
        let mut rules = Vec::new();
        let cluster = Cluster::with(|settings| rules = std::mem::take(&mut settings.tables)).await;
        let client = cluster.client().await;
        run(&client, &format!("{TABLE}; INSERT INTO data VALUES (1), (9)")).await;
        cluster.settings.send_modify(|settings| Arc::make_mut(settings).tables = rules);
        cluster.shards[0].until(&format!("{PROBLEM} LIKE '%data%had rows when it was listed%'")).await;
        run(&client, "ALTER TABLE data ADD note text; INSERT INTO data VALUES (8)").await;
        assert_eq!(refused(&client, "INSERT INTO data VALUES (9)").await, "23505");
        assert_eq!(client.query("SELECT FROM data WHERE id = 9", &[]).await.unwrap().len(), 1);
        run(&client, "TRUNCATE data").await;
        cluster.shards[0].until(&format!("{PROBLEM} = ''")).await;
        run(&client, "COMMENT ON TABLE data IS ''").await;
        run(&client, "INSERT INTO data VALUES (1), (9)").await;
        assert_eq!(ids(&cluster.shards[1].client("postgres").await).await, [9]);
    });
}

#[test]
fn code_in_the_server_cannot_change_or_see_only_one_shard() {
    test(async |cluster| {
        let client = cluster.client().await;
        let tables = "CREATE TABLE countries (code text); CREATE TABLE log (id bigint); CREATE TABLE orders (customer int)";
        run(&client, &format!("{tables}; CREATE SEQUENCE s; INSERT INTO data VALUES (1), (9)")).await;
        run(
            &client,
            "CREATE FUNCTION run(what text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE what; END'",
        )
        .await;
        for what in [
            "DELETE FROM data",
            "SELECT count(*) FROM data",
            "TRUNCATE data",
            "INSERT INTO countries VALUES (''x'')",
            "ALTER TABLE data ADD more int",
            "CREATE TABLE more (LIKE data)",
        ] {
            assert_eq!(refused(&client, &format!("SELECT run('{what}')")).await, "0A000", "{what}");
        }
        run(&client, "SELECT run('INSERT INTO log VALUES (1)')").await;
        run(
            &client,
            "CREATE FUNCTION twice(data int) RETURNS int LANGUAGE sql AS 'SELECT 2 * data'; SELECT twice(1)",
        )
        .await;
        let trigger = |table: &str, body: &str| {
            format!(
                "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$; \
                 CREATE TRIGGER f BEFORE INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION f(); INSERT INTO {table} VALUES (8)"
            )
        };
        for (table, body) in [
            ("data", "NEW.id := 2"),
            ("data", "INSERT INTO log VALUES (NEW.id)"),
            ("data", "PERFORM FROM log"),
            ("data", "BEGIN INSERT INTO log VALUES (1); EXCEPTION WHEN OTHERS THEN NULL; END"),
            (
                "data",
                "BEGIN INSERT INTO orders VALUES (1), (2), (3), (4); EXCEPTION WHEN OTHERS THEN NULL; END",
            ),
            ("data", "EXECUTE 'DELETE FROM ord' || 'ers'"),
            ("data", "UPDATE countries SET code = 'x'; INSERT INTO countries VALUES ('x')"),
            ("data", "UPDATE data SET value = 'x' WHERE id = 1"),
            ("data", "DELETE FROM data WHERE id = NEW.id OR id = 1"),
            ("data", "NEW.value := count(*) FROM data"),
            ("data", "UPDATE data SET value = (SELECT count(*) FROM data) WHERE id = NEW.id"),
            ("data", "PERFORM set_config('app.' || NEW.id, 'x', false)"),
            ("data", "DELETE FROM orders WHERE customer = NEW.id"),
            ("data", "NEW.value := nextval('s')"),
            ("countries", "NEW.code := clock_timestamp()"),
            ("log", "NEW.id := (SELECT count(*) FROM data)"),
        ] {
            assert_eq!(refused(&client, &trigger(table, body)).await, "0A000", "{body}");
        }
        run(&client, &trigger("data", "IF NEW.id IS DISTINCT FROM 0 THEN SELECT max(value) INTO NEW.value FROM data WHERE id = NEW.id; END IF")).await;
        assert_eq!(ids(&client).await, [1, 8, 9]);
    });
}

#[test]
fn other_routers_follow_a_change_of_definitions() {
    test(async |cluster| {
        let (client, other) = (cluster.client().await, cluster.other_client().await);
        run(&client, "INSERT INTO data VALUES (1, 'a'), (9, 'b')").await;
        let all = other.prepare("SELECT * FROM data").await.unwrap();
        run(&client, "ALTER TABLE data RENAME TO earlier; CREATE TABLE data (id bigint, note text)").await;
        assert_eq!(other.query("SELECT id FROM earlier", &[]).await.unwrap().len(), 2);
        assert_eq!(crate::sessions::code(&other.query(&all, &[]).await.unwrap_err()), "0A000");
    });
}

#[test]
fn stored_definitions_use_the_time_of_the_transaction() {
    test(async |cluster| {
        let client = cluster.client().await;
        let definitions = "CREATE DOMAIN stamp AS timestamptz DEFAULT now();
            CREATE FUNCTION standard() RETURNS timestamptz STABLE RETURN CURRENT_TIMESTAMP;
            CREATE FUNCTION quoted(at timestamptz DEFAULT now()) RETURNS timestamptz LANGUAGE sql AS 'SELECT least(at, now())';
            ALTER TABLE data ADD a stamp, ADD b timestamptz DEFAULT standard(), ADD c timestamptz DEFAULT quoted(),
                ADD d timestamptz DEFAULT now(), ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
            CREATE POLICY recent ON data USING (d = now())";
        run(&client, definitions).await;
        for (first, second) in [(1, 9), (8, 2)] {
            run(
                &client,
                &format!("BEGIN; INSERT INTO data VALUES ({first}); INSERT INTO data VALUES ({second})"),
            )
            .await;
            let same = "SELECT id FROM data WHERE a = now() AND b = now() AND c = now()";
            assert_eq!(client.query(same, &[]).await.unwrap().len(), 2);
            run(&client, "COMMIT").await;
        }
    });
}

#[test]
fn a_database_with_the_released_schema_gets_the_checks_of_stored_code() {
    shared().block_on(async {
        let shards = vec![Server::start(), Server::start()];
        let released =
            concat!(include_str!("schema_663fc257.sql"), include_str!("../../src/schema/guard/xxh3.sql"));
        for (shard, id) in shards.iter().zip([1, 9]) {
            run(
                &shard.superuser().await,
                &format!("{released} UPDATE quartet.state SET hash = 'md5', guarded = true"),
            )
            .await;
            run(&shard.client("postgres").await, &format!("{TABLE}; INSERT INTO data VALUES ({id})")).await;
        }
        let cluster = Cluster::over(shards, |_| {}).await;
        let client = cluster.client().await;
        assert_eq!(refused(&client, "DO 'BEGIN DELETE FROM data; END'").await, "0A000");
        assert_eq!(ids(&client).await, [1, 9]);
    });
}

#[test]
fn the_key_of_a_typed_table_keeps_its_type_and_joins_follow_new_attributes() {
    const SCRIPT: &str = "= CREATE TYPE item AS (id int, n int)
= CREATE TABLE data OF item
= CREATE TABLE tickets (id int, n int)
= INSERT INTO data VALUES (1, 1), (9, 2)
= INSERT INTO tickets VALUES (1, 2), (2, 1), (3, 1), (4, 2)
! ALTER TYPE item ALTER ATTRIBUTE id TYPE numeric CASCADE
! ALTER TYPE item DROP ATTRIBUTE id CASCADE
= CREATE TABLE other (a int)
= ALTER TYPE item ADD ATTRIBUTE note text CASCADE
= SELECT data.*, tickets.id FROM data JOIN tickets USING (n)
= ALTER TYPE item ALTER ATTRIBUTE n TYPE numeric CASCADE
= SELECT data.*, tickets.id FROM data JOIN tickets USING (n)";

    shared().block_on(async {
        let (one, cluster) = (Server::start(), Cluster::start().await);
        assert_eq!(crate::compare(&one, &cluster, SCRIPT, false).await, [""; 0]);
    });
}

/// Version 8 of the schema has not noticed such a change.
#[test]
fn a_key_that_already_has_a_wrong_type_blocks_no_ddl_and_can_be_changed_back() {
    shared().block_on(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        run(
            &client,
            "CREATE TYPE item AS (id int); CREATE TABLE data OF item; INSERT INTO data VALUES (1), (9)",
        )
        .await;
        for shard in &cluster.shards {
            run(&shard.client("postgres").await, "ALTER TYPE item ALTER ATTRIBUTE id TYPE numeric CASCADE")
                .await;
        }
        cluster.shards[0].until(&format!("{PROBLEM} LIKE '%data%must be an integer%'")).await;

        run(&client, "CREATE TABLE other (a int)").await;
        run(&client, "ALTER TYPE item ALTER ATTRIBUTE id TYPE bigint CASCADE").await;
        assert_eq!(ids(&client).await, [1, 9]);
        cluster.shards[0].until(&format!("{PROBLEM} = ''")).await;
    });
}

#[test]
fn several_routers_set_up_a_database_without_errors_in_the_log() {
    shared().block_on(async {
        let cluster = Cluster::start().await;
        let (one, other) = tokio::join!(cluster.client(), cluster.other_client());
        tokio::join!(run(&one, "SELECT 1"), run(&other, "SELECT 1"));
        for log in cluster.shards.iter().map(Server::log) {
            assert!(!log.contains("ERROR"), "{log}");
        }
    });
}

#[test]
fn clients_are_told_to_try_again_while_another_router_is_slow_to_set_up_the_database() {
    shared().block_on(async {
        let shards = vec![Server::start(), Server::start()];
        let slow_router = shards[1].superuser().await;
        run(&slow_router, "BEGIN; LOCK pg_event_trigger IN SHARE UPDATE EXCLUSIVE MODE").await;
        let cluster = Cluster::over(shards, |_| {}).await;

        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(cluster.ports[0]).user("app").password(PASSWORD).dbname("postgres");
        // More logins than the router has connections of its own. They must not use those up.
        for login in join_all((0..15).map(|_| config.connect(NoTls))).await {
            let error = login.map(drop).unwrap_err();
            let error = error.as_db_error().unwrap();
            assert_eq!(error.code(), &SqlState::CANNOT_CONNECT_NOW, "{error:?}");
            assert_eq!(error.message(), "the database is being created");
        }

        run(&slow_router, "ROLLBACK").await;
        run(&cluster.client().await, TABLE).await;
    });
}
