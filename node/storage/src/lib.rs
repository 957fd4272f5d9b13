//! A member of a StorageCluster.
//!
//! | module | |
//! |---|---|
//! | [`naming`] | the replicated state machine: files, their copies, members, the replication queue; pure |
//! | [`blocks`] | the copies on the disk of this member |
//! | `exchange` | HTTP between members: blocks and health checks |
//! | `upload`, `read` | write a file to all its owners at once; read it from any of them, with checksums |
//! | `repair`, `sweep` | fetch missing copies, delete blocks of deleted files and unused blocks |
//! | `memory` | limits of files and transfers |
//! | `service` | HTTP for clients |
//!
//! A file exists only after a majority of its copies is on disk. Not in this crate: consensus, Kubernetes.

pub mod blocks;
mod exchange;
mod join;
mod memory;
mod metrics;
mod names;
pub mod naming;
mod placement;
mod read;
mod refusals;
mod repair;
mod run;
mod service;
mod storage;
mod sweep;
mod upload;

pub use run::{COPIES_MAX, RunError, Settings, start};
