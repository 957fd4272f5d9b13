//! Starts PostgreSQL servers on this machine, and routers for two of them.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::{Duration, Instant};

use quartet_client::database::INTERNAL_USER;
use quartet_client::sharding::Settings;
use quartet_router::{Options, Router};
use quartet_topology::view::{Primary, Replica, Shard, View};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_postgres::{Client, NoTls};

const USER: &str = "app";
const PASSWORD: &str = "a b'c";
const READY_WITHIN: Duration = Duration::from_secs(30);

/// One runtime for all tests, so that no task outlives its runtime.
pub(crate) fn shared() -> &'static Runtime {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    &RUNTIME
}

/// A PostgreSQL server with its own port. Stopped when this is dropped.
pub(crate) struct Server {
    process: Child,
    port: u16,
    _data: TempDir,
    _template: Arc<TempDir>,
}

impl Server {
    pub(crate) fn start() -> Self {
        let (data, template) = (folder(), template());
        let own = data.path().join("data");
        let copied = as_postgres(Command::new("cp").arg("-r").arg(template.path().join("data")).arg(&own))
            .status()
            .unwrap();
        assert!(copied.success());
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
        let mut server = Command::new(program("postgres"));
        server.arg("-D").arg(&own).args(["-p", &port.to_string(), "-h", "127.0.0.1", "-k", "", "-F"]);
        server.args([
            "-c",
            "max_connections=80",
            "-c",
            "max_prepared_transactions=20",
            "-c",
            "shared_buffers=16MB",
            "-c",
            "log_min_messages=fatal",
        ]);
        let process = as_postgres(&mut server).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        Self { process, port, _data: data, _template: template }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) async fn client(&self, database: &str) -> Client {
        connect(self.port, USER, database).await
    }

    pub(crate) async fn superuser(&self) -> Client {
        connect(self.port, INTERNAL_USER, "postgres").await
    }

    /// Waits until a query returns true.
    pub(crate) async fn until(&self, condition: &str) {
        let (client, deadline) = (self.superuser().await, Instant::now() + READY_WITHIN);
        while !client.query_one(&format!("SELECT {condition}"), &[]).await.unwrap().get::<_, bool>(0) {
            assert!(Instant::now() < deadline, "not true in time: {condition}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGQUIT: stops at once and removes the shared memory.
        let _ = Command::new("kill").args(["-QUIT", &self.process.id().to_string()]).status();
        let _ = self.process.wait();
    }
}

/// Waits until the server accepts connections.
async fn connect(port: u16, user: &str, database: &str) -> Client {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(port).user(user).password(PASSWORD).dbname(database);
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        match config.connect(NoTls).await {
            Ok((client, connection)) => {
                tokio::spawn(connection);
                return client;
            }
            Err(error)
                if Instant::now() > deadline || error.code().is_some_and(|it| it.code() != "57P03") =>
            {
                panic!("cannot connect: {error:?}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

fn program(name: &str) -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is not installed");
    let mut folders: Vec<PathBuf> = versions.map(|version| version.unwrap().path().join("bin")).collect();
    folders.sort();
    folders.pop().expect("PostgreSQL is not installed").join(name)
}

/// PostgreSQL does not run as root.
fn as_postgres(command: &mut Command) -> &mut Command {
    let id = |flag| {
        let known = Command::new("id").args([flag, "postgres"]).output().unwrap();
        String::from_utf8(known.stdout).unwrap().trim().parse::<u32>()
    };
    let root =
        String::from_utf8(Command::new("id").arg("-u").output().unwrap().stdout).unwrap().trim() == "0";
    if root {
        command.uid(id("-u").unwrap()).gid(id("-g").unwrap()).current_dir("/");
    }
    command
}

/// A directory that PostgreSQL's user can write to.
fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    folder
}

/// An empty data directory that is copied for each server. Deleted after the last server has stopped. It uses a
/// linguistic sort order instead of byte order.
fn template() -> Arc<TempDir> {
    static MADE: Mutex<Weak<TempDir>> = Mutex::new(Weak::new());
    let mut made = MADE.lock().unwrap();
    if let Some(template) = made.upgrade() {
        return template;
    }
    let template = Arc::new(folder());
    let password = template.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    std::fs::set_permissions(&password, std::fs::Permissions::from_mode(0o644)).unwrap();
    let mut initdb = Command::new(program("initdb"));
    initdb.arg("-D").arg(template.path().join("data")).arg("--pwfile").arg(&password);
    initdb.args(["-U", INTERNAL_USER, "-A", "scram-sha-256", "--no-sync", "-E", "UTF8"]);
    initdb.args(["--locale=C.UTF-8", "--locale-provider=icu", "--icu-locale=en-US"]);
    let done = as_postgres(&mut initdb).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let setup = template.path().join("setup");
    let password = PASSWORD.replace('\'', "''");
    std::fs::write(
        &setup,
        format!("CREATE ROLE {USER} LOGIN PASSWORD '{password}'\nALTER DATABASE postgres OWNER TO {USER}\n"),
    )
    .unwrap();
    let mut single = Command::new(program("postgres"));
    single.args(["--single", "-F", "-D"]).arg(template.path().join("data")).arg("postgres");
    assert!(
        as_postgres(&mut single)
            .stdin(std::fs::File::open(setup).unwrap())
            .output()
            .unwrap()
            .status
            .success()
    );
    *made = Arc::downgrade(&template);
    template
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
        sync: false,
        replicas: Vec::new(),
    };
    View { shards: shards.iter().map(shard).collect() }
}

pub(crate) fn replica(server: &Server, lag: Duration) -> Replica {
    Replica { address: server.address(), lag, staleness: lag, replayed: 0 }
}
