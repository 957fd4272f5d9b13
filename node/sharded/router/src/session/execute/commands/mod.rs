//! Statements and messages other than a single query or change of rows.

pub(crate) mod arguments;
pub(crate) mod batch;
pub(crate) mod cancel;
mod copy;
pub(crate) mod cursors;
mod ddl;
pub(crate) mod large_objects;
mod lock_retry;
mod maintain;
