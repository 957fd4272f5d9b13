//! Finds the restore points in a member's logs, and the pieces between them.

use std::io::{self, SeekFrom};
use std::path::Path;

use jiff::Timestamp;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWrite, BufReader};

use super::logs;
use super::point::Point;
use crate::binlog::{Event, Events, FIRST_OFFSET};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition {
    pub(crate) file: u32,
    pub(crate) offset: u64,
}

/// All transactions after one point, up to the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    /// The series of the MariaDB that logged the piece.
    pub(super) series: String,
    pub(super) from: Timestamp,
    pub(super) to: Point,
    pub(super) start: LogPosition,
    pub(super) end: LogPosition,
}

/// Reads the logs in order. No piece contains a part of them that is damaged, incomplete or unrepeatable.
#[derive(Default)]
pub(super) struct Scanner {
    next: LogPosition,
    series: String,
    open: Option<Transaction>,
    /// The value of a cut that has no time yet, and its end.
    cut: Option<(i64, LogPosition)>,
    /// The last restore point, and where its cut ends.
    last: Option<(Timestamp, LogPosition)>,
    /// Something was written after the last cut.
    is_changed: bool,
}

#[derive(Default)]
struct Transaction {
    is_single: bool,
    is_points: bool,
    value: Option<i64>,
}

impl Scanner {
    pub(super) fn at_file(file: u32) -> Self {
        Self { next: LogPosition { file, offset: FIRST_OFFSET }, ..Self::default() }
    }

    /// A scanner whose first piece begins at this place, unless something is missing.
    pub(super) fn after(start: LogPosition, series: &str) -> Self {
        Self {
            next: start,
            series: series.into(),
            last: Some((Timestamp::UNIX_EPOCH, start)),
            ..Self::default()
        }
    }

    pub(super) fn needs_point(&self) -> bool {
        self.is_changed || self.cut.is_some() || self.last.is_none()
    }

    /// The oldest file of the next piece.
    pub(super) fn needed_file(&self) -> u32 {
        self.last.map(|it| it.1).or(self.cut.map(|it| it.1)).unwrap_or(self.next).file
    }

    /// Reads the new events, and returns the pieces that they complete. Blocks. `files`: see [`logs::files`].
    pub(super) fn scan(&mut self, stem: &Path, files: &[(u32, u64)]) -> io::Result<Vec<Piece>> {
        let (mut pieces, first) = (Vec::new(), self.next.file);
        let mut files = files.iter().map(|(file, _)| *file).filter(|file| *file >= first).peekable();
        while let Some(file) = files.next() {
            if file != self.next.file {
                *self = Self::at_file(file);
            }
            let mut events = Events::open(&logs::path(stem, file), self.next.offset)?;
            while let Some(event) = events.read()? {
                if self.next.offset == FIRST_OFFSET && !matches!(event, Event::Format(_)) {
                    // A piece needs the format event of its file.
                    self.series.clear();
                }
                self.next.offset = events.offset;
                pieces.extend(self.follow(event));
            }
            if files.peek().is_some() {
                if self.open.is_some() || events.offset != events.length {
                    self.discard_piece();
                }
                self.next = LogPosition { file: file + 1, offset: FIRST_OFFSET };
            }
        }
        Ok(pieces)
    }

    fn follow(&mut self, event: Event) -> Option<Piece> {
        match (event, &mut self.open) {
            (Event::Format(series), _) if series != self.series => {
                self.discard_piece();
                self.series = series;
            }
            (Event::Begin { is_single, .. }, None) => {
                self.open = Some(Transaction { is_single, ..Transaction::default() });
            }
            (Event::Table { is_points }, Some(open)) => open.is_points = is_points,
            (Event::Update(value), Some(open)) => open.value = open.is_points.then_some(value),
            (Event::End(_), Some(_)) | (Event::Statement, Some(Transaction { is_single: true, .. })) => {
                return self.end();
            }
            (Event::Format(_) | Event::Other, _) | (Event::Statement, Some(_)) => {}
            (event, _) => {
                if self.last.is_some() {
                    tracing::warn!(?event, place = ?self.next, "the archive cannot continue after this event of the binary log");
                }
                self.discard_piece();
            }
        }
        None
    }

    fn end(&mut self) -> Option<Piece> {
        let Some(value) = self.open.take()?.value else {
            self.is_changed = true;
            return None;
        };
        if value < 0 {
            (self.cut, self.is_changed) = (Some((value, self.next)), false);
            return None;
        }
        let ((cut, end), at) = (self.cut.take()?, Timestamp::from_microsecond(value).ok()?);
        let (from, start) = self.last.replace((at, end))?;
        let piece = Piece { series: self.series.clone(), from, to: Point { at, cut }, start, end };
        (from < at && !self.series.is_empty()).then_some(piece)
    }

    fn discard_piece(&mut self) {
        (self.open, self.cut, self.last) = (None, None, None);
    }
}

impl Piece {
    /// Writes the piece's events, after the description of their format.
    pub(super) async fn copy(&self, stem: &Path, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let Self { start, end, .. } = *self;
        let mut format = Events::open(&logs::path(stem, start.file), FIRST_OFFSET)?;
        format.read()?;
        let range = |file| {
            (
                file,
                if file == start.file { start.offset } else { FIRST_OFFSET },
                (file == end.file).then_some(end.offset),
            )
        };
        let mut ranges = vec![(start.file, FIRST_OFFSET, Some(format.offset))];
        ranges.extend((start.file..=end.file).map(range));
        for (file, from, until) in ranges {
            let mut file = tokio::fs::File::open(logs::path(stem, file)).await?;
            let bytes = until.unwrap_or(file.metadata().await?.len()).saturating_sub(from);
            file.seek(SeekFrom::Start(from)).await?;
            if tokio::io::copy_buf(&mut BufReader::with_capacity(256 << 10, file.take(bytes)), to).await?
                < bytes
            {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}
