//! Tests of statements that need rows of other shards: rights, limits and concurrent changes.

use tokio_postgres::{Client, SimpleQueryMessage};

use crate::fixture::Cluster;
use crate::sessions::{ids, refused, run, test};

pub(crate) async fn lines(client: &Client, sql: &str) -> Vec<String> {
    let messages = client.simple_query(sql).await.unwrap();
    let first = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    messages.into_iter().filter_map(first).collect()
}

pub(crate) async fn add_role(cluster: &Cluster) {
    for shard in &cluster.shards {
        run(&shard.superuser().await, "CREATE ROLE guest; GRANT guest TO app").await;
    }
}

#[test]
fn fetched_rows_are_those_that_the_client_may_read() {
    test(async |cluster| {
        add_role(&cluster).await;
        let client = cluster.client().await;
        let definitions = "INSERT INTO data VALUES (1, 'a'), (2, 'b'), (8, 'c'), (9, 'd');
            ALTER TABLE data ENABLE ROW LEVEL SECURITY; CREATE POLICY even ON data USING (id % 2 = 0);
            CREATE VIEW each_row AS SELECT id, value FROM data;
            CREATE VIEW by_owner AS SELECT count(id) FROM data;
            CREATE VIEW by_client WITH (security_invoker) AS SELECT count(id) FROM data;
            CREATE VIEW closed WITH (security_invoker) AS SELECT count(id) FROM data;
            CREATE TABLE tickets AS SELECT 1 AS id, 3 AS n; GRANT SELECT (n) ON tickets TO guest;
            GRANT SELECT (id) ON data TO guest; GRANT SELECT ON each_row, by_owner, by_client TO guest";
        run(&client, definitions).await;
        assert_eq!(lines(&client, "TABLE by_owner").await, ["4"]);
        run(&client, "SET ROLE guest").await;
        assert_eq!(lines(&client, "SELECT array_agg(id ORDER BY id) FROM data").await, ["{2,8}"]);
        assert_eq!(lines(&client, "SELECT array_agg(value ORDER BY id) FROM each_row").await, ["{a,b,c,d}"]);
        assert_eq!(lines(&client, "SELECT id FROM data WHERE id = (SELECT max(id) FROM data)").await, ["8"]);
        assert_eq!(
            lines(&client, "SELECT n FROM tickets WHERE n = (SELECT max(n) FROM tickets)").await,
            ["3"]
        );
        assert_eq!(lines(&client, "TABLE by_client").await, ["2"]);
        assert_eq!(refused(&client, "TABLE by_owner").await, "0A000");
        for denied in
            ["SELECT array_agg(value) FROM data", "SELECT array_agg(data) FROM data", "TABLE closed"]
        {
            assert_eq!(refused(&client, denied).await, "42501", "{denied}");
        }
    });
}

#[test]
fn an_identity_column_needs_only_the_right_to_insert() {
    test(async |cluster| {
        add_role(&cluster).await;
        let client = cluster.client().await;
        run(&client, "ALTER TABLE data ALTER id ADD GENERATED ALWAYS AS IDENTITY (START 5); SET ROLE guest")
            .await;
        assert_eq!(refused(&client, "INSERT INTO data (value) VALUES ('a')").await, "42501");
        run(&client, "RESET ROLE; GRANT INSERT ON data TO guest; SET ROLE guest").await;
        run(&client, "INSERT INTO data (value) VALUES ('a'), ('b'); RESET ROLE").await;
        assert_eq!(ids(&client).await, [5, 6]);
    });
}

#[test]
fn a_trigger_cannot_use_the_sequence_of_its_own_shard() {
    test(async |cluster| {
        let client = cluster.client().await;
        let definitions = "CREATE TABLE orders (customer int); CREATE TABLE items (customer int, number int);
            CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
              'BEGIN INSERT INTO items (customer) VALUES (NEW.customer); RETURN NEW; END';
            CREATE TRIGGER f AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION f(); CREATE SEQUENCE s";
        run(&client, definitions).await;
        assert_eq!(
            refused(&client, "ALTER TABLE items ALTER number SET DEFAULT nextval('s')").await,
            "0A000"
        );
    });
}

#[test]
fn explain_shows_the_route_and_the_conditions_of_fetched_rows() {
    test(async |cluster| {
        let client = cluster.client().await;
        let route = lines(&client, "EXPLAIN SELECT array_agg(value) FROM data WHERE id % 35 = 1").await;
        assert!(route[0].starts_with("Route: shards 0, 1") && route[1].contains("% 35"), "{route:?}");
        assert_eq!(lines(&client, "EXPLAIN SELECT * FROM data WHERE id = 7").await[0], "Route: shard 1");
    });
}

#[test]
fn rows_with_arrays_are_locked_on_all_shards() {
    test(async |cluster| {
        let (client, other) = (cluster.client().await, cluster.other_client().await);
        run(&client, "INSERT INTO data VALUES (1, 'a'), (2, 'b'), (8, 'a'), (9, 'b')").await;
        run(&client, "BEGIN; SELECT ARRAY[id] FROM data WHERE value = 'a' LIMIT 21 FOR UPDATE").await;
        assert_eq!(lines(&other, "SELECT id FROM data ORDER BY id FOR UPDATE SKIP LOCKED").await, ["2", "9"]);
    });
}

#[test]
fn a_change_does_not_judge_new_rows_by_fetched_ones() {
    test(async |cluster| {
        let (client, writer) = (cluster.client().await, cluster.other_client().await);
        run(&client, "CREATE TABLE kept (id bigint); INSERT INTO data VALUES (1), (8)").await;
        // The writer commits while the DELETE waits on shard 0, before it gets to shard 1.
        let write = "INSERT INTO data VALUES (9); INSERT INTO kept VALUES (9)";
        run(&writer, &format!("BEGIN; UPDATE data SET value = 'x' WHERE id = 1; {write}")).await;
        let commit = async {
            cluster.shards[0].until("EXISTS (SELECT FROM pg_locks WHERE NOT granted)").await;
            run(&writer, "COMMIT").await;
        };
        tokio::join!(run(&client, "DELETE FROM data WHERE id NOT IN (SELECT id FROM kept)"), commit);
        assert_eq!(ids(&client).await, [9]);
    });
}

#[test]
fn a_change_that_joins_an_unsharded_table_does_not_block_other_keys() {
    test(async |cluster| {
        let (client, other) = (cluster.client().await, cluster.other_client().await);
        run(
            &client,
            "CREATE TABLE names AS SELECT 8 AS id, 'new' AS name; INSERT INTO data VALUES (1), (8), (9)",
        )
        .await;
        run(
            &client,
            "BEGIN; UPDATE data SET value = name FROM names WHERE data.id = 8 AND names.id = data.id",
        )
        .await;
        run(&other, "SET lock_timeout = '5s'; UPDATE data SET value = 'other' WHERE id <> 8").await;
        assert_eq!(
            lines(&client, "COMMIT; SELECT value FROM data ORDER BY id").await,
            ["other", "new", "other"]
        );
    });
}

#[test]
fn an_array_parameter_names_its_shards() {
    test(async |cluster| {
        let client = cluster.client().await;
        for (keys, route) in
            [([Some(7_i64), None], "Route: shard 1"), ([Some(7), Some(1)], "Route: shards 0, 1")]
        {
            let plan =
                client.query("EXPLAIN SELECT * FROM data WHERE id = ANY ($1)", &[&&keys[..]]).await.unwrap();
            assert!(plan[0].get::<_, &str>(0).starts_with(route), "{keys:?}");
        }
    });
}
