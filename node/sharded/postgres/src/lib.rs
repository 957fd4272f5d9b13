//! The instance manager of PostgreSQL.
//!
//! It reports to the topology and carries out the assignments: it initializes the shard's first database, runs the
//! primary while the lease is valid, or runs a standby. It has no Kubernetes client and never chooses a primary.
//!
//! | module | |
//! |---|---|
//! | [`decide`] | decides the next step; pure |
//! | [`config`] | PostgreSQL's configuration files; pure |
//! | `fence` | kills PostgreSQL when the lease expires |
//! | `reporter`, `memory` | reports to the topology; what is saved of its answers |
//! | `manager` | the task that runs the steps |
//! | `volume` | data, identity and unfinished operations on the volume |
//! | [`space`], `reserve` | when the volume is full; what can be freed then |
//! | `slots` | WAL for instances that are away |
//! | `archive` | WAL and base backups in a bucket, with pgBackRest |
//! | `server`, `tools`, `sql`, `control` | PostgreSQL's processes, programs, SQL connections and control file |
//! | `schema`, `passwords` | databases and users |
//! | `collations` | indexes after a change of ICU or the C library |
//! | `service` | HTTP for probes, metrics and the operator |

mod archive;
mod collations;
pub mod config;
pub mod contents;
mod control;
pub mod decide;
mod fence;
pub mod inputs;
mod manager;
mod memory;
mod moves;
mod passwords;
mod reporter;
mod reserve;
mod run;
mod schema;
mod server;
mod service;
mod slots;
pub mod space;
mod sql;
mod tls;
mod tools;
mod volume;
mod wal;

pub use collations::REBUILDING;
pub use inputs::Inputs;
pub use run::{AdminOptions, Options, RunError, Supervisor, run};
pub use tools::{Programs, ToolError};
