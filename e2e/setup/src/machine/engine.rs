//! Provides a running Docker engine: the existing one, or the distribution's, which is installed and started.

use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::command::{Command, tail_of};
use crate::machine::{packages, stamp};
use crate::paths::Paths;
use crate::wait::until;

const RUNC_BOUNDED: &str = include_str!("../../../kind/runc-bounded");
const START_DEADLINE: Duration = Duration::from_mins(1);
/// dockerd takes about 10 s to stop its containers.
const STOP_DEADLINE: Duration = Duration::from_secs(30);
const PID_FILE: &str = "/var/run/docker.pid";
const CAP_SYS_RESOURCE: u32 = 24;

/// Returns a description of the engine.
pub async fn ensure(paths: &Paths) -> Result<String> {
    // Even if the engine runs already: it may use the wrapper, and the cache may have been deleted.
    let runtime = bounded_runtime(paths)?;
    if let Some(version) = version().await {
        return Ok(format!("Docker {version} is running"));
    }
    ensure!(super::is_root(), "`docker info` fails; install and start Docker, and let this user use it");
    packages::install(paths, packages::ENGINE).await?;
    if Path::new("/run/systemd/system").exists() {
        let start = Command::new("systemctl").args(["start", "docker"]);
        start.logged(&paths.logs().join("docker.log")).await?;
    } else {
        spawn(paths, runtime.as_deref()).await?;
    }
    wait(paths).await
}

async fn version() -> Option<String> {
    let info =
        Command::new("docker").args(["info", "-f", "{{.ServerVersion}}"]).deadline(Duration::from_secs(20));
    info.text().await.ok().map(|text| text.trim().to_owned()).filter(|version| !version.is_empty())
}

/// A wrapper of runc for machines that do not allow programs to raise limits.
fn bounded_runtime(paths: &Paths) -> Result<Option<PathBuf>> {
    if may_raise_limits() {
        return Ok(None);
    }
    let wrapper = paths.bin().join("runc-bounded");
    let is_current = std::fs::read_to_string(&wrapper).is_ok_and(|text| text == RUNC_BOUNDED);
    if !is_current {
        std::fs::create_dir_all(paths.bin())?;
        stamp::replace(&wrapper, RUNC_BOUNDED.as_bytes())?;
        std::fs::set_permissions(&wrapper, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    }
    Ok(Some(wrapper))
}

async fn spawn(paths: &Paths, runtime: Option<&Path>) -> Result<()> {
    remove_stale_pid_file().await?;
    let log = log(paths);
    std::fs::create_dir_all(log.parent().unwrap_or(Path::new("/")))?;
    let output = OpenOptions::new().create(true).append(true).open(&log).context("open dockerd's log")?;
    // In a new session, so that the engine survives this run and its terminal.
    let mut command = tokio::process::Command::new("setsid");
    command.args(["--fork", "dockerd", "--log-level=warn"]);
    if let Some(runtime) = runtime {
        command.arg(format!("--add-runtime=bounded={}", runtime.display()));
        command.arg("--default-runtime=bounded");
    }
    let errors = output.try_clone()?;
    let status = command.stdin(Stdio::null()).stdout(output).stderr(errors).status().await?;
    if !status.success() {
        bail!("dockerd did not start: {status}");
    }
    Ok(())
}

/// dockerd does not start while another one is stopping, or if a pid file was left by a reboot.
async fn remove_stale_pid_file() -> Result<()> {
    let path = Path::new(PID_FILE);
    let Ok(pid) = std::fs::read_to_string(path) else { return Ok(()) };
    until("an unresponsive dockerd to exit", STOP_DEADLINE, async || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
        ensure!(
            !is_alive(&stat),
            "dockerd (process {}) is unresponsive and does not exit; stop it yourself",
            pid.trim()
        );
        Ok(())
    })
    .await?;
    match std::fs::remove_file(path) {
        // dockerd removed it while stopping.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.context("remove dockerd's stale pid file"),
    }
}

/// False for a zombie, and if another program has the process ID now.
fn is_alive(stat: &str) -> bool {
    stat.split_once(" (dockerd) ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

/// Some machines do not grant CAP_SYS_RESOURCE. The hosts of kind's published images then do not start, because
/// privileged containers request every capability.
pub fn may_raise_limits() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    bounding_set(&status).is_none_or(|set| set & (1 << CAP_SYS_RESOURCE) != 0)
}

fn bounding_set(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("CapBnd:"))?;
    u64::from_str_radix(line.trim(), 16).ok()
}

async fn wait(paths: &Paths) -> Result<String> {
    let answer = async || version().await.context("Docker is not running");
    let started = until("dockerd to respond", START_DEADLINE, answer).await;
    let started =
        started.with_context(|| format!("last lines of dockerd's log:\n{}", tail_of(&log(paths), 0)))?;
    Ok(format!("started Docker {started}"))
}

fn log(paths: &Paths) -> PathBuf {
    paths.cache().join("log/dockerd.log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zombie_engine_is_dead() {
        assert!(is_alive("7 (dockerd) S 1 7 7"));
        assert!(!is_alive("7 (dockerd) Z 1 7 7"));
        assert!(!is_alive("7 (bash) S 1 7 7"));
        assert!(!is_alive(""));
    }

    #[test]
    fn the_bounding_set_shows_a_missing_capability() {
        let set = bounding_set("Name:\tx\nCapBnd:\t000001fffeffffff\nCapAmb:\t0\n").unwrap();
        assert_eq!(set & (1 << CAP_SYS_RESOURCE), 0);
        assert_ne!(set & (1 << 21), 0);
        assert_eq!(bounding_set("Name:\tx\n"), None);
    }
}
