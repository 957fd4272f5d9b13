//! The processes of a ShardedDatabase on loopback, and the files that the operator would write for them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_client::admin::{AdminClient, MemberClient};
use quartet_client::database::{Database, INTERNAL_USER, Mode, Settings, User};
use quartet_client::sharding::Table;
use serde_json::json;

use crate::{Place, Process, free_port, free_ports, loopback};

/// The password of the user `app`.
pub const PASSWORD: &str = "secret";
pub const INTERNAL_PASSWORD: &str = "internal";
/// It opens the topology and the operator's ports.
pub const TOKEN: &str = "token";

/// What to start. The database and its user are called `app`.
pub struct Layout {
    pub routers: usize,
    /// Each router takes its share of an instance's connections as if there were so many routers.
    pub pool_shares: u16,
    /// The number of instances of each shard, with its primary.
    pub shards: Vec<usize>,
    pub mode: Mode,
    pub apply_delay: Duration,
    pub init_sql: &'static str,
    pub tables: Vec<Table>,
    pub reference_tables: Vec<&'static str>,
    pub parameters: BTreeMap<String, String>,
}

/// A router that does not run yet. All routers are members of the topology.
pub struct Router {
    pub data: PathBuf,
    /// The port for PostgreSQL clients.
    pub port: u16,
    /// `HOST:PORT` of the topology.
    pub http: String,
    admin: u16,
    pub process: Process,
}

/// The manager of an instance. It does not run yet.
pub struct Manager {
    pub data: PathBuf,
    /// The port of PostgreSQL.
    pub port: u16,
    pub http: u16,
    pub admin: u16,
    pub process: Process,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            routers: 1,
            pool_shares: 3,
            shards: vec![2],
            mode: Mode::default(),
            apply_delay: Duration::ZERO,
            init_sql: "CREATE TABLE data (id bigint PRIMARY KEY)",
            tables: Vec::new(),
            reference_tables: Vec::new(),
            parameters: [("shared_buffers".into(), "16MB".into())].into(),
        }
    }
}

impl Layout {
    /// Writes the settings. Returns the routers, and the managers of each shard.
    pub fn prepare(&self, place: &Place) -> (Vec<Router>, Vec<Vec<Manager>>) {
        let routers = Router::all(place, self.routers);
        let topology: Vec<_> = routers.iter().map(|router| router.http.clone()).collect();
        self.write_settings(&place.folder, &topology);

        let managers = |(shard, instances): (usize, &usize)| {
            (0..*instances).map(|ordinal| Manager::new(place, shard, ordinal)).collect()
        };
        (routers, self.shards.iter().enumerate().map(managers).collect())
    }

    /// `topology`: `HOST:PORT` of each router.
    pub fn write_settings(&self, folder: &Path, topology: &[String]) {
        let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();

        for (shard, instances) in self.shards.iter().enumerate() {
            let settings = self.shard_settings(*instances, topology);
            write(&format!("database-{shard}.json"), &json!(settings).to_string());
        }
        let sharding = json!({
            "shards": self.shards.len(), "routers": self.pool_shares, "topology": topology, "users": ["app"],
            "tables": self.tables, "referenceTables": self.reference_tables,
        });
        write("sharding.json", &sharding.to_string());

        // Secrets often end with a newline.
        std::fs::create_dir(folder.join("passwords")).unwrap();
        write("token", &format!("{TOKEN}\n"));
        write("passwords/app", &format!("{PASSWORD}\n"));
        write(&format!("passwords/{INTERNAL_USER}"), INTERNAL_PASSWORD);
    }

    fn shard_settings(&self, instances: usize, topology: &[String]) -> Settings {
        let init_sql = Some(self.init_sql.into());
        Settings {
            name: "store".into(),
            instances: instances.try_into().unwrap(),
            mode: self.mode,
            apply_delay_ms: self.apply_delay.as_millis().try_into().unwrap(),
            topology: topology.to_vec(),
            databases: vec![Database { name: "app".into(), init_sql, ..Database::default() }],
            users: vec![User { name: "app".into(), database: Some("app".into()), reads_only: false }],
            parameters: self.parameters.clone(),
        }
    }
}

impl Router {
    pub fn admin(&self) -> MemberClient {
        AdminClient::new(Duration::from_secs(5)).unwrap().member(loopback(self.admin), TOKEN)
    }

    fn all(place: &Place, count: usize) -> Vec<Self> {
        let peers =
            free_ports(count).into_iter().zip(0..).map(|(port, id)| format!("{id}={}", loopback(port)));
        let peers = peers.collect::<Vec<_>>().join(",");
        (0..count).map(|id| Self::new(place, id, &peers)).collect()
    }

    fn new(place: &Place, id: usize, peers: &str) -> Self {
        let folder = &place.folder;
        let [port, http, admin] = std::array::from_fn(|_| free_port());
        let http = loopback(http).to_string();
        let data = folder.join(format!("router-{id}"));

        let mut command = place.command("router");
        command
            .args(["--id", &id.to_string(), "--peers", peers])
            .args(["--http", &http, "--postgres", &loopback(port).to_string(), "--data"])
            .arg(&data)
            .env("QUARTET_SETTINGS", folder.join("sharding.json"))
            .env("QUARTET_PASSWORDS", folder.join("passwords"))
            .env("QUARTET_TOPOLOGY_TOKEN_FILE", folder.join("token"))
            .env("QUARTET_ADMIN", loopback(admin).to_string())
            .env("QUARTET_ADMIN_TOKEN_FILE", folder.join("token"))
            .env("QUARTET_BACKUPS", folder)
            .env("QUARTET_RESTORE_POINT_INTERVAL", if id == 0 { "2s" } else { "1m" });

        let process = Process::logged(command, folder.join(format!("log-router-{id}")));
        Self { data, port, http, admin, process }
    }
}

impl Manager {
    pub fn new(place: &Place, shard: usize, ordinal: usize) -> Self {
        let folder = &place.folder;
        let [port, http, admin] = std::array::from_fn(|_| free_port());
        let [data, run, log] =
            ["data", "run", "log"].map(|name| folder.join(format!("{name}-{shard}-{ordinal}")));
        let ports = [("listen", port), ("http", http), ("admin", admin)];

        let mut command = place.command("postgres");
        command
            .args([format!("--shard={shard}"), format!("--id={ordinal}")])
            .args(ports.map(|(flag, port)| format!("--{flag}={}", loopback(port))))
            .arg("--data")
            .arg(&data)
            .arg("--run-dir")
            .arg(run)
            .env("QUARTET_ADDRESS", loopback(port).to_string())
            .env("QUARTET_DRAIN_TIMEOUT", "10s")
            .env("QUARTET_SETTINGS", folder.join(format!("database-{shard}.json")))
            .env("QUARTET_PASSWORDS", folder.join("passwords"))
            .env("QUARTET_ADMIN_TOKEN_FILE", folder.join("token"))
            .env("QUARTET_BACKUPS", folder);

        Self { data, port, http, admin, process: Process::logged(command, log) }
    }
}
