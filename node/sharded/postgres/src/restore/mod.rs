//! Creates the first data of a shard from a backup. A standby is a restore whose goal moves until it is promoted.
//!
//! All of it runs beside the data directory, on a server that only the manager can reach. After a restart, each part
//! continues with what the volume has.
//!
//! | module | |
//! |---|---|
//! | `state` | the record on the volume, and the route for the routers |
//! | `rebuild` | chooses the backup for a standby's empty volume |
//! | `exact`, `waldump` | find the last commit before a time, for a database with one shard |
//! | `fetch` | downloads WAL into a spool |
//! | `catch_up` | tells a promotion whether it should wait for more WAL |
//! | `replay` | runs PostgreSQL, and gives it the WAL that it may replay |

mod catch_up;
mod exact;
mod fetch;
mod rebuild;
mod replay;
mod state;
mod waldump;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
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
        if !self.state.is_standby() {
            self.begin().await;
        }
        self.until_done(Part::Download, LONGEST_PAUSE, || self.copy_or_choose_again()).await;
        tokio::select! {
            never = Box::pin(self.keep_fetching()) => match never {},
            () = Box::pin(self.until_done(Part::Replay, LONGEST_PAUSE, || self.replay())) => {}
        }
        self.state.set_problem(Part::Download, None);
    }

    /// Returns when the volume records the chosen restore, or a standby.
    async fn begin(&self) {
        let mut backups = self.backups().clone();
        let chosen = loop {
            if let Some(chosen) = backups.restore().and_then(|restore| restore.chosen) {
                break chosen;
            }
            backups.changed().await;
        };

        if backups.standby().is_some() {
            self.until_done(Part::Download, LONGEST_PAUSE, || Box::pin(self.choose_base(&chosen))).await;
        } else if !self.state.record().is_ok_and(|record| record.chosen == chosen) {
            backups.restoring(|backup, chosen| self.begin_restore(backup, chosen)).await;
        }
    }

    /// Records all that is needed of the backup's description, which the source's retention will remove.
    async fn begin_restore(&self, backup: Reader, chosen: Chosen) -> Result<(), Error> {
        let details = Details::of(backup.manifest())?;
        let base = self.of_shard(&details.shards)?.clone();
        let time = chosen_time(&details, &chosen)?;

        // The router has chosen a point if no time was asked for, or if 0.7.0 has begun the restore.
        let is_asked = self.backups().restore().is_some_and(|restore| restore.time == Some(time));
        let is_exact = details.restores_exactly() && (is_asked || !details.has_point(&backup, time).await?);
        let (point, last_commit) = if is_exact {
            let span = details.span(&backup, time).await?;
            Box::pin(self.exact_point(backup.cluster(), span, time)).await?
        } else {
            (details.point(&backup, time).await?, None)
        };

        tracing::info!(backup = chosen.backup, point = %point.at, "restoring");
        let record = Record::new(chosen, base, Follower::new(point, true), false);
        self.state.replace(Record { last_commit, ..record }).await
    }

    /// The source of a standby may remove a backup while it is copied.
    async fn copy_or_choose_again(&self) -> Result<(), Error> {
        let copied = self.copy().await;
        let record = self.state.record()?;
        if copied.is_err() && record.is_standby && !record.is_copied {
            Box::pin(self.choose_base(&record.chosen)).await?;
        }
        copied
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
    async fn until_done<F: Future<Output = Result<(), Error>>>(
        &self,
        part: Part,
        longest_pause: Duration,
        attempt: impl Fn() -> F,
    ) {
        let mut backups = self.backups().clone();
        let mut pause = FIRST_PAUSE;
        while let Err(error) = attempt().await {
            tracing::warn!(%error, "the restore failed; trying again");
            self.state.set_problem(part, Some(error));
            let _ = tokio::time::timeout(pause, backups.changed()).await;
            pause = longest_pause.min(pause * 2);
        }
        self.state.set_problem(part, None);
    }

    /// The bucket, and the source's folder in it.
    fn source(&self) -> Result<(Bucket, Folder), Error> {
        self.source_of(&self.state.record()?.chosen)
    }

    fn source_of(&self, chosen: &Chosen) -> Result<(Bucket, Folder), Error> {
        let missing = || self.state.catching_up.give_up("spec.restore or its Secret is missing");
        let s3 = self.backups().restore().ok_or_else(missing)?.s3;
        let (cluster, _) = quartet_client::backup::parse_name(&chosen.backup).unwrap_or_default();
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

async fn chosen_point(backup: &Reader, chosen: &Chosen) -> Result<Point, Error> {
    let details = Details::of(backup.manifest())?;
    details.point(backup, chosen_time(&details, chosen)?).await
}

fn chosen_time(details: &Details, chosen: &Chosen) -> Result<Timestamp, Error> {
    let time = chosen.point.as_deref().map_or(Ok(details.point.at), str::parse);
    time.map_err(|error| Error::caused("the restore point", &error))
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
