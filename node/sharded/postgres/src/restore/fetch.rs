//! Downloads the WAL of the goal into the spool, ahead of the replay. A file gets its name when it is checked and synced.

use std::convert::Infallible;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use quartet_archive::point::{Mark, Point};
use quartet_archive::standby::{Follower, Goal, next_point};
use quartet_archive::store::{ArchivedSegment, Store, WalFiles};
use quartet_backup::Error;
use quartet_supervise::state;
use tokio::task::JoinSet;

use super::state::Part;
use super::{FIRST_PAUSE, LONGEST_PAUSE, Restorer, blocking, history_name, names, volume_error};
use crate::archive::History;
use crate::reserve;
use crate::space::{Pressure, Space};
use crate::wal::SEGMENT_BYTES;

const SEGMENTS_AT_ONCE: usize = 8;
/// The compressed segments of all running downloads may use this much memory.
const MEMORY_BYTES_MAX: u64 = 48 << 20;
const REPLAY_INTERVAL: Duration = Duration::from_millis(50);
const POINT_INTERVAL: Duration = Duration::from_secs(2);
const NO_ROOM: &str = "the volume has no room for more WAL; raise spec.storage.size";

/// Each task returns its part of `bytes`.
#[derive(Default)]
struct Downloads {
    tasks: JoinSet<Result<u64, Error>>,
    bytes: u64,
}

impl Restorer {
    /// A new goal ends the requests for the old one, so a final one does not wait for the bucket. So do new settings,
    /// which may name another place, and the request for a promotion, which must not wait for the next attempt.
    pub(super) async fn keep_fetching(&self) -> Infallible {
        let mut backups = self.backups().clone();
        let catching_up = &self.state.catching_up;
        loop {
            let goal = self.state.goal().ok();
            let is_catching_up = catching_up.has_begun();
            catching_up.forget_failures();

            let fetching = async {
                let longest_pause = if is_catching_up { FIRST_PAUSE } else { LONGEST_PAUSE };
                self.until_done(Part::Download, longest_pause, || catching_up.attempt(self.fetch_goal()))
                    .await;
                std::future::pending().await
            };
            tokio::select! {
                never = fetching => return never,
                () = self.state.until_goal_differs(goal.as_ref()) => {}
                () = backups.changed() => {}
                () = catching_up.until_begun(), if !is_catching_up => {}
            }
        }
    }

    async fn fetch_goal(&self) -> Result<(), Error> {
        let Follower { goal, stored } = self.state.record()?.follower;
        for point in goal.points() {
            if stored.contains(&point.at) {
                continue;
            }
            self.fetch(self.mark(point)?, self.replay_end(&goal)?).await?;
            let at = point.at;
            self.state.change(move |record| record.follower.stored.extend([at])).await?;
        }
        if self.state.options.shard == 0 && goal.next.is_none() && !goal.is_final {
            self.propose(&goal).await?;
        }
        Ok(())
    }

    async fn propose(&self, goal: &Goal) -> Result<(), Error> {
        let (_, cluster) = self.source()?;
        let catching_up = &self.state.catching_up;
        loop {
            // Only an answer to a later request can say where the bucket ends.
            let is_catching_up = catching_up.has_begun();
            if is_catching_up
                && !catching_up.has_end()
                && let Some(newest) = Point::newest(&cluster).await?
            {
                catching_up.end_at(newest.at);
            }

            let bytes_max = segments_ahead(self.space()) * SEGMENT_BYTES;
            if let Some(point) = next_point(&cluster, &goal.counted, bytes_max).await? {
                return self.state.change(|record| record.follower.propose(point)).await;
            }
            if is_catching_up {
                catching_up.end_at(goal.counted.at);
            }
            self.record_progress();
            tokio::time::sleep(POINT_INTERVAL).await;
        }
    }

    /// Returns when the volume has all WAL up to the mark. `replay_end`: see [`Self::replay_end`].
    async fn fetch(&self, mark: &Mark, replay_end: u64) -> Result<(), Error> {
        let mut files = Store::new(&self.source()?.1, &mark.stanza).wal_files().await?;
        let history = self.history(&files, mark.timeline).await?;
        // In this order, because files move from the spool to PostgreSQL, which deletes those before its start.
        let mut present = names(&self.spool()).map_err(volume_error)?;
        present.extend(names(&self.pg_wal()).map_err(volume_error)?);
        let first = self.replay_start().await? / SEGMENT_BYTES;

        let mut downloads = Downloads::default();
        for number in first..mark.position.0.div_ceil(SEGMENT_BYTES) {
            let name = history.segment(number * SEGMENT_BYTES);
            if present.contains(&name) {
                continue;
            }
            let segment = files.find(&name).await?;
            self.wait_for_turn(&mut downloads, number.min(replay_end), segment.bytes).await?;
            downloads.bytes += segment.bytes;
            downloads.tasks.spawn(download(segment, self.spool().join(name)));
        }
        while self.finish_one(&mut downloads).await? {}

        let folders = [self.spool(), self.pg_wal()];
        blocking(move || folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())).await
    }

    /// Waits until the replay is near the segment `number`, and memory and volume have room for another download.
    async fn wait_for_turn(&self, downloads: &mut Downloads, number: u64, bytes: u64) -> Result<(), Error> {
        loop {
            let space = self.space();
            let running = downloads.tasks.len();
            let is_near = number < *self.replaying.borrow() + segments_ahead(space);
            let has_memory = running == 0 || downloads.bytes + bytes <= MEMORY_BYTES_MAX;
            if is_near && has_memory && running < SEGMENTS_AT_ONCE && has_room(space, running + 1) {
                return Ok(());
            }

            if self.finish_one(downloads).await? {
                continue;
            }
            if is_near {
                return Err(self.state.catching_up.give_up(NO_ROOM));
            }
            tokio::time::sleep(REPLAY_INTERVAL).await;
        }
    }

    /// False if no download runs.
    async fn finish_one(&self, downloads: &mut Downloads) -> Result<bool, Error> {
        let Some(ended) = downloads.tasks.join_next().await else { return Ok(false) };
        downloads.bytes -= ended.map_err(volume_error)??;
        self.record_progress();
        Ok(true)
    }

    fn record_progress(&self) {
        self.state.set_problem(Part::Download, None);
        self.state.catching_up.forget_failures();
    }

    pub(super) async fn history(&self, files: &WalFiles, timeline: u32) -> Result<History, Error> {
        let Some(name) = history_name(timeline) else { return Ok(History::parse(timeline, "")) };
        let text = files.history(&name).await?;
        let history = History::parse(timeline, &String::from_utf8_lossy(&text));
        state::write(&self.spool().join(name), &text).map_err(volume_error)?;
        Ok(history)
    }

    fn space(&self) -> Space {
        reserve::measure(&self.state.options.data)
    }
}

pub(super) async fn download(segment: ArchivedSegment, path: PathBuf) -> Result<u64, Error> {
    let partial = path.with_extension("part");
    // The thread of a canceled download may still write to the old file.
    let file = state::remove(&partial).and_then(|()| File::create_new(&partial)).map_err(volume_error)?;
    segment.download(file).await?;
    fs::rename(partial, path).map_err(volume_error)?;
    Ok(segment.bytes)
}

/// How far downloads may be ahead of the replay. On a tight volume, the data needs the room more.
fn segments_ahead(space: Space) -> u64 {
    if space.pressure() == Pressure::None { space.sizes().wal / 2 / SEGMENT_BYTES } else { 1 }
}

/// Whether so many more segments leave the reserve unused.
fn has_room(space: Space, segments: usize) -> bool {
    let free = space.free.saturating_sub(segments as u64 * SEGMENT_BYTES);
    Space { free, ..space }.pressure() < Pressure::Critical
}
