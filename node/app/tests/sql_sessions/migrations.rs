//! Lets generated requests wait behind migrations of their tables, which come through the same router or a second one.
//!
//! The oracle gets the same migration at the same moment. No migration writes rows, so it does not matter whether a
//! snapshot is taken before or after the wait.

use std::thread::{scope, sleep};
use std::time::Duration;

use crate::client::{Client, Login, Reply};
use crate::pool::Place;
use crate::request::Request;
use crate::servers::{Product, SecondRouter};

/// The share of the requests with a table that get a migration.
const PERCENT: usize = 25;
/// `#` is the table, and `@` a number that is used only once.
const CHANGES: [&str; 6] = [
    "ALTER TABLE # ADD added@ int DEFAULT @",
    "ALTER TABLE # RENAME v TO v@; ALTER TABLE # ADD v int DEFAULT 4",
    "ALTER TABLE # RENAME u TO u@; ALTER TABLE # ADD u int DEFAULT 2",
    "ALTER TABLE # RENAME s TO s@; ALTER TABLE # ADD s text DEFAULT 'b'",
    "ALTER TABLE # DROP f, ADD f float8",
    "ALTER TABLE # ALTER v SET DEFAULT 6",
];
const WAITS: &str =
    "SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted AND usename = 'app'";

pub(crate) struct Migrations {
    /// One connection to each router. The first has the open migration.
    routers: [Client; 2],
    oracle: Client,
    random: fastrand::Rng,
    count: usize,
    /// How many requests have waited for a migration in the product.
    pub(crate) waits: usize,
    _second_router: SecondRouter,
}

impl Migrations {
    pub(crate) fn new(product: &Product, oracle: &Login, seed: u64) -> Self {
        let second_router = SecondRouter::start(product);
        Self {
            routers: [product.router.connect(), second_router.login.connect()],
            oracle: oracle.connect(),
            random: fastrand::Rng::with_seed(seed),
            count: 0,
            waits: 0,
            _second_router: second_router,
        }
    }

    /// May begin a migration of one of the request's tables on both sides. Returns its SQL.
    pub(crate) fn begin(&mut self, request: &Request) -> Option<String> {
        let words =
            request.statements().into_iter().flat_map(|it| it.text.split(|it: char| !it.is_alphanumeric()));
        let tables: Vec<&str> =
            words.filter(|word| *word == "plain" || Place::of(word) != Place::FirstShard).collect();
        let table = self.random.choice(tables).filter(|_| self.random.usize(..100) < PERCENT)?;

        self.count += 1;
        self.routers.swap(0, 1);
        let change = self.random.choice(CHANGES)?.replace('@', &self.count.to_string());
        // The session itself may have locked the table.
        let sql = format!("BEGIN; LOCK # NOWAIT; {change}").replace('#', table);
        if self.oracle.try_rows(&sql).is_ok() && self.routers[0].try_rows(&sql).is_ok() {
            return Some(sql);
        }

        self.oracle.rows("ROLLBACK");
        self.routers[0].rows("ROLLBACK");
        None
    }

    /// Sends a request to the product, and commits the open migration there.
    pub(crate) fn send_to_router(
        &mut self,
        client: &mut Client,
        request: &Request,
        shards: &mut [Client],
    ) -> Vec<Reply> {
        let (replies, has_waited) = send_behind(&mut self.routers[0], client, request, shards);
        self.waits += usize::from(has_waited);
        replies
    }

    pub(crate) fn send_to_oracle(
        &mut self,
        client: &mut Client,
        request: &Request,
        server: &mut [Client],
    ) -> Vec<Reply> {
        send_behind(&mut self.oracle, client, request, server).0
    }
}

/// Commits the migration as soon as the request waits for a lock or has ended. Also returns whether it has waited.
fn send_behind(
    migrator: &mut Client,
    client: &mut Client,
    request: &Request,
    servers: &mut [Client],
) -> (Vec<Reply>, bool) {
    scope(|scope| {
        let sending = scope.spawn(|| client.send(request));
        let mut waits = false;
        while !waits && !sending.is_finished() {
            sleep(Duration::from_millis(2));
            waits = servers.iter_mut().any(|server| !server.rows(WAITS).is_empty());
        }

        migrator.rows("COMMIT");
        (sending.join().unwrap(), waits)
    })
}
