//! Statements that differ only in their literals share a plan, and must still find their own shards.

use proptest::sample::select;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use quartet_test_support::sized;

use crate::fixture::{Cluster, Server, shared};
use crate::nested::seeded;
use crate::sessions::run;
use crate::{Answer, simple};

const SCHEMA: &str = "CREATE TABLE items (customer int, sku text); CREATE TABLE people (name text, age int);
    CREATE TABLE orders (customer smallint, code char(2), PRIMARY KEY (customer, code));
    INSERT INTO orders SELECT n, unnest('{1,07,a,b,ü,ab}'::text[]) FROM generate_series(-1, 7) n";

const FORMS: &[&str] = &[
    "INSERT INTO items VALUES (#, @)",
    "INSERT INTO items (sku, customer) VALUES (@, #), (#, @);",
    "insert into people values (#, length(@::text))",
    "SELECT * FROM items WHERE customer = #",
    "SELECT count(*) FROM items WHERE customer IN (#, @) -- it's # \n",
    "SELECT * FROM items WHERE customer = # OR sku = @::text",
    "SELECT * FROM items WHERE customer=#::bigint",
    "SELECT *, interval '1 day', #::varchar(2) FROM people WHERE name = @",
    "SELECT * FROM orders WHERE customer = # AND code = @",
    "SELECT code FROM orders WHERE # = code AND customer = 7",
    "SELECT o.code AS c FROM orders o WHERE (o.customer = # AND code = 'a') LIMIT @;",
    "UPDATE people SET age = age + 1 WHERE name = # RETURNING *",
    "DELETE FROM items WHERE customer = # AND sku = @; SELECT #",
];

const LITERALS: &[&str] = &[
    "0",
    "1",
    "2",
    "3",
    "4",
    "007",
    "7",
    "-1",
    "- -2",
    "2.0",
    "2.5",
    "1e0",
    "3000000000",
    "99999999999999999999",
    "'1'",
    "' 2 '",
    "'07'",
    "'a'",
    "'b'",
    "'a '",
    "'ü'",
    "''",
    "'a''b'",
    "'a'\n'b'",
    "'ab'",
    "E'\\x61'",
    "'\\'",
    "$$b$$",
    "'$1'",
    "NULL",
];

#[test]
fn generated_literals_give_the_same_results_as_on_one_server() {
    shared().block_on(async {
        let (server, cluster) = (Server::start(), Cluster::start().await);
        let (one, many) = (server.client("postgres").await, cluster.client().await);
        tokio::join!(run(&one, SCHEMA), run(&many, SCHEMA));
        let statements = proptest::collection::vec((select(FORMS), select(LITERALS), select(LITERALS)), 600);
        let mut compared = 0;
        for (form, first, second) in statements.new_tree(&mut TestRunner::deterministic()).unwrap().current()
        {
            let sql = form.replace('#', first).replace('@', second);
            let found = simple(&many, &sql).await;
            if found != Answer::Error("0A000".into()) {
                compared += usize::from(!matches!(found, Answer::Error(_)));
                assert_eq!(found.sorted(false), simple(&one, &sql).await.sorted(false), "{sql}");
            }
        }
        assert!(compared > 200, "only {compared} statements had a result");
    });
}

/// Each type with constants that a column of it may get. Some are out of its range.
const COLUMNS: [(&str, &str); 16] = [
    ("smallint", "1|-7|'12'|1.5|40000"),
    ("int", "0|-2147483648|2147483647|' 3 '|2.5|3000000000"),
    ("bigint", "5|-5|3000000000|'9'|1e3"),
    ("numeric(5, 2)", "1|1.005|'2.5'|-0.1|'NaN'"),
    ("real", "1|0.1|'1e-3'|16777217"),
    ("text", r"''|'it''s'|'a\b'|E'\\'|E'\n'|$$'\$$|7|-1.50|true|'ü'"),
    ("varchar(3)", "'a'|'abc  '|'ab '|12|'abcd'"),
    ("char(3)", "'a'|'abc '|''|1"),
    ("bytea", r"'\x00ff'|'a\\b'|''"),
    ("bit(2)", "B'01'|'10'|'1'"),
    ("boolean", "true|false|'yes'|'0'"),
    ("timestamptz(0)", "'2030-01-01 10:00:00.6'|'2030-01-01 10:00+02'|'infinity'"),
    ("interval year", "'1'|'14 months'"),
    ("jsonb", r#"'{"a": "\""}'|'null'|'1'"#),
    ("varchar(2)[]", "'{a,NULL}'|'{}'|ARRAY['b']"),
    ("mood", "'good'|'bad'"),
];

/// Shard 0 computes these rows, from a query with the printed constants.
#[test]
fn generated_rows_of_constants_beside_a_serial_column_are_stored_as_on_one_server() {
    shared().block_on(async {
        let server = Server::start();
        let cluster = Cluster::start().await;
        let one = server.client("postgres").await;
        let many = cluster.client().await;
        let columns: Vec<_> =
            COLUMNS.iter().enumerate().map(|(at, (kind, _))| format!("c{at} {kind}")).collect();
        let schema = format!(
            "CREATE TYPE mood AS ENUM ('good', 'bad'); CREATE TABLE items (id serial, customer int, {})",
            columns.join(", ")
        );
        tokio::join!(run(&one, &schema), run(&many, &schema));

        let mut random = seeded();
        let mut stored = 0;
        for _ in 0..sized(200, 5000) {
            let at = random.usize(..COLUMNS.len());
            let constants: Vec<_> = COLUMNS[at].1.split('|').chain(["NULL", "DEFAULT"]).collect();
            let rows: Vec<_> = (1..=3)
                .map(|customer| format!("({customer}, {})", random.choice(&constants).unwrap()))
                .collect();
            let sql = format!(
                "INSERT INTO items (customer, c{at}) VALUES {} RETURNING customer, c{at}",
                rows.join(", ")
            );

            let (expected, found) = tokio::join!(simple(&one, &sql), simple(&many, &sql));
            stored += usize::from(matches!(found, Answer::Rows { .. }));
            assert_eq!(found, expected, "{sql}");
        }
        assert!(stored > 100, "only {stored} statements had a result");
    });
}
