//! A PostgreSQL proxy that makes many shards look like one server.
//!
//! | module | |
//! |---|---|
//! | `wire` | reads and writes protocol messages |
//! | `plan` | decides which shards run a statement, and how their results are combined. Pure |
//! | `session` | serves one client |
//! | `instance`, `shards` | a connection to one PostgreSQL; the pool of sessions, and the router's own connections |
//! | `catalog`, `guard` | what a database contains; what makes its shards reject misplaced rows |
//! | `commit` | two-phase commit, its recovery, and reads that never see half of it |
//! | `backup` | backups of all shards, and the points that they are restored to |
//! | `copy` | the data formats of COPY. Pure |
//! | `notifications` | listens on the shards for all sessions |
//! | `deadlock`, `broadcast`, `sessions` | what concerns sessions of several routers |
//!
//! Not in this crate: the choice of a primary, which `quartet_topology` makes.

mod backup;
mod broadcast;
mod catalog;
mod commit;
mod copy;
mod deadlock;
mod guard;
pub mod inputs;
mod instance;
mod metrics;
mod notifications;
mod plan;
mod server;
mod session;
mod sessions;
mod shards;
mod users;
mod wire;

pub use backup::{BackupOptions, Coordinator};
pub use server::{Options, Router};
