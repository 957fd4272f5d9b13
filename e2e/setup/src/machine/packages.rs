//! Installs packages of the distribution if one of their programs is missing.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::sync::Mutex;

use super::services;
use crate::command::{Command, in_path};
use crate::paths::Paths;

const INSTALL_DEADLINE: Duration = Duration::from_mins(10);

/// A program and the package that contains it.
type Program = (&'static str, &'static str);

/// For crates with C code: PostgreSQL's parser needs libclang, and static binaries need musl.
pub const COMPILERS: &[Program] = &[("clang", "clang"), ("musl-gcc", "musl-tools")];
/// For routes from this machine to the pods.
pub const ROUTES: &[Program] = &[("ip", "iproute2")];
pub const ENGINE: &[Program] = &[
    ("dockerd", "docker.io"),
    ("containerd", "containerd"),
    ("runc", "runc"),
    ("iptables", "iptables"),
    ("jq", "jq"),
];
pub const BROWSER: &[Program] = &[("chromium", "chromium"), ("chromedriver", "chromium-driver")];
/// For the tests of ShardedDatabase that run as local processes, and the archive of released volumes.
pub const POSTGRES: &[Program] =
    &[("pg_lsclusters", "postgresql"), ("pgbackrest", "pgbackrest"), ("xz", "xz-utils")];
/// The reference for splitting `initSql`.
pub const MARIADB_CLIENT: &[Program] = &[("mariadb", "mariadb-client-core")];
/// For the tests of GaleraCluster that run as local processes.
pub const GALERA: &[Program] =
    &[("wsrep_sst_rsync", "mariadb-server"), ("mariadb-backup", "mariadb-backup"), ("unshare", "util-linux")];
/// The packages for the client programs in node/app/tests/sql_tools.
pub const SQL_TOOLS: &[Program] =
    &[("python3", "python3-venv"), ("npm", "npm"), ("javac", "default-jdk-headless"), ("mvn", "maven")];
/// For the tests of StorageCluster: clients of S3, and a server for the copy of the metadata.
pub const STORAGE_TOOLS: &[Program] =
    &[("rclone", "rclone"), ("restic", "restic"), ("mariadbd", "mariadb-server-core")];
/// `redis-cli`, and the server without its service.
pub const REDIS_TOOLS: &[Program] = &[("redis-check-rdb", "redis-tools")];
/// Clients with TLS, and a capture of what they and the members send.
pub const TLS_TOOLS: &[Program] =
    &[("curl", "curl"), ("psql", "postgresql-client"), ("tcpdump", "tcpdump"), ("nsenter", "util-linux")];
/// The packages for building the node image.
pub const NODE_IMAGE: &[Program] = &[("debootstrap", "debootstrap"), ("jq", "jq")];
/// For the later sections of the quickstart.
pub const QUICKSTART: &[Program] = &[("jq", "jq"), ("psql", "postgresql-client")];

/// All that the unit tests need.
pub const UNIT_TESTS: &[&[Program]] =
    &[POSTGRES, SQL_TOOLS, STORAGE_TOOLS, MARIADB_CLIENT, REDIS_TOOLS, GALERA];
/// All that scenarios outside of the default run install.
pub const LONG_SCENARIOS: &[&[Program]] = &[BROWSER, QUICKSTART, MARIADB_CLIENT, TLS_TOOLS];

/// apt-get cannot run twice at the same time.
static LOCK: Mutex<()> = Mutex::const_new(());

/// Installs and returns the missing packages.
pub async fn install(paths: &Paths, programs: &[Program]) -> Result<Vec<&'static str>> {
    let _lock = LOCK.lock().await;
    let missing = missing(programs);
    if missing.is_empty() {
        return Ok(missing);
    }
    if !can_install() {
        bail!("missing packages: {}; install them, which needs root and apt-get here", missing.join(", "));
    }
    let log = paths.logs().join("packages.log");
    let apt = |args: &[&str]| {
        Command::new("apt-get").args(args).env("DEBIAN_FRONTEND", "noninteractive").deadline(INSTALL_DEADLINE)
    };
    // Ignore errors: the package list of an unrelated repository may be unreadable. Otherwise the installation fails.
    apt(&["update", "-q"]).logged(&log).await.ok();
    // Without --no-remove, MariaDB would replace this machine's MySQL.
    let install = apt(&["install", "-y", "-q", "--no-install-recommends", "--no-remove"]).args(&missing);
    let install = Box::pin(install.env(services::NO_START, "1").logged(&log));
    Box::pin(services::without_starting(&missing, install)).await?;
    Ok(missing)
}

/// The packages that [`install`] would install.
pub fn installable(programs: &[Program]) -> Vec<&'static str> {
    if can_install() { missing(programs) } else { Vec::new() }
}

/// The packages that are missing and that [`install`] cannot install.
pub fn unavailable(programs: &[Program]) -> Vec<&'static str> {
    if can_install() { Vec::new() } else { missing(programs) }
}

fn missing(programs: &[Program]) -> Vec<&'static str> {
    programs.iter().filter(|(name, _)| !present(name)).map(|(_, package)| *package).collect()
}

fn can_install() -> bool {
    super::is_root() && in_path("apt-get")
}

/// A user's PATH may lack the sbin directories.
fn present(program: &str) -> bool {
    in_path(program)
        || ["/usr/sbin", "/sbin"].iter().any(|dir| std::path::Path::new(dir).join(program).is_file())
}
