//! quartet-galera: the instance managers of MariaDB and HAProxy in a GaleraCluster's pods.
//!
//! A member's manager is the first process of its pod. It reads the position of the volume's data, starts the server to
//! join a visible Primary component, and bootstraps one only with the operator's permission. It evicts dead peers,
//! moves clients to other members before it stops, and applies databases and users. It has no Kubernetes client.
//!
//! | module | |
//! |---|---|
//! | [`decide`] | the next step; pure |
//! | [`examine`] | finds out whether a volume's data is usable |
//! | [`volume`] | data, identity, and markers of unfinished operations |
//! | [`server`] | MariaDB's process, configuration and status |
//! | `member` | the view of this member that the manager publishes |
//! | [`peers`] | polls the other members, and detects dead servers |
//! | [`compare`] | finds tables whose rows differ between members |
//! | `unreplicated` | events, sequences and failed statements, which Galera does not keep equal |
//! | [`trial`] | tests Quartet's library with a new version of MariaDB |
//! | `findings` | finds the faults of a server that keeps running |
//! | [`proxies`] | the proxies that poll this member |
//! | [`schema`] | databases and users |
//! | `backup` | backups with `mariadb-backup`, the archive of binary logs, and the restore |
//! | `import` | fills a database from a running server |
//! | `binlog` | reads the files of the binary log |
//! | `streams` | the binary log for replicas and other consumers |
//! | [`manager`] | the task that owns the state |
//! | [`service`], [`admin`] | HTTP for probes, proxies and peers; for the operator |
//! | [`proxy`] | HAProxy's manager |
//!
//! Imports point one way: `manager` → `findings`, `import` → `backup` → `compare`, `unreplicated` → `binlog`, `schema`, `examine`, `member` → `server`.

pub mod admin;
mod backup;
mod binlog;
pub mod compare;
pub mod decide;
mod error;
pub mod examine;
mod findings;
mod import;
pub mod inputs;
pub mod manager;
mod member;
mod metrics;
mod options;
pub mod peers;
pub mod proxies;
pub mod proxy;
mod run;
pub mod schema;
pub mod server;
pub mod service;
mod statistics;
mod streams;
mod tls;
pub mod trial;
mod unreplicated;
pub mod volume;

pub use options::Options;
pub use run::{RunError, run};
