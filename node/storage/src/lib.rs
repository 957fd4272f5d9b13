//! A member of a StorageCluster.
//!
//! | module | |
//! |---|---|
//! | [`naming`] | the replicated state machine: files, their copies, members, the replication queue; pure |
//! | [`blocks`] | the copies on the disk of this member |
//! | `exchange` | HTTP between members: blocks and health checks |
//! | `upload`, `read`, `download` | write a block to all its owners at once; read it from any of them, with checksums |
//! | `repair`, `sweep`, `scrub` | fetch missing copies; delete unused blocks; find missing and damaged copies |
//! | `absence` | files with copies on members that are down |
//! | `findings` | reports a failing volume |
//! | `pins` | the blocks that downloads still need |
//! | `leader` | what only the leader starts: upgrades, rebalancing, expiry |
//! | `backup` | sends blocks to a bucket, and fetches them from there |
//! | `mysql` | the copy of the metadata in MySQL |
//! | `memory`, `usage` | limits of files and transfers; warnings before they are reached |
//! | `service`, `s3` | HTTP for clients and the operator; S3 |
//!
//! A file exists only after a majority of its copies is on disk. Not in this crate: consensus, Kubernetes.

mod absence;
mod backup;
pub mod blocks;
mod clock;
mod download;
mod exchange;
mod findings;
mod join;
mod leader;
mod memory;
mod metrics;
mod mysql;
mod names;
pub mod naming;
mod pins;
mod placement;
mod read;
mod refusals;
mod repair;
mod run;
mod s3;
mod scrub;
mod service;
mod storage;
mod sweep;
mod upload;
mod usage;

pub use run::{COPIES_MAX, RunError, S3, Settings, start, start_with_hosts, start_with_public};
pub use s3::{check_s3_domains, check_s3_settings};
