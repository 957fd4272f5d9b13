//! A router process. All routers of a test are members of the topology.

use std::path::Path;
use std::time::Duration;

use quartet_client::admin::{AdminClient, MemberClient};
use quartet_test_support::{Process, free_ports, loopback, node};

pub(crate) struct Router {
    /// The port for PostgreSQL clients.
    pub(crate) port: u16,
    /// `HOST:PORT` of the topology.
    pub(crate) http: String,
    admin: u16,
    pub(crate) process: Process,
}

impl Router {
    pub(crate) fn all(folder: &Path, count: usize) -> Vec<Self> {
        let peers = free_ports(count).into_iter().zip(0..).map(|(port, id)| format!("{id}=127.0.0.1:{port}"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let router = |id: usize| {
            let [port, http, admin] = free_ports(3)[..] else { panic!("no free ports") };
            let (http, mut command) = (loopback(http).to_string(), node());
            command
                .args(["router", "--id", &id.to_string(), "--peers", &peers])
                .args(["--http", &http, "--postgres", &format!("127.0.0.1:{port}"), "--data"])
                .arg(folder.join(format!("router-{id}")))
                .env("QUARTET_SETTINGS", folder.join("sharding.json"))
                .env("QUARTET_PASSWORDS", folder.join("passwords"))
                .env("QUARTET_TOPOLOGY_TOKEN_FILE", folder.join("token"))
                .env("QUARTET_ADMIN", format!("127.0.0.1:{admin}"))
                .env("QUARTET_ADMIN_TOKEN_FILE", folder.join("token"))
                .env("QUARTET_BACKUPS", folder)
                .env("QUARTET_RESTORE_POINT_INTERVAL", if id == 0 { "2s" } else { "1m" });
            Self {
                port,
                http,
                admin,
                process: Process::logged(command, folder.join(format!("log-router-{id}"))),
            }
        };
        (0..count).map(router).collect()
    }

    pub(crate) fn admin(&self) -> MemberClient {
        AdminClient::new(Duration::from_secs(5)).unwrap().member(([127, 0, 0, 1], self.admin).into(), "token")
    }
}
