//! Values of `regclass` and similar types beside names and numbers, when the shards have different OIDs.

use bytes::BytesMut;
use tokio_postgres::Client;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};

use crate::fetching::lines;
use crate::fixture::Server;
use crate::sessions::{TABLE, code, refused, run, test};
use crate::{Answer, extended, simple};

/// The row `n` of each table refers to the table `t<n>`. `data` has 1 and 2 on shard 0.
const TABLES: &str = "CREATE TEMP TABLE shift (); CREATE TABLE t1 (); CREATE TABLE t2 (); CREATE TABLE t8 (); CREATE TABLE t9 ();
    CREATE TABLE plain AS SELECT n, ('t' || n)::regclass AS about, ('t' || n)::regclass::oid AS number,
      ('t' || n)::regclass::bigint AS big FROM unnest('{1, 2, 8, 9}'::int[]) AS n;
    CREATE TABLE countries AS TABLE plain;
    ALTER TABLE data ADD about regclass, ADD number oid;
    INSERT INTO data SELECT n, '', about, number FROM plain";

#[test]
fn regclass_equals_the_oid_that_the_client_knows_or_the_statement_is_refused() {
    test(async |cluster| {
        let client = cluster.client().await;
        for sql in TABLES.split(';') {
            run(&client, sql).await;
        }
        let oid = lines(&client, "SELECT 't8'::regclass::oid").await;
        assert_ne!(lines(&cluster.shards[1].superuser().await, "SELECT 't8'::regclass::oid").await, oid);

        for rest in [
            "JOIN plain p ON d.about = p.number WHERE n = 8",
            "JOIN plain p ON d.about = p.big WHERE n = 8",
            "JOIN plain p ON d.number = p.about WHERE n = 8",
            "JOIN plain p ON d.about = p.about WHERE n = 8",
            "JOIN countries c ON d.about = c.number WHERE n = 8",
            "JOIN countries c ON d.about = c.number WHERE id = 8",
            "JOIN (SELECT number AS about FROM plain WHERE n = 8) p USING (about)",
            "WHERE about IN (SELECT number FROM plain WHERE n = 8)",
            "WHERE about = (SELECT max(number) FROM plain WHERE n = 8)",
            "WHERE EXISTS (SELECT FROM countries c WHERE n = 8 AND coalesce(d.about, NULL) = c.number)",
            "WHERE about = number AND id IN (7, 8)",
            "WHERE about IN (@, NULL)",
            "WHERE (id, about) = (8, @)",
            "WHERE id = 8 AND about IN ('@', 't1')",
            "WHERE id = 8 AND about = ANY ('{1, @}')",
            "WHERE id = 8 AND about = 16000 + (@ - 16000)",
            "WHERE about BETWEEN @ AND @",
            "JOIN (VALUES (1), (@)) v (number) ON about = v.number WHERE id = 8",
            "JOIN unnest(ARRAY[1, @]) v (number) ON about = v.number WHERE id = 8",
            "JOIN (VALUES (@)) v (number) ON about = v.number",
        ] {
            let sql = format!("SELECT id FROM data d {}", rest.replace('@', &oid[0]));
            assert_eq!(lines(&client, &sql).await, ["8"], "{sql}");
        }

        for change in [
            "UPDATE data d SET value = 'x' FROM plain p WHERE d.about = p.number",
            "UPDATE data d SET value = 'x' FROM plain p WHERE d.number = p.about",
            "DELETE FROM data WHERE about = number",
            "DELETE FROM countries WHERE about = number",
            "DELETE FROM data WHERE number = 't8'::regclass",
            "DELETE FROM data WHERE about = number::regclass",
            "UPDATE data SET number = 't8'::regclass WHERE about = 't8'::regclass",
        ] {
            assert_eq!(refused(&client, change).await, "0A000", "{change}");
        }
        // The advice of that error, and what needs no number.
        for (condition, rows) in [
            ("FROM plain p WHERE d.about = p.about", 4),
            ("WHERE about::text = 't8'", 1),
            (
                "WHERE id = 8 AND about = 't8'::regclass AND about = to_regclass('t8') AND about IS NOT NULL",
                1,
            ),
            ("WHERE id = 1 AND about = number", 1),
        ] {
            let sql = format!("UPDATE data d SET value = 'x' {condition}");
            assert_eq!(client.execute(&sql, &[]).await.unwrap(), rows, "{sql}");
        }
    });
}

/// Each type, with an object of the user and a built-in one.
const OBJECTS: [(&str, &str, &str); 11] = [
    ("regconfig", "own", "english"),
    ("regclass", "t8", "pg_class"),
    ("regcollation", "own", "ucs_basic"),
    ("regdictionary", "own", "simple"),
    ("regnamespace", "own", "public"),
    ("regoper", "###", "||/"),
    ("regoperator", "###(int,int)", "+(int4,int4)"),
    ("regproc", "own", "now"),
    ("regprocedure", "own()", "abs(int4)"),
    ("regrole", "app", "pg_monitor"),
    ("regtype", "t8", "numeric(10,2)"),
];
const DEFINITIONS: &str = "CREATE TEXT SEARCH CONFIGURATION own (COPY = simple); CREATE COLLATION own FROM ucs_basic;
    CREATE TEXT SEARCH DICTIONARY own (TEMPLATE = simple); CREATE SCHEMA own; CREATE FUNCTION own() RETURNS int RETURN 1;
    CREATE OPERATOR ### (leftarg = int, rightarg = int, function = int4pl)";
const COLUMN: &str = "CREATE DOMAIN a_TYPE AS TYPE; CREATE FUNCTION the_TYPE() RETURNS TYPE STABLE RETURN OWN::text::TYPE;
    ALTER TABLE data ADD OBJECT TYPE; UPDATE data SET OBJECT = OWN::TYPE; UPDATE data SET OBJECT = BUILTIN WHERE id IN (2, 9);
    ALTER TABLE countries ADD OBJECT TYPE; UPDATE countries SET OBJECT = OWN";
const CONDITIONS: [&str; 19] = [
    "OBJECT IN (OWN, BUILTIN)",
    "OBJECT NOT IN (BUILTIN, BUILTIN)",
    "OBJECT IN (OWN, NULL)",
    "OBJECT = OWN",
    "OBJECT <> 0",
    "OBJECT = OWN::TYPE",
    "OBJECT = OWN::varchar::TYPE",
    "OBJECT = OWN::a_TYPE",
    "OBJECT = the_TYPE()",
    "OBJECT = TYPE(OWN)",
    "OWN::TYPE IS DISTINCT FROM OBJECT",
    "OBJECT = ANY (ARRAY[OWN]::TYPE[])",
    "OBJECT <> ALL (ARRAY[BUILTIN::TYPE])",
    "ARRAY[OBJECT] && ARRAY[OWN::TYPE]",
    "(1, OBJECT) = (1, OWN::TYPE)",
    "coalesce(OBJECT, BUILTIN) IN (OWN, OWN)",
    "CASE OBJECT WHEN OWN::TYPE THEN 99999 END = 99999",
    "OBJECT IN (OWN, OWN) AND EXISTS (SELECT FROM plain WHERE n = 8)",
    "OBJECT::text = OWN",
];
const STATEMENTS: [&str; 4] = [
    "SELECT id FROM data WHERE @",
    "UPDATE data SET value = 'x' WHERE id = 8 AND @ RETURNING id",
    "UPDATE data SET value = 'x' WHERE @ RETURNING id",
    "UPDATE countries SET big = 0 WHERE @",
];

async fn run_each(client: &Client, statements: &str) {
    for sql in statements.split(';') {
        run(client, sql).await;
    }
}

#[test]
fn objects_are_compared_with_names_as_on_one_server() {
    test(async |cluster| {
        let server = Server::start();
        let (one, many) = (server.client("postgres").await, cluster.client().await);
        run(&one, TABLE).await;
        for client in [&one, &many] {
            run_each(client, &format!("{TABLES}; {DEFINITIONS}")).await;
        }

        let mut wrong = Vec::new();
        for (turn, (name, own, builtin)) in OBJECTS.into_iter().enumerate() {
            let fill = |sql: &str| {
                let sql = sql.replace("OBJECT", "of_TYPE").replace("TYPE", name);
                sql.replace("OWN", &format!("'{own}'")).replace("BUILTIN", &format!("'{builtin}'"))
            };
            for client in [&one, &many] {
                run_each(client, &fill(COLUMN)).await;
            }

            for (condition, statement) in CONDITIONS.iter().zip(STATEMENTS.iter().cycle().skip(turn)) {
                let sql = fill(&statement.replace('@', condition));
                let expected = simple(&one, &sql).await.sorted(false);
                // PostgreSQL reads a single literal as a number.
                assert_eq!(matches!(expected, Answer::Error(_)), *condition == "OBJECT = OWN", "{sql}");

                let found = simple(&many, &sql).await.sorted(false);
                if found != expected {
                    wrong.push(format!("{sql}: {found:?} instead of {expected:?}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");

        let search = "UPDATE data SET value = to_tsvector('own'::regconfig, 'Runs') RETURNING id, value";
        assert_eq!(simple(&many, search).await.sorted(false), simple(&one, search).await.sorted(false));
    });
}

/// A parameter of any type.
#[derive(Debug)]
enum Sent {
    Text(String),
    Binary(u32),
}

impl ToSql for Sent {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        match self {
            Self::Text(text) => out.extend_from_slice(text.as_bytes()),
            Self::Binary(oid) => out.extend_from_slice(&oid.to_be_bytes()),
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        if matches!(self, Self::Text(_)) { Format::Text } else { Format::Binary }
    }

    to_sql_checked!();
}

#[test]
fn a_parameter_is_refused_only_while_it_is_an_oid_of_shard_0() {
    test(async |cluster| {
        let client = cluster.client().await;
        run_each(&client, TABLES).await;
        let oid: u32 = lines(&client, "SELECT 't8'::regclass::oid").await[0].parse().unwrap();
        let (name, digits, binary) =
            (Sent::Text("t8".into()), Sent::Text(oid.to_string()), Sent::Binary(oid));

        for (rest, allowed, harmful) in [
            ("WHERE id = 8 AND about IN ($1, NULL)", &name, &digits),
            ("WHERE id = 8 AND about IN ($1, NULL)", &binary, &digits),
            ("WHERE about IN ($1, 'pg_class')", &binary, &digits),
            ("WHERE about = $1::regclass", &name, &digits),
            ("FROM plain WHERE n = id AND d.about IN ($1, NULL)", &name, &digits),
            ("FROM plain WHERE n = id AND d.about IN ($1, NULL)", &binary, &digits),
            ("WHERE id = 8 AND about <> $1", &Sent::Binary(1259), &binary),
        ] {
            let update = client.prepare(&format!("UPDATE data d SET value = 'x' {rest}")).await.unwrap();
            for _ in 0..2 {
                assert_eq!(client.execute(&update, &[allowed]).await.expect(rest), 1, "{rest}");
                assert_eq!(code(&client.execute(&update, &[harmful]).await.unwrap_err()), "0A000", "{rest}");
            }
        }

        let by_name = "UPDATE data SET about = $1::regclass WHERE about = $1::regclass";
        let update = client.prepare_typed(by_name, &[Type::TEXT]).await.unwrap();
        assert_eq!(client.execute(&update, &[&"t8"]).await.unwrap(), 1);
        assert_eq!(code(&client.execute(&update, &[&oid.to_string()]).await.unwrap_err()), "0A000");

        run(&client, "PREPARE remove AS DELETE FROM data WHERE id = 8 AND about IN ($1, $2)").await;
        assert_eq!(simple(&client, "EXECUTE remove('t8', 't9')").await, Answer::Changed(1));
    });
}

#[test]
fn rows_are_counted_by_partition_although_each_shard_has_other_oids() {
    test(async |cluster| {
        run(&cluster.shards[1].superuser().await, "CREATE TABLE gap (); DROP TABLE gap").await;
        let client = cluster.client().await;
        let tables = "CREATE TABLE tickets (id int, day int) PARTITION BY LIST (day); CREATE SCHEMA old;
            CREATE TABLE old.first PARTITION OF tickets FOR VALUES IN (0); CREATE TABLE \"A\" PARTITION OF tickets DEFAULT;
            INSERT INTO tickets SELECT id, id % 3 FROM generate_series(1, 30) id";
        run(&client, tables).await;

        let counts = "SELECT tableoid::regclass, count(*) FROM tickets GROUP BY 1 ORDER BY 1";
        assert_eq!(lines(&client, counts).await, ["old.first", "\"A\""]);
        let expected = "VALUES ('old.first'::regclass, 10::int8), ('\"A\"', 20)";
        let [Answer::Rows { rows: found, .. }, Answer::Rows { rows: expected, .. }] =
            [extended(&client, counts).await, extended(&client, expected).await]
        else {
            panic!("a query has failed");
        };
        assert_eq!(found, expected);
    });
}
