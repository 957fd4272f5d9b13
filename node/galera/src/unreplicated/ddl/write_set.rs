//! Reads and changes the events in which the server sends DDL. See "Replication Protocol" in MariaDB's manual. Pure.
//!
//! A description of the format comes first, and the statement last. For `CREATE TABLE … LIKE` a temporary table, a
//! statement that creates this table comes before it.

use crc_fast::{CrcAlgorithm, checksum};

use crate::schema::tokens::Quoting;

// Kinds of events.
const QUERY: u8 = 2;
const FORMAT: u8 = 15;

const CHECKSUM_BYTES: usize = 4;

// Offsets in an event.
const KIND: usize = 4;
const SERVER_ID: usize = 5;
const LENGTH: usize = 9;
const DATABASE_LENGTH: usize = 27;
const VARIABLES_LENGTH: usize = 30;
const VARIABLES: usize = 32;

// Offsets in the variables. Each variable follows a byte with its code. The first has four bytes of flags, the second is `sql_mode`.
const SQL_MODE: usize = 6;
const AFTER_SQL_MODE: usize = SQL_MODE + size_of::<u64>();

// Codes of variables.
const TIME_ZONE: u8 = 5;
const MICROSECONDS: u8 = 128;

// Bits of `sql_mode`.
const ANSI_QUOTES: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

/// The events of one DDL statement.
pub(super) struct WriteSet {
    /// The events before the first statement.
    head: Vec<u8>,
    has_checksums: bool,
    /// The statements before the last one.
    earlier: Vec<Query>,
    pub(super) statement: Query,
}

/// The event with a statement.
pub(super) struct Query {
    header: [u8; VARIABLES],
    /// The settings of the session that MariaDB itself replicates.
    variables: Vec<u8>,
    /// The session's current database, in UTF-8.
    pub(super) database: Vec<u8>,
    pub(super) text: Vec<u8>,
    pub(super) quoting: Quoting,
}

impl WriteSet {
    pub(super) fn parse(mut events: &[u8]) -> Option<Self> {
        let mut head = Vec::new();
        let mut has_checksums = false;
        let mut queries = Vec::new();

        while !events.is_empty() {
            let length = u32::from_le_bytes(*events.get(LENGTH..)?.first_chunk()?) as usize;
            let (event, rest) = events.split_at_checked(length)?;
            let without_checksum = event.get(..length.checked_sub(CHECKSUM_BYTES)?)?;

            match *event.get(KIND)? {
                QUERY => queries.push(Query::parse(if has_checksums { without_checksum } else { event })?),
                _ if !queries.is_empty() => return None,
                kind => {
                    // The description of the format ends with the algorithm of the checksums, which is 0 for none.
                    has_checksums |= kind == FORMAT && *without_checksum.last()? != 0;
                    head.extend_from_slice(event);
                }
            }
            events = rest;
        }

        let statement = queries.pop()?;
        Some(Self { head, has_checksums, earlier: queries, statement })
    }

    /// Adds the fraction of the current second, and the time zone. The server adds these only to a statement that has already
    /// used them, and it sends DDL before it runs.
    pub(super) fn set_clock(&mut self, microseconds: u32, time_zone: &str) -> Option<()> {
        let [low, middle, high, _] = microseconds.to_le_bytes();
        let mut added = vec![MICROSECONDS, low, middle, high, TIME_ZONE, time_zone.len().try_into().ok()?];
        added.extend_from_slice(time_zone.as_bytes());

        // A reader stops at a code that it does not know, so these must not come last.
        for query in self.earlier.iter_mut().chain([&mut self.statement]) {
            query.variables.splice(AFTER_SQL_MODE..AFTER_SQL_MODE, added.iter().copied());
        }
        Some(())
    }

    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        let mut events = self.head.clone();
        for query in self.earlier.iter().chain([&self.statement]) {
            events.extend(self.encode_query(query)?);
        }
        Some(events)
    }

    fn encode_query(&self, query: &Query) -> Option<Vec<u8>> {
        let mut event = [&query.header[..], &query.variables, &query.database, &[0], &query.text].concat();

        let checksum_bytes = if self.has_checksums { CHECKSUM_BYTES } else { 0 };
        let length = u32::try_from(event.len() + checksum_bytes).ok()?;
        let variables_length = u16::try_from(query.variables.len()).ok()?;
        event[LENGTH..][..size_of::<u32>()].copy_from_slice(&length.to_le_bytes());
        event[VARIABLES_LENGTH..VARIABLES].copy_from_slice(&variables_length.to_le_bytes());

        // With `wsrep_gtid_mode`, the server gives the statements different server IDs. But a temporary table is visible
        // only with the ID that has created it.
        event[SERVER_ID..LENGTH].copy_from_slice(&self.statement.header[SERVER_ID..LENGTH]);

        if self.has_checksums {
            let sum = checksum(CrcAlgorithm::Crc32IsoHdlc, &event).to_le_bytes();
            event.extend_from_slice(&sum[..CHECKSUM_BYTES]);
        }
        Some(event)
    }
}

impl Query {
    fn parse(event: &[u8]) -> Option<Self> {
        let (header, rest) = event.split_first_chunk::<VARIABLES>()?;
        let variables_length = u16::from_le_bytes(*header.last_chunk()?);
        let (variables, rest) = rest.split_at_checked(variables_length.into())?;
        let (database, rest) = rest.split_at_checked(header[DATABASE_LENGTH].into())?;
        // A zero byte ends the name of the database.
        let text = rest.get(1..)?;
        let sql_mode = u64::from_le_bytes(*variables.get(SQL_MODE..)?.first_chunk()?);

        Some(Self {
            header: *header,
            variables: variables.to_vec(),
            database: database.to_vec(),
            text: text.to_vec(),
            quoting: Quoting {
                backslash_escapes: sql_mode & NO_BACKSLASH_ESCAPES == 0,
                double_quotes_name: sql_mode & ANSI_QUOTES != 0,
            },
        })
    }
}
