//! Types of all HTTP interfaces, and clients for them.
//!
//! Used by the operator, the CLI, the console and the e2e tests. The servers use the same types. Contains no servers and nothing about
//! Kubernetes.

pub mod about;
pub mod additions;
pub mod admin;
pub mod backup;
pub mod cache;
pub mod database;
pub mod dns;
mod error;
pub mod findings;
pub mod galera;
mod guard;
pub mod import;
pub mod journal;
pub mod lock;
pub mod login;
pub mod manager;
pub mod moves;
pub mod parameters;
mod placement;
pub mod preview;
pub mod queue;
pub mod recovery;
pub mod replay;
mod request;
pub mod rights;
pub mod security;
pub mod sharding;
pub mod signature;
pub mod status;
pub mod storage;
pub mod streams;
mod sync;

pub use error::{ClientError, ErrorBody, ErrorDetail};
pub use guard::{LockGuard, LockLost};
pub use placement::partition_of;
pub use request::{Credentials, http};
pub use storage::StorageClient;
pub use sync::SyncClient;
