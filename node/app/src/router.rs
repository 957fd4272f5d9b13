//! `router`: a router of a ShardedDatabase. The first routers are also members of the topology.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use quartet_findings::Findings;
use quartet_router::inputs::{Inputs, Requests, Sources};
use quartet_router::{BackupCoordinator, BackupOptions, Mover};
use quartet_serve::server::Server;
use quartet_supervise::files;
use quartet_topology::MoreMetrics;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::member::{BackupFiles, Member};
use crate::process::stops;
use crate::values::between;

/// How long a statement waits for its shard's primary.
pub(crate) const PRIMARY_WITHIN: Duration = Duration::from_secs(10);
/// How long a router accepts clients after a signal to stop. A Service needs some time to stop sending them.
const LEAVE_SERVICE: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct Router {
    #[command(flatten)]
    member: Member,
    /// Address for PostgreSQL clients
    #[arg(long, env = "QUARTET_POSTGRES", default_value = "0.0.0.0:5432")]
    postgres: SocketAddr,
    /// Address for the topology, probes and metrics
    #[arg(long, env = "QUARTET_HTTP", default_value = "0.0.0.0:8300")]
    http: SocketAddr,
    /// File with the settings from the operator; changes are applied
    #[arg(long, env = "QUARTET_SETTINGS", default_value = "/etc/quartet/settings/settings.json")]
    settings: PathBuf,
    /// Folder with one file per user, containing the password
    #[arg(long, env = "QUARTET_PASSWORDS", default_value = "/etc/quartet/passwords")]
    passwords: PathBuf,
    /// File with the token for the topology
    #[arg(long, env = "QUARTET_TOPOLOGY_TOKEN_FILE", default_value = "/etc/quartet/admin/token")]
    topology_token_file: PathBuf,
    /// Port for direct access to shard 0; the other shards use the following ports
    #[arg(long, env = "QUARTET_SHARD_BASE")]
    shard_base: Option<u16>,
    /// Maximum number of client connections
    #[arg(long, env = "QUARTET_MAX_CONNECTIONS", default_value_t = 5000)]
    max_connections: usize,
    #[command(flatten)]
    backups: BackupFiles,
    /// Time between the points that backups can be restored to, 1s to 1m
    #[arg(long, env = "QUARTET_RESTORE_POINT_INTERVAL", value_parser = between("1s", "1m"), default_value = "55s")]
    restore_point_interval: Duration,
    /// Major version of the instances' PostgreSQL; a backup of another one is not restored
    #[arg(long, env = "QUARTET_POSTGRES_VERSION")]
    postgres_version: Option<String>,
}

pub(crate) async fn run(router: Router) -> anyhow::Result<()> {
    let addresses = Addresses { postgres: router.postgres, http: router.http, shard_base: router.shard_base };

    let opened = open_state(router)?;
    let (shared, topology_parts) = build_parts(opened, stops()?)?;
    start_tasks(&shared);
    let (member, probes) = Box::pin(start_topology(&shared, topology_parts, addresses.http)).await?;
    raise_file_limit();
    let clients = serve(&shared, addresses).await?;

    if let Some(member) = member {
        member.serve_until(shared.member_stops.clone()).await?;
    }

    shut_down(probes, clients).await
}

#[derive(Clone, Copy)]
struct Addresses {
    postgres: SocketAddr,
    http: SocketAddr,
    shard_base: Option<u16>,
}

/// The arguments, and the files that they name.
struct Opened {
    requests: watch::Receiver<Requests>,
    inputs: watch::Receiver<Inputs>,
    backups: BackupOptions,
    settings: quartet_member::Settings,
    options: quartet_router::Options,
    token_file: PathBuf,
}

fn open_state(router: Router) -> anyhow::Result<Opened> {
    quartet_serve::access::ADDITIONS_FOLDER.get_or_init(|| router.passwords.clone());
    let paths = (router.settings.clone(), router.passwords.clone());
    let requests = files::follow(move || Requests::read(&paths.0, &paths.1))?;
    let sources = Sources { settings: router.settings, token: router.topology_token_file.clone() };
    let inputs = files::follow(move || sources.inputs())?;

    let access = mapped(inputs.clone(), |inputs| inputs.access.clone());
    let backups = BackupOptions {
        backups: router.backups.follow(&router.member)?.unwrap_or_default(),
        interval: router.restore_point_interval,
        version: router.postgres_version,
        ordinal: router.member.id,
        access,
    };

    let settings = router.member.settings("topology".into(), router.http, 1, None)?;
    let options = quartet_router::Options {
        passwords: router.passwords,
        max_connections: router.max_connections,
        primary_within: PRIMARY_WITHIN,
        security: settings.security.clone(),
    };
    Ok(Opened { requests, inputs, backups, settings, options, token_file: router.topology_token_file })
}

/// What several steps use.
struct Shared {
    proxy: Arc<quartet_router::Router>,
    inputs: watch::Receiver<Inputs>,
    backups: BackupOptions,
    coordinator: BackupCoordinator,
    /// Whether this router is a member of the topology. Other routers are only its clients.
    is_voter: bool,
    drain: Duration,
    client_stops: watch::Receiver<u32>,
    member_stops: watch::Receiver<u32>,
}

/// What only [`start_topology`] needs.
struct TopologyParts {
    settings: quartet_member::Settings,
    token_file: PathBuf,
    mover: Arc<Mover>,
}

fn build_parts(opened: Opened, stops: watch::Receiver<u32>) -> anyhow::Result<(Shared, TopologyParts)> {
    let Opened { requests, inputs, backups, settings, options, token_file } = opened;
    let voter_count = inputs.borrow().settings.topology.len();
    let is_voter = usize::from(settings.ordinal) < voter_count;
    let is_only_voter = voter_count == 1;

    let mover = Mover::start_with(options, inputs.clone(), requests, is_voter)?;
    let proxy = mover.router.clone();

    let client_stops = delayed(stops.clone());
    // Without other members, the primaries keep their leases only while this one runs.
    let member_stops = if is_only_voter { client_stops.clone() } else { stops };

    let coordinator = BackupCoordinator::new(proxy.clone(), backups.clone())?.following(inputs.clone());
    let drain = settings.drain_timeout;
    let shared = Shared { proxy, inputs, backups, coordinator, is_voter, drain, client_stops, member_stops };
    Ok((shared, TopologyParts { settings, token_file, mover }))
}

fn start_tasks(shared: &Shared) {
    tokio::spawn(shared.coordinator.clone().run(shared.is_voter));
}

/// A voter starts its member of the topology. Any other router starts the servers that replace the member's.
async fn start_topology(
    shared: &Shared,
    parts: TopologyParts,
    http: SocketAddr,
) -> anyhow::Result<(Option<quartet_member::Running>, Vec<Server>)> {
    let TopologyParts { settings, token_file, mover } = parts;
    let measured = shared.proxy.clone();
    let metrics: MoreMetrics = Arc::new(move |registry| measured.register_metrics(registry));
    let reachability = reachability_routes(shared.proxy.clone());

    if shared.is_voter {
        let backups = backup_routes(&shared.backups, shared.coordinator.clone());
        let admin = backups.merge(reachability).merge(move_routes(mover));
        let member = quartet_topology::start_with_routes(settings, token_file, metrics, admin).await?;
        shared.proxy.report_to(member.findings());
        Ok((Some(member), Vec::new()))
    } else {
        let admin = reachability.merge(progress_routes(mover));
        let probes = ports_without_member(&shared.proxy, &settings, http, metrics, admin).await?;
        Ok((None, probes))
    }
}

fn raise_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

/// Opens the ports for PostgreSQL clients.
async fn serve(shared: &Shared, addresses: Addresses) -> anyhow::Result<JoinSet<std::io::Result<()>>> {
    let Shared { proxy, inputs, client_stops, .. } = shared;
    let runtime = client_threads()?;
    let mut clients = JoinSet::new();

    if let Some(base) = addresses.shard_base {
        let first = SocketAddr::new(addresses.postgres.ip(), base);
        let ports =
            shard_ports(proxy.clone(), first, inputs.clone(), client_stops.clone(), shared.drain, runtime);
        clients.spawn(ports.await?);
    }

    let listener = listen(addresses.postgres).await?;
    clients.spawn_on(proxy.clone().serve(listener, client_stops.clone(), shared.drain), runtime);
    tracing::info!(postgres = %addresses.postgres, http = %addresses.http, votes = shared.is_voter, "serving");
    Ok(clients)
}

/// Waits until the ports for clients have stopped and drained. Probes are answered until then.
async fn shut_down(probes: Vec<Server>, mut clients: JoinSet<std::io::Result<()>>) -> anyhow::Result<()> {
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    for port in probes {
        port.stop(Duration::ZERO).await;
    }
    Ok(())
}

/// Serves what a member of the topology would: probes, metrics, findings and the operator's routes.
async fn ports_without_member(
    proxy: &quartet_router::Router,
    member: &quartet_member::Settings,
    http: SocketAddr,
    metrics: MoreMetrics,
    admin_routes: axum::Router,
) -> anyhow::Result<Vec<Server>> {
    let findings = Findings::default();
    proxy.report_to(&findings);
    let admin_routes = admin_routes.merge(findings.routes());
    let metrics: MoreMetrics = Arc::new(move |registry| {
        metrics(registry);
        findings.register(registry);
    });

    let mut ports = vec![quartet_topology::serve_probes_with(http, metrics).await?];
    if let Some(admin) = &member.admin {
        ports.push(quartet_topology::serve_admin(admin.bind(&member.security).await?, admin_routes));
    }
    Ok(ports)
}

async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}

fn backup_routes(options: &BackupOptions, coordinator: BackupCoordinator) -> axum::Router {
    let routes = options.backups.routes(coordinator.clone());
    let report = async move || axum::Json(coordinator.promotion().await);
    routes.route(quartet_client::backup::standby::PATH, axum::routing::get(report))
}

fn move_routes(mover: Arc<Mover>) -> axum::Router {
    let routes = progress_routes(mover.clone());
    let report =
        async move || mover.report().await.map(axum::Json).ok_or(axum::http::StatusCode::SERVICE_UNAVAILABLE);
    routes.route(quartet_client::moves::PATH, axum::routing::get(report))
}

fn reachability_routes(router: Arc<quartet_router::Router>) -> axum::Router {
    let latest = router.watch_reachability();
    let answer = move || std::future::ready(axum::Json(latest.borrow().clone()));
    axum::Router::new().route(quartet_client::database::REACHABILITY_PATH, axum::routing::get(answer))
}

/// Every router has a part of a preview, and any may drive an import.
fn progress_routes(mover: Arc<Mover>) -> axum::Router {
    let importer = mover.clone();
    axum::Router::new()
        .route(
            quartet_client::preview::PATH,
            axum::routing::get(move || std::future::ready(axum::Json(mover.preview()))),
        )
        .route(
            quartet_client::import::PATH,
            axum::routing::get(move || std::future::ready(axum::Json(importer.import_report()))),
        )
}

/// Opens the ports for direct access. The result serves them.
pub(crate) async fn shard_ports(
    proxy: Arc<quartet_router::Router>,
    first: SocketAddr,
    inputs: watch::Receiver<Inputs>,
    stops: watch::Receiver<u32>,
    drain: Duration,
    runtime: &'static Handle,
) -> anyhow::Result<impl Future<Output = std::io::Result<()>>> {
    let mut ports = ShardPorts { proxy, first, stops, drain, runtime, open: JoinSet::new() };
    let shards = inputs.borrow().settings.shards;
    ports.open(shards).await?;
    Ok(ports.follow(inputs))
}

struct ShardPorts {
    proxy: Arc<quartet_router::Router>,
    first: SocketAddr,
    stops: watch::Receiver<u32>,
    drain: Duration,
    runtime: &'static Handle,
    open: JoinSet<std::io::Result<()>>,
}

impl ShardPorts {
    async fn open(&mut self, shards: u16) -> anyhow::Result<()> {
        for shard in (0..shards).skip(self.open.len()) {
            let port =
                self.first.port().checked_add(shard).context("--shard-base leaves no room for all shards")?;
            let listener = listen(SocketAddr::new(self.first.ip(), port)).await?;
            self.open.spawn_on(
                self.proxy.clone().serve_shard(shard, listener, self.stops.clone(), self.drain),
                self.runtime,
            );
        }
        Ok(())
    }

    /// Opens more after a move, until the router stops.
    async fn follow(mut self, mut inputs: watch::Receiver<Inputs>) -> std::io::Result<()> {
        loop {
            tokio::select! {
                Ok(()) = inputs.changed() => {}
                _ = self.stops.wait_for(|stops| *stops > 0) => break,
            }
            let shards = inputs.borrow().settings.shards;
            if let Err(error) = self.open(shards).await {
                tracing::warn!("{error:#}");
            }
        }
        self.open.join_all().await.into_iter().collect()
    }
}

/// Clients get their own threads, so that they cannot delay the leases. These last until the process ends.
pub(crate) fn client_threads() -> anyhow::Result<&'static Handle> {
    let mut threads = Builder::new_multi_thread();
    // Threads that share a few cores spend their time waking each other, so one core is left to the rest.
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        threads
            .worker_threads(std::thread::available_parallelism().map_or(1, |cores| cores.get().max(2) - 1));
    }
    Ok(Box::leak(Box::new(threads.enable_all().build().context("cannot start threads")?)).handle())
}

/// Passes the first signal on after [`LEAVE_SERVICE`], and a second one at once.
fn delayed(mut stops: watch::Receiver<u32>) -> watch::Receiver<u32> {
    let (tell, late) = watch::channel(0);
    tokio::spawn(async move {
        stops.wait_for(|stops| *stops > 0).await.ok();
        tokio::time::timeout(LEAVE_SERVICE, stops.wait_for(|stops| *stops > 1)).await.ok();
        loop {
            tell.send_replace(*stops.borrow_and_update());
            if stops.changed().await.is_err() {
                return;
            }
        }
    });
    late
}

/// Follows `from` until it ends or the receiver is dropped.
fn mapped<T, U>(mut from: watch::Receiver<T>, map: impl Fn(&T) -> U + Send + 'static) -> watch::Receiver<U>
where
    T: Send + Sync + 'static,
    U: Send + Sync + 'static,
{
    let (tell, to) = watch::channel(map(&from.borrow_and_update()));
    tokio::spawn(async move {
        while !tell.is_closed() && from.changed().await.is_ok() {
            let next = map(&from.borrow_and_update());
            tell.send_replace(next);
        }
    });
    to
}
