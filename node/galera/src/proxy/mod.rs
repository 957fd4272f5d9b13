//! The manager of HAProxy, PID 1 of a proxy's pod. It writes HAProxy's configuration, updates the members' addresses,
//! reloads HAProxy, and closes connections to unavailable members that HAProxy itself would keep. It does not decide
//! which members receive clients: HAProxy gets that from the members' managers, through its health checks.

mod addresses;
mod config;
mod control;
mod failures;
mod haproxy;
mod inputs;
mod judge;
mod run;
mod service;
mod state;

use std::net::SocketAddr;
use std::path::PathBuf;

pub use run::{Error, run};

/// Port that balances clients over all members.
const POOL_PORT: u16 = 3300;
/// Ports that send all clients to the writer: for the Services `NAME` and `NAME-writer`.
const WRITER_PORTS: [u16; 2] = [3306, 3307];
pub const STATS_PORT: u16 = 8404;

#[derive(Clone, Debug)]
pub struct Options {
    /// [`quartet_client::galera::Settings`], as the operator writes them.
    pub settings: PathBuf,
    /// Directory with the files `username` and `password` for the statistics page.
    pub credentials: PathBuf,
    /// Directory for HAProxy's configuration and sockets, private to the pod.
    pub run_dir: PathBuf,
    /// Path of the HAProxy program.
    pub haproxy: PathBuf,
    /// Address for probes and metrics. HAProxy listens on the same IP address.
    pub http: SocketAddr,
}
