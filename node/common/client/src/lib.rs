//! Types of all HTTP interfaces, and clients for them.
//!
//! Used by the operator, the CLI, the console and the e2e tests. The servers use the same types. Contains no servers and nothing about
//! Kubernetes.
//!
//! Applications use [`SyncClient`], [`StorageClient`] and [`LockGuard`]. Only these, and the types that they name, stay compatible
//! between releases. The hidden modules are for Quartet's own programs.

#[doc(hidden)]
pub mod about;
#[doc(hidden)]
pub mod additions;
pub mod admin;
#[doc(hidden)]
pub mod backup;
pub mod cache;
#[doc(hidden)]
pub mod database;
#[doc(hidden)]
pub mod dns;
mod error;
#[doc(hidden)]
pub mod findings;
#[doc(hidden)]
pub mod galera;
mod guard;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod journal;
pub mod lock;
#[doc(hidden)]
pub mod login;
#[doc(hidden)]
pub mod manager;
#[doc(hidden)]
pub mod moves;
#[doc(hidden)]
pub mod parameters;
mod placement;
#[doc(hidden)]
pub mod preview;
pub mod queue;
#[doc(hidden)]
pub mod recovery;
#[doc(hidden)]
pub mod replay;
mod request;
#[doc(hidden)]
pub mod rights;
#[doc(hidden)]
pub mod security;
#[doc(hidden)]
pub mod sharding;
#[doc(hidden)]
pub mod signature;
pub mod status;
pub mod storage;
#[doc(hidden)]
pub mod streams;
mod sync;

pub use error::{ClientError, ErrorBody, ErrorDetail};
pub use guard::{LockGuard, LockLost};
pub use placement::partition_of;
pub use request::{Credentials, http};
pub use storage::StorageClient;
pub use sync::SyncClient;
