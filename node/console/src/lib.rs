//! The web console: pages that show the health of all resources, and let people try them.
//!
//! | module | |
//! |---|---|
//! | [`fleet`] | the resources, updated by the program that runs the console |
//! | `access` | authentication |
//! | `live` | live updates of pages |
//! | `page`, `overview` | the layout of all pages, and the overview |
//! | `summary`, `history`, `backups` | the top of the page of any kind, its outages and failures, and its backups |
//! | `statistics` | the tables and running queries of both databases |
//! | `sync`, `storage`, `galera`, `sharded` | the page of each kind and its part of `/api` |
//!
//! `assets/` has one style sheet and one script; nothing is loaded from other sites. Contains no Kubernetes client and no state.

mod access;
mod api;
mod backups;
pub mod fleet;
mod galera;
mod history;
mod live;
mod overview;
mod page;
mod server;
mod sharded;
mod statistics;
mod storage;
mod summary;
mod sync;

pub use access::Login;
pub use server::{Options, Running, start};
