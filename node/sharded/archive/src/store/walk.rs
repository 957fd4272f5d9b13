//! Whether the bucket still has the WAL from a backup to the last point that builds on it.
//!
//! A point is stored after its WAL, and is read before the listings. So a segment that they lack has been deleted.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use quartet_backup::{ArchiveWalk, Error, Folder, Manifest, WalkStep, async_trait};
use quartet_client::backup::holes::Hole;

use super::segment_set::history_name;
use super::{SEGMENT_BYTES, Store};
use crate::history::History;
use crate::point::{Details, Mark, Point};

/// The name of a segment begins with that of its folder.
const FOLDER_CHARS: usize = 16;

/// Each step lists one folder of 256 segments for each shard.
pub struct WalWalk {
    cluster: Folder,
    /// The backup's own point.
    first: Point,
    /// The folder of each shard's WAL, once it is known.
    folders: BTreeMap<usize, Folder>,
    /// The last point of the series, once another series has begun.
    last: Option<Point>,
    /// For each shard, the missing object that was found last, and the last point before it.
    searched: BTreeMap<usize, (String, Point)>,
    progress: Option<WalProgress>,
}

#[derive(Clone)]
struct WalProgress {
    /// A hole moves it back, so the walk ends at the last point before the holes of all shards.
    end: Point,
    missing: Option<String>,
    shards: Vec<ShardProgress>,
}

#[derive(Clone)]
struct ShardProgress {
    /// The number of the next segment to check.
    segment: u64,
    history: Option<History>,
}

/// The first file that a shard lacks.
#[derive(Clone, Copy)]
enum MissingWal {
    History { timeline: u32 },
    Segment { number: u64 },
}

impl WalWalk {
    /// `cluster`: the cluster's folder.
    pub fn new(cluster: Folder, backup: &Manifest) -> Result<Self, Error> {
        let first = Details::of(backup)?.point;
        Ok(Self {
            cluster,
            first,
            folders: BTreeMap::new(),
            last: None,
            searched: BTreeMap::new(),
            progress: None,
        })
    }

    async fn begin(&mut self, next: Option<&Manifest>) -> Result<WalProgress, Error> {
        let following = match next {
            Some(next) => Some(Details::of(next)?.point),
            None => Point::newest(&self.cluster).await?,
        };
        let end = match following {
            Some(point) if point.stanzas().eq(self.first.stanzas()) => point,
            Some(point) if point.at > self.first.at => self.last_of_series().await?,
            _ => self.last_point_where(|_| true).await?,
        };

        let start = |mark| ShardProgress { segment: segments_before(mark), history: None };
        Ok(WalProgress { end, missing: None, shards: self.first.shards.iter().map(start).collect() })
    }

    async fn last_of_series(&mut self) -> Result<Point, Error> {
        if let Some(last) = &self.last {
            return Ok(last.clone());
        }
        let last = self.last_point_where(|_| true).await?;
        Ok(self.last.insert(last).clone())
    }

    /// A binary search: `holds` must be true up to some point, and false after it.
    async fn last_point_where(&self, holds: impl Fn(&Point) -> bool) -> Result<Point, Error> {
        let mut last = self.first.clone();
        let mut times = self.first.later_times(&self.cluster).await?;
        while !times.is_empty() {
            let middle = times.len() / 2;
            match self.first.of_same_series(&self.cluster, times.remove(middle)).await? {
                Some(point) if holds(&point) => {
                    last = point;
                    times.drain(..middle);
                }
                Some(_) => times.truncate(middle),
                None => {}
            }
        }
        Ok(last)
    }

    /// The last point before `end` that does without the object. Otherwise the backup's own point.
    async fn last_point_before(
        &mut self,
        shard: usize,
        object: &str,
        missing: MissingWal,
        end: &Point,
    ) -> Result<Point, Error> {
        if let Some((searched, point)) = self.searched.get(&shard)
            && searched == object
            && point.at < end.at
        {
            return Ok(point.clone());
        }

        let is_before = |point: &Point| {
            point.at < end.at && point.shards.get(shard).is_some_and(|mark| missing.is_after(mark))
        };
        let point = self.last_point_where(is_before).await?;
        self.searched.insert(shard, (object.to_owned(), point.clone()));
        Ok(point)
    }

    async fn folder(&mut self, shard: usize, mark: &Mark) -> Result<Folder, Error> {
        if let Some(folder) = self.folders.get(&shard) {
            return Ok(folder.clone());
        }
        let folder = Store::new(&self.cluster, &mark.stanza).segments().await?;
        self.folders.insert(shard, folder.clone());
        Ok(folder)
    }
}

#[async_trait]
impl ArchiveWalk for WalWalk {
    async fn step(&mut self, next: Option<&Manifest>) -> Result<WalkStep, Error> {
        let WalProgress { mut end, mut missing, mut shards } = match self.progress.clone() {
            Some(progress) => progress,
            None => self.begin(next).await?,
        };

        for (shard, progress) in shards.iter_mut().enumerate() {
            let Some(mark) = end.shards.get(shard).filter(|mark| !progress.has_reached(mark)) else {
                continue;
            };
            let folder = self.folder(shard, mark).await?;
            if let Some((object, file)) = progress.advance(&folder, mark).await? {
                end = self.last_point_before(shard, &object, file, &end).await?;
                missing = Some(object);
            }
        }

        if shards.iter().zip(&end.shards).all(|(progress, mark)| progress.has_reached(mark)) {
            self.progress = None;
            return Ok(WalkStep::Ended(missing.map(|object| Hole { object, until: end.began })));
        }
        self.progress = Some(WalProgress { end, missing, shards });
        Ok(WalkStep::Continues)
    }
}

impl ShardProgress {
    fn has_reached(&self, mark: &Mark) -> bool {
        self.segment >= segments_before(mark)
    }

    /// Passes the segments of one folder, up to `end`. Returns the first missing file, with its URL.
    async fn advance(&mut self, wal: &Folder, end: &Mark) -> Result<Option<(String, MissingWal)>, Error> {
        // After a hole, `end` may be on an earlier timeline, and a restore then needs the history of that.
        let known = self.history.take().filter(|history| history.timeline == end.timeline);
        let history = match (known, history_name(end.timeline)) {
            (Some(history), _) => history,
            (None, None) => History::parse(end.timeline, ""),
            (None, Some(name)) => match wal.get(&name).await {
                Err(Error::Missing(object)) => {
                    return Ok(Some((object, MissingWal::History { timeline: end.timeline })));
                }
                text => History::parse(end.timeline, &String::from_utf8_lossy(&text?)),
            },
        };
        let history = self.history.insert(history);

        let folder_name = history.segment(self.segment * SEGMENT_BYTES)[..FOLDER_CHARS].to_owned();
        let folder = wal.child(&folder_name);
        let objects: Vec<(String, u64)> = folder.list().try_collect().await?;
        let listed: BTreeSet<&str> =
            objects.iter().filter_map(|(object, _)| Some(object.split_once('-')?.0)).collect();

        while self.segment < segments_before(end) {
            let name = history.segment(self.segment * SEGMENT_BYTES);
            if !name.starts_with(&folder_name) {
                break;
            }
            if !listed.contains(name.as_str()) {
                return Ok(Some((
                    format!("{folder}/{name}-*"),
                    MissingWal::Segment { number: self.segment },
                )));
            }
            self.segment += 1;
        }
        Ok(None)
    }
}

impl MissingWal {
    /// Whether a restore to this mark does without the file.
    fn is_after(self, mark: &Mark) -> bool {
        match self {
            Self::History { timeline } => mark.timeline < timeline,
            Self::Segment { number } => segments_before(mark) <= number,
        }
    }
}

/// A restore to the mark needs the segments with a lower number than this.
fn segments_before(mark: &Mark) -> u64 {
    mark.position.0.div_ceil(SEGMENT_BYTES)
}
