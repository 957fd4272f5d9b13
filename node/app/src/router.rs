//! `router`: a router of a ShardedDatabase. The first routers are also members of the topology.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use quartet_router::inputs::Sources;
use quartet_router::{BackupOptions, Coordinator};
use quartet_supervise::files;
use quartet_topology::MoreMetrics;
use quartet_topology::client::TopologyClient;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio::runtime::{Handle, Runtime};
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
    let sources = Sources { settings: router.settings, token: router.topology_token_file.clone() };
    let inputs = files::follow(move || sources.read())?;
    let settings = mapped(inputs.clone(), |(settings, _)| settings.clone());
    let access = mapped(inputs, |(_, access)| access.clone());
    let backups = BackupOptions {
        backups: router.backups.follow(&router.member)?.unwrap_or_default(),
        interval: router.restore_point_interval,
        version: router.postgres_version,
        ordinal: router.member.id,
        access: access.clone(),
    };
    let member = router.member.settings("topology".into(), router.http, 1, None)?;
    let options = quartet_router::Options {
        passwords: router.passwords,
        max_connections: router.max_connections,
        primary_within: PRIMARY_WITHIN,
        security: member.security.clone(),
    };
    let drain = member.drain_timeout;
    let stops = stops()?;
    // Other routers are only clients of the topology.
    let votes = usize::from(member.ordinal) < settings.borrow().topology.len();
    let view = quartet_topology::follow_with(TopologyClient::with_security(member.security.clone())?, access);
    let (shards, is_alone) = (settings.borrow().shards, settings.borrow().topology.len() == 1);
    let (proxy, late_stops) = (quartet_router::Router::new(options, settings, view), delayed(stops.clone()));
    let measured = proxy.clone();
    let metrics: MoreMetrics = Arc::new(move |registry| measured.register_metrics(registry));
    let coordinator = Coordinator::new(proxy.clone(), backups.clone())?;
    tokio::spawn(coordinator.clone().run(votes));
    let (member, probes) = if votes {
        let (token_file, admin) = (router.topology_token_file, backups.backups.routes(coordinator));
        (Some(quartet_topology::start_with_routes(member, token_file, metrics, admin).await?), Vec::new())
    } else {
        let mut ports = vec![quartet_topology::serve_probes_with(router.http, metrics).await?];
        if let Some(admin) = &member.admin {
            ports.push(admin.bind(&member.security).await?.serve_alone());
        }
        (None, ports)
    };
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let listen = async |address: SocketAddr| {
        TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
    };
    let runtime = client_threads()?;
    let mut clients = JoinSet::new();
    if let Some(base) = router.shard_base {
        for shard in 0..shards {
            let port = base.checked_add(shard).context("--shard-base leaves no room for all shards")?;
            let listener = listen(SocketAddr::new(router.postgres.ip(), port)).await?;
            clients.spawn_on(proxy.clone().serve_shard(shard, listener, late_stops.clone(), drain), runtime);
        }
    }
    clients.spawn_on(proxy.serve(listen(router.postgres).await?, late_stops.clone(), drain), runtime);
    tracing::info!(postgres = %router.postgres, http = %router.http, votes, "serving");
    if let Some(member) = member {
        // Without other members, the primaries keep their leases only while this one runs.
        member.serve_until(if is_alone { late_stops } else { stops }).await?;
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    for port in probes {
        port.stop(Duration::ZERO).await;
    }
    Ok(())
}

/// Clients get their own threads, so that they cannot delay the leases. These last until the process ends.
pub(crate) fn client_threads() -> anyhow::Result<&'static Handle> {
    Ok(Box::leak(Box::new(Runtime::new().context("cannot start threads")?)).handle())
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
