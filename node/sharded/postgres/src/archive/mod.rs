//! A primary's part of backups: it archives WAL, and takes base backups when a router asks for them.

mod history;
mod push;
mod relay;
mod repository;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
pub(crate) use push::failed;
use quartet_archive::{Job, PATH, Report, Task, location};
use quartet_backup::{Error, Folder, Target};
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use quartet_topology::message::Role;
pub(crate) use repository::{Instance, Repository, cause};
use tokio::sync::watch;

use crate::reporter::{Facts, Status};
use crate::run::Options;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Archiver {
    pub(crate) options: Arc<Options>,
    pub(crate) instance: Instance,
    pub(crate) incarnation: u64,
    pub(crate) facts: watch::Receiver<Facts>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) report: watch::Sender<Report>,
    pub(crate) job: watch::Sender<Option<Job>>,
}

impl Archiver {
    /// For the authenticated port.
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
            let place = |target: Option<Target>| target.map(|it| (it.s3, it.cluster));
            let moved = async {
                while place(backups.target()) == place(target.clone()) {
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
        self.report.send_modify(|report| report.location = location(target));
        let open = async || {
            let cluster = Folder::open(&target.s3)?.child(&target.cluster);
            Ok((Repository::open(self.instance.clone(), &target.s3, &cluster).await?, cluster))
        };
        let (repository, cluster) = loop {
            match open().await {
                Ok(opened) => break opened,
                Err(error) => self.pause_after(&error).await,
            }
        };
        let push = async {
            loop {
                let Err(error) = self.push(&repository, &cluster).await;
                self.pause_after(&error).await;
            }
        };
        tokio::select! {
            biased;
            () = self.run_jobs(&repository) => {}
            () = push => {}
        }
    }

    async fn pause_after(&self, error: &Error) {
        let problem = Some(error.to_string());
        if self.report.borrow().problem != problem {
            tracing::warn!(%error, "cannot archive WAL");
        }
        self.report.send_modify(|report| report.problem = problem);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    async fn run_jobs(&self, repository: &Repository) {
        let (mut jobs, mut next) = (self.job.subscribe(), None::<Job>);
        loop {
            let run = async {
                if let Some(Job { id, stanza, task }) = &next {
                    let outcome = match task {
                        Task::BackUp => repository.back_up(stanza).await.map(Some),
                        Task::Keep(labels) => repository.keep(stanza, labels).await.map(|()| None),
                    };
                    self.report.send_modify(|report| {
                        if report.job == *id {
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
