//! The task that owns the member's state. It receives events, decides, starts the next step, and publishes the member's
//! state. Steps run in the background and report their result as an event.

mod act;
mod activity;
mod blocked_backup;
mod deadlock;
mod drain;
mod evictions;
mod findings;
#[cfg(test)]
mod fixture;
mod flow_control;
mod grant;
mod journal;
mod last_component;
mod maintain;
mod message;
mod outcome;
mod primary_group;
mod progress;
mod published;
mod resync;
mod rolling_restart;
mod rounds;
mod route;
mod running_server;
mod schema;
mod space;
mod state;
mod status_poller;
mod step;
mod tables;
mod votes;
mod writer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::galera::{Bootstrap, Consistency, Drain, Position, SchemaReport};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use uuid::Uuid;

pub use crate::member::{Published, Route};
pub use grant::Answer;

use crate::decide::Waiting;
use crate::decide::grant::Permission;
use crate::decide::view::Phase;
use crate::examine::{ExamineError, Found};
use crate::findings::Checker;
use crate::inputs::Inputs;
use crate::member::Compared;
use crate::options::Options;
use crate::peers::Peers;
use crate::peers::requests::PeerClient;
use crate::proxies::Proxies;
use crate::server::installed::Installed;
use crate::server::sql::SqlError;
use crate::server::upgrade::UpgradeError;
use crate::server::votes::Votes;
use crate::server::{Children, Ended};
use crate::volume::{Identity, Volume, VolumeError};
use deadlock::Deadlock;
use drain::Draining;
use last_component::LastComponent;
use rolling_restart::RollingRestart;
use rounds::Rounds;
use running_server::RunningServer;
use schema::Schema;
use state::State;
use step::StepError;
use tables::Tables;

/// Commands from the operator, and news from a backup.
#[derive(Debug)]
pub enum Command {
    Bootstrap(Bootstrap, oneshot::Sender<Answer>),
    Drain(Drain, oneshot::Sender<Answer>),
    /// Repeated while `mariadb-backup` runs.
    BackupRuns,
}

/// Results of steps.
enum Event {
    Examined(Result<(Identity, Found), ExamineError>),
    LastComponent(LastComponent),
    ServerStarted(Result<(Box<RunningServer>, oneshot::Receiver<Ended>), StepError>),
    ServerEnded(Ended),
    MarkersRemoved(Result<Identity, VolumeError>),
    Upgraded(Result<(), UpgradeError>),
    /// The server of this run must not serve clients.
    StartFailed(Uuid),
    /// All peers have been polled to check this grant.
    PeersPolled(Bootstrap, oneshot::Sender<Answer>),
    Promoted {
        run: Uuid,
        operation: Uuid,
        result: Result<(), String>,
        reply: oneshot::Sender<Answer>,
    },
    SchemaApplied(schema::Part, [u8; 32], Result<SchemaReport, String>),
    /// Idle connections were closed: of all clients, or of stopping proxies. `clients`: how many clients there were.
    IdleClientsClosed {
        all: bool,
        clients: Result<usize, String>,
    },
    /// Tables that are not replicated.
    TablesChecked(Result<Vec<String>, String>),
    ResyncFinished(Result<Identity, String>),
    ReadOnlySet(Result<bool, String>),
    /// What the processes of this run have done.
    Sampled(Uuid, std::io::Result<progress::Sample>),
    /// The number of appliers of this run, if they are deadlocked at this position.
    AppliersChecked(Uuid, Option<Position>, Result<Option<u32>, SqlError>),
    AppliersRestored(Result<(), SqlError>),
    /// The causal read of a future writer, which began at this time.
    CaughtUp(Instant, Result<(), SqlError>),
}

/// The meaning of Galera's inconsistency mark on the data, depending on how the last server ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mark {
    /// The server was killed during a DDL statement.
    InterruptedDdl,
    /// The server stopped by itself, or was expelled: the data is inconsistent.
    Inconsistent,
    /// The server was still waiting for a state transfer, so the data is unchanged.
    Ignored,
}

const TICK: Duration = Duration::from_millis(100);
const EVENTS_MAX: usize = 64;

pub struct Manager {
    options: Arc<Options>,
    volume: Arc<Volume>,
    children: Children,
    installed: Installed,
    inputs: watch::Receiver<Inputs>,
    peers: Peers,
    proxies: Proxies,
    compared: watch::Receiver<Compared>,
    checker: Checker,
    /// The task that stores what the server has logged about damaged data.
    recording_faults: Option<JoinHandle<()>>,
    identity: Identity,
    run: Uuid,
    /// The operation that gave this run a permission to bootstrap.
    granted: Option<Uuid>,
    /// A permission that has not been used yet.
    unused_permission: Option<Permission>,
    checking_grant: bool,
    state: State,
    /// Failed starts in a row.
    failures: u32,
    /// Permitted bootstraps in a row whose server ended before it was in a Primary component.
    failed_grants: u32,
    /// The last examination of the volume failed.
    examine_failed: bool,
    /// Corruption reported by the storage engine since the last successful recovery: since when, and how often.
    corruption: Option<(Instant, u32)>,
    /// The last known position. After a restart, only the history is known, and the seqno is `u64::MAX`.
    last_position: Option<Position>,
    mark: Mark,
    not_before: Instant,
    /// The last error of a server or step, for the status message.
    last_error: Option<message::LastError>,
    /// Why the system tables could not be upgraded.
    upgrade_error: Option<String>,
    waiting: Waiting,
    /// Since when the donor has been asked to move its clients to other members.
    donor_asked: Option<Instant>,
    draining: Draining,
    deadlock: Deadlock,
    progress: progress::Progress,
    recording: journal::Recording,
    rounds: Rounds,
    resync: resync::Resync,
    rolling_restart: RollingRestart,
    writer: writer::WriterState,
    schema: Schema,
    tables: Tables,
    /// The votes that were acted on.
    votes: Votes,
    client: Option<PeerClient>,
    events: mpsc::Sender<Event>,
    event_receiver: mpsc::Receiver<Event>,
    commands: mpsc::Receiver<Command>,
    stops: watch::Receiver<u32>,
    published: watch::Sender<Arc<Published>>,
}

/// Arguments of [`Manager::new`].
pub struct Parts {
    pub options: Arc<Options>,
    pub volume: Arc<Volume>,
    pub children: Children,
    pub installed: Installed,
    pub inputs: watch::Receiver<Inputs>,
    pub peers: Peers,
    pub proxies: Proxies,
    pub compared: watch::Receiver<Compared>,
    pub identity: Identity,
    /// The history of the volume's data, if it was ever known.
    pub history: Option<Uuid>,
    pub commands: mpsc::Receiver<Command>,
    /// The number of stop requests. The first one stops the member gracefully, the second one immediately.
    pub stops: watch::Receiver<u32>,
}

impl Manager {
    pub fn new(parts: Parts) -> (Self, watch::Receiver<Arc<Published>>) {
        let Parts { options, volume, children, installed, inputs, peers, proxies, .. } = parts;
        let Parts { identity, history, commands, stops, .. } = parts;
        let (events, event_receiver) = mpsc::channel(EVENTS_MAX);
        let (published, published_receiver) =
            watch::channel(Arc::new(Published::unknown(&options, &identity, &inputs.borrow())));
        let manager = Self {
            volume,
            children,
            installed,
            peers,
            proxies,
            compared: parts.compared,
            checker: Checker::default(),
            recording_faults: None,
            identity,
            run: Uuid::new_v4(),
            granted: None,
            unused_permission: None,
            checking_grant: false,
            state: State::Unexamined,
            failures: 0,
            examine_failed: false,
            failed_grants: 0,
            corruption: None,
            last_position: history.map(|cluster| Position { cluster, seqno: u64::MAX }),
            mark: Mark::InterruptedDdl,
            not_before: Instant::now(),
            last_error: None,
            upgrade_error: None,
            waiting: Waiting::Nothing,
            donor_asked: None,
            draining: Draining::default(),
            deadlock: Deadlock::default(),
            progress: progress::Progress::default(),
            recording: journal::Recording::new(),
            rounds: Rounds::default(),
            resync: resync::Resync::new(watch::Sender::default().subscribe()),
            rolling_restart: RollingRestart::default(),
            writer: writer::WriterState::default(),
            schema: Schema::default(),
            tables: Tables::default(),
            votes: Votes::default(),
            client: None,
            events,
            event_receiver,
            commands,
            stops,
            published,
            inputs,
            options,
        };
        (manager, published_receiver)
    }

    /// Lets the manager follow resyncs, and ask other members about their votes.
    pub(crate) fn with_repairs(self, settings: watch::Receiver<Consistency>, client: PeerClient) -> Self {
        Self { resync: resync::Resync::new(settings), client: Some(client), ..self }
    }

    /// Runs until the member has stopped after a stop request.
    pub async fn run(mut self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(event) = self.event_receiver.recv() => self.on_event(event),
                Some(command) = self.commands.recv() => self.on_command(command),
                _ = ticks.tick() => {}
            }
            if self.inputs.has_changed().unwrap_or(false) {
                self.peers.watch(&self.inputs.borrow_and_update().settings);
            }
            if self.act() {
                self.publish();
                return;
            }
            self.publish();
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Examined(found) => self.examined(found),
            Event::LastComponent(read) => {
                if let State::Stopped { last_component, .. } = &mut self.state {
                    *last_component = read;
                }
            }
            Event::ServerStarted(started) => self.server_started(started),
            Event::ServerEnded(ended) => self.server_ended(&ended),
            Event::MarkersRemoved(result) => self.markers_removed(result),
            Event::Upgraded(upgraded) => self.upgraded(upgraded),
            Event::StartFailed(run) => {
                if run == self.run {
                    self.stop_server(Instant::now());
                }
            }
            Event::PeersPolled(grant, reply) => self.confirm_grant(&grant, reply),
            Event::Promoted { run, operation, result, reply } => self.promoted(run, operation, result, reply),
            Event::SchemaApplied(part, hash, result) => {
                self.schema.applied(Instant::now(), part, hash, result);
            }
            Event::IdleClientsClosed { all, clients } => self.idle_clients_closed(all, clients),
            Event::TablesChecked(found) => self.tables.checked(found),
            Event::ResyncFinished(result) => self.resync_finished(result),
            Event::ReadOnlySet(result) => self.read_only_set(result),
            Event::Sampled(run, sample) => self.sampled(Instant::now(), run, sample),
            Event::AppliersChecked(run, position, found) => self.appliers_checked(run, position, found),
            Event::AppliersRestored(result) => self.appliers_restored(result),
            Event::CaughtUp(began, result) => self.caught_up(began, result),
        }
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Bootstrap(grant, reply) => self.handle_bootstrap(grant, reply),
            Command::Drain(drain, reply) => self.handle_drain(&drain, reply),
            Command::BackupRuns => {
                if let Some(running) = self.state.running_mut().filter(|running| running.is_start_complete())
                {
                    running.backup_seen = Some(Instant::now());
                }
            }
        }
    }

    /// Runs a step in the background. Its result arrives as an event.
    fn spawn_step(&self, step: impl Future<Output = Event> + Send + 'static) {
        let events = self.events.clone();
        tokio::spawn(async move {
            // Fails only if the manager has ended.
            let _ = events.send(step.await).await;
        });
    }

    fn spawn_blocking_step(&self, step: impl FnOnce() -> Event + Send + 'static) {
        let events = self.events.clone();
        tokio::task::spawn_blocking(move || {
            let _ = events.blocking_send(step());
        });
    }

    fn phase(&self, now: Instant) -> Phase {
        self.state.phase(now, self.last_position)
    }

    fn publish(&mut self) {
        let now = Instant::now();
        self.update_writer(now);
        let published = Arc::new(self.to_publish(now));
        self.inform_checker(published.at, published.status.as_ref());
        let before = self.published.send_replace(Arc::clone(&published)).route;
        if published.route != before {
            tracing::info!(?before, now = ?published.route, "the routing of clients has changed");
        }
        if published.route == Route::Disconnect
            && let Some(running) = self.state.running_mut()
        {
            running.disconnect_clients();
        }
    }
}
