//! The thread that owns the engine. It also serves the connections to other members, because waking another thread
//! costs more than handling a message.

mod restart;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quartet_raft::{Index, MemberId, Role, Standing};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::RuntimeSettings;
use super::counters::Counters;
use super::transport::Peers;
use super::writer::{Queue, Synced};
use crate::GroupId;
use crate::engine::{
    CommandResult, Engine, Event, MemberCommand, Output, Report, Request, RequestId, SavedGroup,
    TransferProgress, Vitals,
};
use crate::state_machine::StateMachine;
use crate::store::{Identity, Opened};
use crate::wire::{Failure, PeerMessage};

/// Maximum number of inputs processed before their output. They share a batch.
const DRAIN_MAX: usize = 512;
/// No input is read while pending writes exceed this size, not even messages of members. The limit allows stalls of a
/// second or two: a member that reads no messages loses its leadership or its leader.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Output can cause more output immediately, if forwards cannot be sent. Limits these passes.
const PASSES_MAX: usize = 2;
const TRANSFER_LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) enum Input {
    Event(Event),
    Request {
        id: RequestId,
        timeout: Duration,
        request: Request,
        answer: oneshot::Sender<Result<Bytes, Failure>>,
    },
    Cancel {
        id: RequestId,
    },
    Command {
        command: MemberCommand,
        answer: oneshot::Sender<CommandResult>,
    },
    Report {
        answer: oneshot::Sender<Report>,
    },
    Vitals {
        answer: oneshot::Sender<Vitals>,
    },
    Save {
        group: GroupId,
        at_least: Index,
        answer: oneshot::Sender<Option<SavedGroup>>,
    },
    Reset {
        incarnation: u128,
        answer: oneshot::Sender<Result<(), String>>,
    },
}

/// Sends an input to the driver and waits for the answer. None: the member has stopped.
pub(super) async fn ask_driver<T>(
    inputs: &mpsc::Sender<Input>,
    input: impl FnOnce(oneshot::Sender<T>) -> Input,
) -> Option<T> {
    let (answer, wait) = oneshot::channel();
    inputs.send(input(answer)).await.ok()?;
    wait.await.ok()
}

pub(super) async fn command(inputs: &mpsc::Sender<Input>, command: MemberCommand) -> CommandResult {
    let result = ask_driver(inputs, |answer| Input::Command { command, answer }).await;
    result.unwrap_or_else(|| Err(STOPPED.to_owned()))
}

pub(super) const STOPPED: &str = "this member has stopped";

pub(super) struct Driver<S> {
    pub(super) settings: RuntimeSettings,
    pub(super) newest_cluster: Option<u128>,
    pub(super) make: Arc<dyn Fn(GroupId) -> S + Send + Sync>,
    pub(super) inputs: mpsc::Receiver<Input>,
    pub(super) synced: watch::Receiver<Synced>,
    pub(super) queue: Arc<Queue>,
    pub(super) identity: watch::Sender<Identity>,
    pub(super) standings: watch::Sender<BTreeMap<GroupId, Standing>>,
    pub(super) peers: Peers,
    pub(super) counters: Arc<Counters>,
    pub(super) stop: CancellationToken,
}

impl<S: StateMachine> Driver<S> {
    /// `listen` runs on the same thread. `ended` is dropped when the thread ends for any reason.
    pub(super) fn spawn(
        self,
        opened: Opened,
        listen: impl Future<Output = ()> + Send + 'static,
        ended: DropGuard,
    ) -> io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name("driver".to_owned()).spawn(move || {
            let _ended = ended;
            let _stop_all = self.stop.clone().drop_guard();
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return tracing::error!(%error, "cannot start the member"),
            };
            runtime.spawn(listen);
            // A task, because the future of `block_on` runs only after a poll of the sockets. A panic is already logged.
            let _ = runtime.block_on(runtime.spawn(async { Loop::new(self, opened).run().await }));
            // Does not wait for lookups in DNS.
            runtime.shutdown_background();
        })
    }
}

/// A blocked member has a damaged disk or is being reset. It only reports its status until it is reset.
enum Member<S> {
    Active(Box<Engine<S>>),
    Blocked { damage: String },
}

struct Loop<S> {
    driver: Driver<S>,
    member: Member<S>,
    started: Instant,
    requests: BTreeMap<RequestId, oneshot::Sender<Result<Bytes, Failure>>>,
    commands: BTreeMap<RequestId, oneshot::Sender<CommandResult>>,
    next_command: u64,
    /// Identities that are being written, by batch. Published when they are on disk.
    identities: VecDeque<(u64, Identity)>,
    /// Forwards that could not be sent, and their receivers. The engine has not been notified yet.
    unsent: Vec<(MemberId, u64)>,
    /// Reads that are done. Not bounded, so that the disk never waits for this thread.
    reads: (mpsc::UnboundedSender<Event>, mpsc::UnboundedReceiver<Event>),
    /// The last logged problem that prevents the member from working.
    trouble: Option<String>,
    /// When running transfers are logged next.
    next_transfer_log: Duration,
}

impl<S: StateMachine> Loop<S> {
    fn new(driver: Driver<S>, opened: Opened) -> Self {
        let mut this = Self {
            driver,
            member: Member::Blocked { damage: String::new() },
            started: Instant::now(),
            requests: BTreeMap::new(),
            commands: BTreeMap::new(),
            next_command: 0,
            identities: VecDeque::new(),
            unsent: Vec::new(),
            reads: mpsc::unbounded_channel(),
            trouble: None,
            next_transfer_log: Duration::ZERO,
        };
        this.start(opened);
        this
    }

    async fn run(mut self) {
        let mut ticks = tokio::time::interval(self.driver.settings.engine.tick);
        // After a suspension, ticks must not be caught up: other members would seem to have been silent.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stop = self.driver.stop.clone();
        loop {
            // A member with a hanging disk still reads input, to refuse it immediately.
            let takes_input = self.driver.queue.size_bytes() < QUEUED_BYTES_MAX || self.disk_hangs();
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Ok(()) = self.driver.synced.changed() => self.process_synced(),
                _ = ticks.tick() => self.tick(),
                Some(read) = self.reads.1.recv() => self.handle(read),
                input = self.driver.inputs.recv(), if takes_input => match input {
                    Some(input) => self.drain(input).await,
                    None => break,
                },
            }
            self.process_output();
            if matches!(&self.member, Member::Active(engine) if engine.must_restart()) {
                tracing::warn!("recovering the cluster from this member alone");
                // Fails only if the member is stopping.
                let _ = self.restart(None).await;
            }
            if !self.driver.inputs.is_empty() {
                // Lets the connections send and receive.
                tokio::task::yield_now().await;
            }
        }
        self.process_output();
        tokio::task::yield_now().await;
    }

    fn start(&mut self, opened: Opened) {
        self.member = if let Some(damage) = opened.damage {
            Member::Blocked { damage }
        } else {
            let make = Arc::clone(&self.driver.make);
            let settings = self.driver.settings.engine.clone();
            let identity = self.driver.identity.borrow().clone();
            match Engine::new(settings, identity, opened, move |group| make(group), self.now()) {
                Ok(mut engine) => {
                    if let Some(cluster) = self.driver.newest_cluster {
                        engine.supersede(cluster);
                    }
                    Member::Active(Box::new(engine))
                }
                Err(corrupt) => Member::Blocked { damage: corrupt.to_string() },
            }
        };
        if let Member::Blocked { damage } = &self.member {
            tracing::error!("the disk is damaged; reset this member to use it again: {damage}");
        }
        self.process_output();
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    async fn drain(&mut self, first: Input) {
        let mut next = Some(first);
        for _ in 0..DRAIN_MAX {
            let Some(input) = next else { return };
            if let Input::Reset { incarnation, answer } = input {
                let reset = if self.disk_hangs() {
                    Err("the disk does not respond".to_owned())
                } else {
                    self.reset(incarnation).await
                };
                // The requester may have stopped waiting.
                let _ = answer.send(reset);
            } else {
                self.process(input);
            }
            next = self.driver.inputs.try_recv().ok();
        }
        if let Some(input) = next {
            self.process_or_refuse(input);
        }
    }

    /// Processes an input that cannot wait. A reset is refused and must be repeated.
    fn process_or_refuse(&mut self, input: Input) {
        if let Input::Reset { answer, .. } = input {
            let _ = answer.send(Err("the member is busy; try again".to_owned()));
        } else {
            self.process(input);
        }
    }

    fn process(&mut self, input: Input) {
        let now = self.now();
        match input {
            Input::Event(event) => self.handle(event),
            // Dropped, because the client stopped waiting.
            Input::Request { answer, .. } if answer.is_closed() => {}
            Input::Request { id, timeout, request, answer } => match &mut self.member {
                Member::Active(engine) => {
                    self.requests.insert(id, answer);
                    engine.handle(now, Event::Request { id, timeout, request });
                }
                Member::Blocked { .. } => _ = answer.send(Err(Failure::Unavailable)),
            },
            Input::Cancel { id } => {
                if self.requests.remove(&id).is_some() {
                    self.handle(Event::Cancel { id });
                }
            }
            Input::Command { command, answer } => match &mut self.member {
                Member::Active(engine) => {
                    let id = RequestId(self.next_command);
                    self.next_command += 1;
                    self.commands.insert(id, answer);
                    engine.handle(now, Event::Command { id, command });
                }
                Member::Blocked { damage } => _ = answer.send(Err(damage.clone())),
            },
            Input::Report { answer } => _ = answer.send(self.report()),
            Input::Vitals { answer } => match &self.member {
                Member::Active(engine) => _ = answer.send(engine.vitals()),
                Member::Blocked { .. } => _ = answer.send(Vitals::default()),
            },
            Input::Save { group, at_least, answer } => match &self.member {
                Member::Active(engine) => _ = answer.send(engine.save(group, at_least)),
                Member::Blocked { .. } => _ = answer.send(None),
            },
            Input::Reset { .. } => {}
        }
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        if let Member::Active(engine) = &mut self.member {
            engine.handle(now, event);
        }
    }

    fn disk_hangs(&self) -> bool {
        matches!(&self.member, Member::Active(engine) if engine.disk_hangs())
    }

    /// Logs a problem when it starts and when it ends.
    fn log_trouble(&mut self) {
        let Member::Active(engine) = &self.member else { return };
        let trouble = engine.trouble();
        if trouble.is_some() == self.trouble.is_some() {
            return;
        }
        match (&self.trouble, &trouble) {
            (_, Some(trouble)) => tracing::error!("{trouble}"),
            (Some(before), None) => tracing::info!("resolved: {before}"),
            (None, None) => {}
        }
        self.trouble = trouble;
    }

    fn log_transfers(&mut self) {
        let now = self.now();
        let Member::Active(engine) = &self.member else { return };
        if now < self.next_transfer_log {
            return;
        }

        for TransferProgress { group, peer, is_outgoing, done_bytes, total_bytes } in engine.transfers() {
            let what = if is_outgoing { "sending a snapshot to" } else { "receiving a snapshot from" };
            tracing::info!(group = group.0, done_bytes, total_bytes, "{what} member {peer}");
            self.next_transfer_log = now + TRANSFER_LOG_INTERVAL;
        }
    }

    fn tick(&mut self) {
        self.handle(Event::Tick);
        self.log_trouble();
        self.log_transfers();
        self.refuse_unsent();
        // Cancellations that were lost because the channel was full.
        let cancelled: Vec<RequestId> =
            self.requests.iter().filter(|(_, answer)| answer.is_closed()).map(|(id, _)| *id).collect();
        for id in cancelled {
            self.requests.remove(&id);
            self.handle(Event::Cancel { id });
        }
    }

    fn process_synced(&mut self) {
        let Some((batch, written)) = self.driver.synced.borrow_and_update().clone() else { return };
        while let Some((_, identity)) = self.identities.pop_front_if(|(number, _)| *number <= batch) {
            self.driver.identity.send_replace(identity);
        }
        self.handle(Event::Synced { batch, written });
    }

    fn process_output(&mut self) {
        for _ in 0..PASSES_MAX {
            let now = self.now();
            let Member::Active(engine) = &mut self.member else { return };
            let output = engine.take_output(now);
            self.apply_output(output);
            if self.unsent.is_empty() {
                return;
            }
            self.refuse_unsent();
        }
    }

    /// Tells the engine that these forwards were not executed.
    fn refuse_unsent(&mut self) {
        for (from, id) in std::mem::take(&mut self.unsent) {
            let message = PeerMessage::ForwardReply { id, result: Err(Failure::Unavailable) };
            self.handle(Event::Message { from, message });
        }
    }

    fn apply_output(&mut self, output: Output) {
        if let Some(why) = output.fatal {
            tracing::error!("unrecoverable error, aborting the process: {why}");
            eprintln!("unrecoverable error, aborting the process: {why}");
            std::process::abort();
        }
        if let Some(batch) = output.batch {
            if let Some(identity) = &batch.identity {
                self.identities.push_back((batch.number, identity.clone()));
            }
            self.driver.queue.push(batch);
        }
        for read in output.reads {
            self.driver.queue.read(read, self.reads.0.clone());
        }
        if !output.stood.is_empty() {
            self.driver.standings.send_modify(|standings| standings.extend(output.stood.iter().copied()));
        }
        for (group, Standing { role, term, leader }) in output.stood {
            let leader = leader.map(|leader| leader.to_string());
            if role == Role::Leader {
                tracing::info!(group = group.0, term = term.0, "became the leader");
            } else {
                tracing::debug!(group = group.0, term = term.0, ?role, leader, "role or leader changed");
            }
        }
        if let Some(addresses) = output.addresses {
            self.driver.peers.set_addresses(&addresses);
        }
        for (to, message) in output.send {
            self.send(to, message);
        }
        for (id, result) in output.answers {
            if let Some(answer) = self.requests.remove(&id) {
                let _ = answer.send(result);
            }
        }
        for (id, result) in output.command_results {
            if let Some(answer) = self.commands.remove(&id) {
                let _ = answer.send(result);
            }
        }
    }

    fn send(&mut self, to: MemberId, message: PeerMessage) {
        let forward = if let PeerMessage::Forward { id, .. } = message { Some(id) } else { None };
        self.driver.counters.sent(&message);
        if !self.driver.peers.send(to, message) {
            // Raft resends lost messages. A forward must be reported to the engine.
            self.driver.counters.dropped();
            self.unsent.extend(forward.map(|id| (to, id)));
        }
    }

    fn report(&self) -> Report {
        match &self.member {
            Member::Active(engine) => engine.report(),
            Member::Blocked { damage } => {
                Report::without_groups(&self.driver.identity.borrow(), Some(damage.clone()))
            }
        }
    }
}
