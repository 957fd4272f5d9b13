//! The web console: pages that show the health of all resources, and let people try them.
//!
//! | module | |
//! |---|---|
//! | [`fleet`] | the resources, updated by the program that runs the console |
//! | `access`, `sessions` | authentication |
//! | `live`, `sections` | live updates of pages, whose sections load independently |
//! | `page`, `overview` | the layout of all pages, and the overview |
//! | `summary`, `history`, `backups` | the top of the page of any kind, its outages and failures, and its backups |
//! | `statistics` | the tables and running queries of both databases |
//! | `sync`, `storage`, `galera`, `sharded` | the page of each kind and its part of `/api` |
//!
//! `assets/` has one style sheet and one script; nothing is loaded from other sites. Contains no Kubernetes client, and stores nothing.

mod access;
mod api;
mod backups;
pub mod fleet;
mod galera;
mod history;
mod live;
mod overview;
mod page;
mod sections;
mod server;
mod sessions;
mod sharded;
mod statistics;
mod storage;
mod summary;
mod sync;

pub use access::Login;
pub use server::{Options, Running, start};
