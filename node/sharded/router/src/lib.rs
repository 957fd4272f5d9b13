//! A PostgreSQL proxy that makes many shards look like one server.
//!
//! A module imports only those in the rows below it.
//!
//! | module | |
//! |---|---|
//! | `backup`, `moves` | backups of all shards, and the points that they are restored to; moves to new shards, and imports |
//! | `reachability` | checks that this router can serve clients |
//! | `server`, `inputs` | accepts clients and starts the background work; reads the settings |
//! | `session` | serves one client |
//! | `recovery`, `deadlock`, `notifications` | work for all sessions: unfinished commits, deadlocks over shards, LISTEN |
//! | `catalogs` | keeps what each database contains |
//! | `guard` | makes shards reject rows and code that do not belong there |
//! | `commit`, `pool`, `broadcast` | two-phase commit and the gate; the connections of sessions; messages between routers |
//! | `metrics`, `unprivileged` | metrics; roles that work on users' tables in place of the superuser |
//! | `rights` | the logins of restricted users |
//! | `shards` | the router's own connections |
//! | `instance` | a connection to one PostgreSQL |
//! | `topology`, `users`, `interrupts`, `pause`, `samples`, `frames`, `copy` | the primaries; passwords; canceling; holding sessions; statements for a preview; reading messages; the formats of COPY |
//!
//! Not in this crate: the plan of a statement (`quartet_plan`), and the choice of a primary (`quartet_topology`).

mod backup;
mod broadcast;
mod catalogs;
mod commit;
mod copy;
mod deadlock;
mod frames;
mod guard;
pub mod inputs;
mod instance;
mod interrupts;
mod metrics;
mod moves;
mod notifications;
mod pause;
mod pool;
mod reachability;
mod recovery;
mod rights;
mod samples;
mod server;
mod session;
mod shards;
mod topology;
mod unprivileged;
mod users;

pub use backup::{BackupOptions, Coordinator};
pub use moves::Mover;
pub use server::{Options, Router};
