//! Executes one statement: plans it, sends it to the shards and returns the result. `routing/mod.rs` has the steps.
//!
//! A layer imports only those below it.
//!
//! | layer | job |
//! |---|---|
//! | `commands` | DDL, COPY, cursors and batches |
//! | `routing` | rewrites and plans a statement, and finds its shards |
//! | `strategies` | runs a plan on these shards |
//! | `fetch` | moves rows to the shards that need them |
//! | `output` | turns the result into a cursor, into parts, or into the plans of EXPLAIN ANALYZE |
//! | `request` | sends requests, checks the catalog, and reads responses |

pub(crate) mod commands;
pub(crate) mod fetch;
pub(crate) mod output;
pub(crate) mod request;
pub(crate) mod routing;
pub(crate) mod strategies;
