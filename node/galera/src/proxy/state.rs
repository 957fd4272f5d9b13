//! The state of HAProxy and its servers, for `/status`, probes and metrics.

use std::collections::BTreeMap;
use std::time::Instant;

use serde::Serialize;

/// A member in one of HAProxy's backends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Server {
    pub(super) backend: String,
    pub(super) name: String,
    pub(super) routing: Routing,
    /// A health check has completed since HAProxy started.
    pub(super) checked: bool,
    /// The member responded to the last health check, and rejects all clients.
    pub(super) refuses: bool,
    pub(super) sessions: u64,
}

impl Server {
    /// The server's name in HAProxy's commands, `BACKEND/NAME`.
    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.backend, self.name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Routing {
    Up,
    /// Keeps its connections, and gets no new ones.
    Draining,
    Down,
}

/// HAProxy's statistics at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Statistics {
    pub(super) servers: Vec<Server>,
    /// Client connections to MariaDB: current ones, and all since the worker started.
    pub(super) sessions: u64,
    pub(super) sessions_total: u64,
    /// New connections wait while no member accepts them.
    pub(super) queues: bool,
    /// By member: the clients for which the last retry has failed to connect to it, since the worker started.
    pub(super) failed_connections: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// HAProxy accepts client connections.
    pub(super) listens: bool,
    pub(super) stopping: bool,
    pub(super) seen: Option<(Instant, Statistics)>,
    /// Why the current settings were rejected.
    pub(super) refused: Option<String>,
    pub(super) reloads: u64,
    /// Workers from before a reload that still have connections.
    pub(super) old_workers: usize,
}
