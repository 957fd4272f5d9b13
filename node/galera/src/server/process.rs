//! One process of the server, from start to exit.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::damage::DataFault;
use super::logs::{CatchUp, Log, Tail};
use super::output::{Output, pipe};
use super::recovered;
use super::votes::Votes;
use super::{CONFIG, Children, PROGRAM, scripts};

#[derive(Debug, thiserror::Error)]
#[error("cannot start {PROGRAM}")]
pub struct SpawnError(#[source] io::Error);

/// How a server exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub how: String,
    /// The first errors that it logged.
    pub errors: Option<String>,
    pub catch_up: CatchUp,
    /// It was killed by a signal or crashed, so it did not exit because of a decision by Galera.
    pub crashed: bool,
}

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Server {
    /// None if it has already exited.
    pub process: Option<Pid>,
    signals: mpsc::Sender<Signal>,
    tail: Tail,
}

impl Server {
    /// The receiver gets the result when the server exits. `run`: the directory with its configuration and the file
    /// that its scripts source ([`scripts::write`]).
    pub fn spawn(
        children: &Children,
        run: &Path,
        arguments: &[String],
    ) -> Result<(Self, oneshot::Receiver<Ended>), SpawnError> {
        let ((output, stdout), (errors, stderr)) = (pipe().map_err(SpawnError)?, pipe().map_err(SpawnError)?);
        let mut command = Command::new(PROGRAM);
        command
            .arg(format!("--defaults-file={}", run.join(CONFIG).display()))
            .args(arguments)
            .env(scripts::VARIABLE, scripts::path(run))
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr);
        let child = children.spawn(&mut command).map_err(SpawnError)?;
        let process = process(&child);
        let (signals, requested) = mpsc::channel(4);
        let (sender, exit) = oneshot::channel();
        let (children, tail) = (children.clone(), Tail::default());
        let log = tail.clone();
        tokio::spawn(async move {
            let ended = supervise(child, [output, errors], log, requested, &children).await;
            // Fails only if the manager is exiting.
            let _ = sender.send(ended);
        });
        Ok((Self { process, signals, tail }, exit))
    }

    /// A server without a process.
    #[cfg(test)]
    pub(crate) fn none() -> Self {
        Self { process: None, signals: mpsc::channel(1).0, tail: Tail::default() }
    }

    #[cfg(test)]
    pub(crate) fn writes(&self, line: &str) {
        self.tail.push(line.to_owned(), true);
    }

    /// Returns a function that tells when Galera last wrote a message.
    pub(crate) fn last_message(&self) -> impl Fn() -> Option<Instant> + Send + Sync + use<> {
        let tail = self.tail.clone();
        move || tail.read(|log| log.last_message)
    }

    /// When it last logged that it is no longer Synced.
    pub fn desynced(&self) -> Option<Instant> {
        self.tail.read(|log| log.desynced)
    }

    /// According to its log, which shows this earlier than its status.
    pub fn is_synced_again(&self) -> bool {
        self.tail.read(|log| log.synced_again)
    }

    /// It has been a donor since it was last Synced.
    pub fn is_donor(&self) -> bool {
        self.tail.read(|log| log.donates)
    }

    /// It is not Synced because it is the donor of an IST, which takes only a moment.
    pub fn is_ist_donor(&self) -> bool {
        self.tail.read(|log| log.donates_ist)
    }

    /// A global read lock has paused the server, and it has not been Synced since.
    pub(crate) fn was_paused(&self) -> bool {
        self.tail.read(|log| log.was_paused)
    }

    /// A session holds a global read lock.
    pub(crate) fn is_paused(&self) -> bool {
        self.tail.read(|log| log.is_paused)
    }

    /// A Primary component has accepted it. Its log shows this before it answers queries.
    pub(crate) fn is_accepted(&self) -> bool {
        self.tail.read(|log| log.is_accepted)
    }

    /// What it has logged about its data since the last call.
    pub(crate) fn take_data_faults(&self) -> BTreeSet<DataFault> {
        self.tail.take_data_faults()
    }

    pub(crate) fn votes(&self) -> Votes {
        self.tail.read(|log| log.votes)
    }

    /// Its node UUID in the Galera group, once it has joined the group.
    pub fn node(&self) -> Option<Uuid> {
        self.tail.read(|log| log.node)
    }

    pub fn catch_up(&self) -> CatchUp {
        self.tail.read(Log::catch_up)
    }

    /// Whether the group waits for a vote of this server that Galera has lost.
    pub(crate) fn has_lost_vote(&self, now: Instant) -> bool {
        self.tail.read(|log| log.lost_vote.blocks_group(now))
    }

    /// Requests a graceful shutdown.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        // Full: enough signals are on their way. Closed: the server has exited.
        let _ = self.signals.try_send(signal);
    }
}

async fn supervise(
    mut child: Child,
    outputs: [Receiver; 2],
    tail: Tail,
    requested: mpsc::Receiver<Signal>,
    children: &Children,
) -> Ended {
    let [mut output, mut errors] = outputs.map(|from| Output::new(from, tail.clone()));
    let status = {
        let forwarding = async { tokio::join!(output.forward(), errors.forward()) };
        let exit = wait(&mut child, requested, children);
        tokio::pin!(forwarding, exit);
        tokio::select! {
            status = &mut exit => status,
            _ = &mut forwarding => exit.await,
        }
    };
    // The last messages often contain the reason for the exit.
    output.read_rest();
    errors.read_rest();
    let ended = tail.read(|log| Ended {
        crashed: status.as_ref().is_ok_and(|status| is_crash(*status)),
        how: how(status),
        errors: recovered::errors(log.lines.iter().map(String::as_str)),
        catch_up: log.catch_up(),
    });
    // Scripts that the server started may still write.
    tokio::spawn(async move { tokio::join!(output.forward(), errors.forward()) });
    ended
}

/// Waits until the process has exited, and forwards requested signals to it.
async fn wait(
    child: &mut Child,
    mut requested: mpsc::Receiver<Signal>,
    children: &Children,
) -> io::Result<ExitStatus> {
    loop {
        tokio::select! {
            status = children.wait(child) => return status,
            signal = requested.recv() => {
                // None: the `Server` was dropped.
                let signal = signal.unwrap_or(Signal::KILL);
                if let Some(process) = process(child) {
                    let _ = kill_process(process, signal);
                }
                if signal == Signal::KILL {
                    return children.wait(child).await;
                }
            }
        }
    }
}

fn process(child: &Child) -> Option<Pid> {
    child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?))
}

pub(super) fn how(status: io::Result<ExitStatus>) -> String {
    // `exit status: 1`, `signal: 9 (SIGKILL)`.
    status.map_or_else(|error| format!("cannot wait for its exit: {error}"), |status| status.to_string())
}

/// Whether a signal other than SIGABRT ended the process. Galera itself ends a server with an exit or an abort.
fn is_crash(status: ExitStatus) -> bool {
    status.signal().is_some_and(|signal| signal != Signal::ABORT.as_raw())
}

impl Ended {
    /// The exit to report for a server whose supervising task has ended.
    pub(crate) fn unknown() -> Self {
        Self { how: "unknown exit status".into(), errors: None, catch_up: CatchUp::Free, crashed: false }
    }
}
