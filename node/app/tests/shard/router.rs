//! A router process. All routers of a test are members of the topology.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quartet_client::admin::{AdminClient, MemberClient};

use crate::processes::{Process, free_ports, signal};

pub(crate) struct Router {
    folder: PathBuf,
    id: usize,
    /// For PostgreSQL clients.
    pub(crate) port: u16,
    /// `HOST:PORT` of the topology.
    pub(crate) http: String,
    admin: u16,
    peers: String,
    /// Added to the environment at the next start.
    pub(crate) environment: Vec<(String, String)>,
    process: Option<Process>,
}

impl Router {
    pub(crate) fn all(folder: &Path, count: usize) -> Vec<Self> {
        let peers = free_ports(count).into_iter().zip(0..).map(|(port, id)| format!("{id}=127.0.0.1:{port}"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let router = |id| {
            let [port, http, admin] = free_ports(3)[..] else { panic!("no free ports") };
            let (folder, http, peers) = (folder.to_owned(), format!("127.0.0.1:{http}"), peers.clone());
            Self { folder, id, port, http, admin, peers, environment: Vec::new(), process: None }
        };
        (0..count).map(router).collect()
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join(format!("log-router-{}", self.id))
    }

    pub(crate) fn start(&mut self) {
        self.kill();
        let data = self.folder.join(format!("router-{}", self.id));
        std::fs::create_dir_all(&data).unwrap();
        let log = std::fs::File::options().create(true).append(true).open(self.log()).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_quartet-node"))
            .args(["router", "--id", &self.id.to_string(), "--peers", &self.peers])
            .args(["--http", &self.http, "--postgres", &format!("127.0.0.1:{}", self.port), "--data"])
            .arg(data)
            .env("QUARTET_SETTINGS", self.folder.join("sharding.json"))
            .env("QUARTET_PASSWORDS", self.folder.join("passwords"))
            .env("QUARTET_TOPOLOGY_TOKEN_FILE", self.folder.join("token"))
            .env("QUARTET_ADMIN", format!("127.0.0.1:{}", self.admin))
            .env("QUARTET_ADMIN_TOKEN_FILE", self.folder.join("token"))
            .env("QUARTET_BACKUPS", &self.folder)
            .env("QUARTET_RESTORE_POINT_INTERVAL", if self.id == 0 { "2s" } else { "1m" })
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.process = Some(Process(child.unwrap()));
    }

    pub(crate) fn admin(&self) -> MemberClient {
        AdminClient::new(Duration::from_secs(5)).unwrap().member(([127, 0, 0, 1], self.admin).into(), "token")
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) fn signal(&self, name: &str) {
        if let Some(process) = &self.process {
            signal(process.0.id(), name);
        }
    }
}
