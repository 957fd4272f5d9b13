//! The session of one client.
//!
//! # The path of a statement
//!
//! 1. `protocol/mod.rs` waits for the client's next message.
//! 2. `protocol/simple.rs` reads a Query. `protocol/extended.rs` reads a whole group of Parse, Bind and Execute, and passes
//!    each Execute to `protocol/portals.rs`. Both ways give a `Prepared`, the statement, and a `Bind`, its parameters.
//! 3. `protocol/dispatch.rs` passes the statement on by its kind: BEGIN, COMMIT and SET to `transaction`, queries and DDL
//!    to `execute`.
//! 4. `execute` plans it with the catalog. The plan and the parameters give the shards.
//! 5. `transaction/participants.rs` brings these shards into the transaction, if one is open. For each shard, `connections`
//!    chooses an instance, takes a connection from the pool, and gives it the session's settings.
//! 6. `execute` sends the statement, and writes the rows to the output of `client`. It returns the command tag. If a shard
//!    reports a newer catalog, it may go back to step 4.
//! 7. `transaction/end.rs` commits a transaction that the router has begun for this statement. It reads changed settings
//!    back from the shards, so that the session's other connections can get them.
//! 8. `protocol` adds the command tag or the error, and then ReadyForQuery, and sends the output. Many rows are sent earlier.
//! 9. Between transactions, `connections/sharing.rs` decides when the connections return to the pool.
//!
//! The path differs in these cases:
//!
//! - A single statement for one shard usually opens no transaction. The shard gets no BEGIN and commits by itself in step 6.
//! - Without BEGIN, the statements of one Query or one group share a transaction. It commits before the Query's last command
//!   tag, or at Sync.
//! - Several executions for the same shard can go from `protocol/batch.rs` straight to `execute/commands/batch/mod.rs`.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | instance | a PostgreSQL server: a shard's primary or replica |
//! | catalog | the router's copy of a database's definitions. DDL through another router can make it out of date |
//! | guard | a check inside a shard that rejects rows and statements that do not belong there (`crate::schema::guard`) |
//! | direct access | a session that uses only one given shard, and needs no catalog |
//! | move | the change of a database to new shards. Sessions follow between transactions (`protocol/new_shards.rs`) |
//!
//! # The parts
//!
//! Each part owns its state, and uses only the parts below it.
//!
//! | part | has |
//! |---|---|
//! | `protocol` | the login, the client's messages, prepared statements and portals |
//! | `replication` | the relay for logical replication, which needs none of the next three parts |
//! | `execute` | the steps of a statement, and the ways to run its plan. It keeps nothing between requests |
//! | `transaction` | the shards of the open transaction, savepoints, cursors and LISTEN |
//! | `connections` | the connections from the pool, and the settings that they must have |
//! | `client`, `filter` | the connection to the client, with its output buffer; changes to the rows in that buffer |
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
