//! The protocol and the commands of Redis, for the cache of a SyncCluster.
//!
//! A [`request`] names a [`command`], which is split into *steps* on one [`key`] each. The steps of a key form a
//! [`program`]. The home of the key runs it on the key's value, with nothing in between. A key is [`durable`] if it is
//! [`declared`] so, or created conditionally. Its [`purpose`] is guessed only when the room for such keys is full. The steps
//! of several keys of one partition form a [`run`].
//!
//! Not here: sockets, tokens, the cache, consensus.

mod bitfield;
pub mod collection;
pub mod command;
pub mod declared;
pub mod durable;
mod float;
pub mod hash;
pub mod key;
pub mod list;
pub mod multi_key;
pub mod operation;
pub mod program;
pub mod purpose;
mod reply;
pub mod request;
pub mod run;
pub mod script;
mod set;
mod sorted_set;
pub mod watch;

pub use reply::{List, REPLY_BYTES_MAX, Reply};
