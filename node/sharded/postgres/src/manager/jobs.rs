//! Background jobs of a primary: the checkpoint after a promotion, databases and users, new standby sets, and
//! the free space inside of tables.

use std::time::Duration;

use quartet_topology::message::{Assignment, Duty, Id, Role, StandbySet, Streams};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::room::measure_tables;
use super::{Manager, RETRY_MAX};
use crate::config::synchronous_standby_names;
use crate::inputs::Inputs;
use crate::reporter::Status;
use crate::space::Pressure;
use crate::sql::{Local, SqlError};
use crate::streams::feeds;
use crate::{passwords, rights, schema};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// At most one job of each kind runs. Dropping this aborts them.
#[derive(Default)]
pub(super) struct Jobs {
    /// The server that the jobs belong to.
    server: Option<u64>,
    checkpoint: JoinSet<Result<(), SqlError>>,
    schema: JoinSet<Result<Inputs, String>>,
    /// The inputs that were applied last.
    applied: Option<Inputs>,
    pub(super) schema_error: Option<String>,
    /// For the standbys that acknowledge writes, and for those that change streams wait for.
    pub(super) writes: Cover,
    pub(super) streams: Cover,
    passwords: JoinSet<()>,
    privileges: JoinSet<()>,
    extensions: JoinSet<()>,
    blockers: JoinSet<()>,
    problems: JoinSet<()>,
    /// The result of `problems`.
    pub(super) problem: watch::Sender<Option<String>>,
    measure: JoinSet<()>,
    /// The result of `measure`.
    pub(super) reusable: watch::Sender<u64>,
}

/// Finds out when a new set of standbys has everything that the earlier sets had.
#[derive(Default)]
pub(super) struct Cover {
    job: JoinSet<Result<(), SqlError>>,
    /// The revision of the set that `job` is working on.
    covering: u64,
    /// The last revision for which a job has succeeded.
    pub(super) covered: u64,
}

impl Cover {
    fn follow<F>(&mut self, set: &StandbySet, start: impl FnOnce(Vec<Id>) -> F)
    where
        F: Future<Output = Result<(), SqlError>> + Send + 'static,
    {
        match self.job.try_join_next() {
            Some(Ok(Ok(()))) => self.covered = self.covering,
            Some(Ok(Err(error))) => {
                tracing::warn!(error = error.text(), "cannot read the positions of the replicas");
            }
            Some(Err(_)) | None => {}
        }
        if self.covering != set.revision {
            self.job = JoinSet::new();
        }
        if self.job.is_empty() && self.covered < set.revision {
            self.covering = set.revision;
            self.job.spawn(start(set.members.clone()));
        }
    }
}

impl Manager {
    pub(super) fn run_jobs(&mut self, status: &Status) {
        let serves = status.probe.role == Role::Primary
            && status.server.is_some()
            && status.server == self.current_server();
        if !serves || status.assignment.duty() != Duty::Lead {
            self.jobs = Jobs::default();
            return;
        }
        if self.jobs.server != status.server {
            self.jobs = Jobs { server: status.server, ..Jobs::default() };
        }
        self.make_checkpoint(status);
        self.apply_schema();
        self.cover_standbys(&status.assignment);
        let (local, inputs) = (&self.parts.local, &self.parts.inputs);
        keep_running(&mut self.jobs.passwords, "cannot set the passwords", || {
            passwords::keep(local.clone(), inputs.clone())
        });
        keep_running(&mut self.jobs.problems, "cannot read the problems of tables", || {
            schema::follow_problems(local.clone(), self.jobs.problem.clone())
        });
        if let Some(applied) = &self.jobs.applied {
            keep_running(&mut self.jobs.privileges, "cannot grant privileges", || {
                rights::keep(local.clone(), applied.clone())
            });
            keep_running(&mut self.jobs.extensions, "cannot look for missing extensions", || {
                schema::extensions::keep(local.clone(), applied.settings.databases.clone())
            });
        }
        keep_running(&mut self.jobs.blockers, "cannot check who holds Quartet's locks", || {
            rights::end_blockers(local.clone())
        });
        if self.space.pressure() == Pressure::None {
            (self.jobs.measure, self.jobs.reusable) = Default::default();
        } else {
            let measure =
                || measure_tables(local.clone(), inputs.borrow().clone(), self.jobs.reusable.clone());
            keep_running(&mut self.jobs.measure, "cannot measure the free space of tables", measure);
        }
    }

    /// After this checkpoint, other instances can be rewound to this primary.
    fn make_checkpoint(&mut self, status: &Status) {
        if let Some(Ok(Err(error))) = self.jobs.checkpoint.try_join_next() {
            tracing::warn!(error = error.text(), "checkpoint failed");
        }
        if !status.probe.checkpointed && self.jobs.checkpoint.is_empty() {
            let local = self.parts.local.clone();
            self.jobs.checkpoint.spawn(async move { local.connect("postgres").await?.checkpoint().await });
        }
    }

    fn apply_schema(&mut self) {
        match self.jobs.schema.try_join_next() {
            Some(Ok(Ok(applied))) => (self.jobs.applied, self.jobs.schema_error) = (Some(applied), None),
            Some(Ok(Err(error))) => {
                if self.jobs.schema_error.as_ref() != Some(&error) {
                    tracing::warn!("{error}");
                }
                self.jobs.schema_error = Some(error);
            }
            Some(Err(_)) | None => {}
        }
        let inputs = self.parts.inputs.borrow().clone();
        if self.jobs.schema.is_empty() && self.jobs.applied.as_ref() != Some(&inputs) {
            let (local, again) = (self.parts.local.clone(), self.jobs.schema_error.is_some());
            (self.jobs.applied, self.jobs.privileges) = (None, JoinSet::new());
            self.jobs.extensions = JoinSet::new();
            let shard = self.parts.options.shard;
            self.jobs.schema.spawn(async move {
                crate::moves::until_open(&local, shard).await;
                if again {
                    tokio::time::sleep(RETRY_MAX).await;
                }
                schema::apply(&local, &inputs).await.map(|()| inputs).map_err(|error| error.to_string())
            });
        }
    }

    fn cover_standbys(&mut self, assignment: &Assignment) {
        let local = || self.parts.local.clone();
        if let Some(set) = &assignment.standbys {
            self.jobs.writes.follow(set, |members| wait_until_covered(local(), members));
        }
        match &assignment.streams {
            Some(Streams { awaited, .. }) => {
                self.jobs.streams.follow(awaited, |members| feeds::wait_until_ahead(local(), members));
            }
            None => self.jobs.streams = Cover::default(),
        }
    }
}

/// Starts a job that has no end, and again a second after it has failed.
fn keep_running<F>(job: &mut JoinSet<()>, failure: &'static str, start: impl FnOnce() -> F)
where
    F: Future<Output = Result<(), SqlError>> + Send + 'static,
{
    job.try_join_next();
    if job.is_empty() {
        let running = start();
        job.spawn(async move {
            if let Err(error) = running.await {
                tracing::warn!(error = error.text(), "{failure}");
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        });
    }
}

/// Returns when every write so far is on a standby of the set, and every later write waits for one.
///
/// PostgreSQL's processes reload the configuration one after the other. A new connection is created by the postmaster,
/// which has then reloaded it and notified all others. The checkpointer, which makes commits wait, has reloaded it
/// after a checkpoint that is requested later. All WAL written until then must reach a standby.
async fn wait_until_covered(local: Local, members: Vec<Id>) -> Result<(), SqlError> {
    if members.is_empty() {
        return Ok(());
    }
    let wanted = synchronous_standby_names(&members);
    let session = loop {
        let session = local.connect("postgres").await?;
        let row = session.query_one("SELECT current_setting('synchronous_standby_names')", &[]).await?;
        if row.try_get::<_, String>(0)? == wanted {
            break session;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    session.batch_execute("CHECKPOINT").await?;
    let row = session.query_one("SELECT pg_current_wal_flush_lsn()::text", &[]).await?;
    let written: String = row.try_get(0)?;
    let names: Vec<String> = members.iter().map(ToString::to_string).collect();
    let has = "SELECT coalesce(bool_or(flush_lsn >= $1::text::pg_lsn), false) FROM pg_stat_replication \
               WHERE application_name = ANY ($2)";
    while !session.query_one(has, &[&written, &names]).await?.try_get::<_, bool>(0)? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
