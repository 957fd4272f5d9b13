//! Replicates a deterministic state machine with Raft.
//!
//! A member has many Raft groups, which share one checksummed log on disk, its syncs, and one connection per peer. The
//! [`engine`] is a whole member without IO. The [`store`] is its data on disk. The [`runtime`] adds threads, sockets
//! and the clock. The simulator runs the engine and the store unchanged, with its own [`disk`], time and network.
//!
//! The meaning of commands, HTTP and Kubernetes belong to other crates.

pub mod blobs;
pub mod disk;
mod early_ends;
pub mod engine;
#[cfg(test)]
mod generated;
#[cfg(test)]
mod journal;
mod pieces;
pub mod runtime;
mod state_machine;
pub mod store;
pub mod wire;

pub use early_ends::EarlyEnds;
pub use pieces::Pieces;
pub use state_machine::{Absence, Answer, At, CorruptSnapshot, Settled, Size, StateMachine};

/// A Raft group: a partition of a SyncCluster. Numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u16);
