//! The triggers that rule out a change on several shards: statement-level ones that fire for it, and those that notify.

use bytes::Bytes;
use futures::SinkExt;
use tokio_postgres::Client;

use crate::fetching::lines;
use crate::fixture::{Cluster, Server, shared};
use crate::sessions::{ids, run, test};
use crate::{Answer, error, simple};

const SCHEMA: &str = "CREATE TABLE data (id int PRIMARY KEY, a int, b int, twice int GENERATED ALWAYS AS (2 * b) STORED);
    CREATE TABLE home (id int); INSERT INTO home VALUES (3), (7); INSERT INTO data VALUES (1, 1, 1), (9, 9, 9);
    CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$";
const EVENTS: [&str; 6] = ["INSERT", "UPDATE", "DELETE", "UPDATE OF a", "INSERT OR DELETE", "TRUNCATE"];
const CHANGES: [&str; 13] = [
    "INSERT INTO data VALUES (2), (8)",
    "INSERT INTO data SELECT id FROM home",
    "INSERT INTO data SELECT id FROM data ON CONFLICT DO NOTHING",
    "INSERT INTO data VALUES (1), (8) ON CONFLICT (id) DO UPDATE SET a = 0",
    "INSERT INTO data VALUES (2), (8) ON CONFLICT (id) DO UPDATE SET b = 0",
    "INSERT INTO data SELECT id FROM home ON CONFLICT (id) DO UPDATE SET a = 0",
    "INSERT INTO data SELECT id FROM data ON CONFLICT (id) DO UPDATE SET a = 0",
    "UPDATE data SET (b, a) = (0, 0)",
    "UPDATE data SET b = 0 WHERE id NOT IN (TABLE home)",
    "DELETE FROM data",
    "MERGE INTO data USING home ON data.id > home.id + 4 WHEN MATCHED THEN UPDATE SET b = 0",
    "MERGE INTO data USING home ON data.id > home.id + 4 WHEN MATCHED AND a < 0 THEN DELETE WHEN MATCHED THEN UPDATE SET a = 0",
    "MERGE INTO data USING home ON data.id > home.id + 4 WHEN MATCHED THEN DO NOTHING",
];

/// The answer and the rows after it. It is rolled back.
async fn outcome(client: &Client, sql: &str) -> (Answer, Vec<String>) {
    run(client, "BEGIN").await;
    let answer = simple(client, sql).await;

    let has_failed = matches!(answer, Answer::Error(_));
    let rows =
        if has_failed { Vec::new() } else { lines(client, "SELECT data::text FROM data ORDER BY id").await };
    run(client, "ROLLBACK").await;
    (answer, rows)
}

/// It is rolled back. The driver cannot use a connection again after a refused COPY.
async fn import(client: Client) -> Answer {
    run(&client, "BEGIN").await;
    let copy = async {
        let mut sink = std::pin::pin!(client.copy_in("COPY data (id) FROM STDIN").await?);
        sink.send(Bytes::from("2\n8\n")).await?;
        sink.finish().await
    };
    copy.await.map_or_else(|why| error(&why), Answer::Changed)
}

/// What the router must answer if one server has given this answer.
fn refused_if_fired(answer: Answer) -> Answer {
    if answer == Answer::Error("P0001".into()) { Answer::Error("0A000".into()) } else { answer }
}

#[test]
fn a_statement_level_trigger_stops_only_the_changes_that_fire_it() {
    shared().block_on(async {
        let (server, cluster) = (Server::start(), Cluster::start().await);
        let (one, many) = (server.client("postgres").await, cluster.client().await);
        let on_both = async |sql: &str| tokio::join!(run(&one, sql), run(&many, sql));
        on_both(SCHEMA).await;

        for events in EVENTS {
            on_both(&format!("CREATE OR REPLACE TRIGGER t AFTER {events} ON data EXECUTE FUNCTION fail()")).await;
            for sql in CHANGES {
                let (answer, rows) = outcome(&one, sql).await;
                assert_eq!(outcome(&many, sql).await, (refused_if_fired(answer), rows), "{events}: {sql}");
            }
            let expected = refused_if_fired(import(server.client("postgres").await).await);
            assert_eq!(import(cluster.client().await).await, expected, "{events}");
        }

        // These statements do not name what fires the trigger.
        let key = "ALTER TABLE data ADD UNIQUE (id, a), ADD FOREIGN KEY (id, b) REFERENCES data (id, a) ON DELETE SET NULL (b);";
        for (schema, events, sql) in [("", "UPDATE OF twice", "UPDATE data SET b = 0"), (key, "UPDATE", "DELETE FROM data")] {
            on_both(&format!("{schema} CREATE OR REPLACE TRIGGER t AFTER {events} ON data EXECUTE FUNCTION fail()")).await;
            assert_eq!(outcome(&one, sql).await.0, Answer::Error("P0001".into()), "{sql}");
            assert_eq!(outcome(&many, sql).await.0, Answer::Error("0A000".into()), "{sql}");
        }
    });
}

#[test]
fn a_trigger_that_notifies_on_several_shards_gets_advice_that_works() {
    test(async |cluster| {
        let client = cluster.client().await;
        let trigger = "CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NOTIFY news; RETURN NULL; END';
            CREATE TRIGGER tell AFTER INSERT ON data FOR EACH ROW EXECUTE FUNCTION tell()";
        run(&client, trigger).await;

        let error = client.batch_execute("INSERT INTO data VALUES (1), (9)").await.unwrap_err();
        let error = error.as_db_error().unwrap();
        assert_eq!(error.code().code(), "0A000");
        assert!(error.hint().unwrap().contains("send NOTIFY as a statement"), "{error}");

        run(&client, "INSERT INTO data VALUES (1)").await;
        run(&client, "INSERT INTO data VALUES (9)").await;
        run(&client, "DROP TRIGGER tell ON data").await;
        run(&client, "BEGIN; INSERT INTO data VALUES (2), (8); NOTIFY news; COMMIT").await;
        assert_eq!(ids(&client).await, [1, 2, 8, 9]);
    });
}
