//! Unchanged programs from the package registries do their install, a migration and some work.
//!
//! The check `applications-release` also runs these tests with the last release. So they use no new flag or field
//! unless the program needs it.

mod galera;
mod programs;
mod sharded;
mod sync;
mod test_runners;
