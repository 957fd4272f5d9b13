//! The second stage: resolves each name by PostgreSQL's rules of scope. No later stage looks a column up by its name.
//!
//! A name that may mean several things stays unbound. It then restricts no shard, and all that it may mean is fetched.

pub(crate) mod binder;
pub(crate) mod bound;
mod namespace;
mod naming;
pub(crate) mod objects;
