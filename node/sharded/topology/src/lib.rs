//! Decides which instance is the primary of each shard.
//!
//! This is a replicated state machine without IO or a clock of its own. Instance managers of PostgreSQL report to it.
//! In each shard one instance holds the lease of the primary, under a term that only increases.
//!
//! | module | |
//! |---|---|
//! | [`message`] | reports, assignments, commands and their answers |
//! | [`state`] | the replicated state, as snapshots store it |
//! | [`machine`] | the replicated state machine |
//! | `elect` | chooses the next primary |
//! | [`lease`] | the length of leases, which grows under load |
//! | [`fence`] | when a manager pauses, continues or kills the server of a primary |
//! | `rebuild` | finds the last primary after the routers have lost their state |
//! | `standbys` | the standbys that must acknowledge writes in `mode: sync` |
//! | `stops` | when a shard waits for a primary that was stopped on purpose, in `mode: async` |
//! | `streams` | whether change streams may continue on a new primary |
//! | [`slots`] | the records of consumers' slots, and whether a stream can continue without a gap |
//! | `level` | turns on new rules when all members support them |
//! | [`moves`] | which generation of shards serves, and the steps to the next |
//! | [`service`] | a member of the topology, and its HTTP |
//! | [`client`] | the client for managers and routers |
//! | [`view`], [`follow`] | a router's view of the shards |
//!
//! Not in this crate: PostgreSQL itself and SQL.

pub mod client;
mod elect;
pub mod fence;
mod follow;
mod lag;
pub mod lease;
mod level;
pub mod machine;
pub mod message;
mod metrics;
pub mod moves;
mod probes;
mod rebuild;
pub mod service;
pub mod slots;
mod standbys;
pub mod state;
mod stops;
mod streams;
#[cfg(test)]
mod tests;
pub mod view;

pub use follow::{Seen, follow, follow_all, follow_with};
pub use metrics::MoreMetrics;
pub use probes::{serve_admin, serve_probes, serve_probes_with};
pub use service::{start, start_with, start_with_routes};

/// How long an instance remains the primary without renewing its lease, unless it asks for another length.
///
/// A crashed primary is replaced after this time. Longer than a leader election, to survive the loss of a router.
pub const LEASE_MS: u64 = 2200;
