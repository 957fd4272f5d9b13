//! The round trips between a router and its shards do not grow with their number. No lock is waited for out of order.

use std::thread::scope;
use std::time::Duration;

use futures::executor::block_on;
use quartet_test_support::{Link, Traffic, sized};

use crate::batches::{call, prepare};
use crate::client::{Client, Reply};
use crate::request::Request;
use crate::servers::{Product, SecondRouter};

/// In `range1` and `range2`, the key 11 is on shard 1.
const SCHEMA: &str = "CREATE TABLE range1 (k int PRIMARY KEY, v int); INSERT INTO range1 VALUES (11, 0); \
    CREATE TABLE range2 (id bigserial, k int); \
    CREATE TABLE hash1 (k int PRIMARY KEY, v int); INSERT INTO hash1 SELECT generate_series(1, 200), 0";

/// Long enough for a loaded router to send all requests of a round before the first answer.
const DELAY: Duration = Duration::from_millis(25);
const RUNS_MAX: usize = 10;

struct Meter<'a> {
    link: &'a Link,
    client: Client,
}

impl Meter<'_> {
    /// `before` is not counted. The first run may prepare statements, and load can only add round trips.
    fn assert_at_most(&mut self, limit: usize, before: &str, requests: &[Request]) {
        let mut traffic = Traffic::default();
        for _ in 0..RUNS_MAX {
            self.client.rows(before);
            traffic = block_on(self.link.record(async {
                for request in requests {
                    let replies = self.client.send(request);
                    assert!(
                        !matches!(replies.last(), Some(Reply::Error(_) | Reply::Broken(_))),
                        "{replies:?}"
                    );
                }
            }))
            .1
            .only(is_for_client);

            if (1..=limit).contains(&traffic.round_trips()) {
                println!("{} round trips: {}", traffic.round_trips(), requests[0].statements()[0].text);
                return;
            }
        }
        panic!("{} round trips instead of {limit}:\n{traffic}", traffic.round_trips());
    }

    fn assert_queries_at_most(&mut self, limit: usize, before: &str, texts: &[&str]) {
        let requests: Vec<_> = texts.iter().map(|text| Request::one("", *text)).collect();
        self.assert_at_most(limit, before, &requests);
    }
}

/// The session's own requests, and those for the gate.
fn is_for_client(request: &quartet_test_support::Request) -> bool {
    let has = |bytes: &[u8], part: &str| String::from_utf8_lossy(bytes).contains(part);
    has(&request.greeting, "user\0app\0")
        || has(&request.bytes, "quartet.gate")
        || has(&request.bytes, "ROLLBACK")
}

#[test]
fn round_trips_do_not_grow_with_the_shards() {
    let product = Product::start(sized(4, 10));
    product.router.connect().rows(SCHEMA);
    let router = SecondRouter::start(&product);
    let mut meter = Meter { link: &router.link, client: router.login.connect() };
    meter.client.rows("SELECT count(*) FROM hash1");
    router.link.set_delay(DELAY);

    let update = "UPDATE range1 SET v = v + 1 WHERE k = $1";
    meter.client.send(&prepare("update", update));
    for name in ["update", ""] {
        meter.assert_at_most(2, "", &[Request::Extended(vec![call(name, update, "11"); 100])]);
    }
    let select = call("", "SELECT v FROM range1 WHERE k = $1", "11");
    meter.assert_at_most(3, "", &[Request::Extended(vec![select; 100])]);

    let one_key = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT v FROM range1 WHERE k = 11; COMMIT";
    meter.assert_queries_at_most(6, "", &[one_key]);
    meter.assert_queries_at_most(6, "", &["SELECT count(*) FROM hash1"]);
    meter.assert_queries_at_most(5, "", &["SELECT * FROM hash1"]);

    let insert = "INSERT INTO range2 (k) VALUES (11) RETURNING id";
    meter.assert_queries_at_most(3, "", &[insert]);
    meter.assert_queries_at_most(2, &format!("BEGIN; {insert}; {insert}"), &["COMMIT"]);
    let serial = "INSERT INTO range2 (k) VALUES ($1)";
    meter.client.send(&prepare("serial", serial));
    let pipeline = Request::Extended(vec![call("serial", serial, "11"); 500]);
    meter.assert_at_most(5, "", std::slice::from_ref(&pipeline));
    meter.assert_at_most(6, "", &[Request::Extended(vec![call("", serial, "11"); 500])]);
    let given = call("", "INSERT INTO range2 (id, k) VALUES (0, $1)", "11");
    meter.assert_at_most(2, "", &[Request::Extended(vec![given; 500])]);
    meter.assert_queries_at_most(4, "BEGIN; UPDATE hash1 SET v = v + 1", &["COMMIT"]);
    // Shards that join later get the savepoint.
    let late = "SELECT count(*) FROM hash1; COMMIT";
    meter.assert_queries_at_most(8, "BEGIN; SAVEPOINT early", &[late]);

    check_syncs(&mut meter);

    router.link.set_delay(Duration::ZERO);
    let in_block = format!("BEGIN; {insert}; COMMIT");
    check_draws(
        &product,
        &mut meter.client,
        &[Request::one("", insert), Request::one("", in_block), pipeline],
    );
    check_waits(&product, &mut meter.client);
}

/// Only PREPARE TRANSACTION and COMMIT wait for a sync of the WAL.
fn check_syncs(meter: &mut Meter<'_>) {
    let syncs = |request: &quartet_test_support::Request| {
        let text = String::from_utf8_lossy(&request.bytes);
        is_for_client(request) && (text.contains("PREPARE TRANSACTION") || text.contains("COMMIT"))
    };
    let mut in_a_row = (0..RUNS_MAX).map(|_| {
        meter.client.rows("BEGIN; UPDATE hash1 SET v = v + 1");
        let (_, traffic) = block_on(meter.link.record(async { meter.client.rows("COMMIT") }));
        traffic.only(syncs).round_trips()
    });
    assert!(in_a_row.any(|count| count == 3));
}

/// While the gates are closed for a restore point, no row commits with a value that shard 0 has drawn meanwhile.
fn check_draws(product: &Product, client: &mut Client, inserts: &[Request]) {
    let [mut gate, mut home, mut other] = [0, 0, 1].map(|shard| product.shards[shard].connect());
    let mut count = || other.rows("SELECT count(*) FROM range2")[0][0].text();

    for insert in inserts {
        let before = count();
        gate.rows("BEGIN; LOCK quartet.gate IN SHARE MODE");
        scope(|scope| {
            scope.spawn(|| client.send(insert));
            home.until(
                "EXISTS (SELECT FROM pg_locks WHERE relation = 'quartet.gate'::regclass AND NOT granted)",
            );
            assert_eq!(count(), before);
            gate.rows("ROLLBACK");
        });
        assert_ne!(count(), before);
    }
}

/// While a statement waits on shard 1, it holds nothing on the later shards, and has prepared nothing.
fn check_waits(product: &Product, client: &mut Client) {
    let mut servers: Vec<Client> = product.shards.iter().map(crate::client::Login::connect).collect();
    let mut holder = product.shards[1].connect();
    let join = "SELECT count(*) FROM hash1 JOIN range1 ON hash1.v = range1.v";

    for (table, mode, sql) in [
        ("hash1", "ACCESS EXCLUSIVE", "SELECT count(*) FROM hash1"),
        ("hash1", "ACCESS EXCLUSIVE", "BEGIN; SELECT count(*) FROM hash1; COMMIT"),
        ("hash1", "ACCESS EXCLUSIVE", join),
        ("quartet.gate", "ROW EXCLUSIVE", "SELECT count(*) FROM hash1"),
        ("quartet.gate", "SHARE", "UPDATE hash1 SET v = v + 1"),
    ] {
        let locks = format!("SELECT FROM pg_locks WHERE relation = '{table}'::regclass");
        holder.rows(&format!("BEGIN; LOCK {table} IN {mode} MODE"));

        scope(|scope| {
            let waiting = scope.spawn(|| client.rows(sql));
            servers[1]
                .until(&format!("EXISTS ({locks} AND NOT granted AND waitstart < now() - interval '0.1 s')"));
            for server in &mut servers[2..] {
                server.until(&format!("NOT EXISTS ({locks}) AND NOT EXISTS (SELECT FROM pg_prepared_xacts)"));
            }
            if table != "quartet.gate" {
                servers[0]
                    .until("NOT EXISTS (SELECT FROM pg_locks WHERE relation = 'quartet.gate'::regclass)");
            }

            holder.rows("COMMIT");
            waiting.join().unwrap();
        });
    }

    let timeout = client.rows(
        "BEGIN; SET LOCAL lock_timeout = '7s'; SELECT FROM hash1 WHERE v < 0; SHOW lock_timeout; COMMIT",
    );
    assert_eq!(timeout[0][0].text(), "7s");
    assert_eq!(client.rows("SELECT count(DISTINCT v) FROM hash1")[0][0].text(), "1");
}
