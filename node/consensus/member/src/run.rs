//! Starts and stops a member: the replica, the port for clients and the port for the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use futures::FutureExt;
use futures::future::{OptionFuture, join, join_all, join5};
use quartet_backup::Backups;
use quartet_client::recovery::CLUSTER_FILE;
use quartet_replica::engine::{EngineSettings, MemberCommand};
use quartet_replica::runtime::{self, Handle, RuntimeSettings};
use quartet_replica::{GroupId, StateMachine};
use quartet_security::Security;
use quartet_serve::access::OperatorPort;
use quartet_serve::server::{Bounded, ListenError, Server};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::routes::Served;
use crate::{About, Role, Shell, Snapshots, admin, findings, newest_cluster};

#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    pub ordinal: u16,
    pub data: PathBuf,
    /// Address for clients.
    pub http: SocketAddr,
    /// Address for other members.
    pub listen: SocketAddr,
    /// Addresses of all members, including this one. None if the operator creates the cluster.
    pub peers: Option<BTreeMap<u16, String>>,
    /// The operator's port.
    pub admin: Option<AdminSettings>,
    pub security: Security,
    /// None: the state of the groups is not backed up or restored.
    pub backups: Option<Backups>,
    /// Number of Raft groups of a new cluster. An existing cluster keeps its number.
    pub groups: u16,
    /// Maximum time for a graceful shutdown.
    pub drain_timeout: Duration,
    /// The member stops when it has received no request for so long. Must be longer than a change of the Service's endpoints
    /// takes to reach all nodes.
    pub quiet: Duration,
}

#[derive(Clone, Debug)]
pub struct AdminSettings {
    pub listen: SocketAddr,
    pub token_file: PathBuf,
}

impl AdminSettings {
    pub async fn bind(&self, security: &Security) -> Result<OperatorPort, ListenError> {
        OperatorPort::bind(self.listen, self.token_file.clone(), security).await
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("cannot start the member")]
    Replica(#[from] runtime::StartError),
}

/// The member failed. The log contains the reason.
#[derive(Debug, thiserror::Error)]
#[error("the member stopped unexpectedly")]
pub struct Ended;

/// A running member.
pub struct Running {
    drain_timeout: Duration,
    quiet: Duration,
    shell: Shell,
    role: Arc<dyn Role>,
    replica: runtime::Running,
    clients: Vec<Server>,
    admin: Option<Server>,
    work: JoinHandle<()>,
}

/// Starts a member. `machine` creates the empty state machine of a group, at the start and after a reset.
pub async fn start<S: StateMachine, R: Role>(
    settings: Settings,
    machine: impl Fn(GroupId) -> S + Send + 'static,
    role: impl FnOnce(Shell) -> Arc<R>,
) -> Result<Running, StartError> {
    start_tuned(settings, |_| {}, machine, role).await
}

/// The same, with changed settings of the replica's engine.
pub async fn start_tuned<S: StateMachine, R: Role>(
    settings: Settings,
    tune: impl FnOnce(&mut EngineSettings),
    machine: impl Fn(GroupId) -> S + Send + 'static,
    role: impl FnOnce(Shell) -> Arc<R>,
) -> Result<Running, StartError> {
    let restoring = settings.backups.clone().filter(|backups| backups.restore().is_some());
    let mut engine = EngineSettings {
        groups: settings.groups,
        restores: restoring.is_some(),
        ..EngineSettings::default()
    };
    tune(&mut engine);
    let cluster_file = settings.admin.as_ref().map(|admin| admin.token_file.with_file_name(CLUSTER_FILE));
    let newest = read_newest_cluster(cluster_file.as_deref()).await?;

    // Ports first, so that a port in use fails before anything else is started.
    let ports = bind_ports(&settings).await?;
    let (handle, replica) =
        runtime::start_fenced(replica_settings(&settings, engine), newest, machine).await?;
    let shared = build_parts(&settings, &handle, restoring.as_ref(), role);
    let role_ports = Arc::clone(&shared.role).other_ports();
    let work = start_tasks(&settings, &shared, handle, restoring, cluster_file, &ports.http, &role_ports);
    let (clients, admin) = serve(&settings, &shared, ports, role_ports);

    let Shared { shell, role, .. } = shared;
    let Settings { drain_timeout, quiet, .. } = settings;
    Ok(Running { drain_timeout, quiet, shell, role, replica, clients, admin, work })
}

async fn read_newest_cluster(file: Option<&Path>) -> Result<Option<u128>, runtime::StartError> {
    let Some(path) = file else { return Ok(None) };
    let unreadable = |source| runtime::StartError::ClusterId { path: path.to_owned(), source };
    newest_cluster::read(path).await.map_err(unreadable)
}

struct Ports {
    http: Bounded,
    admin: Option<OperatorPort>,
}

async fn bind_ports(settings: &Settings) -> Result<Ports, ListenError> {
    let http = Bounded::bind(settings.http, connections_max()).await?;
    let admin = match &settings.admin {
        Some(admin) => Some(admin.bind(&settings.security).await?),
        None => None,
    };
    Ok(Ports { http, admin })
}

fn replica_settings(settings: &Settings, engine: EngineSettings) -> RuntimeSettings {
    RuntimeSettings {
        name: settings.cluster.clone(),
        ordinal: settings.ordinal,
        data: settings.data.clone(),
        listen: settings.listen,
        peers: settings.peers.clone(),
        security: settings.security.clone(),
        engine,
        store: None,
    }
}

/// What the tasks and the routes use.
struct Shared<R> {
    shell: Shell,
    role: Arc<R>,
    snapshots: Snapshots,
}

fn build_parts<R: Role>(
    settings: &Settings,
    handle: &Handle,
    restoring: Option<&Backups>,
    role: impl FnOnce(Shell) -> Arc<R>,
) -> Shared<R> {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let about = About { cluster: settings.cluster.clone(), ordinal: settings.ordinal, version };
    let shell = Shell::new(about, Arc::new(handle.clone()));
    if let Some(backups) = restoring {
        shell.restores_from(backups.clone(), first_ordinal(settings));
    }

    let role = role(shell.clone());
    if let Some(existing) = shell.groups().filter(|existing| *existing != settings.groups) {
        let (requested, word) = (settings.groups, role.group_word());
        tracing::warn!(
            existing,
            requested,
            "the number of {word}s cannot be changed; using that of the cluster"
        );
    }

    let snapshots = Snapshots { shell: shell.clone(), groups: settings.groups, word: role.group_word() };
    Shared { shell, role, snapshots }
}

/// The member that reads the backup during a restore. The other members get the state from it.
fn first_ordinal(settings: &Settings) -> u16 {
    settings.peers.as_ref().and_then(|peers| peers.keys().next().copied()).unwrap_or(0)
}

fn start_tasks<R: Role>(
    settings: &Settings,
    shared: &Shared<R>,
    handle: Handle,
    restoring: Option<Backups>,
    cluster_file: Option<PathBuf>,
    http: &Bounded,
    role_ports: &[(Bounded, Router)],
) -> JoinHandle<()> {
    let Shared { shell, role, snapshots } = shared;
    let is_first = settings.ordinal == first_ordinal(settings);
    let restore = restoring.filter(|_| is_first).map(|backups| snapshots.clone().restore(backups));
    let follow = OptionFuture::from(cluster_file.map(|file| newest_cluster::follow(file, shell.clone())));
    let ports = std::iter::once(http).chain(role_ports.iter().map(|(port, _)| port));
    let checks = findings::watch(shell, handle.clone(), ports.collect(), role.group_word());

    let work = join5(
        follow,
        Arc::clone(role).work(),
        OptionFuture::from(restore),
        shell.catch_up_and_take_share(handle),
        join(checks, shell.findings().clone().probe_volume(settings.data.clone())),
    );
    tokio::spawn(work.map(drop))
}

/// Returns the servers for clients, and the server for the operator.
fn serve<R: Role>(
    settings: &Settings,
    shared: &Shared<R>,
    ports: Ports,
    role_ports: Vec<(Bounded, Router)>,
) -> (Vec<Server>, Option<Server>) {
    let Shared { shell, role, snapshots } = shared;
    let Ports { http, admin } = ports;

    let served = Served::new(shell.clone(), Arc::clone(role) as Arc<dyn Role>, settings.security.clone());
    let mut clients = vec![Server::start(http.with_tls(&settings.security, role.port()), served.router())];
    clients.extend(role_ports.into_iter().map(|(port, router)| Server::start(port, served.measured(router))));

    let admin = admin.map(|port| {
        let backups = settings
            .backups
            .as_ref()
            .map(|backups| Arc::clone(role).backup_routes(backups, snapshots.clone()));
        let router = admin::router(
            port.token_file.clone(),
            settings.quiet,
            shell.clone(),
            Arc::clone(role) as Arc<dyn Role>,
            backups.unwrap_or_default(),
        );
        port.serve(router)
    });
    (clients, admin)
}

impl Running {
    /// The faults that this member reports about itself.
    pub fn findings(&self) -> &quartet_findings::Findings {
        self.shell.findings()
    }

    /// `stops` counts signals to stop: the first one starts a graceful shutdown, the second one ends it.
    pub async fn serve_until(self, mut stops: watch::Receiver<u32>) -> Result<(), Ended> {
        tokio::select! {
            () = self.replica.ended() => return Err(Ended),
            _ = stopped(&mut stops, 1) => {}
        }
        tokio::select! {
            () = self.shut_down() => {}
            _ = stopped(&mut stops, 2) => {}
        }
        Ok(())
    }

    /// Becomes not ready, so that no new clients connect. Then moves its leaderships, so that no client waits for an election.
    /// Then serves its clients until they have disconnected.
    async fn shut_down(self) {
        let deadline = Instant::now() + self.drain_timeout;
        tracing::info!("draining");
        self.shell.drain();

        let handover = tokio::time::timeout_at(deadline.into(), self.hand_over());
        let _: (Result<(), _>, ()) = join(handover, self.stop_accepting_when_quiet()).await;
        while (!self.shell.is_quiet(self.quiet) || self.role.is_handing_over()) && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
        let rest = deadline.saturating_duration_since(Instant::now()).max(LAST_ANSWERS);
        join_all(self.clients.into_iter().map(|server| server.stop(rest))).await;
        if let Some(admin) = self.admin {
            admin.stop(LAST_ANSWERS).await;
        }
        self.work.abort();
        self.replica.stop().await;
        tracing::info!("stopped");
    }

    /// Leaves at least half of the drain's time to the commands that are running then.
    async fn stop_accepting_when_quiet(&self) {
        let began = Instant::now();
        while !self.shell.is_quiet(self.quiet) && began.elapsed() < self.drain_timeout / 2 {
            tokio::time::sleep(POLL).await;
        }
        self.role.stop_accepting();
    }

    async fn hand_over(&self) {
        let report = self.shell.report().await;
        let others = report.groups.iter().any(|group| group.configuration.voters.len() > 1);
        let Some(cluster) = report.cluster.filter(|_| others) else { return };
        let began = Instant::now();
        // Repeated, because a transfer fails if its target lags behind.
        while began.elapsed() < HANDOVER_MAX && self.leads().await {
            let handover = MemberCommand::Handover { cluster, except: BTreeSet::new() };
            if let Err(why) = self.shell.command(handover).await {
                tracing::warn!(why, "cannot move the leaderships");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn leads(&self) -> bool {
        self.shell.report().await.groups.iter().any(|group| group.role == quartet_raft::Role::Leader)
    }
}

/// False if the sender was dropped.
async fn stopped(stops: &mut watch::Receiver<u32>, times: u32) -> bool {
    stops.wait_for(|stops| *stops >= times).await.is_ok()
}

const POLL: Duration = Duration::from_millis(100);
/// A handover takes one round trip. A target that has not taken over by then is unlikely to.
const HANDOVER_MAX: Duration = Duration::from_secs(5);
const LAST_ANSWERS: Duration = Duration::from_millis(500);
/// More than the maximum number of requests, so that locks can be renewed while other clients wait.
const CONNECTIONS_MAX: usize = 32_768;
/// Files for the log, snapshots, and connections of members and the operator.
const FILES_OF_ITS_OWN: u64 = 512;

/// Limited by the number of open files. Most containers start with a low soft limit (1024) for old programs, so this raises it to
/// the hard limit.
fn connections_max() -> usize {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files.saturating_sub(FILES_OF_ITS_OWN))
        .map_or(CONNECTIONS_MAX, |files| files.clamp(1, CONNECTIONS_MAX))
}
