//! Finds where the replay stops for a restore of one shard to a time: after the last commit before the first later one.
//!
//! A commit takes its time before it enters the WAL. So all that was confirmed before the time precedes the first later
//! commit. `recovery_target_time` would not do: it needs a later commit, and replays all that precedes it. That includes
//! the removal of the files in a `DROP DATABASE`.

use std::fs;

use futures::future::try_join_all;
use jiff::Timestamp;
use quartet_archive::exact::Span;
use quartet_archive::point::{Mark, Point};
use quartet_archive::store::Store;
use quartet_backup::{Error, Folder};
use quartet_client::database::Lsn;

use super::fetch::download;
use super::waldump::WalDump;
use super::{Restorer, volume_error};
use crate::volume;
use crate::wal::{self, SEGMENT_BYTES};

/// The WAL between two points can be larger than the volume, so it is read in steps. Each download is held in memory.
const SEGMENTS_PER_STEP: u64 = 3;

impl Restorer {
    /// Returns the point to replay to, and where its last commit begins. None if it is one of the source's restore points.
    pub(super) async fn exact_point(
        &self,
        cluster: &Folder,
        Span { before, after }: Span,
        time: Timestamp,
    ) -> Result<(Point, Option<Lsn>), Error> {
        let from = self.mark(&before)?;
        let Some((start, mark)) = self.last_commit(cluster, from, self.mark(&after)?, time).await? else {
            return Ok((before, None));
        };
        let point =
            Point { began: time, at: time, name: format!("commit at {start}"), shards: vec![mark], ..before };
        Ok((point, Some(start)))
    }

    /// Returns its start, and a mark at its end.
    async fn last_commit(
        &self,
        cluster: &Folder,
        from: &Mark,
        to: &Mark,
        time: Timestamp,
    ) -> Result<Option<(Lsn, Mark)>, Error> {
        if to.position <= from.position {
            return Ok(None);
        }
        // The copy of the backup empties it again.
        let folder = self.spool();
        volume::create_empty(&folder, &self.instance.programs).map_err(volume_error)?;
        let dump = WalDump { instance: &self.instance, folder: &folder };
        let mut files = Store::new(cluster, &to.stanza).wal_files().await?;
        let history = self.history(&files, to.timeline).await?;

        let mut last = None;
        let mut start = from.position.0;
        let mut end = start - start % SEGMENT_BYTES;
        while end < to.position.0 {
            let first = end / SEGMENT_BYTES;
            end = to.position.0.min(end + SEGMENTS_PER_STEP * SEGMENT_BYTES);
            let mut downloads = Vec::new();
            for number in first..end.div_ceil(SEGMENT_BYTES) {
                let segment = files.find(&history.segment(number * SEGMENT_BYTES)).await?;
                downloads.push(download(segment, dump.file(number)));
            }
            try_join_all(downloads).await?;

            let commits = dump.commits_until(start..end, time).await?;
            if let Some(commit) = commits.last {
                last = Some((Lsn(commit), dump.end_of_first(commit..end).await?));
            }
            if commits.has_later || end == to.position.0 {
                break;
            }

            // A record may cross `end`. It begins in the last segment if a whole record is there before it.
            let last_segment = end - SEGMENT_BYTES;
            if dump.end_of_first(last_segment..end).await.is_ok() {
                for number in start / SEGMENT_BYTES..last_segment / SEGMENT_BYTES {
                    fs::remove_file(dump.file(number)).map_err(volume_error)?;
                }
                start = last_segment;
            }
        }

        let Some((commit, position)) = last else { return Ok(None) };
        // With a later timeline as the target, the history of the new one would name ends that it has never reached.
        let segment = history.segment((position.0 - 1) / SEGMENT_BYTES * SEGMENT_BYTES);
        let timeline = wal::timeline(&segment).unwrap_or(to.timeline);
        Ok(Some((commit, Mark { timeline, position, ..to.clone() })))
    }
}
