//! Names that begin with a database.

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use tokio_postgres::Client;

use crate::fetching::lines;
use crate::fixture::{Cluster, Server, shared};
use crate::sessions::{refused, test};
use crate::{Answer, compare, extended, file, simple, with_schema};

/// Without `plain`, because a temporary table has that name, too.
const TABLES: [&str; 6] = ["data", "orders", "items", "people", "events", "countries"];
const FUNCTIONS: [&str; 9] =
    ["count", "sum", "avg", "min", "max", "lower", "now", "nextval", "generate_series"];
const TYPES: [&str; 4] = ["text", "date", "uuid", "int8"];

/// Adds the database and the schema to the names above.
fn qualified(line: &str) -> String {
    if line.contains("CREATE SCHEMA") {
        return line.to_owned();
    }

    let tokens = quartet_plan::tokens(line);
    let spans: Vec<_> =
        tokens.iter().map(|it| it.start.unsigned_abs() as usize..it.end.unsigned_abs() as usize).collect();

    let mut qualified = line.to_owned();
    for three in spans.windows(3).rev() {
        let [before, name, after] = [0, 1, 2].map(|at| line.get(three[at].clone()).unwrap_or_default());
        let prefix = match (before, after) {
            (".", _) => "",
            ("FROM" | "JOIN" | "INTO" | "UPDATE" | "TABLE", _) | (_, ".") if TABLES.contains(&name) => {
                "postgres.public."
            }
            (_, "(") if FUNCTIONS.contains(&name) => "postgres.pg_catalog.",
            ("::", _) if TYPES.contains(&name) => "postgres.pg_catalog.",
            _ => "",
        };
        qualified.insert_str(three[1].start, prefix);
    }
    qualified
}

#[test]
fn the_database_in_its_names_changes_the_answer_to_no_statement() {
    shared().block_on(async {
        let script = file("statements.sql").lines().map(qualified).collect::<Vec<_>>().join("\n");
        assert!(script.matches("postgres.").count() > 500);

        let cluster = Cluster::start().await;
        let wrong = compare(&with_schema(&cluster).await, &cluster, &script, false).await;
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

/// COPY FROM gets one row for each shard.
async fn copy(client: &Client, sql: &str) -> Result<Answer, tokio_postgres::Error> {
    if sql.ends_with("STDIN") {
        let mut sink = std::pin::pin!(client.copy_in(sql).await?);
        sink.send(Bytes::from_static(b"4\n40\n")).await?;
        return sink.finish().await.map(Answer::Changed);
    }
    let lines: Vec<Bytes> = client.copy_out(sql).await?.try_collect().await?;
    let rows = lines.iter().map(|line| vec![Some(String::from_utf8_lossy(line).into_owned())]).collect();
    Ok(Answer::Rows { columns: Vec::new(), rows })
}

async fn answer(client: &Client, sql: &str, with_extended: bool) -> Answer {
    let answer = if sql.starts_with("COPY") {
        copy(client, sql).await.unwrap_or_else(|why| crate::error(&why))
    } else if with_extended {
        extended(client, sql).await
    } else {
        simple(client, sql).await
    };
    answer.sorted(sql.contains("ORDER BY"))
}

/// The router's refusals have the same SQLSTATE as the error for another database.
async fn message(client: &Client, sql: &str) -> Option<String> {
    Some(client.batch_execute(sql).await.err()?.as_db_error()?.message().to_owned())
}

async fn check_each_name(cluster: Cluster, with_extended: bool) -> Vec<String> {
    let server = with_schema(&cluster).await;
    let (one, many) = (server.client("postgres").await, cluster.client().await);

    let mut wrong = Vec::new();
    for line in file("qualified.sql").lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
        for (at, _) in line.match_indices('@') {
            let sql = format!("{}other{}", &line[..at], &line[at + 1..]).replace('@', "postgres");
            let (expected, found) = (message(&one, &sql).await, message(&many, &sql).await);
            if found != expected || expected.is_none() {
                wrong.push(format!("{sql}\n  one server: {expected:?}\n  the router: {found:?}"));
            }
        }

        let sql = line.replace('@', "postgres");
        let (expected, found) =
            (answer(&one, &sql, with_extended).await, answer(&many, &sql, with_extended).await);
        if found != expected || matches!(expected, Answer::Error(_)) {
            wrong.push(format!("{sql}\n  one server: {expected:?}\n  the router: {found:?}"));
        }
    }
    wrong
}

#[test]
fn each_name_can_have_the_own_database_and_no_other() {
    shared().block_on(async {
        let one_shard =
            Cluster::over(vec![Server::start()], |it| (it.shards, it.tables) = (1, Vec::new())).await;
        let two_shards = Cluster::start().await;
        let (of_one, of_two) =
            tokio::join!(check_each_name(one_shard, false), check_each_name(two_shards, true));
        assert!(
            of_one.is_empty() && of_two.is_empty(),
            "one shard:\n{}\ntwo:\n{}",
            of_one.join("\n"),
            of_two.join("\n")
        );
    });
}

#[test]
fn the_statistics_of_all_shards_can_have_the_database_in_their_name() {
    test(async |cluster| {
        let client = cluster.client().await;
        let expected = lines(&client, "SELECT count(*) FROM quartet.tables").await;
        assert_eq!(lines(&client, "SELECT count(*) FROM postgres.quartet.tables").await, expected);
        assert_eq!(lines(&client, "SELECT count(*) FROM (TABLE postgres.quartet.tables) t").await, expected);
        assert_eq!(refused(&client, "TABLE other.quartet.tables").await, "0A000");
    });
}
