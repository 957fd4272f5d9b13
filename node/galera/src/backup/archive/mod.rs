//! The transactions between backups, for a restore to a time.
//!
//! Every member logs all transactions in the same order. The writer makes restore points, and sends each *piece* between
//! two of them to the bucket. The others send what is still missing a little later, so members need not agree on anything.

mod chain;
mod confirm;
pub(crate) mod logs;
mod point;
mod replay;
mod scan;
mod store;
#[cfg(test)]
mod tests;
mod walk;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quartet_backup::{Archive, Error, Folder, Writer};
use quartet_client::galera::is_volume_full;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::watch;
use tokio::time::sleep;

pub(super) use point::Point;
pub(super) use replay::Replay;
pub(super) use scan::LogPosition;
pub(super) use store::Store;

use super::failed;
use super::pump::CHUNK_BYTES;
use crate::streams;
use crate::unreplicated::Unreplicated;
use crate::volume::Volume;
use chain::Chain;
use logs::Span;
use scan::{Piece, Scanner};
use store::{Listing, Window};
use walk::{Confirmed, PieceWalk};

/// The part of a backup with the transactions up to its point.
const PART: &str = "binlog";
const TICK: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_secs(55);
/// Members other than the writer check after this many intervals whether a piece is in the bucket.
const FOLLOWER_INTERVALS: u32 = 3;
/// The writer looks for holes after this many intervals.
const WALK_INTERVALS: u32 = 12;
/// Without a new point in the bucket for this time, the archive has a problem.
const DELAY_MAX: Duration = Duration::from_secs(150);
const TIMEOUT: Duration = Duration::from_mins(1);
/// Binary logs may use 1/N of the volume.
const VOLUME_DIVISOR: u64 = 4;

pub(crate) struct Archiver {
    members: Unreplicated,
    interval: Duration,
    /// How long logs are kept for consumers.
    retention: Duration,
    volume: Arc<Volume>,
    state: Mutex<State>,
    confirmed: watch::Sender<Confirmed>,
    /// A running backup holds this lock, so that the logs after its end are kept.
    pub(super) backup: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Pieces that are not known to be in the bucket, with the time at which they were found.
    pending: VecDeque<(Span, Piece, Instant)>,
    needs_point: bool,
    /// Logs that are not archived have used half of their room.
    is_urgent: bool,
    error: Option<String>,
    /// The writer's report, and the time of its last progress. None on other members.
    report: Option<(Archive, Instant)>,
}

impl Archiver {
    /// None if the archive is turned off.
    pub(crate) fn new(members: Unreplicated) -> Option<Arc<Self>> {
        let default = if streams::are_on(&members.options) { streams::RETENTION } else { Duration::ZERO };
        Some(Arc::new(Self {
            retention: logs::retention(&members.options.server_config).unwrap_or(default),
            interval: members.options.restore_point_interval?,
            volume: Arc::clone(&members.volume),
            members,
            state: Mutex::default(),
            confirmed: watch::Sender::default(),
            backup: tokio::sync::Mutex::default(),
        }))
    }

    /// Never ends. The loops are separate, because the server or the bucket can block each of them.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.make_points(), self.read_logs(), self.send_pieces());
    }

    pub(super) fn report(&self) -> Archive {
        let state = self.state();
        let Some((mut report, progress)) = state.report.clone() else { return Archive::default() };
        if progress.elapsed() > DELAY_MAX {
            let why = state.error.as_deref().unwrap_or("the server or the bucket is slow");
            report.problem.get_or_insert(format!("the archiving of transactions is behind: {why}"));
        }
        report
    }

    /// None unless this member is the writer, which alone knows how far the archive has been complete.
    pub(super) fn walk_interval(&self) -> Option<Duration> {
        self.state().report.is_some().then(|| self.interval * WALK_INTERVALS)
    }

    /// `completed`: the end of the backup that has this point.
    pub(super) fn walk(&self, store: Store, point: Point, completed: Timestamp) -> PieceWalk {
        PieceWalk::new(store, point.at, completed, self.confirmed.subscribe())
    }

    /// Adds the transactions from the end of a backup to the next point.
    pub(super) async fn complete(
        &self,
        backup: &mut Writer,
        end: LogPosition,
        series: &str,
    ) -> Result<Point, Error> {
        let lost = || Error::new("the binary log after the backup is incomplete");
        let span = logs::span(&self.volume).ok_or_else(lost)?;
        let (mut scanner, began) = (Scanner::after(end, series), Instant::now());
        let piece = loop {
            let made = self.make_point().await;
            let pieces = self.scan(span, &mut scanner).await.map_err(|error| failed(&error))?;
            if let Some(piece) = pieces.into_iter().next() {
                break Some(piece).filter(|piece| piece.start == end).ok_or_else(lost)?;
            }
            if began.elapsed() > TIMEOUT {
                return Err(made.err().unwrap_or_else(lost));
            }
            sleep(TICK).await;
        };
        let (to, from) = duplex(CHUNK_BYTES);
        tokio::try_join!(self.copy(span, &piece, to), backup.part(PART, from))?;
        Ok(piece.to)
    }

    async fn make_point(&self) -> Result<(), Error> {
        let made = point::make(&self.members).await;
        made.map_err(|error| {
            Error::new(format!("cannot make a restore point: {}", crate::error::chain(&*error)))
        })
    }

    async fn make_points(&self) {
        let mut last: Option<Instant> = None;
        loop {
            sleep(TICK).await;
            if !self.members.published.borrow().member.writes
                || self.members.options.backups.target().is_none()
            {
                (self.state().report, last) = (None, None);
                continue;
            }
            self.state().report.get_or_insert_with(|| (Archive::default(), Instant::now()));
            let pause = if self.state().needs_point { self.interval } else { IDLE_INTERVAL };
            if last.is_none_or(|last| last.elapsed() >= pause) {
                match self.make_point().await {
                    Ok(()) => last = Some(Instant::now()),
                    Err(error) => self.record_error(&error),
                }
            }
        }
    }

    async fn read_logs(&self) {
        let (mut known, mut scanner) = (None, Scanner::default());
        loop {
            sleep(TICK).await;
            let Some(span) = logs::span(&self.volume) else { continue };
            if known.replace(span) != Some(span) {
                scanner = Scanner::at_file(span.first);
                self.state().pending.clear();
            }
            match self.scan(span, &mut scanner).await {
                Ok(pieces) => {
                    let mut state = self.state();
                    state.pending.extend(pieces.into_iter().map(|piece| (span, piece, Instant::now())));
                    state.needs_point = scanner.needs_point();
                }
                Err(error) => {
                    self.record_error(&Error::caused("cannot read the binary log", &error));
                    known = None;
                }
            }
            if let Err(error) = self.purge(span, scanner.needed_file()).await {
                self.record_error(&Error::caused("cannot remove old binary logs", &error));
            }
        }
    }

    async fn scan(&self, span: Span, scanner: &mut Scanner) -> io::Result<Vec<Piece>> {
        let (mut owned, data) = (std::mem::take(scanner), self.volume.data().to_owned());
        let read = move || {
            owned.scan(&span.stem.within(&data), &logs::files(&data, span)?).map(|pieces| (owned, pieces))
        };
        let (owned, pieces) = tokio::task::spawn_blocking(read).await??;
        *scanner = owned;
        Ok(pieces)
    }

    /// Removes the logs that are archived and have expired. Other logs are removed only if they would fill the volume.
    async fn purge(&self, span: Span, needed: u32) -> io::Result<()> {
        let (files, room) = (logs::files(self.volume.data(), span)?, self.volume.room()?);
        let Some(&(oldest, _)) = files.first() else { return Ok(()) };
        let is_recent = |file: &u32| {
            let written =
                self.volume.data().join(span.stem.name(*file)).metadata().and_then(|it| it.modified());
            written.is_ok_and(|written| written.elapsed().unwrap_or_default() < self.retention)
        };
        let retained = files.iter().map(|(file, _)| *file).find(is_recent).unwrap_or(u32::MAX);
        let kept = {
            let mut state = self.state();
            state.pending.retain(|(_, piece, _)| piece.start.file >= oldest);
            let needed = state.pending.front().map_or(needed, |(_, piece, _)| piece.start.file);
            let unsent = files.iter().filter(|(file, _)| *file >= needed);
            state.is_urgent = unsent.map(|(_, bytes)| bytes).sum::<u64>() > room.1 / VOLUME_DIVISOR / 2;
            oldest_kept(
                &files,
                if self.backup.try_lock().is_ok() { needed.min(retained) } else { oldest },
                room,
            )
        };
        let Some(kept) =
            kept.filter(|kept| *kept > oldest && self.members.published.borrow().status.is_some())
        else {
            return Ok(());
        };
        let purge = format!("PURGE BINARY LOGS TO '{}'", span.stem.name(kept));
        self.members.sql.execute(TIMEOUT, &purge).await.map_err(io::Error::other)?;
        // The server keeps a log that a consumer reads, and all later ones.
        if oldest_kept(&files, oldest, room) > Some(oldest + 1)
            && self.volume.data().join(span.stem.name(oldest)).try_exists()?
        {
            streams::disconnect_consumers(&self.members.sql).await.map_err(io::Error::other)?;
            self.members.sql.execute(TIMEOUT, &purge).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn send_pieces(&self) {
        loop {
            sleep(TICK).await;
            let Some(target) = self.members.options.backups.target() else { continue };
            let cluster =
                self.members.options.backups.open(&target.s3).map(|prefix| prefix.child(&target.cluster));
            let mut chain = Chain::new(self.interval);
            let mut window = Window::WIDEST;
            self.confirmed.send_replace(None);
            while self.members.options.backups.target().as_ref() == Some(&target) {
                if let Err(error) =
                    async { self.send_due(&cluster.clone()?, &mut chain, &mut window).await }.await
                {
                    self.record_error(&error);
                    sleep(self.interval).await;
                }
                sleep(TICK).await;
            }
        }
    }

    async fn send_due(&self, cluster: &Folder, chain: &mut Chain, window: &mut Window) -> Result<(), Error> {
        let is_writer = self.state().report.is_some();
        let due = self.due(is_writer);
        // The writer sends a single new piece without a listing: no other member has sent it yet.
        let (must_list, mut listed, mut stored) = (!is_writer || due.len() > 1, None, Listing::default());
        let (mut listed_at, mut sent) = (Instant::now(), None);
        let mut reserved = Vec::new();
        // Each member waits for a different time, so that they do not all send the same piece.
        let takeover_delay = self.interval * (2 + u32::from(self.members.options.ordinal));
        for (span, piece) in due {
            let (store, hour) = (Store::new(cluster, &piece.series), store::hour(piece.from));
            let folder = Some((piece.series.clone(), hour.clone()));
            if must_list && (listed != folder || listed_at.elapsed() > self.interval) {
                (stored, listed, listed_at) = (store.list(&hour).await?, folder, Instant::now());
            }
            if stored.pieces.get(&piece.from) != Some(&piece.to.at) {
                // A slow bucket must not get everything from all members.
                if !is_writer && stored.is_being_sent(piece.from, sent, takeover_delay) {
                    sleep(self.interval).await;
                    break;
                }
                if sent.replace(piece.from).is_none() {
                    reserved = self.members.all_reservations().await;
                }
                let (to, from) = duplex(CHUNK_BYTES);
                tokio::try_join!(
                    self.copy(span, &piece, to),
                    store.put(piece.from, piece.to, reserved.clone(), from, window)
                )?;
            }
            let mut state = self.state();
            state.pending.pop_front_if(|(_, first, _)| *first == piece);
            if let Some((_, progress)) = &mut state.report {
                *progress = Instant::now();
            }
            state.error = None;
            chain.add(piece);
        }
        if is_writer {
            if let Some(origin) = chain.origin_to_ask() {
                chain.prove(self.members.applied_by(origin).await);
            }
            let found = chain.report(cluster).await?;
            self.confirmed.send_replace(chain.confirmed());
            if let Some((report, _)) = &mut self.state().report {
                *report = found;
            }
        } else {
            *chain = Chain::new(self.interval);
        }
        Ok(())
    }

    /// The pieces to send now. Members other than the writer collect several, to check them with one listing.
    fn due(&self, is_writer: bool) -> Vec<(Span, Piece)> {
        let state = self.state();
        let delay =
            if is_writer || state.is_urgent { Duration::ZERO } else { self.interval * FOLLOWER_INTERVALS };
        let is_time = state.pending.front().is_some_and(|(.., found)| found.elapsed() >= 2 * delay);
        let due = state.pending.iter().take_while(|(.., found)| is_time && found.elapsed() >= delay);
        due.map(|(span, piece, _)| (*span, piece.clone())).collect()
    }

    /// After an error, the reader of `to` must not go on: it would store an incomplete piece.
    async fn copy(&self, span: Span, piece: &Piece, mut to: DuplexStream) -> Result<(), Error> {
        let copied = piece.copy(&span.stem.within(self.volume.data()), &mut to).await;
        copied.map_err(|error| Error::caused("cannot read the binary log", &error))?;
        if logs::span(&self.volume) == Some(span) {
            Ok(())
        } else {
            Err(Error::new("the member is joining the cluster"))
        }
    }

    fn record_error(&self, error: &Error) {
        if self.state().error.replace(error.to_string()) != Some(error.to_string()) {
            tracing::warn!(%error, "the archiving of transactions is delayed");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The oldest log to keep. The newest one is always kept.
fn oldest_kept(files: &[(u32, u64)], needed: u32, (mut free, total): (u64, u64)) -> Option<u32> {
    let mut used: u64 = files.iter().map(|(_, bytes)| bytes).sum();
    for (file, bytes) in files {
        if *file >= needed && used <= total / VOLUME_DIVISOR && !is_volume_full(free / 3 * 2, total) {
            return Some(*file);
        }
        (used, free) = (used - bytes, free + bytes);
    }
    files.last().map(|(file, _)| *file)
}
