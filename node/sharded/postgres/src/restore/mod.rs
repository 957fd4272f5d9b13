//! Creates the first data of a shard from a backup. A standby is a restore whose goal moves until it is promoted.
//!
//! All of it runs beside the data directory, on a server that only the manager can reach. After a restart, each part
//! continues with what the volume has.
//!
//! | module | |
//! |---|---|
//! | `state` | the record on the volume, and the route for the routers |
//! | `fetch` | downloads WAL into a spool |
//! | `replay` | runs PostgreSQL, and gives it the WAL that it may replay |

mod fetch;
mod replay;
mod state;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_archive::point::{Details, Mark, Point};
use quartet_archive::standby::Follower;
use quartet_backup::{Backups, Bucket, Chosen, Error, Folder, Reader};
use quartet_client::journal::LongTask;
pub(crate) use state::RestoreState;
use state::{Part, Record};
use tokio::sync::watch;

use crate::archive::{Instance, Repository};
use crate::control::Control;
use crate::fence::Fence;
use crate::inputs::Inputs;
use crate::server::kill_all;
use crate::{volume, wal};

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// pgBackRest keeps this file in the data until the copy is complete.
const MANIFEST: &str = "backup.manifest";

/// Dropping it kills its processes.
pub(crate) struct Restorer {
    pub(crate) state: RestoreState,
    /// Its data is in [`volume::RESTORED`].
    pub(crate) instance: Instance,
    pub(crate) fence: Fence,
    pub(crate) inputs: watch::Receiver<Inputs>,
    /// The number of the segment that PostgreSQL replays or waits for.
    pub(crate) replaying: watch::Sender<u64>,
}

impl Restorer {
    /// Returns when the data is complete, has the passwords of this database, and its server has stopped.
    pub(crate) async fn run(&self) {
        if !self.has_begun().await {
            self.backups().restoring(|backup, chosen| self.begin(backup, chosen)).await;
        }
        self.until_done(Part::Download, || self.copy()).await;
        tokio::select! {
            never = Box::pin(self.keep_fetching()) => match never {},
            () = Box::pin(self.until_done(Part::Replay, || self.replay())) => {}
        }
        self.state.set_problem(Part::Download, None);
    }

    /// Whether the volume has a standby, or a part of the chosen restore.
    async fn has_begun(&self) -> bool {
        let Ok(record) = self.state.record() else { return false };
        let mut backups = self.backups().clone();
        if record.is_standby {
            return true;
        }
        loop {
            if let Some(chosen) = backups.restore().and_then(|restore| restore.chosen) {
                return chosen == record.chosen && backups.standby().is_none();
            }
            backups.changed().await;
        }
    }

    /// Records all that is needed of the backup's description, which the source's retention will remove.
    async fn begin(&self, backup: Reader, chosen: Chosen) -> Result<(), Error> {
        let details = Details::of(backup.manifest())?;
        let at = chosen.point.as_deref().map_or(Ok(details.point.at), str::parse);
        let at = at.map_err(|error| Error::caused("the restore point", &error))?;
        let point = details.point(&backup, at).await?;
        let base = self.of_shard(&details.shards)?.clone();

        tracing::info!(backup = chosen.backup, point = %point.at, "restoring");
        let is_standby = self.backups().standby().is_some();
        let follower = Follower::new(point, !is_standby);
        self.state.replace(Record { chosen, base, is_standby, is_copied: false, follower }).await
    }

    async fn copy(&self) -> Result<(), Error> {
        let Instance { programs, data, .. } = &self.instance;
        let record = self.state.record()?;
        if record.is_copied && data.try_exists().map_err(volume_error)? {
            return Ok(());
        }

        let forget = |record: &mut Record| {
            record.is_copied = false;
            record.follower.stored.clear();
        };
        self.state.change(forget).await?;
        kill_all(data);
        volume::create_empty(&self.spool(), programs).map_err(volume_error)?;
        // pgBackRest continues only where it finds one of these files.
        let has = |name| data.join(name).try_exists().map_err(volume_error);
        if !has(MANIFEST)? && !has("PG_VERSION")? {
            volume::create_empty(data, programs).map_err(volume_error)?;
        }
        // After another restore, the file of its server would stop pgBackRest.
        quartet_supervise::state::remove(&data.join("postmaster.pid")).map_err(volume_error)?;

        let (s3, cluster) = self.source()?;
        let download = self.backups().journal().begin(LongTask::Restore, Some(record.base.bytes));
        let repository = Repository::open(self.instance.clone(), &s3, &cluster.counting(&download)).await?;
        repository.restore(&self.mark(&record.follower.goal.counted)?.stanza, &record.base).await?;

        let data = data.clone();
        blocking(move || quartet_supervise::sync_file_system(&data)).await?;
        self.state.change(|record| record.is_copied = true).await
    }

    /// Repeats `attempt` until it succeeds, and reports its errors.
    async fn until_done<F: Future<Output = Result<(), Error>>>(&self, part: Part, attempt: impl Fn() -> F) {
        let mut backups = self.backups().clone();
        let mut pause = FIRST_PAUSE;
        while let Err(error) = attempt().await {
            tracing::warn!(%error, "the restore failed; trying again");
            self.state.set_problem(part, Some(error));
            let _ = tokio::time::timeout(pause, backups.changed()).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
        self.state.set_problem(part, None);
    }

    /// The bucket, and the source's folder in it.
    fn source(&self) -> Result<(Bucket, Folder), Error> {
        let wanted = self.backups().restore();
        let s3 = wanted.ok_or_else(|| Error::new("spec.restore or its Secret is missing"))?.s3;
        let backup = self.state.record()?.chosen.backup;
        let (cluster, _) = quartet_client::backup::parse_name(&backup).unwrap_or_default();
        let folder = self.backups().open_restore(&s3)?.child(cluster);
        folder.wait_out_outages();
        Ok((s3, folder))
    }

    /// Where the next start of PostgreSQL begins to replay. It keeps all WAL from there on.
    async fn replay_start(&self) -> Result<u64, Error> {
        match wal::replay_start(&self.instance.data) {
            Some(start) => Ok(start),
            None => Ok(self.control().await?.redo),
        }
    }

    async fn control(&self) -> Result<Control, Error> {
        let Instance { programs, children, data, .. } = &self.instance;
        let control = Control::read(programs, children, data).await;
        control.ok_or_else(|| Error::new("cannot read PostgreSQL's control file"))
    }

    fn mark<'a>(&self, point: &'a Point) -> Result<&'a Mark, Error> {
        self.of_shard(&point.shards)
    }

    fn of_shard<'a, T>(&self, all: &'a [T]) -> Result<&'a T, Error> {
        let shard = self.state.options.shard;
        all.get(shard as usize).ok_or_else(|| Error::new(format!("the backup has no shard {shard}")))
    }

    fn backups(&self) -> &Backups {
        &self.state.options.backups
    }

    fn spool(&self) -> PathBuf {
        self.instance.data.with_file_name(volume::SPOOL)
    }

    fn pg_wal(&self) -> PathBuf {
        self.instance.data.join("pg_wal")
    }
}

impl Drop for Restorer {
    fn drop(&mut self) {
        kill_all(&self.instance.data);
    }
}

/// None for the first timeline.
fn history_name(timeline: u32) -> Option<String> {
    (timeline > 1).then(|| format!("{timeline:08X}.history"))
}

/// The names of the files in a folder.
fn names(folder: &Path) -> io::Result<BTreeSet<String>> {
    std::fs::read_dir(folder)?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(volume_error)?.map_err(volume_error)
}

fn volume_error(error: impl Into<io::Error>) -> Error {
    Error::caused("cannot use the volume", &error.into())
}
