//! An instance: a manager process and its PostgreSQL.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quartet_client::admin::AdminClient;
use quartet_client::database::{Drain, InstanceClient, InstanceReport};
use quartet_security::{Mode, State};
use tokio_postgres::Client;

use super::cluster::{connect, connect_as};
use crate::certificates::Certificates;
use crate::processes::{Process, free_ports, signal, until};

pub(crate) struct Instance {
    folder: PathBuf,
    shard: usize,
    ordinal: usize,
    pub(crate) port: u16,
    /// The port that it tells the others. A test can put a relay there.
    pub(crate) advertised: u16,
    http: u16,
    admin: u16,
    /// Added to the environment at the next start.
    pub(crate) environment: Vec<(String, String)>,
    process: Option<Process>,
}

impl Instance {
    pub(crate) fn new(folder: &Path, shard: usize, ordinal: usize) -> Self {
        let [port, http, admin] = free_ports(3)[..] else { panic!("no free ports") };
        Self {
            folder: folder.to_owned(),
            shard,
            ordinal,
            port,
            advertised: port,
            http,
            admin,
            environment: Vec::new(),
            process: None,
        }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.join(format!("data-{}-{}", self.shard, self.ordinal))
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join(format!("log-{}-{}", self.shard, self.ordinal))
    }

    pub(crate) fn start(&mut self) {
        self.kill();
        let log = std::fs::File::options().create(true).append(true).open(self.log()).unwrap();
        let local = |port: u16| format!("127.0.0.1:{port}");
        let child = Command::new(env!("CARGO_BIN_EXE_quartet-node"))
            .args(["postgres", "--shard", &self.shard.to_string(), "--id", &self.ordinal.to_string()])
            .args(["--address", &local(self.advertised), "--listen", &local(self.port)])
            .args(["--http", &local(self.http), "--admin", &local(self.admin), "--drain-timeout", "10s"])
            .arg("--data")
            .arg(self.data())
            .arg("--run-dir")
            .arg(self.folder.join(format!("run-{}-{}", self.shard, self.ordinal)))
            .env("QUARTET_SETTINGS", self.folder.join(format!("database-{}.json", self.shard)))
            .env("QUARTET_PASSWORDS", self.folder.join("passwords"))
            .env("QUARTET_ADMIN_TOKEN_FILE", self.folder.join("token"))
            .env("QUARTET_BACKUPS", &self.folder)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.process = Some(Process(child.unwrap()));
    }

    /// Signals the manager.
    pub(crate) fn signal(&self, name: &str) {
        if let Some(process) = &self.process {
            signal(process.0.id(), name);
        }
    }

    /// Kills the manager and its PostgreSQL, as when a pod is killed.
    pub(crate) fn kill(&mut self) {
        self.process = None;
        self.kill_server();
    }

    pub(crate) fn kill_server(&self) {
        while self.signal_server("KILL", "") {}
    }

    /// Signals the processes of PostgreSQL that have `title` in their command line. False if there is none.
    pub(crate) fn signal_server(&self, name: &str, title: &str) -> bool {
        let data = self.data().join("pgdata");
        let is_meant = |process: &PathBuf| {
            std::fs::read_link(process.join("cwd")).is_ok_and(|folder| folder == data)
                && std::fs::read_to_string(process.join("cmdline")).is_ok_and(|line| line.contains(title))
        };
        let processes = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        let ids: Vec<_> =
            processes.filter(is_meant).map(|path| path.file_name().unwrap().to_owned()).collect();
        if !ids.is_empty() {
            Command::new("kill").arg(format!("-{name}")).args(&ids).stderr(Stdio::null()).status().unwrap();
        }
        !ids.is_empty()
    }

    fn admin(&self) -> InstanceClient {
        let client = AdminClient::new(Duration::from_secs(5)).unwrap();
        InstanceClient::new(client.member(SocketAddr::from(([127, 0, 0, 1], self.admin)), "token"))
    }

    /// None if the manager does not answer.
    pub(crate) async fn report(&self) -> Option<InstanceReport> {
        self.admin().report().await.ok()
    }

    /// Whether PostgreSQL has these certificates.
    pub(crate) async fn has(&self, tls: &Certificates) -> bool {
        let file = |name: &str| std::fs::read_to_string(tls.file(name)).ok();
        let (builder, scheme) = State::read(Mode::Off, |name| Ok(file(name))).unwrap().http();
        let client = AdminClient::with(builder, scheme, Duration::from_secs(5)).unwrap();
        let applied = client.member(SocketAddr::from(([127, 0, 0, 1], self.admin)), "token").security().await;
        applied.ok().map(|applied| applied.revision) == file("revision")
    }

    /// Requests a switchover, as the operator does. False if the manager does not answer.
    pub(crate) async fn drain(&self) -> bool {
        self.admin().drain(&Drain { operation: uuid::Uuid::new_v4() }).await.is_ok()
    }

    /// A session in the database `app` that bypasses the routers.
    pub(crate) async fn superuser(&self) -> Option<Client> {
        connect_as("quartet", "internal", &[self.port]).await
    }

    pub(crate) async fn has_ended(&mut self) {
        let process = &mut self.process.as_mut().unwrap().0;
        let ended = until("it stops", async || process.try_wait().unwrap());
        tokio::time::timeout(Duration::from_secs(20), ended).await.unwrap();
    }

    pub(crate) async fn serves(&self) -> bool {
        connect(&[self.port]).await.is_some()
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.kill();
    }
}
