//! Applications on a ShardedDatabase with two shards. Tests that run at the same time share the servers.

use std::net::Ipv4Addr;
use std::sync::{Mutex, Weak};

use quartet_test_support::installed::run;
use quartet_test_support::{Server, shared};

use super::programs::{self, Database, Dialect};

#[test]
fn hibernate() {
    check("hibernate", "item", programs::hibernate);
}

#[test]
fn spring_batch() {
    check("spring_batch", "payment", programs::spring_batch);
}

#[test]
fn flyway() {
    check("flyway", "account", programs::flyway);
}

#[test]
fn flyway_clean() {
    check("flyway_clean", "place", programs::flyway_clean);
}

#[cfg(feature = "long")]
#[test]
fn django() {
    check("django", "polls_choice", programs::django);
}

#[test]
fn dbt() {
    check("dbt", "all_visits", programs::dbt);
}

#[test]
fn knex() {
    check("knex", "post", programs::knex);
}

#[test]
fn knex_cancel() {
    check("knex_cancel", "ticket", programs::knex_cancel);
}

/// Runs the program in the database of this name. It must create the sharded table.
fn check(name: &'static str, table: &str, program: fn(&Database)) {
    static SERVER: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    let server = shared(&SERVER, || Server::product(include_str!("sharded.yaml")));
    let address = (Ipv4Addr::LOCALHOST, server.port).into();
    let database = Database { dialect: Dialect::Postgres, address, name, password: name };

    program(&database);

    let explain = format!("EXPLAIN TABLE {table}");
    let route = run(database.command("psql").args(["--no-psqlrc", &database.url(), "--command", &explain]));
    assert!(route.contains("Route: shards 0, 1"), "{route}");
}
