//! HAProxy's processes: the master, which is a child process of the manager, and its workers.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::control::{self, Control, Processes};

const CHECK_DEADLINE: Duration = Duration::from_secs(10);
/// The longest time from the start or reload until a new worker responds.
const RELOAD_DEADLINE: Duration = Duration::from_secs(10);
const STOP_DEADLINE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const ERROR_CHARS_MAX: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot run {program}")]
    Run {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("HAProxy rejected its configuration: {0}")]
    Refused(String),
    #[error("cannot send a signal to HAProxy")]
    Signal(#[source] rustix::io::Errno),
    #[error("HAProxy did not start within {} s", RELOAD_DEADLINE.as_secs())]
    Deadline(#[source] Option<control::Error>),
    #[error("cannot save the state of the members for the new worker")]
    State(#[source] control::Error),
    #[error("cannot wait for HAProxy's exit")]
    Wait(#[source] io::Error),
}

/// The program, and the directory of its files.
#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) program: PathBuf,
    pub(super) dir: PathBuf,
}

impl Files {
    fn settings(&self) -> PathBuf {
        self.dir.join("haproxy.cfg")
    }

    fn control(&self) -> PathBuf {
        self.dir.join("master.sock")
    }

    /// The state of the members, for a new worker (`server-state-file`).
    fn servers(&self) -> PathBuf {
        self.dir.join("servers")
    }
}

#[derive(Debug)]
pub(super) struct Haproxy {
    files: Files,
    master: Child,
    control: Control,
}

impl Haproxy {
    /// Starts HAProxy with these `states` of the members. Returns when its worker responds.
    pub(super) async fn start(files: Files, settings: &str, states: &str) -> Result<Self, Error> {
        // Overwrites the outdated state from an earlier start of this container.
        write(&files.servers(), states)?;
        write(&files.settings(), settings)?;
        let mut command = Command::new(&files.program);
        command.args(["-W", "-db", "-S"]).arg(format!("{},mode,600", files.control().display()));
        command.arg("-f").arg(files.settings()).stdin(Stdio::null()).kill_on_drop(true);
        let run = |source| Error::Run { program: files.program.clone(), source };
        let master = command.spawn().map_err(run)?;
        let control = Control::new(files.control());
        let mut haproxy = Self { files, master, control };
        haproxy.wait_for_new_worker(&Processes::default()).await?;
        Ok(haproxy)
    }

    pub(super) fn control(&self) -> &Control {
        &self.control
    }

    /// Checks the settings and starts a new worker with them. Old workers keep their connections until these end.
    pub(super) async fn reload(&mut self, settings: &str) -> Result<(), Error> {
        let candidate = self.files.dir.join("candidate.cfg");
        write(&candidate, settings)?;
        self.check(&candidate).await?;
        let known = self.control.server_states().await.map_err(Error::State)?;
        write(&self.files.servers(), &known)?;
        let path = self.files.settings();
        std::fs::rename(&candidate, &path).map_err(|source| Error::Write { path, source })?;
        let before = self.control.processes().await.map_err(Error::State)?;
        self.signal(Signal::USR2)?;
        self.wait_for_new_worker(&before).await
    }

    async fn check(&self, settings: &Path) -> Result<(), Error> {
        let mut command = Command::new(&self.files.program);
        command.args(["-c", "-q", "-f"]).arg(settings).stdin(Stdio::null()).kill_on_drop(true);
        let run = |source| Error::Run { program: self.files.program.clone(), source };
        let checked = tokio::time::timeout(CHECK_DEADLINE, command.output()).await;
        let output = checked.map_err(|_| Error::Deadline(None))?.map_err(run)?;
        if output.status.success() {
            return Ok(());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(Error::Refused(errors.trim().chars().take(ERROR_CHARS_MAX).collect()))
    }

    async fn wait_for_new_worker(&mut self, before: &Processes) -> Result<(), Error> {
        let since = Instant::now();
        loop {
            let failure = match self.new_worker_responds(before).await {
                Ok(true) => return Ok(()),
                Ok(false) => None,
                Err(error) => Some(error),
            };
            if let Some(status) = self.master.try_wait().map_err(Error::Wait)? {
                return Err(Error::Refused(format!("it exited with {status}")));
            }
            if since.elapsed() > RELOAD_DEADLINE {
                return Err(Error::Deadline(failure));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn new_worker_responds(&self, before: &Processes) -> Result<bool, control::Error> {
        let now = self.control.processes().await?;
        let is_new = now.current.iter().any(|pid| !before.current.contains(pid));
        if is_new {
            self.control.statistics().await?;
        }
        Ok(is_new)
    }

    /// Waits until HAProxy exits. This happens only after a crash or [`Self::stop`].
    pub(super) async fn ended(&mut self) -> Result<ExitStatus, Error> {
        self.master.wait().await.map_err(Error::Wait)
    }

    /// Stops HAProxy, which closes all connections.
    pub(super) async fn stop(mut self) -> Result<(), Error> {
        self.signal(Signal::TERM)?;
        if tokio::time::timeout(STOP_DEADLINE, self.master.wait()).await.is_err() {
            self.master.kill().await.map_err(Error::Wait)?;
        }
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result<(), Error> {
        let pid = self.master.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        // Without a PID it has already exited, which `ended` returns.
        pid.map_or(Ok(()), |pid| kill_process(pid, signal).map_err(Error::Signal))
    }
}

/// Writes the file atomically. Only the own user can read it, because it contains passwords.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    use std::io::Write;

    let put = || {
        let mut file = tempfile::NamedTempFile::new_in(path.with_file_name("."))?;
        file.write_all(text.as_bytes())?;
        file.persist(path)?;
        Ok(())
    };
    put().map_err(|source| Error::Write { path: path.to_owned(), source })
}
