//! Finds objects that have disappeared from a continuous archive, with a few requests a minute.
//!
//! Each backup begins a *period* of the archive, which ends at the next backup. A kind *walks* through a period in steps
//! of about one request, and then begins again. The newest period gets most of the steps, and the others take turns.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quartet_client::backup::holes::{Hole, Holes};
use tokio::sync::watch;

use crate::{Error, Folder, Manifest, Reader, Source, catalog};

/// For the newest period. A day of a GaleraCluster's archive takes 24 steps.
const STEPS_PER_ROUND: usize = 4;
const HOLES_REPORTED_MAX: usize = 20;

/// Walks through the archive after one backup, again and again.
#[async_trait]
pub trait ArchiveWalk: Send + Sync {
    /// Checks the next folder. `next`: the following backup, without its parts. After an error, the step is repeated.
    async fn step(&mut self, next: Option<&Manifest>) -> Result<WalkStep, Error>;
}

#[derive(Debug, PartialEq, Eq)]
pub enum WalkStep {
    Continues,
    /// With the first hole of the period. The next step begins another walk.
    Ended(Option<Hole>),
}

pub(crate) struct HoleFinder {
    source: Arc<dyn Source>,
    cluster: Folder,
    /// By the name of the backup, so the newest is last.
    periods: BTreeMap<String, ArchivePeriod>,
    /// The older period whose walk has ended last.
    last_walked: String,
}

struct ArchivePeriod {
    manifest: Manifest,
    walk: Box<dyn ArchiveWalk>,
    hole: Option<Hole>,
}

impl HoleFinder {
    pub(crate) fn new(source: Arc<dyn Source>, cluster: Folder) -> Self {
        Self { source, cluster, periods: BTreeMap::new(), last_walked: String::new() }
    }

    /// Never ends. The first round walks through the whole newest period, to find a hole again after a restart.
    pub(crate) async fn run(mut self, interval: Duration, report: watch::Sender<Holes>) {
        let mut steps = usize::MAX;
        let mut last_error = None;
        loop {
            let newest = self.check_newest(steps).await;
            if newest.is_ok() {
                steps = STEPS_PER_ROUND;
            }
            let error = match newest {
                Ok(()) => self.check_older().await.err(),
                Err(error) => Some(error),
            };
            if let Some(error) = error.as_ref().filter(|error| last_error.as_ref() != Some(*error)) {
                tracing::warn!(%error, "cannot check the archive for holes");
            }
            last_error = error;

            report.send_replace(self.holes());
            tokio::time::sleep(interval).await;
        }
    }

    fn holes(&self) -> Holes {
        let holes =
            self.periods.iter().filter_map(|(name, period)| Some((name.clone(), period.hole.clone()?)));
        Holes { after: holes.rev().take(HOLES_REPORTED_MAX).collect(), is_pending: false }
    }

    async fn check_newest(&mut self, steps: usize) -> Result<(), Error> {
        self.list_periods().await?;
        let Some(newest) = self.periods.keys().next_back().cloned() else { return Ok(()) };
        for _ in 0..steps {
            if self.step(&newest).await? {
                break;
            }
        }
        Ok(())
    }

    async fn check_older(&mut self) -> Result<(), Error> {
        let Some(name) = self.older_in_turn() else { return Ok(()) };
        let has_ended = self.step(&name).await;
        // A period that always fails must not keep the others from their turn.
        if has_ended != Ok(false) {
            self.last_walked = name;
        }
        has_ended.map(drop)
    }

    fn older_in_turn(&self) -> Option<String> {
        let mut older = self.periods.keys();
        older.next_back();
        older.clone().find(|name| **name > self.last_walked).or_else(|| older.next()).cloned()
    }

    async fn list_periods(&mut self) -> Result<(), Error> {
        let mut names = catalog::names(&self.cluster).await?;
        names.reverse();
        self.periods.retain(|name, _| names.binary_search(name).is_ok());
        names.retain(|name| !self.periods.contains_key(name));

        for name in names {
            let Some(backup) = open_intact(&self.cluster, &name).await? else { continue };
            if let Some(walk) = self.source.walk(&backup)? {
                let manifest = backup.manifest().without_parts();
                self.periods.insert(name, ArchivePeriod { manifest, walk, hole: None });
            }
        }
        Ok(())
    }

    /// Returns whether the walk has ended.
    async fn step(&mut self, name: &str) -> Result<bool, Error> {
        let mut periods = self.periods.range_mut::<str, _>((Bound::Included(name), Bound::Unbounded));
        let Some((_, period)) = periods.next() else { return Ok(true) };
        let next = periods.next().map(|(_, next)| &next.manifest);
        let WalkStep::Ended(hole) = period.walk.step(next).await? else { return Ok(false) };

        if let Some(new) = hole.as_ref().filter(|hole| period.hole.as_ref() != Some(*hole)) {
            // Retention removes a backup before its archive, and may have done both since the listing.
            if open_intact(&self.cluster, name).await?.is_none() {
                self.periods.remove(name);
                return Ok(true);
            }
            tracing::warn!(object = new.object, backup = name, "the archive has a hole");
        }
        period.hole = hole;
        Ok(true)
    }
}

/// None if the backup is incomplete, removed or damaged.
async fn open_intact(cluster: &Folder, name: &str) -> Result<Option<Reader>, Error> {
    match Reader::open(cluster.clone(), name).await {
        Err(error @ Error::Failed(_)) => Err(error),
        backup => Ok(backup.ok().filter(|backup| backup.damage().is_none())),
    }
}
