//! Queries the state of PostgreSQL beside the reports, so that a slow server delays no renewal of its lease.
//!
//! A server that does not answer has failed only if it is not waiting for a CPU.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use quartet_topology::message::Id;
use tokio::task::JoinSet;

use crate::sql::{LOCAL_TIMEOUT, Local, Probe, Session, SqlError};

/// After this time, a report is sent with the previous state.
const WAIT: Duration = Duration::from_millis(200);

pub(crate) struct Prober {
    local: Local,
    /// The number of the server that all other fields describe.
    server: Option<u64>,
    /// The last successful probe.
    pub(crate) probe: Probe,
    /// The term that was known before that probe began.
    pub(crate) term: u64,
    pub(crate) silent: Vec<Id>,
    /// When the server last answered, or was working on its answer.
    alive_at: Instant,
    session: Option<Session>,
    /// The server process of the session.
    process: Arc<OnceLock<i32>>,
    running: JoinSet<Result<(Session, Probe, u64), SqlError>>,
    started_at: Instant,
}

impl Prober {
    pub(crate) fn new(local: Local) -> Self {
        Self {
            local,
            server: None,
            probe: Probe::default(),
            term: 0,
            silent: Vec::new(),
            alive_at: Instant::now(),
            session: None,
            process: Arc::default(),
            running: JoinSet::new(),
            started_at: Instant::now(),
        }
    }

    /// `grace`: how long a server that does nothing keeps its last known state.
    pub(crate) async fn update(&mut self, server: Option<u64>, term: u64, grace: Duration) {
        if server != self.server {
            *self = Self { server, ..Self::new(self.local.clone()) };
        }
        if server.is_some() && self.running.is_empty() {
            self.start(term);
        }
        match (tokio::time::timeout(WAIT, self.running.join_next()).await, self.process.get()) {
            (Ok(Some(Ok(Ok((session, probe, term))))), _) => {
                self.silent = probe.silent_since(&self.probe);
                (self.session, self.probe, self.term) = (Some(session), probe, term);
                self.alive_at = Instant::now();
            }
            (Err(_), Some(process)) if is_runnable(*process) => self.alive_at = Instant::now(),
            // A new connection may work.
            (Err(_), Some(_)) if self.alive_at.max(self.started_at).elapsed() > grace / 2 => {
                self.running = JoinSet::new();
            }
            // The server is starting, stopping or not running.
            _ => {}
        }
        if self.alive_at.elapsed() > grace || self.probe == Probe::default() {
            (self.probe, self.term) = (Probe::default(), term);
        }
    }

    fn start(&mut self, term: u64) {
        let session = self.session.take().filter(|session| !session.is_closed());
        if session.is_none() {
            self.process = Arc::default();
        }
        let (local, process) = (self.local.clone(), self.process.clone());
        self.started_at = Instant::now();
        self.running.spawn(async move {
            let session = if let Some(session) = session {
                session
            } else {
                let session = local.connect("postgres").await?;
                let asked =
                    tokio::time::timeout(LOCAL_TIMEOUT, session.query_one("SELECT pg_backend_pid()", &[]));
                let row = asked.await.map_err(|_| SqlError::Timeout)??;
                process.set(row.try_get(0)?).ok();
                session
            };
            let probe = session.probe().await?;
            Ok((session, probe, term))
        });
    }
}

/// Whether the process runs, or waits for a CPU.
fn is_runnable(process: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{process}/status"))
        .is_ok_and(|status| status.contains("State:\tR"))
}
