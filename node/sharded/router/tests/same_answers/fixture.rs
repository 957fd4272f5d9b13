//! Starts PostgreSQL servers on this machine, and routers for two of them.

use std::process::Command;
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::{Duration, Instant};

use quartet_client::database::INTERNAL_USER;
use quartet_client::sharding::Settings;
use quartet_router::{Options, Router};
use quartet_test_support::installed::{self, run};
use quartet_test_support::{Postgres, until, until_true};
use quartet_topology::view::{Primary, Replica, Shard, View};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_postgres::{Client, NoTls};

const USER: &str = "app";
pub(crate) const PASSWORD: &str = "a b'c";

/// One runtime for all tests, so that no task outlives its runtime.
pub(crate) fn shared() -> &'static Runtime {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    &RUNTIME
}

/// A PostgreSQL server with its own port. Stopped when this is dropped.
pub(crate) struct Server {
    running: quartet_test_support::Server,
    _template: Arc<Postgres>,
}

impl Server {
    pub(crate) fn start() -> Self {
        static TEMPLATE: Mutex<Weak<Postgres>> = Mutex::new(Weak::new());
        Self::of(quartet_test_support::shared(&TEMPLATE, || template(Postgres::create)))
    }

    pub(crate) fn start_version_18() -> Self {
        static TEMPLATE: Mutex<Weak<Postgres>> = Mutex::new(Weak::new());
        let create = |options: &[&str], setup: &str| {
            Postgres::create_with(installed::postgres("18.6"), options, setup)
        };
        Self::of(quartet_test_support::shared(&TEMPLATE, || template(create)))
    }

    fn of(template: Arc<Postgres>) -> Self {
        let settings = [
            "max_connections=80",
            "max_prepared_transactions=20",
            "shared_buffers=16MB",
            "log_min_messages=log",
        ];
        Self { running: template.start(&settings), _template: template }
    }

    /// Another server with the same data and OIDs, like a replica that gets no more changes.
    pub(crate) fn copy(&self) -> Self {
        let mut copy = Self::start();
        copy.running.process.kill();
        let data = copy.running.folder.path().join("data");
        std::fs::remove_dir_all(&data).unwrap();

        let source = format!("postgresql://{INTERNAL_USER}@{}", self.address());
        let mut backup = Command::new("pg_basebackup");
        run(backup
            .env("PGPASSWORD", PASSWORD)
            .args(["--no-sync", "--checkpoint=fast", "-d", &source, "-D"])
            .arg(&data));
        run(Command::new("chown")
            .arg("-R")
            .arg("--reference")
            .arg(self.running.folder.path().join("data"))
            .arg(&data));

        copy.running.process.start();
        copy
    }

    pub(crate) fn log(&self) -> String {
        self.running.process.output()
    }

    pub(crate) fn port(&self) -> u16 {
        self.running.port
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.running.port)
    }

    pub(crate) async fn client(&self, database: &str) -> Client {
        connect(self.running.port, USER, database).await
    }

    pub(crate) async fn superuser(&self) -> Client {
        connect(self.running.port, INTERNAL_USER, "postgres").await
    }

    /// Waits until a query returns true.
    pub(crate) async fn until(&self, condition: &str) {
        let (client, query) = (self.superuser().await, format!("SELECT {condition}"));
        until_true(condition, async || client.query_one(&query, &[]).await.unwrap().get(0)).await;
    }
}

/// Waits until the server accepts connections.
async fn connect(port: u16, user: &str, database: &str) -> Client {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(port).user(user).password(PASSWORD).dbname(database);
    let is_starting = |error: &tokio_postgres::Error| error.code().is_none_or(|it| it.code() == "57P03");
    let answer =
        async move || Some(config.connect(NoTls).await).filter(|it| !it.as_ref().is_err_and(is_starting));
    let (client, connection) = until("the server accepts connections", answer).await.unwrap();
    tokio::spawn(connection);
    client
}

/// It uses a linguistic sort order instead of byte order.
fn template(create: fn(&[&str], &str) -> Postgres) -> Postgres {
    let access = ["-U", INTERNAL_USER, "--auth-host=scram-sha-256"];
    let locale = ["--locale=C.UTF-8", "--locale-provider=icu", "--icu-locale=en-US"];
    let password = PASSWORD.replace('\'', "''");
    let setup = format!(
        "ALTER ROLE {INTERNAL_USER} PASSWORD '{password}'
         CREATE ROLE {USER} LOGIN PASSWORD '{password}'
         ALTER DATABASE postgres OWNER TO {USER}\n"
    );
    create(&[access, locale].concat(), &setup)
}

/// Two shards and two routers. The database is one that no manager has created, so it has the hash of format version 1.
pub(crate) struct Cluster {
    pub(crate) shards: Vec<Server>,
    pub(crate) view: watch::Sender<View>,
    pub(crate) settings: watch::Sender<Arc<Settings>>,
    pub(crate) ports: Vec<u16>,
    pub(crate) passwords: TempDir,
    routers: Vec<Arc<Router>>,
    stop: watch::Sender<u32>,
}

const SETTINGS: &str = r#"{
  "shards": 2, "users": ["app"],
  "tables": [
    {"table": "data", "column": "id", "range": [{"shard": 0, "from": 1, "to": 6}, {"shard": 1, "from": 6}]},
    {"table": "orders", "column": "customer", "hash": {}},
    {"table": "items", "column": "customer", "hash": {}},
    {"table": "tickets", "column": "id", "hash": {}},
    {"table": "people", "column": "name", "hash": {}},
    {"table": "events", "column": "id", "hash": {}}
  ],
  "referenceTables": ["countries"]
}"#;

impl Cluster {
    pub(crate) async fn start() -> Self {
        Self::with(|_| {}).await
    }

    pub(crate) async fn with(change: impl FnOnce(&mut Settings)) -> Self {
        Self::over(vec![Server::start(), Server::start()], change).await
    }

    pub(crate) async fn with_one_shard(server: Server) -> Self {
        Self::over(vec![server], |settings| {
            settings.shards = 1;
            settings.tables.clear();
            settings.reference_tables.clear();
        })
        .await
    }

    pub(crate) async fn over(shards: Vec<Server>, change: impl FnOnce(&mut Settings)) -> Self {
        for shard in &shards {
            shard.client("postgres").await;
        }
        let mut settings: Settings = serde_json::from_str(SETTINGS).unwrap();
        change(&mut settings);
        settings.check().unwrap();
        let passwords = tempfile::tempdir().unwrap();
        for user in [USER, INTERNAL_USER] {
            std::fs::write(passwords.path().join(user), format!("{PASSWORD}\n")).unwrap();
        }
        let view = watch::Sender::new(view(&shards, Duration::from_mins(10)));
        let options = Options {
            security: quartet_security::Security::default(),
            passwords: passwords.path().to_owned(),
            max_connections: 20,
            primary_within: Duration::from_secs(5),
        };
        let (settings, stop, mut ports) =
            (watch::Sender::new(Arc::new(settings)), watch::Sender::new(0), Vec::new());
        let mut routers = Vec::new();
        for _ in 0..2 {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            ports.push(listener.local_addr().unwrap().port());
            let router = Router::new(options.clone(), settings.subscribe(), view.subscribe());
            routers.push(router.clone());
            tokio::spawn(router.serve(listener, stop.subscribe(), Duration::from_secs(1)));
        }
        Self { shards, view, settings, ports, passwords, routers, stop }
    }

    pub(crate) async fn client(&self) -> Client {
        connect(self.ports[0], USER, "postgres").await
    }

    /// A client of the second router.
    pub(crate) async fn other_client(&self) -> Client {
        connect(self.ports[1], USER, "postgres").await
    }

    /// A metric of the first router, with its labels.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let (mut registry, mut text) = (prometheus_client::registry::Registry::default(), String::new());
        self.routers[0].register_metrics(&mut registry);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.map_or(0, |value| value.parse().unwrap())
    }

    pub(crate) fn stop(&self) {
        self.stop.send_replace(1);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A view in which each server is the primary of a shard.
pub(crate) fn view(shards: &[Server], lease: Duration) -> View {
    let shard = |server: &Server| Shard {
        term: 1,
        primary: Some(Primary {
            address: server.address(),
            lease_until: Instant::now() + lease,
            full: false,
        }),
        ..Shard::default()
    };
    View { shards: shards.iter().map(shard).collect() }
}

pub(crate) fn replica(server: &Server, lag: Duration) -> Replica {
    Replica { address: server.address(), lag, staleness: lag, replayed: 0 }
}
