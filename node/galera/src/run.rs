//! Runs a member until it has stopped.

use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router};
use quartet_client::galera::{Consistency, Privileges};
use quartet_security::Port;
use quartet_serve::access::OperatorPort;
use quartet_serve::server::{Bounded, ListenError, Server};
use quartet_supervise::files::FileError;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::backup::Databases;
use crate::backup::archive::{Archiver, logs};
use crate::compare::{self, Comparison};
use crate::findings::Checker;
use crate::import::{self, Importer};
use crate::inputs::{self, Inputs};
use crate::manager::{Command, Manager, Parts};
use crate::options::Options;
use crate::peers::Peers;
use crate::peers::requests::PeerClient;
use crate::proxies::Proxies;
use crate::server::config::SOCKET;
use crate::server::installed::{Installed, Version, VersionError, refusal};
use crate::server::sql::Sql;
use crate::server::table_names::TableNames;
use crate::server::{Children, provider, slow_log};
use crate::unreplicated::{Unreplicated, ddl};
use crate::volume::{Identity, Volume, VolumeError};
use crate::{admin, service, statistics, streams, tls, trial};

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("cannot read the operator's settings")]
    Inputs(#[from] FileError),
    #[error("cannot use the volume")]
    Volume(#[from] VolumeError),
    #[error("cannot check the server's settings")]
    Config(#[source] std::io::Error),
    #[error("cannot make an HTTP client")]
    Client(#[source] reqwest::Error),
}

const COMMANDS_MAX: usize = 16;
/// Port 8200: more than probes, proxies, other members and metrics need.
const CONNECTIONS_MAX: usize = 1024;
pub(crate) const LAST_ANSWERS: Duration = Duration::from_millis(500);

/// `stops` counts the stop requests. The first one stops the member gracefully, the second one immediately.
pub async fn run(mut options: Options, stops: watch::Receiver<u32>) -> Result<(), RunError> {
    // Bind the ports first, so that a port that is in use fails before anything has changed.
    let ports = bind_ports(&options).await?;
    let opened = open_state(&mut options).await?;
    let (manager, shared, task_parts) = build_parts(Arc::new(options), opened, stops)?;
    let (tasks, routes) = start_tasks(&shared, task_parts)?;
    let (servers, applied) = serve(ports, &shared, routes);
    let upkeep = start_upkeep(&shared, applied);

    manager.run().await;

    shut_down(upkeep, tasks, servers).await;
    Ok(())
}

struct Ports {
    http: Bounded,
    admin: OperatorPort,
}

async fn bind_ports(options: &Options) -> Result<Ports, RunError> {
    let security = &options.security;
    let http = Bounded::bind(options.http, CONNECTIONS_MAX).await?.with_tls(security, Port::Members);
    let admin = OperatorPort::bind(options.admin, options.admin_token_file.clone(), security).await?;
    Ok(Ports { http, admin })
}

/// What the member finds at its start: the operator's settings, the volume and the installed server.
struct Opened {
    inputs: watch::Receiver<Inputs>,
    consistency: watch::Receiver<Consistency>,
    volume: Arc<Volume>,
    identity: Identity,
    history: Option<Uuid>,
    children: Children,
    installed: Installed,
    /// The socket on which Quartet's library in the server shows DDL statements to the manager.
    library: UnixListener,
}

async fn open_state(options: &mut Options) -> Result<Opened, RunError> {
    let inputs = inputs::follow(options.settings.clone(), options.passwords.clone())?;
    let consistency = inputs::follow_consistency(&options.settings)?;

    let volume = Arc::new(Volume::open(&options.data)?);
    let identity = volume.identity()?;
    let history = volume.history()?;

    let children = Children::default();
    children.adopt();
    let installed = fit_to_server(&children, options).await?;
    let library = ddl::listen(&options.run_dir).map_err(RunError::Config)?;
    slow_log::forward(&options.run_dir).map_err(RunError::Config)?;

    Ok(Opened { inputs, consistency, volume, identity, history, children, installed, library })
}

/// What several tasks and routes use.
struct Shared {
    members: Unreplicated,
    children: Children,
    peers: Peers,
    proxies: Proxies,
    checker: Checker,
    commands: mpsc::Sender<Command>,
}

/// What only [`start_tasks`] needs.
struct TaskParts {
    consistency: watch::Receiver<Consistency>,
    compared: watch::Sender<compare::Compared>,
    library: UnixListener,
    version: Result<Version, VersionError>,
    searching: JoinHandle<()>,
    checking: JoinHandle<()>,
}

/// Also starts the two tasks that inform the manager: the search for other members, and the checks in `findings`.
fn build_parts(
    options: Arc<Options>,
    opened: Opened,
    stops: watch::Receiver<u32>,
) -> Result<(Manager, Shared, TaskParts), RunError> {
    let Opened { inputs, consistency, volume, identity, history, children, installed, library } = opened;
    let peers = Peers::new(options.ordinal, options.security.clone()).map_err(RunError::Client)?;
    peers.watch(&inputs.borrow().settings);

    let (commands, commanded) = mpsc::channel(COMMANDS_MAX);
    let proxies = Proxies::default();
    tracing::info!(ordinal = options.ordinal, incarnation = %identity.incarnation, "managing a member");
    let version = installed.version.clone();
    let compared = watch::Sender::default();
    let (manager, published) = Manager::new(Parts {
        options: Arc::clone(&options),
        volume: Arc::clone(&volume),
        children: children.clone(),
        installed,
        inputs,
        peers: peers.clone(),
        proxies: proxies.clone(),
        compared: compared.subscribe(),
        identity,
        history,
        commands: commanded,
        stops,
    });

    let searching =
        tokio::spawn(peers.clone().search(options.address, Arc::clone(&volume), published.clone()));
    let client = PeerClient::new(&options, peers.clone()).map_err(RunError::Client)?;
    let sql = Sql::new(&options.run_dir.join(SOCKET));
    let (checker, checking) = Checker::start(sql.clone(), proxies.clone(), volume.manager_folder());
    let manager = manager.with_repairs(consistency.clone(), client.clone()).with_checker(checker.clone());

    let outcomes = ddl::outcome::Outcomes::default();
    let members = Unreplicated { options, sql, volume, client, published, outcomes };
    let shared = Shared { members, children, peers, proxies, checker, commands };
    Ok((manager, shared, TaskParts { consistency, compared, library, version, searching, checking }))
}

/// What the tasks contribute to the two ports.
struct Routes {
    for_members: Router,
    for_operator: Router,
    samples: watch::Receiver<statistics::Samples>,
}

/// Returns the tasks in the order in which they are aborted.
fn start_tasks(shared: &Shared, parts: TaskParts) -> Result<(Vec<JoinHandle<()>>, Routes), RunError> {
    let TaskParts { consistency, compared, library, version, searching, checking } = parts;
    let members = &shared.members;

    let comparison = Comparison {
        sql: members.sql.clone(),
        client: members.client.clone(),
        volume: Arc::clone(&members.volume),
        settings: consistency,
        published: members.published.clone(),
    };
    let comparing = tokio::spawn(comparison.run(compared));

    let repairing = tokio::spawn(members.clone().run(library));
    let for_members = members
        .router()
        .merge(compare::router(&members.options, Arc::clone(&members.volume)))
        .merge(import::rows::router(members));

    let (measured, samples) = watch::channel(statistics::Samples::default());
    let measuring = tokio::spawn(statistics::collect(members.sql.clone(), measured));

    let importer = Importer::new(members.clone())?;
    let archiver = Archiver::new(members.clone());
    let archiving = archiver.clone().map(|archiver| tokio::spawn(archiver.run()));
    let backups = backup_routes(shared, archiver, version);
    let for_operator = backups.merge(importer.router()).merge(shared.checker.findings.routes());
    let importing = tokio::spawn(importer.run());

    let mut tasks = vec![comparing, repairing, measuring, importing, searching, checking];
    tasks.extend(archiving);
    Ok((tasks, Routes { for_members, for_operator, samples }))
}

fn backup_routes(
    shared: &Shared,
    archiver: Option<Arc<Archiver>>,
    version: Result<Version, VersionError>,
) -> Router {
    let members = &shared.members;
    let to_manager = shared.commands.clone();
    members.options.backups.routes(Databases {
        archiver,
        members: members.clone(),
        options: Arc::clone(&members.options),
        children: shared.children.clone(),
        version,
        published: members.published.clone(),
        // If the queue is full, the next call is soon enough.
        announce: Box::new(move || drop(to_manager.try_send(Command::BackupRuns))),
    })
}

/// Also returns the sender that tells the operator's port which revision of the certificates the server has.
fn serve(ports: Ports, shared: &Shared, routes: Routes) -> ([Server; 2], watch::Sender<String>) {
    let Routes { for_members, for_operator, samples } = routes;
    let Unreplicated { options, published, .. } = &shared.members;

    let admin = admin::router(
        options.admin_token_file.clone(),
        published.clone(),
        shared.commands.clone(),
        shared.peers.clone(),
        for_operator,
    );
    let service = service::router(published.clone(), shared.proxies.clone(), options.security.clone())
        .layer(Extension(samples))
        .layer(Extension(shared.checker.findings.clone()))
        .merge(for_members);

    let (applied, revision) = watch::channel(String::new());
    let servers = [
        ports.admin.serve_with(admin, move || revision.borrow().clone()),
        Server::start(ports.http, service),
    ];
    (servers, applied)
}

/// Starts the tasks that renew the server's certificates and reap orphaned processes.
fn start_upkeep(shared: &Shared, applied: watch::Sender<String>) -> [JoinHandle<()>; 2] {
    let options = &shared.members.options;
    let certificates = tokio::spawn(tls::keep(options.run_dir.clone(), options.security.clone(), applied));
    let reaping = tokio::spawn(shared.children.clone().reap());
    [reaping, certificates]
}

async fn shut_down(upkeep: [JoinHandle<()>; 2], tasks: Vec<JoinHandle<()>>, servers: [Server; 2]) {
    for task in upkeep.into_iter().chain(tasks) {
        task.abort();
    }
    futures::future::join_all(servers.map(|server| server.stop(LAST_ANSWERS))).await;
    tracing::info!("stopped");
}

/// Removes the options that the installed server cannot follow.
async fn fit_to_server(children: &Children, options: &mut Options) -> Result<Installed, RunError> {
    let refused = refusal(children, &options.run_dir, &options.server_config).await;
    let installed = Installed {
        version: Version::installed(children).await,
        refusal: refused.map_err(RunError::Config)?,
    };
    if let Some(why) = &installed.refusal {
        tracing::error!(why, "the server rejects spec.config and starts without it");
        options.server_config = indispensable_settings(options);
    }

    let folder = options.run_dir.join("trial");
    let library = provider::path(&options.run_dir);
    let trial = Box::pin(trial::run(children, &folder, &library));
    provider::install(children, options, installed.version.as_ref().ok().copied(), trial).await;

    // Without a binary log, a replica does not pass `CREATE TABLE … SELECT` on to the other members.
    if streams::are_on(options) || import::is_requested(options) {
        options.restore_point_interval.get_or_insert(streams::POINT_INTERVAL);
    }
    if let Some(setting) = logs::conflict(&options.server_config)
        && options.restore_point_interval.take().is_some()
    {
        tracing::warn!(setting, "with this setting in spec.config, backups cannot be restored to a time");
    }
    if !installed.version.as_ref().is_ok_and(|version| version.quotes_names()) {
        tracing::warn!(
            "update MariaDB: this version does not close connections when the member leaves the cluster"
        );
        options.program = None;
    }
    Ok(installed)
}

/// What is kept of rejected settings. A cluster that is created without its table names could not get them later.
fn indispensable_settings(options: &Options) -> String {
    let replication = if streams::are_on(options) { Privileges::REPLICATION_CONFIG } else { "" };
    TableNames::configured(&options.server_config).overriding("") + replication
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Published;

    #[test]
    fn rejected_settings_keep_their_table_names() {
        let server_config = "lower_case_table_names = 1\nmax_conections = 50".into();
        let options = Options { server_config, ..Published::example_options() };
        assert_eq!(indispensable_settings(&options).trim(), "lower_case_table_names = 1");
    }
}
