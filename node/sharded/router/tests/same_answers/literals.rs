//! Statements that differ only in their literals share a plan, and must still find their own shards.

use proptest::sample::select;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use crate::fixture::{Cluster, Server, shared};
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
