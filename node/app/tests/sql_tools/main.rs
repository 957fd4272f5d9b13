//! Real client programs against a ShardedDatabase with two shards: `cargo test --test sql_tools NAME`.
//! Some need `--features long`.
//!
//! Each tool has a folder with its test (`mod.rs`), its scripts, and these files:
//!
//! | file | content |
//! |---|---|
//! | `spec.yaml` | its `databases`, `sharding` and `referenceTables`. Names must differ from those of other tools |
//! | `requirements.txt` | for Python: packages with exact versions |
//! | `package.json` | for Node.js: the same |
//! | `jars.txt` | for Java: Maven coordinates, one on each line |
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test ends where its setting does not hold"
)]
#![cfg_attr(not(feature = "long"), allow(dead_code, reason = "the long tests use them"))]

mod database;
mod packages;

#[cfg(feature = "long")]
mod asyncpg;
#[cfg(feature = "long")]
mod django;
mod dump;
#[cfg(feature = "long")]
mod jdbc;
#[cfg(feature = "long")]
mod node_postgres;
mod owners;
mod pgbench;
mod psql;
mod psycopg;
mod sqlalchemy;
mod uris;
