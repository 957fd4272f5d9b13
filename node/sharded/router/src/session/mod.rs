//! The session of one client. Each part owns its state, and uses only the parts below it.
//!
//! | part | has |
//! |---|---|
//! | `protocol` | the client's messages, prepared statements and portals |
//! | `replication` | the relay for change streams, which need none of the next three parts |
//! | `execute` | one file for each way to run a plan. It keeps nothing between requests |
//! | `transaction` | the shards of the open transaction, savepoints, cursors and LISTEN |
//! | `connections` | the connections from the pool, and the settings that they must have |
//! | `client`, `filter` | the connection to the client, and its output |
//! | `context`, `shared` | who the client is; what all sessions share |

mod client;
mod connections;
mod context;
mod execute;
mod filter;
mod protocol;
mod replication;
mod shared;
mod transaction;

pub(crate) use protocol::{serve, stopped};
pub(crate) use shared::Shared;
