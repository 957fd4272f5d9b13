//! Two shards must return the same results as one PostgreSQL, or an error. Needs the Debian package `postgresql`.

// With cfg(test), clippy treats the functions in these modules as tests.
#[cfg(test)]
mod activity;
#[cfg(test)]
mod backends;
#[cfg(test)]
mod busy_migrations;
#[cfg(test)]
mod changes;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod fetching;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod guards;
#[cfg(test)]
mod held_cursors;
#[cfg(test)]
mod indexes;
#[cfg(test)]
mod isolation;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod literals;
#[cfg(test)]
mod long_migrations;
#[cfg(test)]
mod lookups;
#[cfg(test)]
mod migrations;
#[cfg(test)]
mod neighbors;
#[cfg(test)]
mod nested;
#[cfg(test)]
mod objects;
#[cfg(test)]
mod one_shard;
#[cfg(test)]
mod parts;
#[cfg(test)]
mod pool;
#[cfg(test)]
mod qualified;
#[cfg(test)]
mod requests;
#[cfg(test)]
mod scopes;
#[cfg(test)]
mod sequences;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod shortcuts;
#[cfg(test)]
mod stamps;
#[cfg(test)]
mod triggers;
#[cfg(test)]
mod upgrades;
#[cfg(test)]
mod version_18;
#[cfg(test)]
mod waits;

use std::fmt::Write;

use fixture::{Cluster, Server, shared};
use tokio_postgres::types::{FromSql, Type};
use tokio_postgres::{Client, SimpleQueryMessage};

type Rows = Vec<Vec<Option<String>>>;

/// A result as seen by a client.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Rows { columns: Vec<String>, rows: Rows },
    Changed(u64),
    Error(String),
}

impl Answer {
    fn sorted(self, ordered: bool) -> Self {
        match self {
            Self::Rows { columns, mut rows } if !ordered => {
                rows.sort();
                Self::Rows { columns, rows }
            }
            other => other,
        }
    }
}

fn error(error: &tokio_postgres::Error) -> Answer {
    let code = error.code().map(|code| code.code().to_owned());
    Answer::Error(code.unwrap_or_else(|| format!("no SQLSTATE: {error:?}")))
}

async fn simple(client: &Client, sql: &str) -> Answer {
    let messages = match client.simple_query(sql).await {
        Ok(messages) => messages,
        Err(why) => return error(&why),
    };
    let (mut columns, mut rows, mut changed) = (None, Rows::new(), 0);
    for message in messages {
        match message {
            SimpleQueryMessage::RowDescription(named) => {
                columns = Some(named.iter().map(|column| column.name().to_owned()).collect());
            }
            SimpleQueryMessage::Row(row) => {
                rows.push((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect());
            }
            SimpleQueryMessage::CommandComplete(count) => changed = count,
            _ => {}
        }
    }
    columns.map_or(Answer::Changed(changed), |columns| Answer::Rows { columns, rows })
}

/// A value of any type in its binary format.
struct Raw(String);

impl<'a> FromSql<'a> for Raw {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(raw.iter().fold(String::new(), |mut text, byte| {
            let _ = write!(text, "{byte:02x}");
            text
        })))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

async fn extended(client: &Client, sql: &str) -> Answer {
    let statement = match client.prepare(sql).await {
        Ok(statement) => statement,
        Err(why) => return error(&why),
    };
    if statement.columns().is_empty() {
        return client.execute(&statement, &[]).await.map_or_else(|why| error(&why), Answer::Changed);
    }
    // OIDs of user-defined types differ between servers.
    let named = |column: &tokio_postgres::Column| format!("{} {}", column.name(), column.type_().name());
    let columns = statement.columns().iter().map(named).collect();
    match client.query(&statement, &[]).await {
        Err(why) => error(&why),
        Ok(rows) => {
            let values = |row: &tokio_postgres::Row| {
                (0..row.len()).map(|at| row.get::<_, Option<Raw>>(at).map(|value| value.0)).collect()
            };
            Answer::Rows { columns, rows: rows.iter().map(values).collect() }
        }
    }
}

/// Returns all differences, not only the first.
async fn compare(one: &Server, cluster: &Cluster, script: &str, with_extended: bool) -> Vec<String> {
    let (one, many) = (one.client("postgres").await, cluster.client().await);
    let mut wrong = Vec::new();
    for line in script.lines() {
        let Some((kind @ ("=" | "!" | ">"), sql)) = line.split_once(' ') else { continue };
        let found = if with_extended { extended(&many, sql).await } else { simple(&many, sql).await };
        if kind == ">" {
            assert_eq!(found, Answer::Changed(0), "{sql}");
            continue;
        }
        if kind == "!" {
            if found != Answer::Error("0A000".into()) {
                wrong.push(format!("{sql}\n  is not rejected: {found:?}"));
            }
            continue;
        }
        let ordered = sql.contains("ORDER BY") || (sql.starts_with("INSERT") && sql.contains("RETURNING"));
        let expected = if with_extended { extended(&one, sql).await } else { simple(&one, sql).await };
        let (expected, found) = (expected.sorted(ordered), found.sorted(ordered));
        if expected != found {
            wrong.push(format!("{sql}\n  one server:  {expected:?}\n  the router: {found:?}"));
        }
    }
    wrong
}

#[cfg(test)]
fn file(name: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/same_answers/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[cfg(test)]
async fn check(name: &str, with_extended: bool) {
    check_on(Cluster::start().await, name, with_extended).await;
}

#[cfg(test)]
async fn check_on(cluster: Cluster, name: &str, with_extended: bool) {
    let one = with_schema(&cluster).await;
    let wrong = compare(&one, &cluster, &file(name), with_extended).await;
    assert!(wrong.is_empty(), "{} statements differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// Creates the tables, and returns one server with the same.
#[cfg(test)]
async fn with_schema(cluster: &Cluster) -> Server {
    let one = Server::start();
    let schema = file("schema.sql");
    one.client("postgres").await.batch_execute(&schema).await.unwrap();
    let client = cluster.client().await;
    for statement in schema.split(";\n").filter(|statement| !statement.trim().is_empty()) {
        client.batch_execute(statement).await.unwrap_or_else(|why| panic!("{statement}: {why:?}"));
    }
    one
}

#[test]
fn two_shards_return_the_same_results_as_one_server_in_the_simple_protocol() {
    shared().block_on(check("statements.sql", false));
}

#[test]
fn two_shards_return_the_same_results_as_one_server_in_the_extended_protocol() {
    shared().block_on(check("statements.sql", true));
}

#[test]
fn names_mean_what_they_mean_on_one_server() {
    shared().block_on(check("names.sql", false));
}

#[test]
fn expressions_are_evaluated_as_on_one_server() {
    shared().block_on(async { tokio::join!(check("evaluation.sql", false), check("evaluation.sql", true)) });
}

#[test]
fn stored_code_gives_the_result_of_one_server_or_is_rejected() {
    shared()
        .block_on(async { tokio::join!(check("stored_code.sql", false), check("stored_code.sql", true)) });
}

#[test]
fn code_for_one_key_views_and_partitions_give_the_result_of_one_server() {
    shared().block_on(async { tokio::join!(check("tenants.sql", false), check("tenants.sql", true)) });
}

#[test]
fn statements_can_need_more_rows_than_the_router_holds() {
    shared().block_on(check("large.sql", false));
}

#[test]
fn one_shard_rejects_only_what_quartet_owns() {
    shared().block_on(async {
        let cluster =
            Cluster::over(vec![Server::start()], |it| (it.shards, it.tables) = (1, Vec::new())).await;
        check_on(cluster, "one_shard.sql", false).await;
    });
}
