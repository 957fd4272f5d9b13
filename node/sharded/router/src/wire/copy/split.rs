//! Cuts the data of COPY FROM into rows, wherever its messages end.

use bytes::{Buf, Bytes, BytesMut};
use memchr::memchr3;
use quartet_pgwire::{SqlError, SqlState};

use super::{Format, Options, SIGNATURE};

const ROW_LIMIT: usize = 64 << 20;

pub(crate) struct Splitter {
    options: Options,
    columns: usize,
    /// Before PostgreSQL 18, a line `\.` also ends CSV.
    has_marker: bool,
    buffer: BytesMut,
    scan: Scan,
    /// That of the first line. All others must have the same.
    ending: Option<&'static [u8]>,
    stage: Stage,
    /// The number of the line, as PostgreSQL counts lines.
    line: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Header,
    Rows,
    /// The end marker was read.
    Ended,
}

/// What is known about the incomplete row, so that no byte is read twice.
#[derive(Default)]
struct Scan {
    at: usize,
    in_quotes: bool,
    escaped: bool,
    breaks: Breaks,
}

/// Line breaks inside of quotes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Breaks {
    feeds: u32,
    returns: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Piece {
    /// Every shard needs it.
    pub(crate) is_header: bool,
    /// The data, including the end of the line.
    pub(crate) bytes: Bytes,
    /// The length without it.
    content: usize,
    /// The line on which it ends.
    pub(crate) line: u64,
    breaks: Breaks,
}

impl Piece {
    pub(super) fn content(&self) -> &[u8] {
        &self.bytes[..self.content]
    }

    /// The same piece with more at its start.
    pub(super) fn with_bytes(&self, bytes: Bytes) -> Self {
        Self { content: self.content + bytes.len() - self.bytes.len(), bytes, ..*self }
    }

    /// The lines that PostgreSQL counts for it. In the first line, it does not know yet how lines end.
    pub(super) fn lines(&self, is_first: bool, options: &Options, ends_with_feed: bool) -> u32 {
        match options.format {
            Format::Binary => u32::from(!self.is_header),
            _ if ends_with_feed && !is_first => 1 + self.breaks.feeds,
            _ => 1 + self.breaks.returns,
        }
    }
}

/// The lengths of a piece without and with the end of its line.
type Lengths = (usize, usize);

impl Splitter {
    /// `version`: PostgreSQL's major version.
    pub(crate) fn new(options: &Options, columns: usize, version: u32) -> Self {
        let has_header = options.header || options.format == Format::Binary;
        Self {
            options: options.clone(),
            columns,
            has_marker: options.format == Format::Text || version < 18,
            buffer: BytesMut::new(),
            scan: Scan::default(),
            ending: None,
            stage: if has_header { Stage::Header } else { Stage::Rows },
            line: 0,
        }
    }

    pub(crate) fn push(&mut self, data: &[u8]) {
        self.buffer.extend_from_slice(data);
    }

    /// Whether no further piece can come from the data so far.
    pub(crate) fn is_empty(&self) -> bool {
        // PostgreSQL ignores half of a binary row's field count.
        self.buffer.len() <= usize::from(self.options.format == Format::Binary)
    }

    /// The line that is being read.
    pub(crate) fn line(&self) -> u64 {
        let Breaks { feeds, returns } = self.scan.breaks;
        self.line + 1 + u64::from(if self.ending == Some(b"\n") { feeds } else { returns })
    }

    /// `None` if it needs more data. `is_complete`: there is no more.
    pub(crate) fn next(&mut self, is_complete: bool) -> Result<Option<Piece>, SqlError> {
        let (is_header, is_first) = (self.stage == Stage::Header, self.ending.is_none());
        let found = match (self.options.format, self.stage) {
            (Format::Binary, Stage::Ended) if !self.buffer.is_empty() => {
                return Err(malformed("received copy data after EOF marker"));
            }
            (_, Stage::Ended) => {
                self.buffer.clear();
                None
            }
            (Format::Binary, Stage::Header) => self.binary_header(is_complete)?.map(|it| (it, it)),
            (Format::Binary, Stage::Rows) => self.binary_row(is_complete)?.map(|it| (it, it)),
            (Format::Text, _) => self.text_line(is_complete)?,
            (Format::Csv, _) => self.csv_line(is_complete)?,
        };
        let Some((content, whole)) = found else {
            if self.buffer.len() > ROW_LIMIT {
                let why = format!("a row of COPY is longer than {} MiB", ROW_LIMIT >> 20);
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, why)
                    .hint("Check the format, and that all quotes are closed."));
            }
            return Ok(None);
        };
        if self.stage == Stage::Header {
            self.stage = Stage::Rows;
        }
        let (bytes, breaks) = (self.buffer.split_to(whole).freeze(), std::mem::take(&mut self.scan).breaks);
        let mut piece = Piece { is_header, bytes, content, line: 0, breaks };
        let lines = piece.lines(is_first, &self.options, self.ending == Some(b"\n"));
        self.line += u64::from(lines);
        piece.line = self.line;
        Ok(Some(piece))
    }

    fn text_line(&mut self, is_complete: bool) -> Result<Option<Lengths>, SqlError> {
        while let Some(found) = memchr3(b'\n', b'\r', b'\\', &self.buffer[self.scan.at..]) {
            let at = self.scan.at + found;
            self.scan.at = at;
            match self.buffer[at..] {
                [b'\\', b'.', ..] if self.buffer.len() < at + 4 && !is_complete => return Ok(None),
                [b'\\', b'.', ..] => {
                    let length = self.marker(at)?.ok_or_else(|| malformed("end-of-copy marker corrupt"))?;
                    return Ok(self.end_at(at, length));
                }
                [b'\\', _, ..] => self.scan.at += 2,
                [b'\\'] if !is_complete => return Ok(None),
                [b'\\'] => break,
                _ => return self.end_line(is_complete),
            }
        }
        Ok(self.last_line(is_complete))
    }

    fn csv_line(&mut self, is_complete: bool) -> Result<Option<Lengths>, SqlError> {
        if self.has_marker && self.scan.at == 0 && self.buffer.starts_with(b"\\") {
            if self.buffer.len() < 4 && !is_complete {
                return Ok(None);
            }
            if self.buffer.starts_with(b"\\.")
                && let Some(length) = self.marker(0)?
            {
                return Ok(self.end_at(0, length));
            }
        }
        let Options { quote, escape, .. } = self.options;
        loop {
            let scan = &mut self.scan;
            if !scan.in_quotes {
                let Some(found) = memchr3(b'\n', b'\r', quote, &self.buffer[scan.at..]) else { break };
                scan.at += found;
            }
            let Some(&byte) = self.buffer.get(scan.at) else { break };
            scan.in_quotes ^= byte == quote && !scan.escaped;
            scan.escaped = scan.in_quotes && byte == escape && escape != quote && !scan.escaped;
            if matches!(byte, b'\n' | b'\r') {
                if !scan.in_quotes {
                    return self.end_line(is_complete);
                }
                *(if byte == b'\n' { &mut scan.breaks.feeds } else { &mut scan.breaks.returns }) += 1;
            }
            scan.at += 1;
        }
        Ok(self.last_line(is_complete))
    }

    /// The scan has reached a line break.
    fn end_line(&mut self, is_complete: bool) -> Result<Option<Lengths>, SqlError> {
        let at = self.scan.at;
        let ending: &[u8] = match (&self.buffer[at..], self.ending) {
            ([b'\n', ..], _) => b"\n",
            (_, Some(b"\r" | b"\n")) => b"\r",
            ([_], _) if !is_complete => return Ok(None),
            ([_, b'\n', ..], _) => b"\r\n",
            _ => b"\r",
        };
        if *self.ending.get_or_insert(ending) == ending {
            return Ok(Some((at, at + ending.len())));
        }
        let name = if ending == b"\n" { "newline" } else { "carriage return" };
        let how = if self.options.format == Format::Csv { "unquoted" } else { "literal" };
        Err(malformed(&format!("{how} {name} found in data")).hint("All lines must end in the same way."))
    }

    fn last_line(&mut self, is_complete: bool) -> Option<Lengths> {
        self.scan.at = self.buffer.len();
        (is_complete && !self.buffer.is_empty()).then_some((self.scan.at, self.scan.at))
    }

    /// The length of the `\.` at this position with the end of its line. `None` if the line goes on.
    fn marker(&self, at: usize) -> Result<Option<usize>, SqlError> {
        let rest = &self.buffer[at + 2..];
        match (self.ending, rest) {
            (None, [b'\r' | b'\n', ..]) => Ok(Some(3)),
            (Some(ending), _) if rest.starts_with(ending) => Ok(Some(2 + ending.len())),
            (Some(b"\r\n"), [b'\r', b'\r', ..]) | (Some(b"\r" | b"\n"), [b'\r' | b'\n', ..]) => {
                Err(malformed("end-of-copy marker does not match previous newline style"))
            }
            _ => Ok(None),
        }
    }

    /// Data before the marker is a row. It keeps the marker, because PostgreSQL 18 rejects such a line.
    fn end_at(&mut self, at: usize, length: usize) -> Option<Lengths> {
        self.stage = Stage::Ended;
        if at == 0 {
            self.buffer.clear();
        }
        (at > 0).then_some((at, at + length))
    }

    fn binary_header(&self, is_complete: bool) -> Result<Option<usize>, SqlError> {
        if !self.buffer.starts_with(SIGNATURE) && (is_complete || self.buffer.len() >= SIGNATURE.len()) {
            return Err(malformed("COPY file signature not recognized"));
        }
        // Flags, and an extension with its length.
        let start = SIGNATURE.len() + 8;
        let extension = self.buffer.get(start - 4..start).map(|mut it| usize::try_from(it.get_i32()));
        match extension {
            Some(Ok(length)) if start + length <= self.buffer.len() => Ok(Some(start + length)),
            Some(Ok(_)) | None if !is_complete => Ok(None),
            _ => Err(malformed("invalid COPY file header")),
        }
    }

    fn binary_row(&mut self, is_complete: bool) -> Result<Option<usize>, SqlError> {
        let mut rest = &self.buffer[..];
        let Ok(count) = rest.try_get_i16() else { return Ok(None) };
        if count == -1 {
            self.stage = Stage::Ended;
            self.buffer.advance(2);
            return self.next(is_complete).map(|_| None);
        }
        if usize::try_from(count) != Ok(self.columns) {
            return Err(malformed(&format!("row field count is {count}, expected {}", self.columns)));
        }
        for _ in 0..count {
            match rest.try_get_i32().map(|length| (length, usize::try_from(length))) {
                Ok((-1, _)) => {}
                Ok((_, Err(_))) => return Err(malformed("invalid field size")),
                Ok((_, Ok(length))) if length <= rest.len() => rest.advance(length),
                _ if is_complete => return Err(malformed("unexpected EOF in COPY data")),
                _ => return Ok(None),
            }
        }
        Ok(Some(self.buffer.len() - rest.len()))
    }
}

fn malformed(why: &str) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, why)
}
