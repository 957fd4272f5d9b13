//! Tests the files in docs/clients with their tools against a `quartet-node dev`.

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quartet_client::{StorageClient, SyncClient};
use serde_json::Value;

use crate::checks::with_dev;
use crate::command::Command;
use crate::machine::tools;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const DEADLINE: Duration = Duration::from_mins(10);
const READY: Duration = Duration::from_mins(1);
const MEMBERS: u16 = 3;
const NEWMAN: &str = "newman@6.2.2";
const USERS: &str = "200";

pub async fn check(paths: &Paths, progress: &Progress, profile: &str) -> Result<()> {
    tools::ensure(paths, progress, tools::Need::Clients).await?;
    let newman = npm_program(paths, NEWMAN, "newman").await.context("install newman")?;
    let base = free_ports()?;
    let (sync, storage) = (base, base + MEMBERS);
    let arguments = format!("--console off --http-base {sync} --storage-base {storage}");
    let [sync, storage] = [sync, storage].map(|port| format!("http://127.0.0.1:{port}"));
    with_dev(paths, profile, "clients", &arguments, use_all(paths, &newman, &sync, &storage)).await
}

async fn use_all(paths: &Paths, newman: &Path, sync: &str, storage: &str) -> Result<()> {
    let (locks, files) = (SyncClient::new(sync)?, StorageClient::new(storage)?);
    until("the members to be ready", READY, async || {
        ensure!(locks.is_ready().await? && files.is_ready().await?, "not ready");
        Ok(())
    })
    .await?;
    let folder = paths.checkout().join("docs/clients");
    let log = paths.logs().join("check-clients.log");
    let documents = ["synccluster.openapi.json", "storagecluster.openapi.json"];
    let validate = Command::new(tools::path(paths, "openapi-spec-validator")).args(documents);
    validate.dir(&folder).logged(&log).await?;
    Command::new(newman)
        .args(["run", "quartet.postman_collection.json", "--environment", "quartet.postman_environment.json"])
        .args(["--env-var", &format!("sync={sync}"), "--env-var", &format!("storage={storage}")])
        .env("PATH", search_path(paths))
        .dir(&folder)
        .logged(&log)
        .await?;
    let output = Command::new(tools::path(paths, "locust"))
        .args(["-f", "locustfile.py", "--host", sync, "--headless", "--json", "--loglevel", "WARNING"])
        .args(["--users", USERS, "--spawn-rate", USERS, "--run-time", "5s"])
        .dir(&folder)
        .text()
        .await?;
    let requests: Value =
        serde_json::from_str(&output).with_context(|| format!("output of locust: {output}"))?;
    let requests = requests.as_array().into_iter().flatten();
    let count = requests.filter_map(|path| path["num_requests"].as_u64()).sum::<u64>();
    ensure!(count > 0, "locust made no requests: {output}");
    Ok(())
}

/// npm and its packages look for `node` in PATH.
pub(crate) fn search_path(paths: &Paths) -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":");
    path.push(paths.bin());
    path
}

/// A program of this package. Installs it into the cache if it is missing.
pub(crate) async fn npm_program(paths: &Paths, package: &str, name: &str) -> Result<PathBuf> {
    let folder = paths.cache().join("npm").join(package);
    let program = folder.join("node_modules/.bin").join(name);
    if !program.is_file() {
        let install =
            Command::new(tools::path(paths, "npm")).args(["install", "--no-audit", "--no-fund", "--prefix"]);
        let install = install.arg(&folder).arg(package).env("PATH", search_path(paths)).deadline(DEADLINE);
        install.logged(&paths.logs().join("npm.log")).await?;
    }
    Ok(program)
}

/// The first port of a free range for all members.
fn free_ports() -> Result<u16> {
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    // Below the kernel's range for outgoing connections.
    let mut firsts = (12_000..32_000).step_by(10);
    firsts.find(|first| (0..2 * MEMBERS).all(|next| is_free(first + next))).context("no free ports")
}
