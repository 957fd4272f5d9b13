//! The instance manager of PostgreSQL.
//!
//! It reports to the topology and carries out the assignments: it initializes the shard's first database, runs the
//! primary while the lease is valid, or runs a standby. It has no Kubernetes client and never chooses a primary.
//!
//! | module | |
//! |---|---|
//! | [`decide`] | decides the next step; pure |
//! | [`config`] | PostgreSQL's configuration files; pure |
//! | `fence` | pauses a primary while it has no lease |
//! | `reporter`, `prober`, `memory` | reports to the topology; the state of PostgreSQL for them; what is saved of the answers |
//! | `manager` | the task that runs the steps |
//! | `volume` | data, identity and unfinished operations on the volume |
//! | [`space`], `reserve`, `shared_memory` | when the volume is full; what can be freed then; what a killed server leaves in memory |
//! | `tunnel` | connects a standby to its primary, also while DNS fails |
//! | `slots` | WAL for instances that are away |
//! | `streams` | copies of the slots of change streams on the standbys |
//! | `archive` | WAL and base backups in a bucket, with pgBackRest |
//! | `restore` | the first data from a backup, and a standby that follows an archive |
//! | `server`, `tools`, `sql`, `control` | PostgreSQL's processes, programs, SQL connections and control file |
//! | `output` | PostgreSQL's log |
//! | `schema`, `passwords`, `rights` | databases, users, and what these may do |
//! | `collations` | indexes after a change of ICU or the C library |
//! | `findings` | the faults of a running server, for the status of the resource |
//! | `service`, `statistics` | HTTP for probes, metrics and the operator; PostgreSQL's own metrics |

mod archive;
mod collations;
pub mod config;
pub mod contents;
mod control;
pub mod decide;
mod fence;
mod findings;
pub mod inputs;
mod manager;
mod memory;
mod moves;
mod output;
mod passwords;
mod prober;
mod reporter;
mod reserve;
mod restore;
mod rights;
mod run;
mod schema;
mod sequences;
mod server;
mod service;
mod shared_memory;
mod slots;
pub mod space;
mod sql;
mod statistics;
mod streams;
mod tls;
mod tools;
mod tunnel;
mod volume;
mod wal;
mod watchdog;

pub use collations::REBUILDING;
pub use inputs::Inputs;
pub use run::{AdminOptions, Options, RunError, Supervisor, run, run_with_shared_memory};
pub use tools::{Programs, ToolError};
