//! The pieces in the bucket. Times are microseconds since 1970.
//!
//! ```text
//! binlog/SERIES/HOUR/FROM-TO       a checksum, a line of JSON, and what is not in chunks; written last
//! binlog/SERIES/HOUR/FROM.SHA256   a chunk of a large piece
//! ```
//!
//! Two members have the same transactions in different bytes. Either may replace the other's piece. If the bucket
//! refuses that, the first one stays.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Error, Folder};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::point::Point;
use crate::backup::failed;
use crate::unreplicated::sequences::Reservation;

const FOLDER: &str = "binlog";
const CHUNK_BYTES: u64 = if cfg!(test) { 100 } else { 4 << 20 };
/// Each request holds up to [`CHUNK_BYTES`] of memory.
const REQUESTS_AT_ONCE: usize = 8;
/// Well below the time after which other members take a piece over.
const SLOW_UPLOAD: Duration = Duration::from_secs(4);
const CHECKSUM_CHARS: usize = 64;
/// A time is refused if the last point before it is older.
const AGE_MAX: SignedDuration = SignedDuration::from_mins(2);

/// The pieces of one series of MariaDB. An older series may misread the events of a newer one.
#[derive(Clone)]
pub(crate) struct Store(Folder);

#[derive(Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) from: Timestamp,
    pub(super) to: Point,
    /// The checksums of the piece's chunks, for [`Store::chunk`].
    pub(super) chunks: Vec<String>,
    /// What the members had reserved when the piece was sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) sequences: Vec<Reservation>,
    /// The bytes after the last chunk.
    #[serde(skip)]
    pub(super) end: Vec<u8>,
}

/// A part of a piece that was read from the bucket.
pub(super) enum Download {
    Chunk(Vec<u8>),
    End(Stored),
}

impl Download {
    pub(super) fn events(&self) -> &[u8] {
        match self {
            Self::Chunk(events) | Self::End(Stored { end: events, .. }) => events,
        }
    }
}

/// How many chunks are sent at once. On a narrow link, many would all arrive late: the other members would see no
/// progress, and send them too.
pub(super) struct Window(pub(super) usize);

impl Window {
    pub(super) const WIDEST: Self = Self(REQUESTS_AT_ONCE);

    pub(super) fn record_upload(&mut self, took: Duration) {
        let wanted = if took < SLOW_UPLOAD { self.0 + 1 } else { self.0 / 2 };
        self.0 = wanted.clamp(1, REQUESTS_AT_ONCE);
    }
}

/// The pieces that begin in one hour.
#[derive(Default)]
pub(super) struct Listing {
    /// The end of each piece, by its start.
    pub(super) pieces: BTreeMap<Timestamp, Timestamp>,
    /// The checksums of the chunks, by the start of their piece.
    pub(super) chunks: BTreeMap<Timestamp, BTreeSet<String>>,
    /// For each object, the start of its piece, and when it was written.
    written: Vec<(Timestamp, Timestamp)>,
}

impl Listing {
    /// Whether another member has just sent a part of this piece or of an earlier one.
    /// `own`: the last piece that this member sent.
    pub(super) fn is_being_sent(&self, piece: Timestamp, own: Option<Timestamp>, within: Duration) -> bool {
        let is_recent = |at: Timestamp| Timestamp::now().duration_since(at).unsigned_abs() < within;
        self.written.iter().any(|&(from, at)| own < Some(from) && from <= piece && is_recent(at))
    }
}

impl Store {
    pub(crate) fn new(cluster: &Folder, series: &str) -> Self {
        Self(cluster.child(FOLDER).child(series))
    }

    /// Removes the hours before this time, of all series.
    pub(crate) async fn prune(cluster: &Folder, oldest: Timestamp) -> Result<(), Error> {
        for series in cluster.child(FOLDER).folders().await? {
            let Self(folder) = Self::new(cluster, &series);
            for name in folder.folders().await? {
                if name < hour(oldest) {
                    folder.child(&name).clear().await?;
                }
            }
        }
        Ok(())
    }

    /// The point for `spec.restore.time`, or the newest. `first`: the backup's point.
    pub(crate) async fn choose(&self, first: Timestamp, time: Option<Timestamp>) -> Result<Timestamp, Error> {
        let points = self.points(first, time.unwrap_or(Timestamp::MAX)).await?;
        let last = points.last().copied().unwrap_or(first);
        let next = self.first_after(last).await?;
        let earlier = whole_second(last);
        let later =
            next.map_or_default(|next| format!(", and the archive continues at {}", whole_second(next)));
        let is_near = |time: Timestamp| last <= time && time.duration_since(last) <= AGE_MAX;
        if next.is_some_and(|next| time.is_none_or(|time| next <= time)) {
            Err(Error::new(format!(
                "spec.restore.time: transactions after {earlier} are missing{later}. Set a time up to {earlier}, or use a \
                 later backup"
            )))
        } else if time.is_none_or(is_near) {
            Ok(last)
        } else {
            Err(Error::new(format!(
                "spec.restore.time: there is no restore point in the two minutes before it. The last one is at \
                 {earlier}{later}"
            )))
        }
    }

    /// `first`, and the points up to `until` that follow it without a gap.
    pub(super) async fn points(&self, first: Timestamp, until: Timestamp) -> Result<Vec<Timestamp>, Error> {
        let (mut points, mut last) = (vec![first], first);
        loop {
            let listed = hour(last);
            let pieces = self.list(&listed).await?.pieces;
            while let Some(next) = pieces.get(&last).filter(|next| **next <= until) {
                last = *next;
                points.push(last);
            }
            if hour(last) == listed {
                return Ok(points);
            }
        }
    }

    /// The start of the next piece, also beyond a gap.
    async fn first_after(&self, point: Timestamp) -> Result<Option<Timestamp>, Error> {
        let mut hours = self.0.folders().await?;
        hours.retain(|name| *name >= hour(point));
        hours.sort();
        for name in hours {
            if let Some(next) = self.list(&name).await?.pieces.into_keys().find(|from| *from > point) {
                return Ok(Some(next));
            }
        }
        Ok(None)
    }

    pub(super) async fn list(&self, hour: &str) -> Result<Listing, Error> {
        let time = |text: &str| Timestamp::from_microsecond(text.parse().ok()?).ok();
        let (mut listing, mut objects) = (Listing::default(), self.0.child(hour).objects());
        while let Some(object) = objects.try_next().await? {
            let Some(from) = object.name.split(['-', '.']).next().and_then(time) else { continue };
            listing.written.push((from, object.modified));
            if let Some(to) = object.name.split_once('-').and_then(|(_, to)| time(to))
                && from < to
            {
                listing.pieces.insert(from, to);
            } else if let Some((_, sum)) = object.name.split_once('.') {
                listing.chunks.entry(from).or_default().insert(sum.to_owned());
            }
        }
        Ok(listing)
    }

    pub(super) async fn put(
        &self,
        from: Timestamp,
        to: Point,
        sequences: Vec<Reservation>,
        mut events: impl AsyncRead + Unpin,
        window: &mut Window,
    ) -> Result<(), Error> {
        let mut stored = Stored { from, to, chunks: Vec::new(), sequences, end: Vec::new() };
        let mut uploads = JoinSet::<Result<(usize, String, Duration), Error>>::new();
        let mut has_ended = false;
        while !has_ended || !uploads.is_empty() {
            if has_ended || uploads.len() >= window.0 {
                let Some(uploaded) = uploads.join_next().await else { break };
                let (number, sum, took) = uploaded.map_err(|error| failed(&error))??;
                stored.chunks[number] = sum;
                window.record_upload(took);
                continue;
            }

            let mut chunk = Vec::new();
            let read = (&mut events).take(CHUNK_BYTES).read_to_end(&mut chunk).await;
            let bytes = read.map_err(|error| Error::caused("cannot read the binary log", &error))?;
            has_ended = (bytes as u64) < CHUNK_BYTES;
            if bytes == 0 || (has_ended && stored.chunks.is_empty()) {
                stored.end = chunk;
            } else {
                let (store, number, began) = (self.clone(), stored.chunks.len(), Instant::now());
                stored.chunks.push(String::new());
                uploads
                    .spawn(async move { Ok((number, store.put_chunk(from, chunk).await?, began.elapsed())) });
            }
        }

        let content = [format!("{}\n", serde_json::json!(stored)).into_bytes(), stored.end].concat();
        let written =
            self.0.put(&name(from, to.at), [checksum(&content).into_bytes(), content].concat()).await;
        if let Err(error) = written {
            self.clone().get(from, to.at).await.map_err(|_| error)?;
        }
        Ok(())
    }

    /// Returns its checksum.
    async fn put_chunk(&self, from: Timestamp, content: Vec<u8>) -> Result<String, Error> {
        let summed = spawn_blocking(move || (checksum(&content), content)).await;
        let (sum, content) = summed.map_err(|error| failed(&error))?;
        if let Err(error) = self.0.put(&format!("{}.{sum}", key(from)), content).await {
            self.chunk(from, &sum).await.map_err(|_| error)?;
        }
        Ok(sum)
    }

    /// The pieces between these points, in order. Requests are tasks, so that they continue while the caller is busy.
    pub(super) fn read(&self, points: &[Timestamp]) -> BoxStream<'_, Result<Download, Error>> {
        let links: Vec<_> = points.iter().copied().zip(points.iter().copied().skip(1)).collect();
        let pieces = stream::iter(links).map(|(from, to)| in_task(self.clone().get(from, to)));
        let downloads =
            pieces.buffered(REQUESTS_AT_ONCE).flat_map(|piece| stream::iter(self.downloads(piece)));
        downloads.buffered(REQUESTS_AT_ONCE).boxed()
    }

    /// An error waits for its turn, so that the caller knows the last time that can be restored.
    fn downloads(&self, piece: Result<Stored, Error>) -> Vec<BoxFuture<'static, Result<Download, Error>>> {
        let mut downloads = Vec::new();
        if let Ok(Stored { from, chunks, .. }) = &piece {
            for sum in chunks {
                let (store, from, sum) = (self.clone(), *from, sum.clone());
                downloads
                    .push(in_task(async move { store.chunk(from, &sum).await.map(Download::Chunk) }).boxed());
            }
        }
        downloads.push(future::ready(piece.map(Download::End)).boxed());
        downloads
    }

    pub(super) async fn get(self, from: Timestamp, to: Timestamp) -> Result<Stored, Error> {
        let object = self.0.get(&name(from, to)).await?;
        let parse = || {
            let (sum, content) = object.split_at_checked(CHECKSUM_CHARS)?;
            let mut parts = content.splitn(2, |byte| *byte == b'\n');
            let stored: Stored = serde_json::from_slice(parts.next()?).ok()?;
            let is_intact = checksum(content).as_bytes() == sum && (stored.from, stored.to.at) == (from, to);
            is_intact.then_some(Stored { end: parts.next()?.to_vec(), ..stored })
        };
        parse().ok_or_else(|| Error::Damaged(self.0.child(&name(from, to)).to_string()))
    }

    /// The URL of the piece that begins at this point, without its end.
    pub(super) fn piece_url(&self, from: Timestamp) -> String {
        format!("{}-*", self.0.child(&key(from)))
    }

    pub(super) async fn chunk(&self, from: Timestamp, sum: &str) -> Result<Vec<u8>, Error> {
        let name = format!("{}.{sum}", key(from));
        let content = self.0.get(&name).await?;
        if checksum(&content) == sum {
            Ok(content.into())
        } else {
            Err(Error::Damaged(self.0.child(&name).to_string()))
        }
    }
}

/// Rounds up: the API server stores whole seconds, and a restore to the result must include this time.
pub(super) fn whole_second(at: Timestamp) -> Timestamp {
    Timestamp::from_second(at.as_second() + i64::from(at.subsec_nanosecond() > 0)).unwrap_or(at)
}

pub(super) fn hour(at: Timestamp) -> String {
    at.strftime("%Y%m%d-%H").to_string()
}

/// Starts the request when it is first polled, and ends it when it is dropped.
async fn in_task<T: Send + 'static>(request: impl Future<Output = T> + Send + 'static) -> T {
    let (task, result) = request.remote_handle();
    tokio::spawn(task);
    result.await
}

fn key(from: Timestamp) -> String {
    format!("{}/{}", hour(from), from.as_microsecond())
}

fn name(from: Timestamp, to: Timestamp) -> String {
    format!("{}-{}", key(from), to.as_microsecond())
}

fn checksum(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}
