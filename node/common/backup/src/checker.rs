//! Lists the backups of a cluster, reads each one back once, and removes old ones.
//!
//! It only lists, unless the operator has chosen this member, or this member has taken a backup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quartet_client::backup::{Catalog, Checks};
use tokio::sync::{Mutex, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use crate::inventory::{self, Entry, GOOD_MAX, State};
use crate::parts::MANIFEST;
use crate::retention::Retention;
use crate::{Backups, Error, Folder, Reader, Source, catalog};

/// Between two looks at the names of the backups.
pub(crate) const LIST_INTERVAL: Duration = Duration::from_mins(5);
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Requests cost money. Each one of a full listing delays the next listing by this: 4,320 requests a day.
const PAUSE_PER_REQUEST: Duration = Duration::from_secs(20);
const DAMAGES_REPORTED_MAX: usize = 20;
/// They go into the status of the resource, where each takes about 200 bytes.
const BACKUPS_REPORTED_MAX: usize = 1000;

/// Shared by the checker and the routes.
#[derive(Default)]
pub(crate) struct Board {
    /// Whether the operator has chosen this member to check the backups.
    pub(crate) is_chosen: bool,
    /// Increased to ask for a round with verification and retention.
    pub(crate) asked: u64,
    /// The value of `asked` before the last round that has ended.
    pub(crate) answered: u64,
    pub(crate) catalog: Option<Catalog>,
    pub(crate) error: Option<String>,
    pub(crate) checks: Checks,
}

pub(crate) struct Checker {
    pub(crate) backups: Backups,
    pub(crate) source: Arc<dyn Source>,
    pub(crate) cluster: Folder,
    /// The same folder. Its requests are not counted as those of a listing.
    pub(crate) paced: Folder,
    pub(crate) board: watch::Sender<Board>,
    /// Held by a backup, and by retention.
    pub(crate) turn: Arc<Mutex<()>>,
}

#[derive(Default)]
struct Progress {
    /// The names of the folders in the bucket, newest first.
    names: Vec<String>,
    /// The newest of them, if it has no manifest yet.
    incomplete: Option<String>,
    /// The last answer of [`Source::check`].
    lacking: BTreeMap<String, String>,
    /// The names at the last successful [`Source::prune`].
    pruned: Vec<String>,
    verification: JoinSet<Result<(), (Error, Instant)>>,
    /// Why the last verification failed, and when the next may begin.
    unverified: Option<(Error, Instant)>,
}

impl Board {
    pub(crate) fn ask(&mut self) {
        self.asked += 1;
        self.checks.is_busy = true;
    }
}

impl Checker {
    pub(crate) async fn run(mut self) {
        let (mut progress, mut done, mut retry) = (Progress::default(), 0, RETRY_INTERVAL);
        loop {
            let (asked, answers) = (self.board.borrow().asked, self.cluster.answers());
            let is_responsible = asked > done || self.board.borrow().is_chosen;
            let error = self.round(&mut progress, is_responsible).await.err();
            let error = error.or_else(|| progress.unverified.clone().map(|(error, _)| error));
            let has_failed = error.is_some() || self.board.borrow().checks.retention_error.is_some();
            let is_verifying = !progress.verification.is_empty();
            self.board.send_modify(|board| {
                (board.answered, board.error) = (asked, error.map(|error| error.to_string()));
                board.checks.is_busy = is_verifying || board.asked > asked;
            });
            let mut pause =
                LIST_INTERVAL.max(PAUSE_PER_REQUEST * self.cluster.answers().wrapping_sub(answers));
            if has_failed {
                pause = pause.min(retry);
                retry = pause * 2;
            } else if !is_verifying {
                (done, retry) = (asked, RETRY_INTERVAL);
            }
            self.wait(&mut progress, Instant::now() + pause, has_failed).await;
        }
    }

    /// Until `end`, or until there is a reason for a round.
    async fn wait(&mut self, progress: &mut Progress, end: Instant, has_failed: bool) {
        let mut board = self.board.subscribe();
        loop {
            tokio::select! {
                _ = board.wait_for(|board| board.asked > board.answered) => return,
                Some(ended) = progress.verification.join_next() => {
                    let interrupted = |error: JoinError| Err((Error::caused("cannot verify a backup", &error), end));
                    progress.unverified = ended.unwrap_or_else(interrupted).err();
                    return;
                }
                () = sleep_until(end.min(Instant::now() + LIST_INTERVAL)) => {}
                () = self.backups.changed() => if has_failed { return },
            }
            if Instant::now() >= end || !self.is_unchanged(progress).await {
                return;
            }
        }
    }

    async fn is_unchanged(&self, progress: &Progress) -> bool {
        if let Some(name) = &progress.incomplete
            && !matches!(self.cluster.child(name).get(MANIFEST).await, Err(Error::Missing(_)))
        {
            return false;
        }
        catalog::names(&self.cluster).await.is_ok_and(|names| names == progress.names)
    }

    async fn round(&self, progress: &mut Progress, is_responsible: bool) -> Result<(), Error> {
        let listed_at = Timestamp::now();
        progress.names = catalog::names(&self.cluster).await?;
        let mut entries = inventory::take(&self.cluster, &progress.names).await?;
        progress.incomplete =
            entries.first().filter(|it| matches!(it.state, State::Incomplete)).map(|it| it.name.clone());
        let checked = self.check(&mut entries, progress).await;
        self.publish(&entries, listed_at);
        checked?;
        let Some(retention) = self.backups.retention().filter(|_| is_responsible) else { return Ok(()) };
        if let Ok(_turn) = self.turn.try_lock() {
            let error = self.prune(&mut entries, &retention, progress).await.err().map(|it| it.to_string());
            if error.is_some() {
                tracing::warn!(error, "cannot remove old backups");
            }
            self.board.send_modify(|board| board.checks.retention_error = error);
            self.publish(&entries, listed_at);
        }
        self.start_verification(&entries, &retention, progress);
        Ok(())
    }

    /// After an error, the kind's last answer stays in effect.
    async fn check(&self, entries: &mut [Entry], progress: &mut Progress) -> Result<(), Error> {
        let good: Vec<_> = entries.iter().filter_map(Entry::good).cloned().collect();
        if good.is_empty() {
            return Ok(());
        }
        let checked = self.source.check(&self.cluster, &good).await.map(|found| progress.lacking = found);
        for entry in &mut *entries {
            if let (Some(why), Some(backup)) = (progress.lacking.get(&entry.name), entry.good()) {
                entry.state = State::Damaged(why.clone(), Some(backup.clone()));
            }
        }
        inventory::spread_damage(entries);
        // They are not verified any more, but a restore must know if their own parts are damaged.
        for backup in &good {
            if backup.verified().is_some() || !progress.lacking.contains_key(&backup.manifest().summary.name)
            {
                continue;
            }
            match backup.read_back().await {
                read @ (Ok(()) | Err(Error::Failed(_))) => read?,
                Err(damage) => backup.mark_damaged(&damage.to_string()).await?,
            }
        }
        checked
    }

    async fn prune(
        &self,
        entries: &mut Vec<Entry>,
        retention: &Retention,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let expired = retention.expired(entries);
        retention.prune(&self.cluster, entries).await?;
        progress.names.retain(|name| !expired.contains(name));
        if entries.iter().filter_map(Entry::good).count() >= GOOD_MAX {
            return Err(Error::new(format!(
                "only the newest {GOOD_MAX} are read, and all of them are kept. Shorten spec.backup.keepFor"
            )));
        }

        let kept: Vec<_> = entries.iter().filter_map(Entry::backup).map(|it| it.manifest().clone()).collect();
        let names: Vec<_> = kept.iter().map(|it| it.summary.name.clone()).collect();
        let has_work = names != progress.pruned || self.source.has_more_to_prune();
        if !kept.is_empty() && has_work && catalog::are_all(&self.cluster, &kept).await? {
            self.source.prune(&self.cluster, &kept).await?;
            progress.pruned = names;
        }
        Ok(())
    }

    fn start_verification(&self, entries: &[Entry], retention: &Retention, progress: &mut Progress) {
        let paced = |backup: &Reader| backup.through(self.paced.clone());
        let waiting: Vec<_> = retention.unverified(entries).into_iter().map(paced).collect();
        if waiting.is_empty() {
            progress.unverified = None;
        } else if progress.verification.is_empty()
            && progress.unverified.as_ref().is_none_or(|(_, again)| *again <= Instant::now())
        {
            let verified =
                entries.iter().filter_map(Entry::good).find(|it| it.verified().is_some()).map(paced);
            progress.verification.spawn(verify(Arc::clone(&self.source), waiting, verified));
        }
    }

    fn publish(&self, entries: &[Entry], listed_at: Timestamp) {
        let good = reported(entries.iter().filter_map(Entry::good).collect());
        let backups = good.iter().map(|it| it.manifest().summary.clone()).collect();
        let verified = |backup: &&Reader| Some((backup.manifest().summary.name.clone(), backup.verified()?));
        let damage = |entry: &Entry| match &entry.state {
            State::Damaged(why, _) => Some((entry.name.clone(), why.clone())),
            _ => None,
        };
        let base = |entry: &Entry| Some((entry.name.clone(), entry.base()?.to_owned()));
        self.board.send_modify(|board| {
            board.catalog = Some(Catalog { listed_at, backups });
            board.checks.verified = good.iter().filter_map(verified).collect();
            board.checks.damaged = entries.iter().filter_map(damage).take(DAMAGES_REPORTED_MAX).collect();
            board.checks.bases = entries.iter().filter_map(base).collect();
        });
    }
}

/// The newest ones, and the oldest, which shows how far back a restore can go.
fn reported<T>(mut backups: Vec<T>) -> Vec<T> {
    if backups.len() > BACKUPS_REPORTED_MAX {
        backups.drain(BACKUPS_REPORTED_MAX - 1..backups.len() - 1);
    }
    backups
}

/// Records each result in the bucket. A failure comes with the time for the next attempt.
async fn verify(
    source: Arc<dyn Source>,
    waiting: Vec<Reader>,
    mut verified: Option<Reader>,
) -> Result<(), (Error, Instant)> {
    let (began, mut failure) = (Instant::now(), None);
    for backup in waiting {
        let read = async {
            backup.read_back().await?;
            source.verify(&backup, verified.as_ref()).await
        };
        let (read, name) = (read.await, &backup.manifest().summary.name);
        let recorded = match &read {
            Ok(()) => backup.mark_verified().await,
            Err(error @ Error::Failed(_)) => Err(error.clone()),
            Err(damage) => backup.mark_damaged(&damage.to_string()).await,
        };
        tracing::info!(
            name,
            error = read.as_ref().err().map(ToString::to_string),
            "the verification has ended"
        );
        failure =
            failure.or(recorded.err().map(|error| Error::new(format!("cannot verify {name}: {error}"))));
        verified = read.is_ok().then_some(backup).or(verified);
    }
    failure.map_or(Ok(()), |error| Err((error, Instant::now() + RETRY_INTERVAL.max(began.elapsed()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_too_many_backups_the_newest_and_the_oldest_are_reported() {
        assert!(reported((0..1000).collect()).into_iter().eq(0..1000));
        assert!(reported((0..5000).collect()).into_iter().eq((0..999).chain([4999])));
    }
}
