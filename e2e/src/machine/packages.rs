//! Installs packages of the distribution if one of their programs is missing.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::sync::Mutex;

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
/// The reference for splitting `initSql`.
pub const MARIADB_CLIENT: &[Program] = &[("mariadb", "mariadb-client-core")];
/// For the client programs in node/app/tests/sql_tools.
pub const SQL_TOOLS: &[Program] =
    &[("python3", "python3-venv"), ("npm", "npm"), ("javac", "default-jdk-headless"), ("mvn", "maven")];
/// For building the node image.
pub const NODE_IMAGE: &[Program] = &[("debootstrap", "debootstrap"), ("jq", "jq")];

/// apt-get cannot run twice at the same time.
static LOCK: Mutex<()> = Mutex::const_new(());

/// Installs and returns the missing packages.
pub async fn install(paths: &Paths, programs: &[Program]) -> Result<Vec<&'static str>> {
    let _lock = LOCK.lock().await;
    let missing: Vec<_> =
        programs.iter().filter(|(name, _)| !present(name)).map(|(_, package)| *package).collect();
    if missing.is_empty() {
        return Ok(missing);
    }
    if !in_path("apt-get") {
        bail!("missing: {}; install them (apt-get was not found)", missing.join(", "));
    }
    let log = paths.logs().join("packages.log");
    let apt = |args: &[&str]| {
        Command::new("apt-get").args(args).env("DEBIAN_FRONTEND", "noninteractive").deadline(INSTALL_DEADLINE)
    };
    // Ignore errors: the package list of an unrelated repository may be unreadable. Otherwise the installation fails.
    apt(&["update", "-q"]).logged(&log).await.ok();
    apt(&["install", "-y", "-q", "--no-install-recommends"]).args(&missing).logged(&log).await?;
    Ok(missing)
}

/// A user's PATH may lack the sbin directories.
fn present(program: &str) -> bool {
    in_path(program)
        || ["/usr/sbin", "/sbin"].iter().any(|dir| std::path::Path::new(dir).join(program).is_file())
}
