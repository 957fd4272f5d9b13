//! The protocol and the commands of Redis, for the cache of a SyncCluster.
//!
//! A [`request`] names a [`command`], which is split into *steps* on one [`key`] each. The steps of a key form a
//! [`program`]. The home of the key runs it on the key's value, with nothing in between. Keys that were made with `NX`
//! are [`durable`], unless their [`purpose`] is caching.
//!
//! Not here: sockets, tokens, the cache, consensus.

pub mod command;
pub mod durable;
mod float;
pub mod hash;
pub mod key;
pub mod moving;
pub mod operation;
pub mod program;
pub mod purpose;
mod reply;
pub mod request;
pub mod script;

pub use reply::{List, REPLY_BYTES_MAX, Reply};
