//! Scenarios of ShardedDatabase.

mod import;
mod life;
mod settings;
mod streams;

use std::time::Duration;

use super::Scenario;
use crate::cluster::servers::{POSTGRES_17, POSTGRES_18};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "sharded-primary-killed" = life::primary_killed, on_kind, by_default, no_copies:
        "a primary's pod killed: writes continue, no confirmed row is lost";
    "sharded-whole-life" = life::whole_life, on_kind, core:
        "rows are routed to their shards and read from all replicas; failover, scaling, recreation";
    "sharded-primaries-lost" = life::primaries_lost, on_kind, exclusive, core, no_copies:
        "a primary's server, pod and host killed: writes continue, no confirmed row is lost";
    "sharded-import" = import::run, on_kind, no_faults:
        "an import from a plain PostgreSQL with TLS, under writes: equal rows, and nothing is left there";
    "sharded-change-streams" = streams::run, server(POSTGRES_17), on_kind, no_faults:
        "the manual's change stream gets every row through a rolling update; turning the field off removes its copies";
    "sharded-whole-life-17" = life::whole_life, server(POSTGRES_17), on_kind:
        "the whole life with PostgreSQL 17";
    "sharded-postgres-17" = settings::run, server(POSTGRES_17), on_kind, no_faults:
        "PostgreSQL 17 with extensions and a locale; switchovers and changed parameters lose no confirmed row";
    "sharded-postgres-18" = settings::run, server(POSTGRES_18), on_kind, no_faults:
        "the same with PostgreSQL 18";
};
