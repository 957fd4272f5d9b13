//! Work for all sessions: unfinished commits, deadlocks over shards, idle clients that block others, and LISTEN.

pub(crate) mod deadlock;
pub(crate) mod idle_holders;
pub(crate) mod notifications;
pub(crate) mod recovery;
