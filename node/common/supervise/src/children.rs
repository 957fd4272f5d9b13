//! Child processes of the manager. As the first process of its pod, the manager inherits orphans, such as transfer scripts of a
//! server that was killed. It reaps them, and kills them before it starts another server.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

use crate::procfs;

/// The manager's own children; all others are orphans.
#[derive(Clone, Debug, Default)]
pub struct Children {
    own: Arc<Mutex<HashSet<i32>>>,
}

/// PATH for the scripts of databases, independent of the manager's own.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
const ORPHANS_GONE_WITHIN: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

impl Children {
    /// Makes this process the parent of orphans, even if it is not the first process of its pod. Only Linux can do that.
    pub fn adopt(&self) {
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::set_child_subreaper(Some(getpid())) {
            tracing::warn!(%error, "cannot become the parent of orphaned processes");
        }
    }

    /// Locked while a child is started, so that it is not mistaken for an orphan.
    fn own(&self) -> MutexGuard<'_, HashSet<i32>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a child process. Wait for it with [`Self::wait`]; if dropped, it is killed.
    pub fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        // Signals from the terminal go only to the manager.
        command.env("PATH", PATH).process_group(0).kill_on_drop(true);
        let mut own = self.own();
        let child = command.spawn()?;
        own.extend(child.id().and_then(|id| i32::try_from(id).ok()));
        Ok(child)
    }

    /// Waits until the child has exited. After that, an orphan can get its process ID.
    pub async fn wait(&self, child: &mut Child) -> io::Result<ExitStatus> {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        let ended = child.wait().await;
        if let Some(id) = id {
            self.own().remove(&id);
        }
        ended
    }

    /// Reaps orphans. Never returns.
    pub async fn reap(self) {
        let Ok(mut ended) = signal(SignalKind::child()) else {
            tracing::warn!("cannot reap orphaned processes");
            return;
        };
        while ended.recv().await.is_some() {
            let own = self.own();
            for orphan in orphans(&own).unwrap_or_default() {
                // If it is still running, there is another signal when it exits.
                let _ = waitpid(Some(orphan), WaitOptions::NOHANG);
            }
        }
    }

    /// Orphans that the manager inherited. Empty if /proc cannot be read.
    pub fn orphans(&self) -> Vec<Pid> {
        orphans(&self.own()).unwrap_or_default()
    }

    /// Repeats [`Self::try_end_orphans`] until it succeeds. Only Linux has orphans to end.
    pub async fn end_orphans(&self) {
        while cfg!(target_os = "linux")
            && let Err(error) = self.try_end_orphans().await
        {
            tracing::warn!(%error, "cannot list the processes of an earlier server");
            tokio::time::sleep(ORPHANS_GONE_WITHIN).await;
        }
    }

    /// Kills orphans of an earlier server: they can hold ports and files that the next one needs.
    pub async fn try_end_orphans(&self) -> io::Result<()> {
        let started = tokio::time::Instant::now();
        loop {
            let left = orphans(&self.own())?;
            if left.is_empty() {
                return Ok(());
            }
            if started.elapsed() > ORPHANS_GONE_WITHIN {
                tracing::warn!(left = left.len(), "processes of an earlier server do not exit");
                return Ok(());
            }
            for orphan in left {
                let _ = kill_process(orphan, Signal::KILL);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Children that are not the manager's own.
fn orphans(own: &HashSet<i32>) -> io::Result<Vec<Pid>> {
    let children = procfs::children(Path::new("/proc"), getpid().as_raw_nonzero().get())?;
    Ok(children.into_iter().filter(|process| !own.contains(process)).filter_map(Pid::from_raw).collect())
}
