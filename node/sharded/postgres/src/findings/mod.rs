//! Looks for the faults of a running server. The results only inform: no step, report or probe depends on them.
//!
//! | file | finds |
//! |---|---|
//! | `checksums` | damaged pages |
//! | `replication` | a replica that has stalled, and commits that wait for one |
//! | `limits` | limits that are used up, and a forgotten transaction that blocks others |
//! | `blockers` | any transaction that clients keep waiting behind |
//! | `processes` | a process of the server that hangs |

mod blockers;
mod checksums;
mod limits;
mod processes;
mod replication;
mod unchanged;

use std::path::PathBuf;
use std::time::Duration;

use quartet_findings::{Blockers, Findings};
use quartet_topology::message::{Duty, Role};
use tokio::sync::watch;

use self::checksums::Checksums;
use self::limits::Limits;
use self::processes::Processes;
use self::replication::{Commits, Replay};
use crate::fence::Fence;
use crate::inputs::Inputs;
use crate::reporter::Status;
use crate::sql::{Local, Session, SqlError};
use crate::volume::Volume;

const INTERVAL: Duration = Duration::from_secs(3);

pub(crate) struct Checks {
    pub(crate) findings: Findings,
    local: Local,
    /// The manager's own folder on the volume.
    folder: PathBuf,
    pgdata: PathBuf,
    inputs: watch::Receiver<Inputs>,
    status: watch::Receiver<Status>,
    fence: Fence,
}

/// What the checks remember about one start of the server.
#[derive(Default)]
struct Observed {
    /// It stays open, so that the server can still be asked when it refuses connections.
    session: Option<Session>,
    limits: Limits,
    blockers: Blockers,
    replay: Replay,
    commits: Commits,
}

impl Checks {
    /// Reads the record of damage that an earlier run has left.
    pub(crate) fn open(
        volume: &Volume,
        local: &Local,
        inputs: &watch::Receiver<Inputs>,
        status: &watch::Receiver<Status>,
        fence: &Fence,
    ) -> Self {
        let folder = volume.root().join("manager");
        let findings = Findings::default();
        findings.keep_damage_in(&folder);

        Self {
            findings,
            local: local.clone(),
            folder,
            pgdata: volume.pgdata(),
            inputs: inputs.clone(),
            status: status.clone(),
            fence: fence.clone(),
        }
    }

    /// Runs until the task is aborted. The parts run side by side, because each can hang with the server or the volume.
    pub(crate) async fn run(self) {
        let probe = self.findings.clone().probe_volume(self.folder.clone());
        tokio::join!(probe, self.watch_server(), self.watch_processes());
    }

    /// The number of the server, unless there is none or it is paused for lack of a lease.
    fn running_server(&self) -> Option<u64> {
        let server = self.status.borrow().server;
        server.filter(|_| !self.fence.state().is_paused())
    }

    async fn watch_server(&self) {
        let mut checksums = Checksums::open(&self.folder);
        let mut observed = Observed::default();
        let mut server = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let running = self.running_server();
            if running != server {
                server = running;
                observed = Observed::default();
                for check in limits::CHECKS.into_iter().chain(replication::CHECKS).chain([blockers::CHECK]) {
                    self.findings.set(check, None);
                }
            }

            // After an error, the last findings stay.
            if server.is_some()
                && let Err(error) = self.check_server(&mut observed, &mut checksums).await
            {
                tracing::debug!(error = error.text(), "cannot check PostgreSQL for faults");
                limits::check_error(&error, &self.findings);
            }
        }
    }

    /// It has no timeout, because each query that was given up could leave another process behind.
    async fn check_server(&self, observed: &mut Observed, checksums: &mut Checksums) -> Result<(), SqlError> {
        let session = self.local.reuse(observed.session.take(), "postgres").await?;
        let session = observed.session.insert(session);
        checksums.check(session, &self.findings).await?;

        let sample = session.query_one(include_str!("sample.sql"), &[&observed.limits.blocker()]).await?;
        observed.limits.check(&sample, &self.findings)?;

        let delay = Duration::from_millis(self.inputs.borrow().settings.apply_delay_ms);
        let is_replica = {
            let status = self.status.borrow();
            status.probe.role == Role::Standby && status.assignment.duty() == Duty::Follow
        };
        observed.replay.check(&sample, is_replica, delay, &self.findings)?;
        observed.commits.check(&sample, delay, &self.findings)?;

        blockers::check(&mut observed.blockers, session, &self.findings).await
    }

    async fn watch_processes(&self) {
        let mut processes = Processes::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mut blocked = Vec::new();
            if self.running_server().is_some() {
                let pgdata = self.pgdata.clone();
                let listed = tokio::task::spawn_blocking(move || processes::blocked_in(&pgdata)).await;
                let Ok(Ok(listed)) = listed else { continue };
                blocked = listed;
            }
            self.findings.set("processes", processes.observe(blocked));
        }
    }
}
