//! PostgreSQL's server process.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant, SystemTime};

use quartet_supervise::{Children, Shutdown};
use rustix::process::{Pid, Signal, getpid, kill_process, setpriority_process};
use tokio::process::Command;
use tokio::sync::watch;

use crate::fence::Fence;
use crate::tools::Programs;
use crate::{config, output, wal, watchdog};

/// The manager then gets as much CPU as 28 processes of PostgreSQL.
const NICENESS: i32 = 15;
/// How long the exit of a server waits for its last lines. A process that it has left may keep the pipe open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// PostgreSQL writes this file just before its recovery, when it has its libraries, shared memory and sockets.
const OPTIONS_FILE: &str = "postmaster.opts";

/// A running server. It is killed when this is dropped, or when it hangs.
#[derive(Debug)]
pub(crate) struct Server {
    process: Option<Pid>,
    /// PostgreSQL writes this file when it handles signals.
    pid_file: PathBuf,
    ended: watch::Receiver<Option<String>>,
    start_error: watch::Receiver<Option<String>>,
    /// The time of [`OPTIONS_FILE`] before this start.
    previous_start: Option<SystemTime>,
    is_stopping: bool,
}

impl Server {
    pub(crate) fn spawn(
        children: &Children,
        programs: &Programs,
        fence: &Fence,
        data: &Path,
        socket: &Path,
        log: Option<&Path>,
    ) -> io::Result<Self> {
        // No server is running here. The process IDs in these files may belong to other processes by now.
        for lock in [data.join("postmaster.pid"), socket.with_added_extension("lock")] {
            let _ = fs::remove_file(lock);
        }
        let previous_start = modified(&data.join(OPTIONS_FILE));
        let mut command = Command::new(programs.path("postgres"));
        command
            .arg("-D")
            .arg(data)
            .arg("-c")
            .arg(format!("config_file={}", socket.with_file_name(config::FILE).display()))
            // Routers write the sources of subscriptions into this file.
            .env("PGSERVICEFILE", socket.with_file_name("services"))
            // `kill_all` finds the processes by this directory.
            .current_dir(data)
            .stdin(Stdio::null());
        let (pipe, start_error) = output::forward(log)?;
        command.stdout(pipe.try_clone()?).stderr(pipe);
        programs.set_user(&mut command);
        let mut child = children.spawn(&mut command)?;
        let process = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        // In its container, busy queries must leave the manager enough CPU to renew the lease. Elsewhere, a lower
        // priority would also favor unrelated programs.
        if process.is_some()
            && getpid().is_init()
            && let Err(error) = setpriority_process(process, NICENESS)
        {
            tracing::warn!(%error, "cannot lower the priority of PostgreSQL");
        }
        let (sender, ended) = watch::channel(None);
        let (children, socket, fence) = (children.clone(), socket.to_owned(), fence.clone());
        let mut forwarding = start_error.clone();
        tokio::spawn(async move {
            let mut has_hung = false;
            let kill_if_hung = async {
                watchdog::until_hung(&socket, &fence).await;
                tracing::error!("PostgreSQL does not answer new connections, killing it");
                has_hung = true;
                if let Some(process) = process {
                    let _ = kill_process(process, Signal::KILL);
                }
                std::future::pending::<io::Result<ExitStatus>>().await
            };
            let status = tokio::select! {
                never = kill_if_hung => never,
                status = children.wait(&mut child) => status,
                // The server was dropped, which kills the process.
                () = sender.closed() => return,
            };

            // A killed server has no last lines, and is started again at once.
            if status.as_ref().is_ok_and(|status| status.code().is_some()) {
                let _ = tokio::time::timeout(OUTPUT_TIMEOUT, forwarding.wait_for(|_| false)).await;
            }
            sender.send_replace(Some(match status {
                _ if has_hung => "killed, because it did not answer new connections".to_owned(),
                Ok(status) => status.to_string(),
                Err(error) => error.to_string(),
            }));
        });
        Ok(Self {
            process,
            pid_file: data.join("postmaster.pid"),
            ended,
            start_error,
            previous_start,
            is_stopping: false,
        })
    }

    pub(crate) fn has_reached_recovery(&self) -> bool {
        modified(&self.pid_file.with_file_name(OPTIONS_FILE)) != self.previous_start
    }

    /// Whether a shutdown has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// PostgreSQL's own words, if it has never accepted a session.
    pub(crate) fn start_error(&self) -> Option<String> {
        self.start_error.borrow().clone()
    }

    /// Unlike [`Self::has_ended`], this has no delay.
    pub(crate) fn is_alive(&self) -> bool {
        self.process.is_some_and(|process| is_alive(process.as_raw_pid()))
    }

    /// The exit status, if the server has exited.
    pub(crate) fn has_ended(&self) -> Option<String> {
        self.ended.borrow().clone()
    }

    pub(crate) async fn ended(&mut self) {
        let _ = self.ended.wait_for(Option::is_some).await;
    }

    /// Reloads the configuration. False if it is too early: the signal would end the server.
    pub(crate) fn reload(&self) -> bool {
        let is_ready = self.pid_file.exists();
        if is_ready {
            self.signal(Signal::HUP);
        }
        is_ready
    }

    /// Shuts down: terminates all sessions, sends the remaining WAL to the standbys and makes a checkpoint.
    pub(crate) async fn stop(&mut self, data: &Path) {
        self.is_stopping = true;
        self.signal(Signal::INT);

        let mut shutdown = Shutdown::new(Instant::now());
        while tokio::time::timeout(PROGRESS_INTERVAL, self.ended()).await.is_err() {
            // The main process only refuses clients.
            let workers: Vec<_> = processes_in(data)
                .into_iter()
                .flatten()
                .filter(|process| Some(*process) != self.process)
                .collect();
            if shutdown.has_stalled(&workers, Instant::now()) {
                tracing::warn!("the shutdown of PostgreSQL makes no progress, killing it");
                self.kill(data).await;
            }
        }
    }

    pub(crate) async fn kill(&mut self, data: &Path) {
        let data = data.to_owned();
        let _ = tokio::task::spawn_blocking(move || kill_all(&data)).await;
        self.ended().await;
    }

    fn signal(&self, signal: Signal) {
        if let Some(process) = self.process.filter(|_| self.has_ended().is_none()) {
            let _ = kill_process(process, signal);
        }
    }
}

/// Kills all processes of the PostgreSQL server in `folder`, including those left by a killed server or manager. Returns
/// when none is left.
pub(crate) fn kill_all(folder: &Path) {
    loop {
        let left = processes_in(folder);
        // Without a list, as when no more files can be opened, a primary may still run.
        if left.as_ref().is_ok_and(Vec::is_empty) {
            return;
        }
        for process in left.into_iter().flatten() {
            let _ = kill_process(process, Signal::KILL);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Sends a signal to each process of the server in `folder`, including those that are started meanwhile.
pub(crate) fn signal_all(folder: &Path, signal: Signal) {
    let mut signaled = HashSet::new();
    loop {
        let Ok(mut processes) = processes_in(folder) else {
            std::thread::sleep(Duration::from_millis(2));
            continue;
        };

        processes.retain(|process| signaled.insert(*process));
        for process in &processes {
            let _ = kill_process(*process, signal);
        }
        // A server that continues may start processes all the time, and these need no signal.
        if processes.is_empty() || signal == Signal::CONT {
            return;
        }
    }
}

/// Whether the process that replays WAL is asleep. SQL cannot tell: a standby that lacks WAL may accept no connections.
pub(crate) fn waits_for_wal(data: &Path) -> bool {
    replaying_process(data).is_some_and(|process| read_proc(process, "status").contains("State:\tS"))
}

/// The start of the segment that is being replayed or fetched.
pub(crate) fn replay_position(data: &Path) -> Option<u64> {
    let title = read_proc(replaying_process(data)?, "cmdline");
    Some(title.split([' ', '\0']).skip(3).find_map(wal::segment)? * wal::SEGMENT_BYTES)
}

/// False for a zombie, and without /proc.
pub(crate) fn is_alive(process: i32) -> bool {
    !fs::read_link(format!("/proc/{process}/cwd")).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Its title is `postgres: <cluster_name>: startup recovering <segment>`.
fn replaying_process(data: &Path) -> Option<Pid> {
    let replays = |process: &Pid| read_proc(*process, "cmdline").split([' ', '\0']).nth(2) == Some("startup");
    processes_in(data).into_iter().flatten().find(replays)
}

fn modified(file: &Path) -> Option<SystemTime> {
    fs::metadata(file).and_then(|file| file.modified()).ok()
}

pub(crate) fn read_proc(process: Pid, file: &str) -> String {
    fs::read_to_string(format!("/proc/{}/{file}", process.as_raw_pid())).unwrap_or_default()
}

/// Zombies have no working directory, so they are not included.
pub(crate) fn processes_in(folder: &Path) -> io::Result<Vec<Pid>> {
    let processes: Vec<_> = match fs::read_dir("/proc") {
        // Only Linux has it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        other => other?.collect::<io::Result<_>>()?,
    };
    let works_there = |process: &PathBuf| {
        fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd == folder) || is_program_for(process, folder)
    };
    let numbers = processes.iter().map(fs::DirEntry::path).filter(works_there);
    Ok(numbers.filter_map(|path| Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?)).collect())
}

/// While it starts, PostgreSQL leaves its working directory to find its programs. `pg_rewind` never enters it.
fn is_program_for(process: &Path, data: &Path) -> bool {
    let line = fs::read(process.join("cmdline")).unwrap_or_default();
    let words: Vec<_> = line.split(|byte| *byte == 0).take(3).collect();
    let writes = |program: &[u8]| program.ends_with(b"postgres") || program.ends_with(b"pg_rewind");
    matches!(words[..], [program, b"-D", folder] if writes(program) && folder == data.as_os_str().as_bytes())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::process::{CommandExt, ExitStatusExt};

    use super::*;

    #[test]
    fn a_server_outside_of_its_directory_is_killed_and_no_other() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut servers = folders.each_ref().map(|folder| {
            // It stands in for the server: it accepts `-D`, and waits for its input.
            let input = folder.path().join("data");
            std::os::unix::fs::symlink("/dev/stdin", &input).unwrap();
            let mut command = std::process::Command::new("bash");
            let server =
                command.arg0("postgres").arg("-D").arg(&input).stdin(Stdio::piped()).spawn().unwrap();
            while fs::read(format!("/proc/{}/cmdline", server.id())).unwrap().is_empty() {
                std::thread::yield_now();
            }
            server
        });
        kill_all(&folders[0].path().join("data"));
        assert_eq!(servers.each_mut().map(|server| server.wait().unwrap().signal()), [Some(9), None]);
    }
}
