//! Runs an instance from start to stop.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_backup::Backups;
use quartet_client::database::{InstanceReport, InstanceState, Lsn, VolumeReport};
use quartet_client::moves::SHARD_IDS;
use quartet_security::Security;
use quartet_serve::access::OperatorPort;
use quartet_serve::server::{Bounded, ListenError, Server};
use quartet_supervise::Children;
use quartet_topology::client::{TopologyClient, TopologyError};
use quartet_topology::message::Id;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use crate::archive::{ArchiveCounts, Archiver, Instance};
use crate::fence::Fence;
use crate::findings::Checks;
use crate::inputs::Inputs;
use crate::manager::{Manager, Parts};
use crate::memory::MemoryFile;
use crate::reporter::{Facts, Reporter, Status};
use crate::restore::RestoreState;
use crate::service::{self, ServiceState};
use crate::sql::{Local, socket};
use crate::streams::SlotKeeper;
use crate::tools::{Programs, ToolError};
use crate::volume::{Volume, VolumeError};
use crate::{contents, slots, tls, tunnel};

/// Command line options of an instance.
#[derive(Clone, Debug)]
pub struct Options {
    pub shard: u32,
    pub ordinal: u32,
    /// `HOST:PORT` of this PostgreSQL for routers and other instances.
    pub address: String,
    /// The listen address of PostgreSQL.
    pub listen: SocketAddr,
    /// Directory of the volume.
    pub data: PathBuf,
    /// Directory for configuration and socket. It may be deleted together with the pod.
    pub run_dir: PathBuf,
    /// PostgreSQL's log file. Default: standard error.
    pub log: Option<PathBuf>,
    /// Directory of PostgreSQL's programs. By default, they are searched.
    pub bin_dir: Option<PathBuf>,
    /// Listen address for probes and metrics.
    pub http: SocketAddr,
    pub admin: Option<AdminOptions>,
    pub security: Security,
    /// Backups need `admin`, too.
    pub backups: Backups,
    /// How long a stopping instance waits for another one to take over.
    pub drain_timeout: Duration,
}

/// The port for the operator.
#[derive(Clone, Debug)]
pub struct AdminOptions {
    pub listen: SocketAddr,
    pub token_file: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Programs(#[from] ToolError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("cannot create the directory {path}")]
    Folder { path: PathBuf, source: io::Error },
    #[error("the path {path} is too long for a Unix socket, use a shorter one")]
    LongFolder { path: PathBuf },
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    #[error(transparent)]
    Client(#[from] TopologyError),
}

/// For probes, metrics and people.
const CONNECTIONS_MAX: usize = 256;
const LAST_RESPONSES: Duration = Duration::from_millis(500);
/// Limit of Linux.
const SOCKET_BYTES_MAX: usize = 107;

/// How orphaned processes of a killed PostgreSQL are reaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supervisor {
    /// This process does it. It is the first one in its pod and has no other children.
    FirstProcess,
    /// The system does it, because this process has other tasks, such as running more instances.
    System,
}

/// Runs an instance until it is stopped. `stops` counts the stop signals: after the first one, another instance takes
/// over if possible; after the second one, the instance stops at once.
pub async fn run(
    options: Options,
    inputs: watch::Receiver<Inputs>,
    supervisor: Supervisor,
    stops: watch::Receiver<u32>,
) -> Result<(), RunError> {
    run_with_shared_memory(options, inputs, supervisor, stops, None).await
}

/// Like [`run`]. The files in the folder `shared_memory` are deleted before each start of PostgreSQL.
pub async fn run_with_shared_memory(
    options: Options,
    inputs: watch::Receiver<Inputs>,
    supervisor: Supervisor,
    stops: watch::Receiver<u32>,
    shared_memory: Option<PathBuf>,
) -> Result<(), RunError> {
    let children = adopt_children(supervisor);
    // Bind the ports first, so that errors are reported before anything is changed.
    let ports = bind_ports(&options).await?;
    let opened = open_state(&options, children).await?;
    let (manager_parts, task_parts, channels) =
        build_parts(Arc::new(options), opened, inputs, stops, shared_memory)?;
    let servers = serve(ports, &manager_parts, &task_parts, channels);
    // Not the reporter's client, whose connections must stay on its own thread.
    let topology = TopologyClient::with_security(manager_parts.options.security.clone())?;
    let manager = Manager::new(manager_parts);
    let tasks = start_tasks(task_parts, topology)?;

    Box::pin(manager.run()).await;

    shut_down(tasks, servers).await;
    Ok(())
}

fn adopt_children(supervisor: Supervisor) -> Children {
    let children = Children::default();
    if supervisor == Supervisor::FirstProcess {
        children.adopt();
        tokio::spawn(children.clone().reap());
    }
    children
}

struct Ports {
    http: Bounded,
    admin: Option<OperatorPort>,
}

async fn bind_ports(options: &Options) -> Result<Ports, RunError> {
    let http = Bounded::bind(options.http, CONNECTIONS_MAX).await?;
    let admin = match &options.admin {
        Some(admin) => {
            Some(OperatorPort::bind(admin.listen, admin.token_file.clone(), &options.security).await?)
        }
        None => None,
    };
    Ok(Ports { http, admin })
}

/// The installed PostgreSQL with its volume, its socket and the fence around its processes.
struct Opened {
    children: Children,
    programs: Programs,
    volume: Volume,
    local: Local,
    fence: Fence,
}

async fn open_state(options: &Options, children: Children) -> Result<Opened, RunError> {
    let programs = Programs::find(options.bin_dir.as_deref())?;
    let volume = Volume::open(&options.data, programs.clone(), &children).await?;
    let local = prepare_socket(&options.run_dir, options.listen.port(), &programs)?;
    let fence = Fence::new(volume.pgdata()).map_err(RunError::Thread)?;
    Ok(Opened { children, programs, volume, local, fence })
}

/// What runs beside the manager.
struct TaskParts {
    reporter: Reporter,
    streams: SlotKeeper,
    archiver: Archiver,
    checks: Checks,
}

/// The routes' ends of the manager's channels.
struct Channels {
    report: watch::Receiver<InstanceReport>,
    drain: watch::Sender<Option<Instant>>,
    /// The revision of the certificates that the server has.
    revision: watch::Receiver<String>,
}

fn build_parts(
    options: Arc<Options>,
    opened: Opened,
    inputs: watch::Receiver<Inputs>,
    stops: watch::Receiver<u32>,
    shared_memory: Option<PathBuf>,
) -> Result<(Parts, TaskParts, Channels), RunError> {
    let Opened { children, programs, volume, local, fence } = opened;
    let (facts_sender, facts) = watch::channel(Facts { system: volume.inspect()?.1, ..Facts::default() });
    let (status_sender, status) = watch::channel(Status::default());
    let (drain, drain_until) = watch::channel(None);
    let (report_sender, report) = watch::channel(initial_report(&options));
    let (applied, revision) = watch::channel(String::new());

    let saved = volume.saved();
    let archiver = Archiver {
        options: Arc::clone(&options),
        instance: Instance {
            programs: programs.clone(),
            children: children.clone(),
            local: local.clone(),
            data: volume.pgdata(),
        },
        incarnation: saved.incarnation,
        fence: fence.clone(),
        facts: facts.clone(),
        status: status.clone(),
        report: watch::Sender::default(),
        job: watch::Sender::default(),
        counts: ArchiveCounts::default(),
    };
    let checks = Checks::open(&volume, &local, &inputs, &status, &fence);
    let id = Id { ordinal: options.ordinal, incarnation: saved.incarnation };
    let topology = TopologyClient::with_security(options.security.clone())?;
    let streams = SlotKeeper {
        local: local.clone(),
        id,
        shard: options.shard % SHARD_IDS,
        topology: topology.clone(),
        inputs: inputs.clone(),
        facts: facts.clone(),
        status: status.clone(),
        report: watch::Sender::default(),
        usable_hash: watch::Sender::default(),
    };

    let restore = RestoreState::open(Arc::clone(&options))?;
    let reporter = Reporter {
        options: Arc::clone(&options),
        id,
        boot: saved.boots,
        memory: MemoryFile::open(volume.root())?,
        restore: restore.clone(),
        client: topology,
        inputs: inputs.clone(),
        facts,
        status: status_sender,
        slots_hash: streams.usable_hash.subscribe(),
        fence: fence.clone(),
        local: local.clone(),
    };

    let parts = Parts {
        options,
        shared_memory,
        programs,
        children,
        volume,
        restore,
        inputs,
        facts: facts_sender,
        status,
        fence,
        findings: checks.findings.clone(),
        local,
        stops,
        drain_until,
        report: report_sender,
        slots: streams.report.subscribe(),
        applied,
    };
    Ok((parts, TaskParts { reporter, streams, archiver, checks }, Channels { report, drain, revision }))
}

fn serve(ports: Ports, manager_parts: &Parts, task_parts: &TaskParts, channels: Channels) -> Vec<Server> {
    let TaskParts { streams, archiver, checks, .. } = task_parts;
    let Channels { report, drain, revision } = channels;
    let state = ServiceState::new(archiver, report, drain, checks.findings.clone());

    let mut servers = vec![Server::start(ports.http, service::router(state.clone()))];
    if let Some(port) = ports.admin {
        let more = archiver
            .routes()
            .merge(manager_parts.restore.route())
            .merge(streams.route())
            .merge(contents::route(manager_parts.options.data.clone()))
            .merge(manager_parts.options.backups.journal().route());
        let router = service::admin(state, more, port.token_file.clone());
        servers.push(port.serve_with(router, move || revision.borrow().clone()));
    }
    servers
}

/// The tasks end when this is dropped, the reporter first.
struct Tasks {
    _reporter: oneshot::Sender<()>,
    _others: JoinSet<()>,
}

fn start_tasks(parts: TaskParts, topology: TopologyClient) -> Result<Tasks, RunError> {
    let TaskParts { reporter, streams, archiver, checks } = parts;
    let options = &archiver.options;
    let plain = tls::end_plain_sessions(streams.local.clone(), options.security.clone());
    let slots =
        slots::keep(streams.local.clone(), options.ordinal, streams.inputs.clone(), streams.status.clone());
    let addresses = tunnel::remember_instances(Arc::clone(options), topology, streams.inputs.clone());

    let reporter = reporter.spawn().map_err(RunError::Thread)?;
    let mut others = JoinSet::new();
    others.spawn(slots);
    others.spawn(streams.run());
    others.spawn(plain);
    others.spawn(addresses);
    others.spawn(archiver.run());
    others.spawn(checks.run());
    Ok(Tasks { _reporter: reporter, _others: others })
}

async fn shut_down(tasks: Tasks, servers: Vec<Server>) {
    drop(tasks);
    futures::future::join_all(servers.into_iter().map(|server| server.stop(LAST_RESPONSES))).await;
}

fn prepare_socket(run_dir: &Path, port: u16, programs: &Programs) -> Result<Local, RunError> {
    let prepare = || {
        std::fs::create_dir_all(run_dir)?;
        programs.set_owner(run_dir)
    };
    prepare().map_err(|source| RunError::Folder { path: run_dir.to_owned(), source })?;

    if socket(run_dir, port).as_os_str().len() > SOCKET_BYTES_MAX {
        return Err(RunError::LongFolder { path: run_dir.to_owned() });
    }
    Ok(Local { run_dir: run_dir.to_owned(), port })
}

fn initial_report(options: &Options) -> InstanceReport {
    InstanceReport {
        shard: options.shard,
        ordinal: options.ordinal,
        incarnation: String::new(),
        version: env!("CARGO_PKG_VERSION").into(),
        state: InstanceState::Stopped,
        term: 0,
        timeline: 0,
        received: Lsn::default(),
        replayed: Lsn::default(),
        message: None,
        draining: false,
        schema_error: None,
        pending_restart: false,
        volume: VolumeReport::default(),
    }
}
