//! `lock run`: holds a lock of a SyncCluster while a command runs.

use std::collections::HashSet;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, Subcommand};
use quartet_client::lock::{Acquire, Mode, WAIT_MS_MAX};
use quartet_client::{LockGuard, SyncClient};
use quartet_supervise::Children;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::To;
use crate::values::{between, duration, millis};

const NOT_ACQUIRED: u8 = 75;
const LOST: u8 = 76;
const CANNOT_START: u8 = 127;
/// How long errors are retried while acquiring. Enough for an election or a restart of a member.
const ERRORS_FOR: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Runs a command while holding a lock, and stops it if the lock is lost
    ///
    /// The command gets QUARTET_FENCING_TOKEN and QUARTET_LOCK_OWNER. The exit code is that of the command, 75 if the lock
    /// was not acquired within --wait, or 76 if it was lost.
    Run(Run),
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Name of the lock
    name: String,
    /// Allows other holders with --shared at the same time
    #[arg(long, env = "QUARTET_LOCK_SHARED")]
    shared: bool,
    /// How long the lock lasts without a renewal [default: the cluster's setting]
    #[arg(long, env = "QUARTET_LOCK_TTL", value_parser = between("1s", "24h"))]
    ttl: Option<Duration>,
    /// How long to wait for the lock [default: without a limit]
    #[arg(long, env = "QUARTET_LOCK_WAIT", value_parser = duration)]
    wait: Option<Duration>,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(crate) async fn run(
    To { server, login, command: Command::Run(run) }: To<Command>,
) -> anyhow::Result<ExitCode> {
    let client = SyncClient::with_credentials(&server, &login.credentials()?)
        .context("--server, --ca-file or --token")?;
    let (name, owner) = (&run.name, owner());
    let Some(guard) = acquire(&client, &run, &owner).await? else {
        eprintln!("quartet-node: another owner holds the lock {name:?}");
        return Ok(NOT_ACQUIRED.into());
    };
    let code = guard.run(execute(&run.command, &owner, &guard)).await;
    let Ok(code) = code else {
        // A fifth of the TTL is left.
        stop_all(guard.ttl() / 10).await;
        eprintln!("quartet-node: the lock {name:?} was lost or could not be renewed; stopped the command");
        // If it only could not be renewed, the next owner need not wait for its TTL.
        let _ = tokio::time::timeout(guard.ttl() / 10, guard.release()).await;
        return Ok(LOST.into());
    };
    match guard.release().await {
        Ok(()) => {}
        Err(error) if error.code() == Some("not_held") => {
            eprintln!("quartet-node: the lock {name:?} was lost before the command ended");
            return Ok(LOST.into());
        }
        Err(error) => {
            eprintln!("quartet-node: cannot release the lock {name:?}; it ends with its TTL: {error}");
        }
    }
    code.map(Into::into)
}

/// Unique, and tells people where the command runs.
fn owner() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}:{}:{}", host.trim(), std::process::id(), uuid::Uuid::new_v4().simple())
}

/// None if others hold the lock until the end of the wait.
async fn acquire(client: &SyncClient, run: &Run, owner: &str) -> anyhow::Result<Option<LockGuard>> {
    let mode = if run.shared { Mode::Shared } else { Mode::Exclusive };
    let (began, mut failing_since) = (Instant::now(), None);
    let left_ms = || run.wait.map_or(u64::MAX, |wait| millis(wait.saturating_sub(began.elapsed())));
    loop {
        let (ttl_ms, wait_ms) = (run.ttl.map(millis), Some(left_ms().min(WAIT_MS_MAX)));
        let acquire = Acquire { resource: run.name.clone(), owner: owner.into(), mode, ttl_ms, wait_ms };
        let sent = Instant::now();
        match client.hold(&acquire).await {
            Ok(guard) => return Ok(Some(guard)),
            Err(error) if error.code() == Some("held") => {
                if left_ms() == 0 {
                    return Ok(None);
                }
                failing_since = None;
            }
            Err(error) => {
                // A request that waited for long was not failing all the time.
                failing_since = failing_since.filter(|_| sent.elapsed() < ERRORS_FOR * 2);
                let is_transient = error.is_retryable() || error.code() == Some("lost");
                if !is_transient || failing_since.get_or_insert_with(Instant::now).elapsed() > ERRORS_FOR {
                    return Err(error).with_context(|| format!("cannot acquire the lock {:?}", run.name));
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// Returns the exit code, as a shell reports it. Signals that would end this process are passed on.
async fn execute(words: &[OsString], owner: &str, guard: &LockGuard) -> anyhow::Result<u8> {
    let (program, arguments) = words.split_first().context("the command is missing")?;
    let mut stops = crate::process::stops()?;
    let listen = |kind| signal(kind).context("cannot listen for signals");
    let mut exits = listen(SignalKind::child())?;
    // The command stays in this process group, so that it can use the terminal. Its descendants are found as orphans.
    Children::default().adopt();
    let mut command = std::process::Command::new(program);
    command.args(arguments).env("QUARTET_LOCK_OWNER", owner);
    command.env("QUARTET_FENCING_TOKEN", guard.fencing_token().to_string());
    end_with_this_process(&mut command);
    let child = match command.spawn() {
        Ok(child) => Pid::from_child(&child),
        Err(error) => {
            eprintln!("quartet-node: cannot start {}: {error}", program.display());
            return Ok(CANNOT_START);
        }
    };
    // Only now, so that the command ignores them if this process did, as with nohup.
    let (mut hangups, mut quits) = (listen(SignalKind::hangup())?, listen(SignalKind::quit())?);
    loop {
        let passed_on = tokio::select! {
            Ok(()) = stops.changed() => Some(Signal::TERM),
            _ = hangups.recv() => Some(Signal::HUP),
            _ = quits.recv() => Some(Signal::QUIT),
            _ = exits.recv() => None,
        };
        if let Some(signal) = passed_on {
            let _ = kill_process(child, signal);
        }
        while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG) {
            if process == child {
                // What it leaves behind would run without the lock.
                stop_all(guard.ttl() / 10).await;
                let code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
                return Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX));
            }
        }
    }
}

/// Sends SIGTERM to the command and to all that it started, and SIGKILL after `grace`. Returns when they have ended.
async fn stop_all(grace: Duration) {
    let (began, mut asked) = (Instant::now(), HashSet::new());
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let left = Children::default().orphans();
        // A process of another user cannot be killed.
        if left.is_empty() || began.elapsed() > grace + ERRORS_FOR {
            return;
        }
        for process in left {
            if began.elapsed() >= grace {
                let _ = kill_process(process, Signal::KILL);
            } else if asked.insert(process) {
                let _ = kill_process(process, Signal::TERM);
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// If this process is killed, nobody renews the lock. The signal comes when the thread ends that started the command,
/// which is the main thread.
#[allow(unsafe_code, reason = "runs between fork and exec")]
fn end_with_this_process(command: &mut std::process::Command) {
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::process::CommandExt;
        // SAFETY: the closure makes one system call and does not allocate.
        unsafe {
            command.pre_exec(|| Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?));
        }
    }
}
