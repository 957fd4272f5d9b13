//! Chooses the backup from which a standby's empty volume starts. The source may have removed the standby's first backup,
//! and the other shards cannot go back to an earlier point.

use std::collections::{BTreeMap, BTreeSet};

use quartet_archive::point::{Details, Point};
use quartet_archive::standby::{Follower, Goal, Round, Survey};
use quartet_archive::store::{Checked, Store};
use quartet_backup::{Chosen, Error, Folder, Reader, catalog};

use super::state::Record;
use super::{Restorer, chosen_point, history_name};
use crate::archive::History;
use crate::wal::SEGMENT_BYTES;

/// What the routers have last said about the other shards. These cannot count a point while this one has no data.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Heard {
    Nothing,
    AllAreEmpty,
    Goal { goal: Box<Goal>, all_have_answered: bool },
}

impl Heard {
    pub(super) fn add_survey(&mut self, survey: Survey) {
        if survey.all_are_empty {
            *self = Self::AllAreEmpty;
        }
    }

    pub(super) fn of(round: &Round) -> Self {
        Self::Goal { goal: Box::new(round.goal.clone()), all_have_answered: round.all_have_answered }
    }
}

impl Restorer {
    /// Records the goal and the base backup. `chosen`: the standby's first backup.
    pub(super) async fn choose_base(&self, chosen: &Chosen) -> Result<(), Error> {
        let _ = self.state.heard.subscribe().wait_for(|heard| *heard != Heard::Nothing).await;
        let (_, cluster) = self.source_of(chosen)?;
        let first = proven(Reader::open(cluster.clone(), &chosen.backup).await)?;
        let backups = candidates(&cluster, first.as_ref().ok()).await?;

        let heard = self.state.heard.borrow().clone();
        let own = self.state.record().ok().filter(|record| record.is_standby);
        let goal = match (own, &heard) {
            (Some(record), _) => record.follower.goal,
            (None, Heard::Goal { goal, .. }) => Goal::clone(goal),
            (None, Heard::AllAreEmpty) => newest_goal(chosen, first, &backups).await?,
            (None, Heard::Nothing) => first_goal(chosen, &first?).await?,
        };
        let (name, details) = self.find_base(&cluster, &backups, &goal, &heard).await?;

        tracing::info!(backup = name, point = %goal.counted.at, "restoring");
        let base = self.of_shard(&details.shards)?.clone();
        if !self.state.is_standby() {
            let follower =
                Follower { goal: goal.skip_to(&details.point).unwrap_or(goal), stored: BTreeSet::new() };
            return self.state.replace(Record::new(chosen.clone(), base, follower, true)).await;
        }

        // A round may have changed the goal meanwhile.
        let point = details.point.clone();
        let change = move |record: &mut Record| {
            let goal = &mut record.follower.goal;
            if let Some(later) = goal.skip_to(&point) {
                *goal = later;
            }
            if goal.is_reachable_from(&point) {
                record.base = base;
            }
        };
        self.state.change(change).await
    }

    /// The newest backup that is not after the goal. Otherwise the first later one, if all shards can follow to it.
    async fn find_base<'a>(
        &self,
        cluster: &Folder,
        backups: &'a [(String, Details)],
        goal: &Goal,
        heard: &Heard,
    ) -> Result<&'a (String, Details), Error> {
        let earlier = backups.iter().filter(|(_, details)| goal.is_reachable_from(&details.point));
        let later = backups.iter().rev().filter(|(_, details)| goal.skip_to(&details.point).is_some());

        let mut why = format!("the source has no backup that leads to {:.0}", goal.counted.began);
        for backup @ (name, details) in earlier.chain(later) {
            let mut usable = proven(self.check_base(cluster, details).await)?;
            if usable.is_ok() && !goal.is_reachable_from(&details.point) {
                // A silent shard 0 may have made the goal final.
                if !matches!(heard, Heard::Goal { all_have_answered: true, .. }) {
                    return Err(Error::new(format!(
                        "the backup {name} is used when all shards have answered"
                    )));
                }
                usable = proven(check_wal(cluster, &goal.counted, &details.point).await)?;
            }
            match usable {
                Ok(()) => return Ok(backup),
                Err(error) => why = format!("the backup {name} cannot be used, because {error}"),
            }
        }
        Err(cannot_rebuild(&why))
    }

    /// The source may be gone, and then it no longer checks its backups.
    async fn check_base(&self, cluster: &Folder, details: &Details) -> Result<(), Error> {
        let mark = self.mark(&details.point)?;
        let bases = BTreeMap::from([(self.of_shard(&details.shards)?.label.clone(), mark.clone())]);
        let lacking = Store::new(cluster, &mark.stanza).check(&bases, &mut Checked::default()).await?;
        lacking.into_values().next().map_or(Ok(()), Err)
    }
}

/// The good backups with their names, newest first. The `first` one is last if it is marked as damaged, because the user
/// may have named it.
async fn candidates(cluster: &Folder, first: Option<&Reader>) -> Result<Vec<(String, Details)>, Error> {
    let good = catalog::list(cluster).await?;
    let unlisted = first.filter(|first| good.iter().all(|backup| backup.manifest() != first.manifest()));
    let manifests = good.iter().chain(unlisted).map(Reader::manifest);
    manifests.map(|manifest| Ok((manifest.summary.name.clone(), Details::of(manifest)?))).collect()
}

async fn first_goal(chosen: &Chosen, first: &Reader) -> Result<Goal, Error> {
    Ok(Follower::new(chosen_point(first, chosen).await?, false).goal)
}

/// Where a standby without any data begins: at the newest backup of its series, or at its first point if that is later.
async fn newest_goal(
    chosen: &Chosen,
    first: Result<Reader, Error>,
    backups: &[(String, Details)],
) -> Result<Goal, Error> {
    let mut points = backups.iter().map(|(_, details)| &details.point);
    if let Ok(first) = &first {
        let goal = first_goal(chosen, first).await?;
        return Ok(points.find_map(|point| goal.skip_to(point)).unwrap_or(goal));
    }

    // Nothing names the series any more. But a later one has a stanza that is younger than the standby.
    let newest = points.find(|point| point.stanzas().all(|stanza| stanza.created() <= chosen.at));
    let none = || cannot_rebuild("the source has no backup of the archive that this standby follows");
    newest.map(|point| Follower::new(point.clone(), false).goal).ok_or_else(none)
}

/// Fails unless the bucket has the WAL of all shards between these points.
async fn check_wal(cluster: &Folder, from: &Point, to: &Point) -> Result<(), Error> {
    for (from, to) in from.shards.iter().zip(&to.shards) {
        let mut files = Store::new(cluster, &to.stanza).wal_files().await?;
        let text = match history_name(to.timeline) {
            Some(name) => files.history(&name).await?.to_vec(),
            None => Vec::new(),
        };
        let history = History::parse(to.timeline, &String::from_utf8_lossy(&text));

        for number in from.position.0.div_ceil(SEGMENT_BYTES)..to.position.0.div_ceil(SEGMENT_BYTES) {
            files.find(&history.segment(number * SEGMENT_BYTES)).await?;
        }
    }
    Ok(())
}

/// The outer error says nothing about the data, the inner one does.
fn proven<T>(result: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match result {
        Err(error @ Error::Failed(_)) => Err(error),
        known => Ok(known),
    }
}

fn cannot_rebuild(why: &str) -> Error {
    Error::new(format!("its empty volume cannot be filled: {why}. Create a second standby"))
}
