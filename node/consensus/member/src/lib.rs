//! What all roles with replicated state share: start and stop, the operator's port, backups, draining, readiness and metrics.
//!
//! A role provides its settings, a state machine for each Raft group, and a [`Role`]: routes, metrics and background work.
//!
//! ```text
//! let member = quartet_member::start(
//!     settings,                                            // quartet_member::Settings
//!     |group: GroupId| Naming::default(),                  // impl quartet_replica::StateMachine
//!     |shell: Shell| Arc::new(Storage { shell, .. }),      // impl Role; it keeps the shell
//! ).await?;
//! member.serve_until(stops).await?;
//! // In a route: shell.execute(group, command, key, timeout).await.map_err(refusal)?
//! ```
//!
//! Commands, queries and answers are bytes here; each role has its own encoding.

mod admin;
mod backup;
mod draining;
mod findings;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
mod levels;
mod member;
mod metrics;
mod newest_cluster;
#[cfg(any(test, feature = "fixture"))]
pub mod openapi;
mod readiness;
mod request;
mod role;
mod routes;
mod run;
mod shell;
mod status;
mod traffic;

pub use backup::Snapshots;
pub use draining::DrainStart;
pub use findings::Limits;
pub use levels::Levels;
pub use member::{Member, Standings};
pub use request::{Keyed, refusal};
pub use role::Role;
pub use routes::router;
pub use run::{AdminSettings, Ended, Running, Settings, StartError, start, start_tuned};
pub use shell::{About, Shell};
