//! Reports to the topology and receives assignments, on a thread of its own so that nothing delays the renewal of a lease.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::database::Mode;
use quartet_topology::LEASE_MS;
use quartet_topology::client::TopologyClient;
use quartet_topology::lease::LeaseLength;
use quartet_topology::machine::{ERROR_BYTES_MAX, INSTANCES_MAX};
use quartet_topology::message::{Assignment, Id, Report, Role, StreamsReport};
use tokio::sync::{oneshot, watch};

use crate::fence::Fence;
use crate::inputs::Inputs;
use crate::memory::MemoryFile;
use crate::prober::Prober;
use crate::restore::RestoreState;
use crate::run::Options;
use crate::sql::{Local, Probe};

/// What the manager adds to the state of PostgreSQL.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Number of the running server. Probes of earlier servers are ignored.
    pub(crate) server: Option<u64>,
    pub(crate) system: u64,
    pub(crate) led: u64,
    pub(crate) joined: bool,
    pub(crate) followed: Option<(u32, u64)>,
    pub(crate) leaving: bool,
    pub(crate) stopping: bool,
    pub(crate) full: bool,
    pub(crate) released: Option<Released>,
    /// Revision of the standby set that covers all writes.
    pub(crate) synced: u64,
    /// Revision of the standbys that are ahead of all change streams.
    pub(crate) streams_covered: u64,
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
    /// That report said that the manager is shutting down.
    pub(crate) stopping: bool,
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
    pub(crate) restore: RestoreState,
    pub(crate) client: TopologyClient,
    pub(crate) inputs: watch::Receiver<Inputs>,
    pub(crate) facts: watch::Receiver<Facts>,
    pub(crate) status: watch::Sender<Status>,
    /// See [`SlotKeeper::usable_hash`](crate::streams::SlotKeeper::usable_hash).
    pub(crate) slots_hash: watch::Receiver<u64>,
    pub(crate) fence: Fence,
    pub(crate) local: Local,
}

const PRIMARY_INTERVAL: Duration = Duration::from_millis(300);
const STANDBY_INTERVAL: Duration = Duration::from_millis(800);
/// Without a primary, because the instance may become the next one.
const WAITING_INTERVAL: Duration = Duration::from_millis(150);
const IMMEDIATELY: Duration = Duration::from_millis(10);
/// For this time and for two leases, a server that does not respond keeps its last known state.
const PROBE_GRACE: Duration = Duration::from_secs(5);

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

impl Reporter {
    /// Reports until the returned value is dropped.
    pub(crate) fn spawn(self) -> std::io::Result<oneshot::Sender<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (running, dropped) = oneshot::channel();
        runtime.spawn(self.run());
        std::thread::Builder::new().name("reports".into()).spawn(move || runtime.block_on(dropped))?;
        Ok(running)
    }

    async fn run(mut self) {
        let (mut known, mut length) = (Prober::new(self.local.clone()), LeaseLength::default());
        let (started, mut sequence) = (Instant::now(), 0);
        // When the report after the last answered one should have been sent.
        let mut due: Option<Instant> = None;
        loop {
            let facts = self.facts.borrow_and_update().clone();
            let (configured, term) = (self.inputs.borrow().lease_ms(), self.status.borrow().assignment.term);
            let wanted = length.ms(configured);
            let server = facts.server.filter(|_| !self.fence.state().hides_server());
            known.update(server, term, PROBE_GRACE.max(Duration::from_millis(2 * wanted))).await;
            sequence += 1;
            let mut report = self.report(&facts, &known, sequence);
            // The next length is saved in advance, because the volume may be slow when it is needed.
            self.memory.allow_lease(length.next_ms(configured));
            report.lease_ms = wanted;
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
            let is_answered = answer.is_ok();
            let again = self.handle_response(answer, sent, &facts, &known);
            let pace = match known.probe.role {
                _ if again => IMMEDIATELY,
                Role::Primary => PRIMARY_INTERVAL,
                Role::Standby if known.probe.receiving => STANDBY_INTERVAL,
                Role::Standby | Role::Stopped => WAITING_INTERVAL,
            };
            if is_answered {
                let delay_ms = millis(due.replace(sent + pace).map_or(sent, |due| due.min(sent)).elapsed());
                length.record(millis(started.elapsed()), delay_ms, configured);
                if length.ms(configured) != wanted {
                    tracing::info!(
                        lease_ms = length.ms(configured),
                        delay_ms,
                        "changing the length of the lease"
                    );
                    continue;
                }
            }
            let _ = tokio::time::timeout(pace, self.facts.changed()).await;
        }
    }

    /// Returns true if the term has changed. The topology then needs a new report at once.
    fn handle_response(
        &self,
        answer: Result<Assignment, String>,
        sent: Instant,
        facts: &Facts,
        known: &Prober,
    ) -> bool {
        let mut status = self.status.borrow().clone();
        (status.probe, status.server) = (known.probe.clone(), facts.server);
        match answer {
            Ok(assignment) => {
                let is_released = facts.released.is_some_and(|released| released.term == assignment.term);
                // Under the load that needs a longer lease, pausing PostgreSQL takes longer, too.
                let margin = assignment.lease_ms.saturating_sub(LEASE_MS) / 10;
                let until = sent + Duration::from_millis(assignment.lease_ms - margin);
                self.fence.record(&assignment, (assignment.lease_ms > 0 && !is_released).then_some(until));

                (status.assignment, status.at, status.error) = (assignment, Some(sent), None);
                status.stopping = facts.stopping;
            }
            Err(error) => status.error = Some(error),
        }
        let again = status.error.is_none() && status.assignment.term != known.term;
        self.status.send_replace(status);
        again
    }

    fn report(&self, facts: &Facts, known: &Prober, sequence: u64) -> Report {
        let streams = self.streams_report(facts, &known.probe);
        let settings = &self.inputs.borrow().settings;
        let probe = &known.probe;
        let released =
            facts.released.filter(|released| released.term == known.term && facts.server.is_none());
        let error = self.options.backups.restore_error().unwrap_or_default();
        // A volume records a standby only after an election in which all instances were empty. They stay empty until the
        // shard has a primary, so later elections need not wait for them. A new volume has no such proof.
        let is_alone = self.restore.is_standby() && self.memory.saved().system == 0;
        Report {
            shard: self.options.shard,
            id: self.id,
            boot: self.boot,
            sequence,
            address: self.options.address.clone(),
            instances: if is_alone { 1 } else { settings.instances },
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
            stopping: facts.stopping,
            released: released.is_some(),
            full: facts.full,
            admin_port: self.options.admin.as_ref().map_or(0, |admin| admin.listen.port().into()),
            restore_error: error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned(),
            memory: Some(self.memory.saved()),
            nonce: 0,
            lease_ms: 0,
            streams,
        }
    }

    fn streams_report(&self, facts: &Facts, probe: &Probe) -> Option<StreamsReport> {
        let is_wanted = probe.has_failover_slots && self.inputs.borrow().additions.keep_change_streams;
        // A user can create slots with such names. A report that is too long would be refused, and the lease with it.
        let feeds: Vec<u32> = (0..INSTANCES_MAX).filter(|ordinal| probe.feeds.contains(ordinal)).collect();
        let has_feeds = probe.has_failover_slots && !feeds.is_empty();

        let slots_hash = *self.slots_hash.borrow();
        let report = StreamsReport { is_wanted, feeds, slots_hash, covered: facts.streams_covered };
        (is_wanted || has_feeds).then_some(report)
    }
}
