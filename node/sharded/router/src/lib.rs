//! A PostgreSQL proxy that makes many shards look like one server.
//!
//! A layer imports only those below it.
//!
//! | layer | |
//! |---|---|
//! | `operations` | backups, moves to new shards, and imports |
//! | `server` | reads the settings, accepts clients and starts the background work |
//! | `session` | serves one client |
//! | `background` | unfinished commits, deadlocks over shards, idle clients that block others, LISTEN |
//! | `schema` | what each database contains, and the shards' guards |
//! | `commit` | two-phase commit and the gate |
//! | `shards` | the primaries, logins, connections and the pool |
//! | `control` | cancels and holds sessions |
//! | `wire` | reads messages, and the formats of COPY |
//!
//! Not in this crate: the plan of a statement (`quartet_plan`), and the choice of a primary (`quartet_topology`).

mod background;
mod commit;
mod control;
mod operations;
mod schema;
mod server;
mod session;
mod shards;
#[cfg(test)]
mod tests;
mod wire;

pub use operations::backup::{BackupCoordinator, BackupOptions};
pub use operations::moves::Mover;
pub use server::{Options, Router, inputs};
