//! Requests to the managers of the primaries.

use std::time::{Duration, Instant};

use quartet_archive::{Base, End, Job, PATH, Report, Task};
use quartet_backup::Error;
use quartet_client::database::Lsn;
use quartet_client::moves::shard_id;
use quartet_topology::moves::Moves;
use reqwest::Method;

use super::{BackupCoordinator, POLL_INTERVAL};
use crate::shards::topology::Target;

/// A job or a point is given up if its manager has not answered for this time.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// A primary that archives its WAL.
pub(super) struct Archive {
    /// A move may replace them.
    pub(super) shards: std::sync::Arc<crate::shards::Shards>,
    pub(super) primary: Target,
    /// `HOST:PORT` of its manager.
    manager: String,
    pub(super) end: End,
}

impl BackupCoordinator {
    /// One for each shard. Fails unless all of them archive to `location` now.
    pub(super) async fn archives(&self, location: &str) -> Result<Vec<Archive>, Error> {
        let access = self.options.access.borrow().clone();
        let overview = self.topology.overview(&access).await;
        let overview = &overview.map_err(|error| Error::caused("cannot reach the routers", &error))?;
        let shards = &self.router.shards();
        // A restore must not bring back subscriptions.
        if Moves::parse(&overview.moves)
            .ok()
            .is_none_or(|it| it.is_under_way() && it.generation == shards.generation)
        {
            return Err(Error::new("the move to new shards has not ended yet"));
        }
        let archive = |shard: u16| async move {
            let primary = shards.topology.primary(shard);
            let primary = primary.ok_or_else(|| of_shard(shard, "it has no primary"))?;
            let instances = overview
                .shards
                .get(&shard_id(shards.generation, shard))
                .into_iter()
                .flat_map(|it| &it.instances);
            let report = instances.map(|it| &it.report).find(|it| it.address == primary.address);
            let port = report.map(|it| it.admin_port).filter(|port| *port > 0);
            let manager =
                primary.address.rsplit_once(':').zip(port).map(|((host, _), port)| format!("{host}:{port}"));
            let manager =
                manager.ok_or_else(|| of_shard(shard, "its primary does not support backups yet"))?;
            let report = self.ask(&manager, None).await.map_err(|why| of_shard(shard, &why))?;
            match (report.problem, report.end) {
                (Some(problem), _) if report.location == location => Err(of_shard(shard, &problem)),
                (_, Some(end)) if report.location == location => {
                    Ok(Archive { shards: shards.clone(), primary, manager, end })
                }
                _ => Err(of_shard(shard, "its primary has not started to archive WAL yet")),
            }
        };

        futures::future::try_join_all((0..shards.count()).map(archive)).await
    }

    /// Waits until the WAL before `position` is in the bucket. Fails if the archive does not grow for `retry_period`.
    pub(super) async fn wait_until_archived(
        &self,
        archive: &Archive,
        position: Lsn,
        retry_period: Duration,
    ) -> Result<(), Error> {
        let (mut reached, mut since) = (None, Instant::now());
        let look = |report: Report| {
            let end = report.end.map(|end| end.position);
            if end > reached {
                (reached, since) = (end, Instant::now());
            }
            if since.elapsed() > retry_period {
                return Some(Err(report
                    .problem
                    .unwrap_or_else(|| "the archiving of WAL makes no progress".into())));
            }
            (end >= Some(position)).then_some(Ok(()))
        };
        self.watch(archive, look).await
    }

    /// The manager ends a backup that makes no progress.
    pub(super) async fn base_backup(&self, archive: &Archive, differential: bool) -> Result<Base, Error> {
        let (id, stanza) = (uuid::Uuid::new_v4().to_string(), archive.end.stanza.clone());
        let job = Job { id, stanza, task: Task::BackUp, differential };
        let failed = |why: String| of_shard(archive.primary.shard, &why);
        self.ask(&archive.manager, Some(&job)).await.map_err(failed)?;
        let look = |report: Report| {
            if report.job == job.id { report.outcome } else { Some(Err("the backup was interrupted".into())) }
        };
        self.watch(archive, look).await?.ok_or_else(|| failed("its primary has made no backup".into()))
    }

    /// Returns what `look` finds. It counts only if the instance is still the primary, with the same stanza: then the next
    /// primary knows all that this one has archived.
    async fn watch<T>(
        &self,
        archive: &Archive,
        mut look: impl FnMut(Report) -> Option<Result<T, String>>,
    ) -> Result<T, Error> {
        let (shard, mut worked) = (archive.primary.shard, Instant::now());
        loop {
            let report = self.ask(&archive.manager, None).await;
            if !archive.shards.topology.confirm(&archive.primary).await {
                return Err(of_shard(shard, "its primary has changed"));
            }
            let is_same =
                |end: &End| (&end.stanza, end.timeline) == (&archive.end.stanza, archive.end.timeline);
            if report.as_ref().is_ok_and(|report| !report.end.as_ref().is_some_and(is_same)) {
                return Err(of_shard(shard, "the archiving of WAL was interrupted"));
            }
            match report.map(&mut look) {
                Ok(Some(found)) => return found.map_err(|why| of_shard(shard, &why)),
                Ok(None) => worked = Instant::now(),
                Err(why) if worked.elapsed() > SILENCE_MAX => return Err(of_shard(shard, &why)),
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn ask(&self, manager: &str, job: Option<&Job>) -> Result<Report, String> {
        let (url, token) = (format!("{manager}{PATH}"), self.options.access.borrow().token.clone());
        let request = match job {
            Some(job) => self.http.request(Method::POST, &url).json(job),
            None => self.http.request(Method::GET, &url),
        };
        let answer = async { request.bearer_auth(token).send().await?.error_for_status()?.json().await };
        answer.await.map_err(|error| Error::caused("cannot ask its primary", &error).to_string())
    }
}

pub(super) fn of_shard(shard: u16, why: &str) -> Error {
    Error::new(format!("shard {shard}: {why}"))
}
