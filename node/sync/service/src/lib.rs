//! A member of a SyncCluster: distributed locks, queues and a coherent cache.
//!
//! [`Partition`] is the replicated state machine of one Raft group: pure code over replicated time. It contains
//! [`lock`] and `quartet-queue`. [`service`] is the HTTP API. [`start`] runs both in `quartet_member`, which all roles
//! with replicated state share. Not here: consensus, disks, the operator's port, Kubernetes, arguments and signals.

pub mod lock;
mod memory;
pub mod partition;
mod run;
pub mod service;

pub use partition::{Gauges, Partition};
pub use quartet_redis::declared::DeclaredKeys;
pub use run::{PARTITIONS_MAX, Settings, start, start_with_keys};
