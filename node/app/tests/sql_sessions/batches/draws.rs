//! Pipelines of an INSERT whose rows shard 0 computes get the replies of one PostgreSQL.

use std::thread::scope;
use std::time::Duration;

use quartet_test_support::{random, sized};

use super::{call, compare, prepare};
use crate::client::{Client, Reply};
use crate::request::{Message, Request};
use crate::servers::{Oracle, Product};

/// `nums1` has no shard for some keys.
const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('good', 'bad'); CREATE SEQUENCE ids; \
    CREATE TABLE range1 (id bigint DEFAULT nextval('ids'), k int CHECK (k <> 17), v int, made timestamptz DEFAULT now()); \
    CREATE TABLE range2 (id bigint DEFAULT nextval('ids'), k int PRIMARY KEY, v int, mood mood DEFAULT 'good'); \
    CREATE TABLE hash1 (k int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v int CHECK (v <> 17)); \
    CREATE TABLE nums1 (id serial, k int)";

/// Each has the name under which it is prepared. Some fail for some values, on shard 0 or on the row's shard.
const STATEMENTS: [(&str, &str); 11] = [
    ("plain", "INSERT INTO range1 (k) VALUES ($1)"),
    ("returning", "INSERT INTO range1 (k, v) VALUES ($1, $1 + 1) RETURNING id, v, made = now()"),
    ("division", "INSERT INTO range1 (k, v) VALUES ($1, 100 / ($1 - 16)) RETURNING id"),
    ("clock", "INSERT INTO range1 (k, made) VALUES ($1, now()) RETURNING id, made = now()"),
    ("unique", "INSERT INTO range2 (k, mood) VALUES ($1, 'bad') RETURNING id, mood::text"),
    (
        "upsert",
        "INSERT INTO range2 (k) VALUES ($1) ON CONFLICT (k) DO UPDATE SET v = $1 + excluded.id RETURNING id, v",
    ),
    ("ignore", "INSERT INTO range2 (k) VALUES ($1) ON CONFLICT DO NOTHING"),
    ("identity", "INSERT INTO hash1 (v) VALUES ($1) RETURNING k"),
    ("given", "INSERT INTO range2 (id, k) VALUES ($1, $1) ON CONFLICT (k) DO UPDATE SET v = 0 RETURNING id"),
    ("update", "UPDATE range2 SET v = v + 1 WHERE k = $1 RETURNING id, v"),
    ("delete", "DELETE FROM range2 WHERE k = $1"),
];

/// Values after a row that fails are lost, so both sides begin anew from the same number.
fn restart(round: usize) -> Request {
    let next = 1000 * (round + 1);
    Request::one("", format!("SELECT setval('ids', {next}), setval('hash1_k_seq', {next})"))
}

fn pipeline(random: &mut fastrand::Rng) -> Request {
    let mut calls = Vec::new();
    for _ in 0..random.usize(1..3) {
        let (name, text) = STATEMENTS[random.usize(..STATEMENTS.len())];
        let name = if random.bool() { name } else { "" };
        let (is_described, lowest) = (random.bool(), random.choice([7, 10, 10]).unwrap());

        for _ in 0..random.usize(2..9) {
            let value = match random.usize(..40) {
                0 => "x".to_owned(),
                1 | 2 => random.usize(16..18).to_string(),
                _ => random.usize(lowest..16).to_string(),
            };
            let (statement, mut messages) = call(name, text, &value);
            if is_described {
                messages.insert(messages.len() - 1, Message::DescribePortal(""));
            }
            calls.push((statement, messages));
        }
    }
    Request::Extended(calls)
}

/// Without the replies to the failed call before its error. The router cannot know at which message it would fail.
fn outcome(mut replies: Vec<Reply>) -> (Vec<Reply>, Option<String>) {
    let Some(Reply::Error(error)) = replies.last().cloned() else { return (replies, None) };
    let complete = replies.iter().rposition(|reply| matches!(reply, Reply::Complete(_)));
    replies.truncate(complete.map_or(0, |at| at + 1));
    (replies, Some(error.code))
}

#[test]
fn pipelines_with_generated_values_get_the_replies_of_one_postgresql() {
    let (mut product, oracle) = (Product::start(2), Oracle::start());
    product.delay(Duration::ZERO);
    let mut clients = [product.router.connect(), oracle.database("draws").0.connect()];
    for client in &mut clients {
        client.rows(SCHEMA);
    }
    for (name, text) in STATEMENTS {
        compare(&mut clients, &prepare(name, text));
    }

    let (mut random, mut late_failures) = (random(), 0);
    for round in 0..sized(150, 3000) {
        let (begin, end) = random
            .choice([
                ("", ""),
                ("BEGIN", "COMMIT"),
                ("BEGIN", "ROLLBACK"),
                ("BEGIN ISOLATION LEVEL REPEATABLE READ", "COMMIT"),
                ("BEGIN; INSERT INTO range1 (k) VALUES (11); SAVEPOINT early", "ROLLBACK TO early; COMMIT"),
            ])
            .unwrap();
        compare(&mut clients, &restart(round));
        compare(&mut clients, &Request::one("", begin));

        let request = pipeline(&mut random);
        let [found, expected] =
            clients.each_mut().map(|client| (outcome(client.send(&request)), client.status));
        assert_eq!(found, expected, "{request}");
        match found.0 {
            (replies, Some(_)) => late_failures += usize::from(!replies.is_empty()),
            (_, None) => drop(compare(
                &mut clients,
                &Request::one("", "SELECT currval('ids'), currval('hash1_k_seq')"),
            )),
        }
        compare(&mut clients, &Request::one("", end));
    }
    assert!(late_failures > 0, "no pipeline has failed after its first call");
    for sql in [
        "SELECT id, k, v FROM range1 ORDER BY id",
        "SELECT id, k, v FROM range2 ORDER BY id",
        "TABLE hash1 ORDER BY k",
    ] {
        compare(&mut clients, &Request::one("", sql));
    }

    check_key_without_shard(&mut clients[0]);
    check_migration(&product, &mut clients[0]);
}

fn check_key_without_shard(client: &mut Client) {
    let calls = ["2", "1", "77", "2"].map(|key| call("", "INSERT INTO nums1 (k) VALUES ($1)", key));
    let replies = client.send(&Request::Extended(calls.into()));

    assert_eq!(replies.iter().filter(|reply| matches!(reply, Reply::Complete(_))).count(), 2);
    assert!(
        matches!(replies.last(), Some(Reply::Error(error)) if error.message.contains("k = 77")),
        "{replies:?}"
    );
}

/// A pipeline that has waited for a migration uses the new default, and takes no value of the old one.
fn check_migration(product: &Product, client: &mut Client) {
    let (mut migration, mut home) = (product.router.connect(), product.shards[0].connect());
    let before = home.rows("SELECT last_value FROM ids");
    migration.rows("BEGIN; CREATE SEQUENCE later START -5 MINVALUE -5; ALTER TABLE range1 ALTER id SET DEFAULT nextval('later')");

    let request = Request::Extended(vec![call("plain", "", "11"); 4]);
    scope(|scope| {
        scope.spawn(|| client.send(&request));
        home.until("EXISTS (SELECT FROM pg_locks WHERE relation = 'range1'::regclass AND NOT granted)");
        migration.rows("COMMIT");
    });

    assert_eq!(client.rows("SELECT sum(id) FROM range1 WHERE id < 0")[0][0].text(), "-14");
    assert_eq!(home.rows("SELECT last_value FROM ids"), before);
}
