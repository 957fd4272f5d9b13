//! Runs a ShardedDatabase and PgBouncer as local processes.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use quartet_client::database::{INTERNAL_USER, Mode};
use quartet_client::security::{CA, KEY};
use quartet_test_support::sharded::{self, INTERNAL_PASSWORD, Manager, Router};
use quartet_test_support::{Link, Place, Process, Signal, free_port, loopback};
use serde_json::json;

use super::super::tls;
use super::write;

#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) shards: usize,
    /// The number of instances of each shard, with its primary.
    pub(super) instances: usize,
    pub(super) mode: Mode,
    /// TLS is required of clients, and is mutual between the router and the shards.
    pub(super) is_secured: bool,
}

/// One router and its instances. They stop when it is dropped.
pub(super) struct Database {
    /// Stopped first, because a primary needs its lease to shut down cleanly.
    pub(super) managers: Vec<Manager>,
    pub(super) router: Router,
    /// With TLS, the file with the CA.
    pub(super) ca: Option<PathBuf>,
}

impl Database {
    pub(super) fn start(node: &Path, folder: &Path, layout: Layout) -> Result<Self> {
        Ok(Self::stopped(node, folder, layout)?.started())
    }

    /// The router reaches the instances through the link.
    pub(super) async fn start_behind(
        node: &Path,
        folder: &Path,
        layout: Layout,
        link: &mut Link,
    ) -> Result<Self> {
        let mut database = Self::stopped(node, folder, layout)?;
        for manager in &mut database.managers {
            let relay = link.to(loopback(manager.port)).await;
            manager.process.command.env("QUARTET_ADDRESS", relay.to_string());
        }
        Ok(database.started())
    }

    fn stopped(node: &Path, folder: &Path, layout: Layout) -> Result<Self> {
        let place = Place::empty(node, folder)?;
        let (mut routers, managers) = layout.with_tables()?.prepare(&place);
        let ca = layout.is_secured.then(|| folder.join(CA));
        let mut database =
            Self { managers: managers.into_iter().flatten().collect(), router: routers.remove(0), ca };

        if layout.is_secured {
            tls::certificates(folder)?;
            std::fs::set_permissions(folder.join(KEY), Permissions::from_mode(0o600))?;
        }
        for process in database.processes() {
            process.kill_signal = Signal::TERM;
            process.command.env("QUARTET_DRAIN_TIMEOUT", "1s");
            if layout.is_secured {
                process.command.env("QUARTET_TLS", &place.folder).env("QUARTET_TLS_MODE", "required");
            }
        }
        Ok(database)
    }

    fn started(mut self) -> Self {
        self.processes().for_each(Process::start);
        self
    }

    fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        let managers = self.managers.iter_mut().map(|manager| &mut manager.process);
        std::iter::once(&mut self.router.process).chain(managers)
    }
}

impl Layout {
    /// Without TLS, like the servers that it is compared with.
    pub(super) fn without_replicas(shards: usize) -> Self {
        Self { shards, instances: 1, mode: Mode::default(), is_secured: false }
    }

    /// With the rules for the tables of all benchmarks, and the product's default parameters.
    fn with_tables(self) -> Result<sharded::Layout> {
        let mut layout = sharded::Layout {
            pool_shares: 1,
            shards: vec![self.instances; self.shards],
            mode: self.mode,
            init_sql: "",
            parameters: [].into(),
            ..sharded::Layout::default()
        };
        if self.shards == 1 {
            return Ok(layout);
        }

        let hashed = |table: &str, column: &str| json!({"table": table, "column": column, "hash": {}});
        layout.tables = serde_json::from_value(json!([
            {"table": "data", "column": "id", "range": [{"shard": 0, "to": 100_001}, {"shard": 1, "from": 100_001}]},
            {"table": "purchases", "column": "customer", "range": [{"shard": 0, "to": 500}, {"shard": 1, "from": 500}]},
            hashed("sharded_accounts", "id"), hashed("sharded_tellers", "id"), hashed("sharded_branches", "id"),
            hashed("sharded_history", "account"), hashed("sharded_copied", "id"),
            hashed("orders", "o_orderkey"), hashed("lineitem", "l_orderkey"),
        ]))?;
        layout.reference_tables = vec!["customer", "part", "partsupp", "supplier", "nation", "region"];
        Ok(layout)
    }
}

/// What the server stores for the user `app`. With the password itself, PgBouncer would derive this at each login.
pub(super) async fn scram_secret(port: u16) -> Result<String> {
    let uri = format!("postgresql://{INTERNAL_USER}:{INTERNAL_PASSWORD}@127.0.0.1:{port}/postgres");
    let sql = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'";
    Ok(crate::command::Command::new("psql").args(["-XAt", "-c", sql, &uri]).text().await?.trim().to_owned())
}

/// How long a client of PgBouncer keeps a connection to the server.
#[derive(Clone, Copy)]
pub(super) enum Pooling {
    /// This costs PgBouncer least. Before version 1.21, it has no other mode for prepared statements.
    Sessions,
    Transactions,
}

pub(super) fn start_pgbouncer(
    server_port: u16,
    secret: &str,
    pooling: Pooling,
    folder: &Path,
) -> Result<(Process, u16)> {
    let port = free_port();
    let mode = match pooling {
        Pooling::Sessions => "session",
        Pooling::Transactions => "transaction",
    };
    let users = write(folder, "users", &format!("\"app\" \"{secret}\"\n"))?;
    let config = format!(
        "[databases]\napp = host=127.0.0.1 port={server_port}\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
         unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\npool_mode = {mode}\n\
         max_client_conn = 600\nlog_connections = 0\nlog_disconnections = 0\n",
        users.display()
    );
    let installed = Path::new("/usr/sbin/pgbouncer");
    let mut pgbouncer = Command::new(if installed.is_file() { installed } else { Path::new("pgbouncer") });
    if std::fs::metadata(folder)?.uid() == 0 {
        pgbouncer.args(["-u", "nobody"]);
    }
    pgbouncer.arg(write(folder, "pgbouncer.ini", &config)?);
    Ok((start_process(pgbouncer, folder.join("pgbouncer.log")), port))
}

/// It gets SIGTERM when it is dropped.
pub(super) fn start_process(command: Command, log: PathBuf) -> Process {
    let mut process = Process::logged(command, log);
    process.kill_signal = Signal::TERM;
    process.start();
    process
}
