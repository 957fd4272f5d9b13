//! The third stage: which shards have the rows of a bound statement, and what they can compute alone. It writes no SQL.

pub(crate) mod conditions;
pub(crate) mod keys;
pub(crate) mod local;
pub(crate) mod pruning;
