//! The ShardedDatabase of `dev`: the PostgreSQL of this machine with instance managers, one member of the topology, and a router.

mod fixed;
mod instances;
mod moves;
mod progress;
mod ready;
pub(super) mod spec;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use clap::Args;
use futures::FutureExt;
use quartet_client::database::INTERNAL_USER;

use quartet_topology::MoreMetrics;
use quartet_topology::client::Access;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::console::Shown;
use super::{DRAIN, Started, folder, settings, token};
use crate::router::{PRIMARY_WITHIN, client_threads, shard_ports};
use quartet_postgres::Programs;
use spec::Spec;

const CONNECTIONS_MAX: usize = 5000;

#[derive(Debug, Args)]
#[allow(clippy::struct_field_names, reason = "they are named as their options")]
pub(crate) struct Database {
    /// Also starts a ShardedDatabase at this address, with the PostgreSQL of this machine
    #[arg(long, env = "QUARTET_DATABASE", num_args = 0..=1, default_missing_value = "127.0.0.1:5400", value_name = "ADDRESS")]
    database: Option<SocketAddr>,
    /// Manifest with a ShardedDatabase and its Secrets [default: a sample with the user, password and database `app`]
    #[arg(long, env = "QUARTET_DATABASE_SPEC", requires = "database", value_name = "FILE")]
    database_spec: Option<PathBuf>,
    /// Folder with PostgreSQL's programs [default: found in PATH or /usr/lib/postgresql]
    #[arg(long, env = "QUARTET_POSTGRES_BIN", requires = "database", value_name = "FOLDER")]
    postgres_bin: Option<PathBuf>,
    /// Port for direct access to shard 0, like the Service NAME-shard-0; the other shards use the following ports
    #[arg(long, requires = "database", value_name = "PORT")]
    shard_base: Option<u16>,
}

impl Database {
    pub(super) async fn start(mut self, started: &mut Started) -> anyhow::Result<()> {
        let Some(address) = self.database else { return Ok(()) };
        let spec = match &self.database_spec {
            Some(file) => Spec::read(file).with_context(|| format!("--database-spec {}", file.display()))?,
            None => Spec::sample()?,
        };
        if let Some(version) = &spec.version {
            let programs = Programs::of_version(self.postgres_bin.as_deref(), version);
            self.postgres_bin = Some(programs.context("spec.version (change it, or set --postgres-bin)")?);
        }
        let listener = TcpListener::bind(address).await.with_context(|| format!("--database {address}"))?;
        reachable(&started.data)?;
        let data = folder(started.data.join("database"))?;
        let (fixed, (record, wanted)) = (fixed::check(&data, &spec)?, moves::Record::read(&data, &spec)?);
        let ports = instances::ports(&data, &record.first, spec.instances())?;
        record.save(&data)?;
        let (users, user) = watch::channel(());
        // The router needs the topology, which serves the router's metrics.
        let measured = Arc::new(OnceLock::new());
        let access = topology(&data, &ports, started, users, Arc::clone(&measured)).await?;
        let shown = Shown::database(&spec, address, &access);
        let shown_state = shown.database.clone();
        started.shown.push(shown);
        let instances = instances::Instances {
            data: data.clone(),
            per_shard: spec.instances(),
            programs: (wanted.version.clone(), self.postgres_bin),
            inputs: watch::Sender::new(spec.inputs(&access)),
            running: BTreeMap::new(),
        };
        let passwords = data.join("passwords");
        spec.write_passwords(&passwords)?;
        // The token is also the password of the internal superuser.
        std::fs::copy(data.join("token"), passwords.join(INTERNAL_USER))
            .context("cannot write a password")?;
        let options = quartet_router::Options {
            security: quartet_security::Security::default(),
            passwords,
            max_connections: CONNECTIONS_MAX,
            primary_within: PRIMARY_WITHIN,
        };
        let password = access.token.clone();
        let inputs = watch::Sender::new(record.inputs(&spec, &wanted, access));
        let requests = watch::channel(record.requests(&spec, &wanted)).1;
        let mover = quartet_router::Mover::start_with(options, inputs.subscribe(), requests, true)?;
        let (router, kept) = (mover.router.clone(), inputs.clone());
        measured.get_or_init(|| Arc::clone(&router));
        let threads = client_threads()?;
        if let Some(base) = self.shard_base {
            let (first, stops) = (SocketAddr::new(address.ip(), base), started.stops.clone());
            let ports = shard_ports(router.clone(), first, inputs.subscribe(), stops, DRAIN, threads).await?;
            started.serve(async move { Ok(ports.await?) });
        }
        let serving = threads.spawn(router.serve(listener, started.stops.clone(), DRAIN));
        started.serve(async move {
            // Receivers end when a sender is dropped.
            let _kept = kept;
            Ok(serving.await??)
        });
        let (settle, settled) = tokio::sync::oneshot::channel();
        let shards = moves::Shards {
            record,
            spec: spec.clone(),
            wanted,
            instances,
            mover: mover.clone(),
            inputs,
            shown: shown_state,
        };
        started.serve(shards.run(settle, started.stops.clone()).inspect(move |_| drop(user)));
        let ready = async move {
            // Otherwise the shards have ended, and report why.
            let Ok(instances) = settled.await else { return std::future::pending().await };
            ready::wait(mover.view(), spec, instances, address, &password).await
        };
        started
            .ready
            .push(ready.map(move |text| text.and_then(|text| fixed.record().map(|()| text))).boxed());
        Ok(())
    }
}

/// It stops when the receivers of `users` are dropped, because a primary needs its lease to shut down cleanly.
async fn topology(
    data: &Path,
    ports: &BTreeMap<u16, String>,
    started: &mut Started,
    users: watch::Sender<()>,
    router: Arc<OnceLock<Arc<quartet_router::Router>>>,
) -> anyhow::Result<Access> {
    let file = data.join("token");
    let token = token(&file)?;
    let (peers, http) = (ports.clone().into_iter().take(1).collect(), super::address(ports, 1)?);
    let member = settings(data.join("topology"), "topology", 1, 0, http, peers)?;
    let metrics: MoreMetrics = Arc::new(move |registry| {
        if let Some(router) = router.get() {
            router.register_metrics(registry);
        }
    });
    let member = quartet_topology::start_with(member, file, metrics).await?;
    let (stop, stops) = watch::channel(0);
    started.serve(async move { Ok(member.serve_until(stops).await?) });
    let mut signals = started.stops.clone();
    tokio::spawn(async move {
        users.closed().await;
        loop {
            stop.send_replace(*signals.borrow_and_update());
            if signals.changed().await.is_err() {
                return;
            }
        }
    });
    Ok(Access { members: vec![http.to_string()], token })
}

/// Started as root, PostgreSQL runs as another user, which needs access to its folder.
fn reachable(data: &Path) -> anyhow::Result<()> {
    let failed = || format!("cannot open {} to PostgreSQL's user", data.display());
    let mode = std::fs::metadata(data).with_context(failed)?.permissions().mode();
    if mode & 0o011 == 0o011 {
        return Ok(());
    }
    std::fs::set_permissions(data, std::fs::Permissions::from_mode(mode | 0o011)).with_context(failed)
}
