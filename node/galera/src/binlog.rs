//! Reads the events of a binary log, as far as the manager needs them. See "Replication Protocol" in MariaDB's manual.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

use crc_fast::{CrcAlgorithm, Digest};

use crate::schema::repeatable::is_repeatable;

pub(crate) const MAGIC: &[u8] = b"\xfebin";
pub(crate) const FIRST_OFFSET: u64 = MAGIC.len() as u64;
const HEADER_BYTES: usize = 19;
const CHECKSUM_BYTES: usize = 4;
/// At most this many bytes of a body are kept in memory.
const BODY_BYTES_MAX: usize = 1 << 20;

pub(crate) const QUERY: u8 = 2;
pub(crate) const FORMAT: u8 = 15;
pub(crate) const XID: u8 = 16;
pub(crate) const TABLE_MAP: u8 = 19;
pub(crate) const UPDATE_ROWS: u8 = 24;
const INCIDENT: u8 = 26;
const XA_PREPARE: u8 = 38;
pub(crate) const GTID: u8 = 162;
pub(crate) const POINTS: &[u8] = b"\x07quartet\0\x06points\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gtid {
    pub(crate) domain: u32,
    pub(crate) server: u32,
    pub(crate) sequence: u64,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The first event of a file, with the series of the server.
    Format(String),
    /// Begins a transaction, or a single statement.
    Begin {
        gtid: Gtid,
        is_single: bool,
    },
    Statement,
    /// A statement that may give other rows in a replay.
    Unrepeatable,
    /// Ends a transaction. Has Galera's seqno if InnoDB took part.
    End(Option<u64>),
    Table {
        is_points: bool,
    },
    /// Updates a row. Has the last 8 bytes of the new row.
    Update(i64),
    /// The event's checksum is wrong, or the server says that it could not log something.
    Damage,
    Other,
}

pub(crate) struct Events {
    file: BufReader<File>,
    body: Vec<u8>,
    /// The offset of the next event.
    pub(crate) offset: u64,
    /// The file's length when it was opened.
    pub(crate) length: u64,
}

impl Events {
    pub(crate) fn open(path: &Path, offset: u64) -> io::Result<Self> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        let length = file.metadata()?.len();
        Ok(Self { file: BufReader::with_capacity(64 << 10, file), body: Vec::new(), offset, length })
    }

    /// None if no complete event follows. Must not be called after that.
    pub(crate) fn read(&mut self) -> io::Result<Option<Event>> {
        let (mut header, mut checksum) = ([0; HEADER_BYTES], [0; CHECKSUM_BYTES]);
        if self.offset + HEADER_BYTES as u64 > self.length {
            return Ok(None);
        }
        self.file.read_exact(&mut header)?;
        let (kind, bytes) = (header[4], u32::from_le_bytes([header[9], header[10], header[11], header[12]]));
        let end = self.offset + u64::from(bytes);
        let body = (bytes as usize).checked_sub(HEADER_BYTES + CHECKSUM_BYTES);
        let Some(body) = body.filter(|_| end <= self.length) else { return Ok(None) };
        if kind == FORMAT {
            // The flag "in use" is not part of the checksum.
            header[17] &= !1;
        }
        self.body.resize(body.min(BODY_BYTES_MAX), 0);
        self.file.read_exact(&mut self.body)?;
        let mut digest = Digest::new(CrcAlgorithm::Crc32IsoHdlc);
        digest.update(&header);
        digest.update(&self.body);
        if body > BODY_BYTES_MAX {
            io::copy(&mut (&mut self.file).take((body - BODY_BYTES_MAX) as u64), &mut digest)?;
        }
        self.file.read_exact(&mut checksum)?;
        self.offset = end;
        let is_intact = digest.finalize() == u64::from(u32::from_le_bytes(checksum));
        let server = u32::from_le_bytes([header[5], header[6], header[7], header[8]]);
        Ok(Some(parse(kind, server, &self.body).filter(|_| is_intact).unwrap_or(Event::Damage)))
    }
}

fn parse(kind: u8, server: u32, body: &[u8]) -> Option<Event> {
    Some(match kind {
        FORMAT => {
            let version = String::from_utf8_lossy(body.get(2..)?);
            Event::Format(version.split('.').take(2).collect::<Vec<_>>().join("."))
        }
        GTID => {
            let sequence = u64::from_le_bytes(*body.first_chunk()?);
            let domain = u32::from_le_bytes(*body.get(8..)?.first_chunk()?);
            Event::Begin { gtid: Gtid { domain, server, sequence }, is_single: body.get(12)? & 1 == 1 }
        }
        QUERY => {
            let (database, variables) = (*body.get(8)?, u16::from_le_bytes(*body.get(11..)?.first_chunk()?));
            match body.get(14 + usize::from(variables) + usize::from(database)..) {
                Some(b"COMMIT" | b"ROLLBACK") => Event::End(None),
                Some(text)
                    if body.len() < BODY_BYTES_MAX && is_repeatable(&String::from_utf8_lossy(text)) =>
                {
                    Event::Statement
                }
                _ => Event::Unrepeatable,
            }
        }
        XID => Event::End(Some(u64::from_le_bytes(*body.first_chunk()?))),
        XA_PREPARE => Event::End(None),
        TABLE_MAP => Event::Table { is_points: body.get(8..)?.starts_with(POINTS) },
        UPDATE_ROWS => Event::Update(i64::from_le_bytes(*body.last_chunk()?)),
        INCIDENT => Event::Damage,
        _ => Event::Other,
    })
}

/// The statements that may define a view, each from the end of the transaction before it.
pub(crate) fn views(path: &Path) -> io::Result<Vec<Range<u64>>> {
    let mut events = Events::open(path, FIRST_OFFSET)?;
    let (mut found, mut last_end, mut is_single) = (Vec::new(), FIRST_OFFSET, false);
    while let Some(event) = events.read()? {
        match event {
            Event::Begin { is_single: single, .. } => is_single = single,
            Event::End(_) => last_end = events.offset,
            Event::Statement | Event::Unrepeatable if is_single => {
                if events.body.windows(4).any(|word| word.eq_ignore_ascii_case(b"VIEW")) {
                    found.push(last_end..events.offset);
                }
                last_end = events.offset;
            }
            _ => {}
        }
    }
    Ok(found)
}

pub(crate) fn last_seqno(path: &Path) -> io::Result<Option<u64>> {
    let (mut events, mut last) = (Events::open(path, FIRST_OFFSET)?, None);
    while let Some(event) = events.read()? {
        if let Event::End(Some(seqno)) = event {
            last = Some(seqno);
        }
    }
    Ok(last)
}
