//! The last stage: writes the SQL for several shards.
//!
//! That SQL cannot capture a name. Its own columns are qualified wherever an output could hide them, and names that it
//! adds to a client's query have a prefix that the query does not use.

mod aggregate;
pub(crate) mod creation;
pub(crate) mod evaluation;
pub(crate) mod fetch;
pub(crate) mod insert;
pub(crate) mod merge;
pub(crate) mod transfer;
