//! Volumes and backups that the releases have written. The script `write` makes the archives, and describes them.
//!
//! Needs PostgreSQL 15 and MariaDB 10.11, because the archives have their data.

mod archive;
#[cfg(feature = "long")]
mod clients;
mod dev;
mod galera;
mod levels;
mod sharded;
mod storage;
mod sync;
