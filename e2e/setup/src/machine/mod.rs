//! Prepares the machine: packages, tools, a Docker engine. Knows nothing about the cluster.

pub mod engine;
pub mod lock;
pub mod packages;
pub(crate) mod plugin;
pub mod priority;
mod relink;
pub mod rust;
mod services;
pub mod stamp;
pub mod tools;

pub use quartet_start::is_root;
