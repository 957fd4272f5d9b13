//! A client that sends generated statements, each until it has taken effect once. One plain PostgreSQL then repeats them.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quartet_test_support::installed::run;
use quartet_test_support::{Server, pause, random, until};
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::shard::cluster::{Cluster, connect};

pub(super) const SCHEMA: &str = include_str!("schema.sql");
const NO_KEY: &str = "\"Odd's\".\"no key\"";

/// The statements that have taken effect, and the errors.
type History = (Vec<String>, Vec<String>);

pub(super) struct Oracle {
    closing: Arc<AtomicBool>,
    client: JoinHandle<History>,
    schema: String,
}

fn statement(rng: &mut fastrand::Rng, number: u32) -> String {
    let (key, digit, kind) = (rng.u8(..60), rng.u8(..10), rng.char('a'..='c'));
    let id = uuid::Uuid::from_u128(digit.into());
    match rng.u8(..18) {
        0..3 => format!(
            "INSERT INTO items (id, amount, country, mood, more, share) VALUES ({key}, {digit}, {digit}, 'glad', '{{\"a\": 1}}', {}) \
             ON CONFLICT (id) DO UPDATE SET amount = items.amount + 1",
            rng.f64()
        ),
        3 => format!("UPDATE items SET amount = amount + 1, mood = NULL WHERE country = {digit}"),
        4 => format!("DELETE FROM items WHERE id = {key}"),
        5 | 6 => format!("INSERT INTO docs VALUES ({digit}, '{kind}', {number}, repeat('{number}é', 2000))"),
        // They may bring a row to another new shard, without its large value in the WAL.
        7 => format!("UPDATE docs SET kind = '{kind}' WHERE owner = {digit}"),
        8 => format!("UPDATE docs SET owner = {digit} WHERE kind = '{kind}' AND number % 10 = {digit}"),
        9 => format!(
            "INSERT INTO {NO_KEY} VALUES ('{id}', '{{{kind},NULL}}', '2030-01-01Z'), (NULL, NULL, NULL)"
        ),
        10 => format!(
            "UPDATE {NO_KEY} SET at = at + '1 hour' WHERE id = '{id}'; DELETE FROM {NO_KEY} WHERE tags[1] = '{kind}'"
        ),
        11 => format!("DELETE FROM pairs WHERE b = {digit}; INSERT INTO pairs VALUES ('{key}', {digit})"),
        12 => format!(
            "INSERT INTO parts VALUES ({}, {digit}, 1) ON CONFLICT (tenant, day) DO UPDATE SET hits = parts.hits + 1",
            key % 4
        ),
        13 => format!("UPDATE countries SET name = '{number}' WHERE code = {digit}"),
        14 => format!(
            "INSERT INTO secrets VALUES ({number}, 0); UPDATE secrets SET value = value + 1 WHERE id % 10 = {digit}"
        ),
        15 => format!("UPDATE tickets SET number = number + 1 WHERE number % 10 = {digit}"),
        _ => format!("INSERT INTO tickets (number) VALUES ({number})"),
    }
}

pub(super) async fn send(ports: Vec<u16>, closing: Arc<AtomicBool>) -> History {
    let (mut rng, mut session, (mut done, mut errors)) = (random(), None, History::default());
    for number in (0..u32::MAX).take_while(|_| !closing.load(Ordering::Relaxed)) {
        let sql = format!("INSERT INTO log VALUES ({number}); {}", statement(&mut rng, number));
        loop {
            pause().await;
            let Some(client): &Option<Client> = &session else {
                session = connect(&ports).await;
                continue;
            };
            let error = client.batch_execute(&sql).await.err();
            match error.as_ref().map(tokio_postgres::Error::as_db_error) {
                None => done.push(sql),
                Some(Some(it)) if it.constraint() == Some("log_pkey") => done.push(sql),
                // It would change a key of the shards that serve.
                Some(Some(it))
                    if *it.code() == SqlState::FEATURE_NOT_SUPPORTED && sql.contains("UPDATE docs") => {}
                Some(cause) => {
                    let is_fault =
                        cause.is_none_or(|it| ["08", "40", "53", "57"].contains(&&it.code().code()[..2]));
                    assert!(is_fault, "{sql}: {error:?}");
                    errors.push(format!("{sql}: {error:?}"));
                    session = None;
                    continue;
                }
            }
            break;
        }
    }
    (done, errors)
}

pub(super) async fn rows(client: &Client, query: &str) -> Option<Vec<String>> {
    let text = |message| match message {
        SimpleQueryMessage::Row(row) => {
            Some(format!("{:?}", (0..row.len()).map(|at| row.get(at)).collect::<Vec<_>>()))
        }
        _ => None,
    };
    let mut rows: Vec<_> = client.simple_query(query).await.ok()?.into_iter().filter_map(text).collect();
    rows.sort();
    Some(rows)
}

/// As clients see it, with owners and privileges.
pub(super) fn schema(cluster: &Cluster) -> String {
    let uri = format!("postgresql://app:secret@127.0.0.1:{}/app", cluster.ports()[0]);
    let dump = run(Command::new("pg_dump").args(["--schema-only", "--create", &uri]));
    dump.lines().filter(|line| !line.contains("restrict ")).collect::<Vec<_>>().join("\n")
}

impl Oracle {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        cluster
            .session()
            .await
            .batch_execute(&[SCHEMA, include_str!("publications.sql")].concat())
            .await
            .unwrap();
        let closing = Arc::<AtomicBool>::default();
        Self {
            schema: schema(cluster),
            client: tokio::spawn(send(cluster.ports(), closing.clone())),
            closing,
        }
    }

    /// Returns the errors that the client has had.
    pub(super) async fn audit(self, cluster: &Cluster) -> Vec<String> {
        self.closing.store(true, Ordering::Relaxed);
        let ((done, errors), server) = (self.client.await.unwrap(), Server::postgres());
        let login = format!("host=127.0.0.1 port={} user=postgres", server.port);
        let (plain, connection) = tokio_postgres::connect(&login, NoTls).await.unwrap();
        tokio::spawn(connection);
        plain.batch_execute(&format!("{SCHEMA}{}", done.join(";"))).await.unwrap();
        let tables =
            ["log", "countries", "items", NO_KEY, "pairs", "parts", "late", "secrets", "large", "squares"];
        let others = ["SELECT owner, kind, number, md5(body) FROM docs", "SELECT number FROM tickets"]
            .map(String::from);
        // A statement with a key finds its rows only on the right shard.
        let by_key = (0..10).flat_map(|key| {
            ["items WHERE id", "docs WHERE kind = 'b' AND owner", "parts WHERE tenant", "pairs WHERE a"]
                .map(|rows| format!("SELECT count(*) FROM {rows} = '{key}'"))
        });
        let session = cluster.session().await;
        for query in tables.map(|table| format!("TABLE {table}")).into_iter().chain(others).chain(by_key) {
            let query = format!("SET TimeZone = UTC; {query}");
            assert_eq!(
                Some(until(&query, async || rows(&session, &query).await).await),
                rows(&plain, &query).await,
                "{query}"
            );
        }
        let now = schema(cluster);
        assert!(
            now == self.schema,
            "the schema has changed: {:?}",
            now.lines().zip(self.schema.lines()).find(|(a, b)| a != b)
        );
        println!("{} statements, {} errors", done.len(), errors.len());
        errors
    }
}
