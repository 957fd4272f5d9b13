//! Work for all sessions: unfinished commits, deadlocks over shards, and LISTEN.

pub(crate) mod deadlock;
pub(crate) mod notifications;
pub(crate) mod recovery;
