//! The task that runs an instance. It repeatedly checks the situation and carries out the next step.

mod copy;
mod failures;
mod jobs;
mod parameters;
mod progress;
mod restore;
mod rewind;
mod room;
mod state;
mod steps;
mod streams;
mod switchover;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::database::InstanceReport;
use quartet_client::streams::SlotsReport;
use quartet_findings::Findings;
use quartet_supervise::{Children, OomKills};
use quartet_topology::fence::FenceState;
use quartet_topology::message::{Assignment, Duty, Id, Role, Upstream};
use tokio::sync::watch;

use crate::collations::{self, Collations};
use crate::config::{self, Config};
use crate::decide::{self, Situation, Step};
use crate::fence::Fence;
use crate::inputs::Inputs;
use crate::reporter::{Facts, Status};
use crate::restore::RestoreState;
use crate::rights::Revocations;
use crate::run::Options;
use crate::server::{Server, waits_for_wal};
use crate::space::Space;
use crate::sql::{Local, SqlError};
use crate::tools::{Programs, ToolError};
use crate::tunnel::Tunnel;
use crate::volume::{Volume, VolumeError};
use jobs::Jobs;
use parameters::Parameters;
use room::Spare;
use streams::StreamSettings;
use switchover::DrainState;

#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Tool(#[from] ToolError),
    #[error("PostgreSQL: {}", .0.text())]
    Sql(#[from] SqlError),
    #[error("cannot write {path}: {source}")]
    Write { path: String, source: std::io::Error },
    #[error("cannot start PostgreSQL: {0}")]
    Start(#[source] std::io::Error),
    #[error("PostgreSQL exited during its start ({0}). Its log says why")]
    Exited(String),
    #[error("PostgreSQL cannot start: {0:.400}")]
    StartRefused(String),
    #[error("cannot listen on loopback: {0}")]
    Tunnel(#[source] std::io::Error),
    #[error("the lease has expired")]
    NoLease,
    #[error("the primary has removed WAL that the rewound data needs; copying it instead")]
    WalRemoved,
    #[error("the primary at {address} does not respond: {why}")]
    Unreachable { address: String, why: String },
}

pub(crate) struct Parts {
    pub(crate) options: Arc<Options>,
    /// A folder for shared memory that only this instance uses.
    pub(crate) shared_memory: Option<PathBuf>,
    pub(crate) programs: Programs,
    pub(crate) children: Children,
    pub(crate) volume: Volume,
    pub(crate) restore: RestoreState,
    pub(crate) inputs: watch::Receiver<Inputs>,
    pub(crate) facts: watch::Sender<Facts>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) fence: Fence,
    pub(crate) findings: Findings,
    pub(crate) local: Local,
    pub(crate) stops: watch::Receiver<u32>,
    /// Until this time, the operator wants another instance to be the primary.
    pub(crate) drain_until: watch::Receiver<Option<Instant>>,
    pub(crate) report: watch::Sender<InstanceReport>,
    pub(crate) slots: watch::Receiver<Option<SlotsReport>>,
    /// The revision of the certificates that the server has.
    pub(crate) applied: watch::Sender<String>,
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts about the server and the volume")]
pub(crate) struct Manager {
    parts: Parts,
    id: Id,
    server: Option<Server>,
    /// Incremented with each start and promotion of a server, to ignore probes from before.
    server_number: u64,
    /// The configuration that was written last.
    written: String,
    /// The running server may not have read it.
    must_reload: bool,
    /// The current primary, and when this instance was last connected to it.
    following: Option<(Id, Instant)>,
    /// The way to the primary of the assignment.
    tunnel: Option<Tunnel>,
    /// When `following` was last checked.
    checked: Instant,
    /// The data was rewound since it last streamed.
    rewound: bool,
    /// The standbys that writes must wait for. They remain when the lease ends, as long as PostgreSQL may run.
    standbys: Vec<Id>,
    streams: StreamSettings,
    /// Whether the running server has accepted connections, and how many before it have not, in a row.
    has_served: bool,
    failed_starts: u32,
    /// How many of these starts may have failed because of the data.
    failed_recoveries: u32,
    /// Why the last start failed, until a server serves or the data is repaired.
    start_error: Option<String>,
    /// See [`Self::check_crash`].
    checkpointer: Option<i32>,
    oom_kills: OomKills,
    space: Space,
    spare: Spare,
    /// The last copy of the primary did not fit beside the old data.
    copy_lacked_room: bool,
    /// The volume has no room for more data.
    full: bool,
    failures: u32,
    running_step: Option<Step>,
    message: Option<String>,
    jobs: Jobs,
    revocations: Revocations,
    collations: Collations,
    parameters: Parameters,
    /// The value of `drain_until` when the primary last changed. That request is fulfilled.
    drained: Option<Instant>,
    drain: DrainState,
    /// It has had a stop signal, and has nothing more to prepare.
    is_stopping: bool,
}

/// A standby that is disconnected for longer has diverged from the primary, or needs WAL that is no longer kept.
const STUCK_AFTER: Duration = Duration::from_secs(15);
/// A standby whose recovery fails this often has diverged from the primary, or is damaged.
const FAILED_RECOVERIES_MAX: u32 = 4;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

impl Manager {
    pub(crate) fn new(parts: Parts) -> Self {
        let id = Id { ordinal: parts.options.ordinal, incarnation: parts.volume.saved().incarnation };
        let manager = Self {
            parts,
            id,
            server: None,
            server_number: 0,
            written: String::new(),
            must_reload: false,
            following: None,
            tunnel: None,
            checked: Instant::now(),
            rewound: false,
            standbys: Vec::new(),
            streams: StreamSettings::default(),
            has_served: false,
            failed_starts: 0,
            failed_recoveries: 0,
            start_error: None,
            checkpointer: None,
            oom_kills: OomKills::of_container(),
            space: Space::default(),
            spare: Spare::default(),
            copy_lacked_room: false,
            full: false,
            failures: 0,
            running_step: None,
            message: None,
            jobs: Jobs::default(),
            revocations: Revocations::default(),
            collations: Collations::default(),
            parameters: Parameters::default(),
            drained: None,
            drain: DrainState::NotRequested,
            is_stopping: false,
        };
        // The first report must already contain the facts.
        manager.update_facts();
        manager
    }

    /// Runs until the first stop signal.
    pub(crate) async fn run(mut self) {
        let mut stops = self.parts.stops.clone();
        let end_of_rewind = self.end_of_rewind();
        let may_stop = async {
            let _ = stops.wait_for(|stops| *stops > 0).await;
            tokio::select! {
                () = end_of_rewind => {}
                _ = stops.wait_for(|stops| *stops > 1) => {}
            }
        };
        tokio::select! {
            never = self.run_steps() => match never {},
            () = may_stop => {}
        }
        self.prepare_stop().await;
        self.shut_down().await;
    }

    async fn run_steps(&mut self) -> Infallible {
        loop {
            let failed = self.run_next_step().await.err();
            self.wait(failed).await;
        }
    }

    async fn run_next_step(&mut self) -> Result<(), StepError> {
        self.check_exit().await?;
        self.clear_shared_memory();
        let status = self.parts.status.borrow_and_update().clone();
        self.check_space(&status).await;
        self.check_server(&status)?;
        self.check_parameters().await?;
        self.update_tunnel(&status.assignment).await?;
        self.check_streams(&status);
        self.configure(&status)?;
        self.follow_drain(&status);
        self.update_facts();
        self.run_jobs(&status);
        let is_standby = status.probe.role == Role::Standby;
        self.revocations.follow(&self.parts.local, &self.parts.inputs.borrow(), is_standby);
        let Parts { local, programs, volume, .. } = &self.parts;
        self.collations.follow(self.current_server(), local, programs, volume.pgdata());
        let step = decide::decide(&self.situation(&status));
        if step != Step::Wait {
            tracing::info!(?step, term = status.assignment.term, "next step");
        }
        self.running_step = Some(step);
        self.publish(&status);
        let done = self.execute(step, &status.assignment).await;
        self.running_step = None;
        self.update_facts();
        done
    }

    /// Waits for a change. After a failure, waits before the next attempt, with exponential backoff.
    async fn wait(&mut self, failed: Option<StepError>) {
        let Some(error) = failed else {
            (self.failures, self.message) = (0, None);
            let ended = async {
                match &mut self.server {
                    Some(server) => server.ended().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = self.parts.status.changed() => {}
                _ = self.parts.inputs.changed() => {}
                _ = self.parts.drain_until.changed() => {}
                () = ended => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
            return;
        };
        self.check_killed_tool(&error);
        let message = error.to_string();
        if self.message.as_ref() != Some(&message) {
            tracing::warn!("{message}");
        }
        self.message = Some(message);
        self.failures += 1;
        let status = self.parts.status.borrow().clone();
        self.publish(&status);
        let pause = Duration::from_millis(100) * 2_u32.pow(self.failures.max(self.failed_starts).min(10));
        let task = |status: &Status| (status.assignment.term, status.assignment.duty);
        let reassigned = self.parts.status.wait_for(|now| task(now) != task(&status));
        let _ = tokio::time::timeout(pause.min(RETRY_MAX), reassigned).await;
    }

    /// Records what the server has achieved: its start, a promotion, the connection to its primary.
    fn check_server(&mut self, status: &Status) -> Result<(), VolumeError> {
        let current = status.server.is_some() && status.server == self.current_server();
        let role = if current { status.probe.role } else { Role::Stopped };
        if role != Role::Stopped {
            self.has_served = true;
            self.forget_failed_starts();
        }
        self.check_crash(status.probe.checkpointer.filter(|_| current));
        if role == Role::Primary {
            self.parts.fence.change(FenceState::end_promotion);
            self.parts.volume.save(|saved| saved.promoting = false)?;
        }
        let Some(primary) = upstream(&status.assignment) else {
            self.following = None;
            return Ok(());
        };
        if self.has_other_history(primary) {
            self.parts.volume.save(|saved| saved.joined = false)?;
        } else if primary.streaming && role == Role::Standby {
            self.rewound = false;
            let followed = (primary.timeline > 0).then_some((primary.timeline, primary.id.incarnation));
            self.parts
                .volume
                .save(|saved| (saved.joined, saved.followed) = (true, followed.or(saved.followed)))?;
        }
        let is_new = self.following.is_none_or(|(id, _)| id != primary.id);
        if is_new {
            self.drained = *self.parts.drain_until.borrow();
        }
        // The time in which the primary is not ready does not count, nor that in which the standby replays its own WAL.
        let now = Instant::now();
        if primary.connected || primary.timeline == 0 || is_new {
            self.following = Some((primary.id, now));
        } else if let Some((_, since)) = &mut self.following
            && !waits_for_wal(&self.parts.volume.pgdata())
        {
            *since = now.min(*since + (now - self.checked));
        }
        self.checked = now;
        Ok(())
    }

    /// Two instances get the same timeline if the second is promoted before it has heard of the first. PostgreSQL does not
    /// notice that.
    fn has_other_history(&self, primary: &Upstream) -> bool {
        let followed = self.parts.volume.saved().followed;
        followed.is_some_and(|(timeline, writer)| {
            timeline == primary.timeline && writer != primary.id.incarnation
        })
    }

    async fn update_tunnel(&mut self, assignment: &Assignment) -> Result<(), StepError> {
        let primary = upstream(assignment).map(|primary| &primary.address);
        if primary != self.tunnel.as_ref().map(|tunnel| &tunnel.primary) {
            self.tunnel = match primary {
                Some(primary) => Some(Tunnel::open(primary).await.map_err(StepError::Tunnel)?),
                None => None,
            };
        }
        Ok(())
    }

    /// Writes and reloads the configuration if it has changed.
    fn configure(&mut self, status: &Status) -> Result<(), StepError> {
        let assignment = &status.assignment;
        let inputs = self.parts.inputs.borrow_and_update().clone();
        let primary = upstream(assignment).filter(|primary| !self.has_other_history(primary));
        let address = primary.and(self.tunnel.as_ref()).map(Tunnel::address);
        if let Some(set) = &assignment.standbys {
            self.standbys.clone_from(&set.members);
        }
        let Options { shard, ordinal, .. } = &*self.parts.options;
        let name =
            format!("{}-{}-{ordinal}", inputs.settings.name, quartet_client::moves::shard_name(*shard));
        let security = self.parts.options.security.now();
        let text = Config {
            name: &name,
            listen: self.parts.options.listen,
            run_dir: &self.parts.options.run_dir,
            volume_bytes: self.space.total,
            pressure: self.space.pressure(),
            parameters: &self.parameters.values(self.parts.volume.data()),
            own: self.id,
            upstream: address.as_deref(),
            upstream_is_full: primary.is_some_and(|primary| primary.full),
            // A delayed standby connects to a new primary only after it has replayed all its WAL.
            apply_delay_ms: if primary.is_some_and(|primary| primary.streaming) {
                inputs.settings.apply_delay_ms
            } else {
                0
            },
            standbys: &self.standbys,
            tls: security.mode,
        }
        .text_with_spare(self.spare.bytes);
        let password = config::password_file(inputs.internal_password());
        let (access, data) = (config::access(security.mode), self.parts.volume.pgdata());
        let mut files = Vec::new();
        if let Some(pem) = &security.pem {
            files.extend([(config::CA_FILE, pem.ca.clone()), (config::CERTIFICATE_FILE, pem.member.clone())]);
        }
        files.extend([
            (config::ACCESS_FILE, collations::restrict(access, &self.parts.programs, &data)),
            (config::PASSWORD_FILE, password),
            (config::FILE, text + &self.stream_parameters(assignment)),
        ]);
        let all: String = files.iter().map(|(_, text)| text.as_str()).collect();
        if all != self.written {
            for (name, text) in &files {
                self.write(name, text)?;
            }
            self.written = all;
            self.must_reload = self.server.is_some();
        }
        if self.must_reload {
            self.must_reload = self.server.as_ref().is_some_and(|server| !server.reload());
        }
        if !self.must_reload {
            self.parts.applied.send_replace(security.revision.clone());
        }
        Ok(())
    }

    fn write(&self, name: &str, text: &str) -> Result<(), StepError> {
        let path = self.parts.options.run_dir.join(name);
        let written = self.parts.programs.write_private(&path, text);
        written.map_err(|source| StepError::Write { path: path.display().to_string(), source })
    }

    /// The number of the running server.
    fn current_server(&self) -> Option<u64> {
        self.server.as_ref().map(|_| self.server_number)
    }

    fn situation(&self, status: &Status) -> Situation {
        let Assignment { term, .. } = status.assignment;
        let released = self.parts.facts.borrow().released.is_some_and(|released| released.term == term);
        let server = match (self.current_server(), status.probe.role) {
            (None, _) => decide::Server::Down,
            (current, _) if current != status.server => decide::Server::Starting,
            (_, Role::Stopped) => decide::Server::Starting,
            (_, Role::Standby) => decide::Server::Standby,
            (_, Role::Primary) => decide::Server::Primary,
        };
        let disconnected = server != decide::Server::Down
            && self.following.is_some_and(|(_, since)| since.elapsed() > STUCK_AFTER);
        let fails = server == decide::Server::Down && self.failed_recoveries >= FAILED_RECOVERIES_MAX;
        let foreign = upstream(&status.assignment).is_some_and(|primary| self.has_other_history(primary));
        Situation {
            duty: if released { Duty::Wait } else { status.assignment.duty() },
            data: self.parts.volume.data(),
            server,
            rewindable: upstream(&status.assignment).is_some_and(|primary| primary.timeline > 0),
            // The last assignment may be outdated while the topology cannot be reached.
            stuck: status.error.is_none() && (disconnected || fails || foreign),
            rewound: self.rewound || foreign,
            lowers_limits: status.probe.pending_restart && self.parameters.lowers_limits(),
        }
    }

    /// Updates the facts for the next reports.
    fn update_facts(&self) {
        let saved = self.parts.volume.saved();
        let data = self.parts.volume.inspect();
        let synced = self.jobs.writes.covered;
        self.parts.facts.send_if_modified(|facts| {
            let new = Facts {
                server: self.current_server(),
                // Data that cannot be read is still there.
                system: data.map_or(facts.system, |(_, system)| system),
                led: saved.led,
                joined: saved.joined,
                followed: saved.followed,
                leaving: self.is_stopping || matches!(self.drain, DrainState::Leaving),
                stopping: self.is_stopping,
                full: self.full,
                released: facts.released,
                synced,
                streams_covered: self.jobs.streams.covered,
            };
            let changed = *facts != new;
            *facts = new;
            changed
        });
    }
}

fn upstream(assignment: &Assignment) -> Option<&Upstream> {
    assignment.primary.as_ref().filter(|_| assignment.duty() == Duty::Follow)
}
