//! Long work on a whole database: backups, moves to new shards, and imports.

pub(crate) mod backup;
pub(crate) mod moves;
