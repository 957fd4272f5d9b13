//! Groups of messages, most of them for one shard, get the replies of one PostgreSQL.

mod draws;

use std::time::Duration;

use quartet_test_support::{random, sized};

use crate::client::{Client, Reply};
use crate::request::{Message, Parameter, Request, Statement};
use crate::servers::{Oracle, Product};

const SCHEMA: &str = "CREATE TABLE range1 (k int PRIMARY KEY, v int CHECK (v < 40), made timestamptz DEFAULT now()); \
    CREATE TABLE range2 (id bigserial, k int, v int); CREATE TABLE plain (id serial, v int)";

/// Each has the name under which it is prepared. `$1` is a key. Some fail for some rows.
const STATEMENTS: [(&str, &str); 12] = [
    ("insert", "INSERT INTO range1 VALUES ($1, 1)"),
    ("upsert", "INSERT INTO range1 VALUES ($1, 1) ON CONFLICT (k) DO UPDATE SET v = range1.v + 1"),
    ("update", "UPDATE range1 SET v = v + 3 WHERE k = $1"),
    ("returning", "UPDATE range1 SET v = v + 1 WHERE k = $1 RETURNING k, v, made <= now()"),
    ("delete", "DELETE FROM range1 WHERE k = $1"),
    ("select", "SELECT k, 100 / (v - 7) FROM range1 WHERE k = $1"),
    ("lock", "SELECT v FROM range1 WHERE k = $1 FOR UPDATE"),
    ("serial", "INSERT INTO range2 (k, v) VALUES ($1, 1) RETURNING id"),
    ("plain", "INSERT INTO plain (v) VALUES ($1) RETURNING id"),
    ("sum", "SELECT sum(v) FROM range1 WHERE k <> $1"),
    ("set", "SELECT set_config('app.last', $1::int::text, true)"),
    ("show", "SELECT nullif(current_setting('app.last', true), '') FROM range1 WHERE k = $1"),
];

/// One execution of a statement with one parameter. It is parsed first if it has no name.
pub(crate) fn call(name: &'static str, text: &str, value: &str) -> (Statement, Vec<Message>) {
    let parameters = vec![Parameter { oid: 0, text: Some(value.into()), binary: None }];
    let mut messages = vec![
        Message::Bind { portal: "", statement: name, binary_rows: false },
        Message::Execute { portal: "", rows: 0 },
    ];
    if name.is_empty() {
        messages.insert(0, Message::Parse(""));
    }
    (Statement { parameters, ..Statement::new("", text) }, messages)
}

pub(crate) fn prepare(name: &'static str, text: &str) -> Request {
    Request::Extended(vec![(Statement::new("", text), vec![Message::Parse(name)])])
}

fn group(random: &mut fastrand::Rng) -> Request {
    let (mut calls, mut first_key) = (Vec::new(), 0);
    for _ in 0..random.usize(2..12) {
        if calls.is_empty() || random.usize(..8) == 0 {
            first_key = 10 * random.usize(..2);
        }
        // Mostly those that can be part of a batch.
        let (name, text) =
            STATEMENTS[if random.usize(..4) == 0 { random.usize(..12) } else { random.usize(1..7) }];
        let key = first_key + random.usize(..5);
        let (statement, mut messages) = call(if random.bool() { name } else { "" }, text, &key.to_string());

        if random.bool() {
            messages.insert(messages.len() - 1, Message::DescribePortal(""));
        }
        if random.usize(..4) == 0 && !text.contains("SELECT") && !text.contains("RETURNING") {
            *messages.last_mut().unwrap() = Message::Execute { portal: "", rows: 1 };
        }
        messages.extend((random.usize(..20) == 0).then_some(Message::Flush));
        calls.push((statement, messages));
    }
    Request::Extended(calls)
}

fn compare(clients: &mut [Client; 2], request: &Request) -> Vec<Reply> {
    let [found, expected] = clients.each_mut().map(|client| (client.send(request), client.status));
    assert_eq!(found, expected, "{request}");
    found.0
}

fn check(shards: usize) {
    let (mut product, oracle) = (Product::start(shards), Oracle::start());
    product.delay(Duration::ZERO);
    let mut clients = [product.router.connect(), oracle.database("batches").0.connect()];
    for client in &mut clients {
        client.rows(SCHEMA);
    }
    for (name, text) in STATEMENTS {
        compare(&mut clients, &prepare(name, text));
    }

    let (mut random, mut failed) = (random(), 0);
    for _ in 0..sized(150, 3000) {
        let (begin, end) = random
            .choice([
                ("", ""),
                ("BEGIN", "COMMIT"),
                ("BEGIN ISOLATION LEVEL REPEATABLE READ", "COMMIT"),
                ("BEGIN", "ROLLBACK"),
            ])
            .unwrap();
        compare(&mut clients, &Request::one("", begin));
        let replies = compare(&mut clients, &group(&mut random));
        failed += usize::from(matches!(replies.last(), Some(Reply::Error(_))));
        compare(&mut clients, &Request::one("", end));
    }
    assert!(failed > 0, "no group has failed");
    for sql in [
        "SELECT k, v FROM range1 ORDER BY k",
        "SELECT * FROM range2 ORDER BY id",
        "SELECT * FROM plain ORDER BY id",
    ] {
        compare(&mut clients, &Request::one("", sql));
    }

    // Both the request and its results are larger than the buffers of a connection.
    let (echo, value) =
        ("UPDATE range1 SET v = 0 WHERE k = 11 RETURNING repeat($1::text, 8)", "x".repeat(100_000));
    compare(&mut clients, &Request::one("", "INSERT INTO range1 VALUES (11, 0) ON CONFLICT DO NOTHING"));
    let request = Request::Extended(vec![call("", echo, &value); 60]);
    let replies = clients[0].send(&request);
    assert_eq!(replies.iter().filter(|reply| matches!(reply, Reply::Row(_))).count(), 60);
}

#[test]
fn groups_of_messages_get_the_replies_of_one_postgresql_from_two_shards() {
    check(2);
}

#[test]
fn groups_of_messages_get_the_replies_of_one_postgresql_from_one_shard() {
    check(1);
}
