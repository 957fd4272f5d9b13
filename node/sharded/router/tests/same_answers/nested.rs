//! Generated queries whose joins, subqueries, groups and windows may or may not follow the key.
//!
//! `QUARTET_SEED` and `QUARTET_QUERIES` choose other ones, and their number. `QUARTET_DATABASE` is the URL of an empty
//! database with the rules of `fixture.rs`, to test another build of the router.

use crate::fixture::{Cluster, Server, shared};
use crate::sessions::run;
use crate::{Answer, simple};

/// All have the columns `customer`, `id` and `n`. The first is the key of `orders` and `items`, the second that of `tickets`
/// and, with another rule, `data`.
const TABLES: [&str; 6] = ["orders", "items", "tickets", "data", "countries", "plain"];
const VIEWS: &str =
    "CREATE VIEW turned AS SELECT n AS customer, customer AS id, id AS n FROM orders WHERE id > 1;
    CREATE VIEW summed AS SELECT customer, min(id) AS id, max(n) AS n FROM items GROUP BY 1";
/// Each `{name}` is replaced. `{c}` is a column of the query's FROM, `{o}` one of the enclosing query.
const QUERIES: [&str; 18] = [
    "SELECT {c} AS customer, {c} AS id, {value} AS n {from}",
    "SELECT {alias}.* {from}",
    "SELECT {alias}.* {from}",
    "SELECT DISTINCT {c} AS customer, {c} % 2 AS id, 1 AS n {from}",
    "SELECT DISTINCT ON (customer) {c} AS customer, {c} AS id, {c} AS n {from} ORDER BY 1, 2, 3",
    "SELECT {c} AS customer, {c} AS id, {value} AS n {from} ORDER BY 3 DESC, id, 1 LIMIT 4 OFFSET 1",
    "SELECT {c} AS customer, {aggregate} AS id, {aggregate} AS n {from} GROUP BY 1",
    "SELECT {c} AS customer, {c} AS id, {aggregate} AS n {from} GROUP BY 2, 1 HAVING {aggregate} > 1",
    "SELECT {c} AS customer, {aggregate} AS id, 0 AS n {from} GROUP BY 1 ORDER BY {aggregate}, 1 LIMIT 3",
    "SELECT {aggregate} AS customer, {aggregate} AS id, {aggregate} AS n {from}",
    "SELECT {c} AS customer, rank() OVER (PARTITION BY {c} ORDER BY {c}) AS id, {c} AS n {from}",
    "SELECT DISTINCT count(*) AS customer, 1 AS id, 2 AS n {from} GROUP BY {c}",
    "SELECT c.id AS customer, count(l.n) AS id, max(r.n) AS n FROM {table} l {join} countries c ON c.id = l.{column} \
     {join} {table} r ON r.{column} = c.id GROUP BY 1",
    "({query}) UNION ALL SELECT {c}, NULL, '7' {from}",
    "({query}) EXCEPT SELECT {c}, 1, {aggregate} {from} GROUP BY 1 ORDER BY 1, 2, 3 LIMIT 9",
    "WITH items AS ({query}) SELECT {alias}.* {from}",
    "SELECT customer, l.id, r.n FROM {table} l {join} {table} r USING (customer)",
    "SELECT customer, count(r.id) AS id, max(l.n) AS n FROM {table} l {join} {table} r USING (customer) GROUP BY customer",
];
const CONDITIONS: [&str; 13] = [
    "true",
    "{c} > 3",
    "{c} IS NULL",
    "({c} = 2 AND {c} > 1 OR {c} = ANY (ARRAY[7]))",
    "{c} IN (2, 7)",
    "EXISTS ({query})",
    "NOT EXISTS ({query})",
    "{c} IN (SELECT customer FROM ({query}) q)",
    "{c} NOT IN (SELECT customer FROM ({query}) q)",
    "{c} <= {value}",
    "coalesce({c}, 8) >= (SELECT max({column}) FROM {table} s) - 1",
    "{c} = (SELECT {column} FROM {table} s ORDER BY 1 DESC NULLS LAST LIMIT 1)",
    "({c}, {c}) IN (SELECT customer, id FROM ({query}) q)",
];
const VALUES: [&str; 6] = [
    "{c}",
    "(SELECT count(*) FROM {table} s WHERE s.{column} = {c})",
    "(SELECT max(n) + 1 FROM {table} s WHERE {column} = {c} AND id > 2)",
    "(SELECT s.n FROM {table} s WHERE {c} = s.{column} ORDER BY s.id, 1 LIMIT 1)",
    "(SELECT min(n) FROM ({query}) q)",
    "({c} IN (SELECT customer FROM ({query}) q))::int",
];
const AGGREGATES: [&str; 6] = [
    "count(*)",
    "count(DISTINCT {c})",
    "sum({c})",
    "max({c})",
    "count(DISTINCT {c}) FILTER (WHERE {c} > 4)",
    "cardinality(array_agg({c}))",
];

struct Generator(fastrand::Rng);

impl Generator {
    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.0.usize(..items.len())].clone()
    }

    fn query(&mut self, depth: usize, outer: &[String]) -> String {
        let own: Vec<String> =
            (0..self.pick(&[1, 1, 1, 2, 2, 3])).map(|at| format!("t{depth}_{at}")).collect();
        let template = self.pick(&QUERIES[..if depth == 0 { 13 } else { QUERIES.len() }]);
        // A WITH query and the other side of a set do not see FROM.
        let first = if template.contains("{query}") { self.query(depth - 1, outer) } else { String::new() };
        self.fill(&template.replace("{query}", &first), depth, &own, outer)
    }

    fn fill(&mut self, template: &str, depth: usize, own: &[String], outer: &[String]) -> String {
        let Some((before, rest)) = template.split_once('{') else { return template.into() };
        let (name, rest) = rest.split_once('}').unwrap();
        let text = match name {
            "alias" => self.pick(own),
            "c" => "{alias}.{column}".into(),
            "o" => self.pick(outer) + ".{column}",
            "column" => self.pick(&["customer", "customer", "customer", "customer", "id", "n"]).into(),
            "table" if self.0.u8(..3) > 0 => {
                self.pick(&["orders", "items", "orders", "items", "countries"]).into()
            }
            "table" => self.pick(&["tickets", "data", "plain", "turned", "summed"]).into(),
            "join" => self.pick(&["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]).into(),
            "aggregate" => self.pick(&AGGREGATES).into(),
            "value" => self.pick(&VALUES[..if depth == 0 { 4 } else { VALUES.len() }]).into(),
            "query" => self.query(depth - 1, own),
            _ => self.from(depth, own, outer),
        };
        format!("{before}{}", self.fill(&(text + rest), depth, own, outer))
    }

    fn from(&mut self, depth: usize, own: &[String], outer: &[String]) -> String {
        let (mut text, mut conditions) = ("FROM".to_owned(), Vec::new());
        for (at, alias) in own.iter().enumerate() {
            let item = if depth > 0 && self.0.u8(..3) == 0 {
                format!("({})", self.query(depth - 1, outer))
            } else {
                "{table}".into()
            };
            let on = format!("{alias}.{{column}} = {}.{{column}}", self.pick(&own[..at.max(1)]));
            text = match self.0.u8(..8) {
                _ if at == 0 => format!("{text} {item} {alias}"),
                0 if depth > 0 => format!(
                    "{text} LEFT JOIN LATERAL ({}) {alias} ON true",
                    self.query(depth - 1, &own[..at])
                ),
                1 => {
                    conditions.push(on);
                    format!("{text} CROSS JOIN {item} {alias}")
                }
                2 if !outer.is_empty() => {
                    format!("{text} LEFT JOIN {item} {alias} ON {alias}.customer = {{o}}")
                }
                _ => format!("{text} {{join}} {item} {alias} ON {on}"),
            };
        }
        conditions.extend((!outer.is_empty() && self.0.u8(..3) > 0).then(|| "{c} = {o}".into()));
        conditions.push(self.pick(&CONDITIONS[..if depth == 0 { 2 } else { CONDITIONS.len() }]).into());
        format!("{text} WHERE {}", conditions.join(self.pick(&[" AND ", " AND ", " AND ", " AND ", " OR "])))
    }

    fn statement(&mut self) -> String {
        let (depth, own) = (self.pick(&[0, 1, 1, 1, 2]), ["target".to_owned()]);
        let condition = self.pick(&CONDITIONS);
        match self.0.u8(..12) {
            0 => self.fill(
                &format!("UPDATE orders target SET n = {{value}} WHERE {condition} RETURNING *"),
                1,
                &own,
                &[],
            ),
            1 => self.fill(&format!("DELETE FROM turned target WHERE {condition} RETURNING *"), 1, &own, &[]),
            2 => format!("WITH new AS ({}) INSERT INTO items TABLE new RETURNING *", self.query(depth, &[])),
            3 => format!("INSERT INTO items {}; TABLE items", self.query(0, &[])),
            _ => self.query(depth, &[]),
        }
    }

    fn table(&mut self, name: &str) -> String {
        let row = |_| {
            format!("(nullif({}, 0), {}, nullif({}, 0))", self.0.u8(..9), self.0.u8(1..9), self.0.u8(..9))
        };
        let rows = (0..10).map(row).collect::<Vec<_>>().join(", ");
        format!("CREATE TABLE {name} (customer int, id int, n int); INSERT INTO {name} VALUES {rows};")
    }
}

#[test]
fn generated_subqueries_give_the_result_of_one_server() {
    let mut generator = Generator(seeded());
    let schema = TABLES.map(|name| generator.table(name)).concat() + VIEWS;
    compare_generated(&schema, false, || generator.statement());
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

pub(crate) fn seeded() -> fastrand::Rng {
    fastrand::Rng::with_seed(number("QUARTET_SEED", 0))
}

/// `is_rough`: statements that PostgreSQL rejects are skipped, and the order of the rows counts.
pub(crate) fn compare_generated(schema: &str, is_rough: bool, mut statement: impl FnMut() -> String) {
    shared().block_on(async {
        let (server, cluster) = (Server::start(), Cluster::start().await);
        let mut clients = [server.client("postgres").await, cluster.client().await];
        if let Ok(url) = std::env::var("QUARTET_DATABASE") {
            let connection;
            (clients[1], connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
            tokio::spawn(connection);
        }
        for client in &clients {
            run(client, &format!("{schema}; SET jit = off")).await;
        }
        let (mut wrong, mut left) =
            (Vec::new(), number("QUARTET_QUERIES", quartet_test_support::sized(300, 3000)));
        for attempt in 0..left * 20 {
            let sql = statement();
            let isolation = match attempt % 3 {
                0 if sql.starts_with("SELECT") => "",
                1 => "BEGIN ISOLATION LEVEL REPEATABLE READ;",
                _ => "BEGIN;",
            };
            let ask = async |client| {
                let answer = simple(client, &format!("{isolation} {sql}")).await;
                run(client, "ROLLBACK").await;
                answer.sorted(is_rough)
            };
            let expected = ask(&clients[0]).await;
            let is_invalid = matches!(expected, Answer::Error(_));
            if is_invalid && is_rough {
                continue;
            }
            let found = ask(&clients[1]).await;
            if is_invalid || found != expected {
                wrong.push(format!("{sql}\n  {isolation}: {expected:?}\n  the router: {found:?}"));
            }
            left -= 1;
            if left == 0 {
                break;
            }
        }
        assert_eq!(left, 0, "too few statements are valid");
        wrong.sort_by_key(String::len);
        assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong[..wrong.len().min(8)].join("\n"));
    });
}
