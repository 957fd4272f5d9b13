//! Installs packages of the distribution if one of their programs is missing.

use std::time::Duration;

use anyhow::{Result, bail};
pub use quartet_start::packages::*;
use tokio::sync::Mutex;

use super::services;
use crate::command::Command;
use crate::paths::Paths;

const INSTALL_DEADLINE: Duration = Duration::from_mins(10);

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
