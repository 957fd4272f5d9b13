//! A primary's part of backups: it archives WAL, and takes base backups when a router asks for them.

mod push;
mod relay;
mod repository;
mod upstream;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use prometheus_client::metrics::counter::Counter;
pub(crate) use push::failed;
pub(crate) use quartet_archive::history::History;
use quartet_archive::{Base, Job, PATH, Report, location};
use quartet_backup::{Error, Target};
use quartet_client::journal::LongTask;
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use quartet_topology::message::Role;
pub(crate) use repository::{Instance, Repository};
use tokio::sync::watch;

use crate::fence::Fence;
use crate::reporter::{Facts, Status};
use crate::run::Options;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Archiver {
    pub(crate) options: Arc<Options>,
    pub(crate) instance: Instance,
    pub(crate) incarnation: u64,
    pub(crate) fence: Fence,
    pub(crate) facts: watch::Receiver<Facts>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) report: watch::Sender<Report>,
    pub(crate) job: watch::Sender<Option<Job>>,
    pub(crate) counts: ArchiveCounts,
}

/// For the metrics. PostgreSQL's own counters stay at 0, because its archiver is not used.
#[derive(Clone, Default)]
pub(crate) struct ArchiveCounts {
    pub(crate) segments: Counter,
    pub(crate) failures: Counter,
}

impl Archiver {
    /// The routes for the authenticated port.
    pub(crate) fn routes(&self) -> Router {
        Router::new().route(PATH, get(report).post(start)).with_state(self.clone())
    }

    /// Runs until the task is aborted.
    pub(crate) async fn run(self) {
        let (mut status, mut backups) = (self.status.clone(), self.options.backups.clone());
        loop {
            let running = status.wait_for(|it| it.server.is_some() && it.probe.role != Role::Stopped);
            let Ok((server, role)) = running.await.map(|it| (it.server, it.probe.role)) else { return };
            let target = backups.target();
            let moved = async {
                while backups.target().as_ref().map(location) == target.as_ref().map(location) {
                    backups.changed().await;
                }
            };
            // A busy server may not respond for a while.
            let is_other =
                |it: &Status| it.server != server || ![role, Role::Stopped].contains(&it.probe.role);
            tokio::select! {
                () = self.work(target.as_ref().filter(|_| role == Role::Primary)) => {}
                () = moved => {}
                _ = status.wait_for(is_other) => {}
            }
            self.report.send_replace(Report::default());
        }
    }

    /// Never returns.
    async fn work(&self, target: Option<&Target>) {
        let Some(target) = target else {
            let drop_slot = async || {
                let session = self.instance.local.connect("postgres").await.ok()?;
                session.batch_execute(push::DROP_SLOT).await.ok()
            };
            while drop_slot().await.is_none() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            return std::future::pending().await;
        };
        crate::moves::until_open(&self.instance.local, self.options.shard).await;
        self.report.send_modify(|report| report.location = location(target));
        let mut backups = self.options.backups.clone();
        let push = async {
            loop {
                let target = backups
                    .target()
                    .filter(|it| location(it) == location(target))
                    .unwrap_or_else(|| target.clone());
                let push = async {
                    // Gives up soon, so that an outage is reported.
                    let cluster = self.options.backups.open_briefly(&target.s3)?.child(&target.cluster);
                    self.push(&Repository::open(self.instance.clone(), &target.s3, &cluster).await?, &cluster)
                        .await
                };
                tokio::select! {
                    Err(error) = push => self.pause_after(&error).await,
                    () = backups.changed() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = self.run_jobs(target) => {}
            () = push => {}
        }
    }

    async fn run_job(&self, target: &Target, job: &Job) -> Result<Option<Base>, Error> {
        let Job { stanza, differential, .. } = job;

        // Until the first checkpoint after a promotion, the control file has the old timeline, and pgBackRest would fail.
        if self.status.clone().wait_for(|status| status.probe.checkpointed).await.is_err() {
            return Err(Error::new("the instance is stopping"));
        }

        let cluster = self.options.backups.open(&target.s3)?.child(&target.cluster);
        let running = self.options.backups.journal().begin(LongTask::Backup, None);
        let cluster = cluster.counting(&running);
        let repository = Repository::open(self.instance.clone(), &target.s3, &cluster).await?;
        repository.back_up(stanza, *differential).await.map(Some)
    }

    async fn pause_after(&self, error: &Error) {
        self.counts.failures.inc();
        let problem = Some(error.to_string());
        if self.report.borrow().problem != problem {
            tracing::warn!(%error, "cannot archive WAL");
        }
        self.report.send_modify(|report| report.problem = problem);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    async fn run_jobs(&self, target: &Target) {
        let (mut jobs, mut next) = (self.job.subscribe(), None::<Job>);
        loop {
            let run = async {
                if let Some(job) = &next {
                    let outcome = self.run_job(target, job).await;
                    self.report.send_modify(|report| {
                        if report.job == job.id {
                            report.outcome = Some(outcome.map_err(|error| error.to_string()));
                        }
                    });
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = run => {}
                _ = jobs.changed() => {}
            }
            next.clone_from(&jobs.borrow_and_update());
        }
    }
}

async fn report(State(archiver): State<Archiver>) -> Json<Report> {
    Json(archiver.report.borrow().clone())
}

async fn start(State(archiver): State<Archiver>, body: Body) -> Result<Json<Report>, Refusal> {
    let job: Job = body::read(body)?;
    if archiver.report.borrow().end.is_none() {
        return Err(Refusal::unavailable("not_archiving", "this instance does not archive WAL"));
    }
    archiver.report.send_modify(|report| (report.job, report.outcome) = (job.id.clone(), None));
    archiver.job.send_replace(Some(job));
    Ok(report(State(archiver)).await)
}
