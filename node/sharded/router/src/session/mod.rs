//! The session of one client.
//!
//! # The path of a statement
//!
//! 1. `protocol/mod.rs` waits for the client's next message.
//! 2. `protocol/simple.rs` reads a Query. `protocol/extended.rs` reads Parse, Bind and Execute. Both get a `Prepared`, the
//!    parsed statement, and a `Bind`, its parameters.
//! 3. `protocol/dispatch.rs` passes the statement on by its kind: BEGIN, COMMIT and SET to `transaction`, queries and DDL
//!    to `execute`.
//! 4. `execute` plans it. The plan and the parameters give the shards.
//! 5. `transaction/participants.rs` brings these shards into the transaction. For each, `connections` chooses an instance,
//!    takes a connection from the pool, and gives it the session's settings.
//! 6. `execute` sends the statement, and writes the rows to the output of `client`. It returns the command tag.
//! 7. `transaction/end.rs` commits, unless the client's transaction goes on. Changed settings are read back.
//! 8. `protocol` sends the command tag or the error, and then ReadyForQuery.
//! 9. Between transactions, `connections/sharing.rs` decides when the connections return to the pool.
//!
//! # The parts
//!
//! Each part owns its state, and uses only the parts below it.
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
