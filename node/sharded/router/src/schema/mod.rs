//! What each database contains, and the guards with which a shard rejects rows and code that do not belong there.

pub(crate) mod catalogs;
pub(crate) mod guard;
pub(crate) mod unprivileged;
