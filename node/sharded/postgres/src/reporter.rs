//! Reports to the topology and receives assignments, in a separate task so that nothing delays the renewal of a lease.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::database::Mode;
use quartet_topology::client::TopologyClient;
use quartet_topology::machine::ERROR_BYTES_MAX;
use quartet_topology::message::{Assignment, Id, Report, Role};
use tokio::sync::watch;

use crate::fence::Fence;
use crate::inputs::Inputs;
use crate::memory::MemoryFile;
use crate::run::Options;
use crate::sql::{Local, Probe, Session};

/// What the manager adds to the state of PostgreSQL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Number of the running server. Probes of earlier servers are ignored.
    pub(crate) server: Option<u64>,
    pub(crate) system: u64,
    pub(crate) led: u64,
    pub(crate) joined: bool,
    pub(crate) followed: Option<(u32, u64)>,
    pub(crate) leaving: bool,
    pub(crate) full: bool,
    pub(crate) released: Option<Released>,
    /// Revision of the standby set that covers all writes.
    pub(crate) synced: u64,
}

/// The lease of a term was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Released {
    pub(crate) term: u64,
    /// Timeline and position of the shutdown checkpoint. A standby with more WAL has all writes. 0 after a crash.
    pub(crate) timeline: u32,
    pub(crate) position: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    pub(crate) assignment: Assignment,
    /// When the report was sent that this assignment responds to.
    pub(crate) at: Option<Instant>,
    pub(crate) probe: Probe,
    /// The server that was probed.
    pub(crate) server: Option<u64>,
    pub(crate) error: Option<String>,
}

pub(crate) struct Reporter {
    pub(crate) options: Arc<Options>,
    pub(crate) id: Id,
    pub(crate) boot: u64,
    pub(crate) memory: MemoryFile,
    pub(crate) client: TopologyClient,
    pub(crate) inputs: watch::Receiver<Inputs>,
    pub(crate) facts: watch::Receiver<Facts>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) fence: Fence,
    pub(crate) local: Local,
}

const PRIMARY_INTERVAL: Duration = Duration::from_millis(300);
const STANDBY_INTERVAL: Duration = Duration::from_millis(800);
/// Without a primary, because the instance may become the next one.
const WAITING_INTERVAL: Duration = Duration::from_millis(150);
const IMMEDIATELY: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// For this time, a server that does not respond keeps its last known state, because the machine may be busy.
const PROBE_GRACE: Duration = Duration::from_secs(5);

/// The last successful probe.
struct LastProbe {
    probe: Probe,
    /// The term that was known before the probe.
    term: u64,
    at: Instant,
    session: Option<(u64, Session)>,
    silent: Vec<Id>,
}

impl LastProbe {
    fn stopped(term: u64) -> Self {
        Self { probe: Probe::default(), term, at: Instant::now(), session: None, silent: Vec::new() }
    }
}

impl Reporter {
    /// Runs until the task is aborted.
    pub(crate) async fn run(mut self) {
        let mut known = LastProbe::stopped(0);
        let mut sequence = 0;
        loop {
            let facts = self.facts.borrow_and_update().clone();
            self.probe(&facts, &mut known).await;
            sequence += 1;
            let report = self.report(&facts, &known, sequence);
            let sent = Instant::now();
            let access = self.inputs.borrow().access();
            let answer = match self.client.report(&access, &report).await {
                Ok(assignment) => self.memory.accept(&assignment, facts.system).await.map(|()| assignment),
                Err(error) => {
                    if self.status.borrow().error.is_none() {
                        tracing::warn!(
                            error = &error as &dyn std::error::Error,
                            "cannot report to the routers"
                        );
                    }
                    Err(format!("Cannot reach the routers: {error}"))
                }
            };
            let again = self.handle_response(answer, sent, &facts, &known);
            let pace = match known.probe.role {
                _ if again => IMMEDIATELY,
                Role::Primary => PRIMARY_INTERVAL,
                Role::Standby if known.probe.receiving => STANDBY_INTERVAL,
                Role::Standby | Role::Stopped => WAITING_INTERVAL,
            };
            let _ = tokio::time::timeout(pace, self.facts.changed()).await;
        }
    }

    /// Returns true if the term has changed. The topology then needs a new report at once.
    fn handle_response(
        &self,
        answer: Result<Assignment, String>,
        sent: Instant,
        facts: &Facts,
        known: &LastProbe,
    ) -> bool {
        let mut status = self.status.borrow().clone();
        (status.probe, status.server) = (known.probe.clone(), facts.server);
        match answer {
            Ok(assignment) => {
                if assignment.lease_ms > 0
                    && facts.released.is_none_or(|released| released.term != assignment.term)
                {
                    self.fence.extend(sent + Duration::from_millis(assignment.lease_ms));
                }
                (status.assignment, status.at, status.error) = (assignment, Some(sent), None);
            }
            Err(error) => status.error = Some(error),
        }
        let again = status.error.is_none() && status.assignment.term != known.term;
        self.status.send_replace(status);
        again
    }

    async fn probe(&self, facts: &Facts, known: &mut LastProbe) {
        let term = self.status.borrow().assignment.term;
        let Some(server) = facts.server else {
            *known = LastProbe::stopped(term);
            return;
        };
        let session = known.session.take().filter(|(of, _)| *of == server).map(|(_, session)| session);
        let asked = async {
            let session = self.local.reuse(session, "postgres").await?;
            let probe = session.probe().await?;
            Ok::<_, crate::sql::SqlError>((session, probe))
        };
        match tokio::time::timeout(PROBE_TIMEOUT, asked).await {
            Ok(Ok((session, probe))) => {
                *known = LastProbe {
                    silent: probe.silent_since(&known.probe),
                    probe,
                    term,
                    at: Instant::now(),
                    session: Some((server, session)),
                };
            }
            // It is starting, stopping or overloaded.
            Ok(Err(_)) | Err(_)
                if self.status.borrow().server == facts.server && known.at.elapsed() < PROBE_GRACE => {}
            Ok(Err(_)) | Err(_) => (known.probe, known.term) = (Probe::default(), term),
        }
    }

    fn report(&self, facts: &Facts, known: &LastProbe, sequence: u64) -> Report {
        let settings = &self.inputs.borrow().settings;
        let probe = &known.probe;
        let released =
            facts.released.filter(|released| released.term == known.term && facts.server.is_none());
        let error = self.options.backups.restore_error().unwrap_or_default();
        Report {
            shard: self.options.shard,
            id: self.id,
            boot: self.boot,
            sequence,
            address: self.options.address.clone(),
            instances: settings.instances,
            sync: settings.mode == Mode::Sync,
            term: known.term,
            system: facts.system,
            role: probe.role.into(),
            timeline: released.map_or(probe.timeline, |released| released.timeline),
            received: released.map_or(probe.received, |released| released.position),
            replayed: probe.replayed,
            promotable: probe.role == Role::Standby && probe.complete && facts.joined,
            led: facts.led,
            streaming: probe.streaming.keys().copied().collect(),
            silent: known.silent.clone(),
            catching_up: probe.catching_up.clone(),
            synced: facts.synced,
            checkpointed: probe.checkpointed,
            leaving: facts.leaving,
            released: released.is_some(),
            full: facts.full,
            admin_port: self.options.admin.as_ref().map_or(0, |admin| admin.listen.port().into()),
            restore_error: error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned(),
            memory: Some(self.memory.saved()),
            nonce: 0,
        }
    }
}
