//! Runs a ShardedDatabase and PgBouncer as local processes.

use std::fs::Permissions;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use quartet_client::database::INTERNAL_USER;
use quartet_client::security::{CA, KEY};
use quartet_test_support::{free_port, loopback};
use serde_json::json;

use super::super::tls;
use super::{number_after, write};

/// Stopped when it is dropped.
pub(super) struct Process(Child);

#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) shards: usize,
    /// The number of instances of each shard, with its primary.
    pub(super) instances: usize,
    /// TLS is required of clients, and is mutual between the router and the shards.
    pub(super) is_secured: bool,
}

/// One router and its instances. The user, password and database are `app`.
pub(super) struct Database {
    /// Stopped first, because a primary needs its lease to shut down cleanly.
    pub(super) managers: Vec<Process>,
    pub(super) router: Process,
    pub(super) port: u16,
    /// With TLS, the file with the CA.
    pub(super) ca: Option<PathBuf>,
    /// For each instance, the address that it gives to others, and the one where it listens.
    pub(super) addresses: Vec<(SocketAddr, SocketAddr)>,
}

impl Database {
    pub(super) fn start(node: &Path, folder: &Path, layout: Layout) -> Result<Self> {
        Self::start_at(node, folder, layout, |own| own)
    }

    /// `advertised`: gives the address of an instance for others. The caller must relay from there.
    pub(super) fn start_at(
        node: &Path,
        folder: &Path,
        layout: Layout,
        advertised: impl Fn(SocketAddr) -> SocketAddr,
    ) -> Result<Self> {
        let [port, http, peer] = free_ports()?;
        write_settings(folder, layout, &format!("127.0.0.1:{http}"))?;
        let mut common = "--passwords passwords --drain-timeout 1s".to_owned();
        if layout.is_secured {
            tls::certificates(folder)?;
            std::fs::set_permissions(folder.join(KEY), Permissions::from_mode(0o600))?;
            common += " --tls . --tls-mode required";
        }
        let start = |name: &str, words: String| {
            let mut command = Command::new(node);
            command.args(words.split(' ')).args(common.split(' ')).current_dir(folder);
            command
                .arg("--data")
                .arg(folder.join(name))
                .env("QUARTET_RUN_DIR", folder.join(format!("run-{name}")));
            Process::start(&mut command, &folder.join(format!("{name}.log")))
        };
        let router = start(
            "router",
            format!(
                "router --id 0 --peers 0=127.0.0.1:{peer} --listen 127.0.0.1:{peer} --http 127.0.0.1:{http} \
                 --postgres 127.0.0.1:{port} --settings router.json --topology-token-file token"
            ),
        )?;

        let (mut shards, mut addresses) = (Vec::new(), Vec::new());
        for at in 0..layout.shards * layout.instances {
            let (shard, id) = (at / layout.instances, at % layout.instances);
            let [sql, http, admin] = std::array::from_fn(|_| loopback(free_port()));
            let address = advertised(sql);
            let words = format!(
                "postgres --shard {shard} --id {id} --address {address} --listen {sql} --http {http} --admin {admin} \
                 --settings instances.json --admin-token-file token"
            );
            shards.push(start(&format!("shard-{shard}-{id}"), words)?);
            addresses.push((address, sql));
        }
        Ok(Self { managers: shards, router, port, ca: layout.is_secured.then(|| folder.join(CA)), addresses })
    }
}

/// The files that the operator would write.
fn write_settings(folder: &Path, layout: Layout, topology: &str) -> Result<()> {
    let hashed = |table: &str, column: &str| json!({"table": table, "column": column, "hash": {}});
    let mut router = json!({"shards": layout.shards, "routers": 1, "topology": [topology], "users": ["app"], "tables": [
        {"table": "data", "column": "id", "range": [{"shard": 0, "to": 100_001}, {"shard": 1, "from": 100_001}]},
        {"table": "purchases", "column": "customer", "range": [{"shard": 0, "to": 500}, {"shard": 1, "from": 500}]},
        hashed("sharded_accounts", "id"), hashed("sharded_tellers", "id"), hashed("sharded_branches", "id"),
        hashed("sharded_history", "account"), hashed("sharded_copied", "id"),
        hashed("orders", "o_orderkey"), hashed("lineitem", "l_orderkey"),
    ], "referenceTables": ["customer", "part", "partsupp", "supplier", "nation", "region"]});
    if layout.shards == 1 {
        (router["tables"], router["referenceTables"]) = (json!([]), json!([]));
    }
    let instances = json!({
        "name": "bench", "instances": layout.instances, "mode": "async", "topology": [topology],
        "databases": [{"name": "app"}], "users": [{"name": "app", "database": "app"}],
    });
    std::fs::create_dir_all(folder.join("passwords"))?;
    let secret = uuid::Uuid::new_v4().to_string();
    for (name, content) in [
        ("router.json", router.to_string().as_str()),
        ("instances.json", &instances.to_string()),
        ("token", &secret),
        (&format!("passwords/{INTERNAL_USER}"), &secret),
        ("passwords/app", "app"),
    ] {
        write(folder, name, content)?;
    }
    Ok(())
}

/// What the server stores for the user `app`. With the password itself, PgBouncer would derive this at each login.
pub(super) async fn scram_secret(port: u16, folder: &Path) -> Result<String> {
    let password = std::fs::read_to_string(folder.join("passwords").join(INTERNAL_USER))?;
    let uri = format!("postgresql://{INTERNAL_USER}:{password}@127.0.0.1:{port}/postgres");
    let sql = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'";
    Ok(crate::command::Command::new("psql").args(["-XAt", "-c", sql, &uri]).text().await?.trim().to_owned())
}

/// It pools sessions, which costs it least. Before version 1.21, it has no other mode for prepared statements.
pub(super) fn start_pgbouncer(server_port: u16, secret: &str, folder: &Path) -> Result<(Process, u16)> {
    let ([port], users) = (free_ports()?, write(folder, "users", &format!("\"app\" \"{secret}\"\n"))?);
    let config = format!(
        "[databases]\napp = host=127.0.0.1 port={server_port}\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
         unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\npool_mode = session\n\
         log_connections = 0\nlog_disconnections = 0\n",
        users.display()
    );
    let installed = Path::new("/usr/sbin/pgbouncer");
    let mut pgbouncer = Command::new(if installed.is_file() { installed } else { Path::new("pgbouncer") });
    if std::fs::metadata(folder)?.uid() == 0 {
        pgbouncer.args(["-u", "nobody"]);
    }
    pgbouncer.arg(write(folder, "pgbouncer.ini", &config)?);
    Ok((Process::start(&mut pgbouncer, &folder.join("pgbouncer.log"))?, port))
}

impl Process {
    pub(super) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = std::fs::File::create(log)?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        child.map(Self).with_context(|| format!("start {}", command.get_program().display()))
    }

    pub(super) fn id(&self) -> u32 {
        self.0.id()
    }

    pub(super) fn folder(&self) -> PathBuf {
        format!("/proc/{}", self.0.id()).into()
    }

    pub(super) fn memory_kib(&self, field: &str) -> Result<f64> {
        number_after(&std::fs::read_to_string(self.folder().join("status"))?, field)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if Command::new("kill").arg(self.0.id().to_string()).status().is_ok() {
            self.0.wait().ok();
        }
    }
}

/// All stay bound until all are chosen, so that they differ.
pub(super) fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let held = (0..N).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let all = held.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    Ok(std::array::from_fn(|at| all[at].port()))
}
