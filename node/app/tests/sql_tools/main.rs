//! Real client programs against a ShardedDatabase with two shards: `cargo test -p quartet-node --test sql_tools NAME`.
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

mod database;
#[path = "../installed.rs"]
mod installed;
#[path = "../launch.rs"]
mod launch;
mod packages;

mod asyncpg;
mod django;
mod dump;
mod jdbc;
mod node_postgres;
mod pgbench;
mod psql;
mod sqlalchemy;
