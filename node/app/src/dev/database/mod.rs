//! The ShardedDatabase of `dev`: the PostgreSQL of this machine with instance managers, one member of the topology, and a router.

pub(super) mod spec;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use futures::FutureExt;
use quartet_client::database::INTERNAL_USER;
use quartet_postgres::Supervisor;
use quartet_topology::MoreMetrics;
use quartet_topology::client::Access;
use quartet_topology::view::View;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::console::Shown;
use super::{DRAIN, POLL, Started, folder, peers, settings, token};
use crate::router::{PRIMARY_WITHIN, client_threads};
use quartet_postgres::Programs;
use spec::{Login, Spec};

/// Creating and copying the databases takes most of this time.
const READY_WITHIN: Duration = Duration::from_secs(90);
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
            self.postgres_bin =
                Some(programs.context("spec.version (set --postgres-bin if it is elsewhere)")?);
        }
        let listener = TcpListener::bind(address).await.with_context(|| format!("--database {address}"))?;
        reachable(&started.data)?;
        let data = folder(started.data.join("database"))?;
        // Two ports for the topology, and two for each instance: PostgreSQL and its manager.
        let instances = spec.shards * spec.instances();
        let ports = peers(&data, 2 + 2 * instances)?;
        let (users, user) = watch::channel(());
        // The router needs the topology, which serves the router's metrics.
        let measured = Arc::new(OnceLock::new());
        let access = topology(&data, &ports, started, users, Arc::clone(&measured)).await?;
        started.shown.push(Shown::database(&spec, address, &access));
        let (inputs, access) = (watch::Sender::new(spec.inputs(&access)), watch::Sender::new(access));
        for number in 0..instances {
            let options = self.instance(&data, &ports, number, spec.instances())?;
            let (inputs, stops) = (inputs.subscribe(), started.stops.clone());
            let run = quartet_postgres::run(options, inputs, Supervisor::System, stops);
            let user = user.clone();
            started.serve(async move {
                let _user = user;
                Ok(run.await?)
            });
        }
        let view = quartet_topology::follow(access.subscribe())?;
        let passwords = data.join("passwords");
        spec.write_passwords(&passwords)?;
        // The token is also the password of the internal superuser.
        std::fs::copy(data.join("token"), passwords.join(INTERNAL_USER))
            .context("cannot write a password")?;
        let options = quartet_router::Options {
            passwords,
            max_connections: CONNECTIONS_MAX,
            primary_within: PRIMARY_WITHIN,
        };
        let settings = watch::Sender::new(Arc::new(spec.settings()));
        let router = quartet_router::Router::new(options, settings.subscribe(), view.clone());
        measured.get_or_init(|| Arc::clone(&router));
        let serving = client_threads()?.spawn(router.serve(listener, started.stops.clone(), DRAIN));
        started.serve(async move {
            // Receivers end when a sender is dropped.
            let _kept = (inputs, access, settings);
            Ok(serving.await??)
        });
        started.ready.push(ready(view, spec, address).boxed());
        Ok(())
    }

    /// `number` counts the instances of all shards, from 0.
    fn instance(
        &self,
        data: &Path,
        ports: &BTreeMap<u16, String>,
        number: u16,
        per_shard: u16,
    ) -> anyhow::Result<quartet_postgres::Options> {
        let (shard, ordinal) = (number / per_shard, number % per_shard);
        let listen = super::address(ports, 2 + 2 * number)?;
        let own = folder(data.join(format!("shard-{shard}-{ordinal}")))?;
        Ok(quartet_postgres::Options {
            shard: shard.into(),
            ordinal: ordinal.into(),
            address: listen.to_string(),
            listen,
            data: folder(own.join("data"))?,
            run_dir: folder(own.join("run"))?,
            log: Some(own.join("log")),
            bin_dir: self.postgres_bin.clone(),
            http: super::address(ports, 3 + 2 * number)?,
            admin: None,
            drain_timeout: DRAIN,
        })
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

/// Waits until every shard has a primary with all databases, and its replicas.
async fn ready(mut view: watch::Receiver<View>, spec: Spec, address: SocketAddr) -> anyhow::Result<String> {
    let replicas = usize::from(spec.instances()) - 1;
    let complete =
        |view: &View| view.is_complete() && view.shards.iter().all(|shard| shard.replicas.len() >= replicas);
    let all = async {
        let known = view.wait_for(complete).await.context("the router stopped")?.clone();
        for primary in known.shards.into_iter().filter_map(|shard| shard.primary) {
            for login in spec.logins(&primary.address) {
                while !is_initialised(&login).await {
                    tokio::time::sleep(POLL).await;
                }
            }
        }
        anyhow::Ok(())
    };
    match tokio::time::timeout(READY_WITHIN, all).await {
        Ok(ready) => ready?,
        Err(_) => bail!("the ShardedDatabase was not ready within {} s", READY_WITHIN.as_secs()),
    }
    let lines = spec.logins(&address.to_string()).into_iter().map(|login| format!("\n  psql {}", login.uri));
    let (shards, instances) = (spec.shards, spec.instances());
    Ok(format!("ShardedDatabase: {shards} shards, {instances} instances each{}", lines.collect::<String>()))
}

/// True if the user can log in and the database's initSql has run.
async fn is_initialised(login: &Login) -> bool {
    let Ok((client, connection)) = tokio_postgres::connect(&login.uri, tokio_postgres::NoTls).await else {
        return false;
    };
    let connection = tokio::spawn(connection);
    let done = client
        .query_one("SELECT coalesce(current_setting('quartet.initialised', true), '') = 'true'", &[])
        .await;
    connection.abort();
    done.is_ok_and(|row| row.get::<_, bool>(0) || !login.has_init_sql)
}
