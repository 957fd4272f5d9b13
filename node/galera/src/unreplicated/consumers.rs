//! Where a replica or another consumer continues in this member's binary log.
//!
//! The GTIDs of the cluster's domain are the same on all members. But MariaDB logs a few statements only on the client's
//! member, in a *local* domain. One is the `DROP TABLE` of a failed `CREATE OR REPLACE TABLE … SELECT`. A consumer that
//! comes from another member would get all of them late, and drop a table that has been created again since.
//!
//! So only the consumer's GTID in the cluster's domain counts. Before the server sends anything, `consumers.c` replaces
//! the other GTIDs by those that this member's log had at that place.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Unreplicated;
use crate::binlog::{Event, Events, FIRST_OFFSET, Gtid};
use crate::peers::requests::Failure;
use crate::server::id;
use crate::server::sql::{CATCH_UP, disconnect};

const TIMEOUT: Duration = Duration::from_mins(1);
/// The server's ID equals the cluster's domain: see `server/id.rs`.
const END: &str = "SELECT @@GLOBAL.server_id, @@gtid_binlog_pos LIMIT 1";

/// The last GTID of each domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Position(BTreeMap<u32, Gtid>);

impl Unreplicated {
    /// None leaves the position as it is. The server refuses one that it does not have.
    pub(super) async fn place_consumer(&self, asked: &str) -> Result<Option<Position>, Failure> {
        let Ok(asked) = Position::parse(asked) else { return Ok(None) };
        if !id::is_needed(&self.options.server_config) {
            return Ok(None);
        }

        let mut connection = self.sql.connect().await?;
        let placed = timeout(TIMEOUT, self.find_place(&mut connection, asked)).await??;
        disconnect(connection).await;
        Ok(placed)
    }

    async fn find_place(&self, connection: &mut Conn, asked: Position) -> Result<Option<Position>, Failure> {
        let (domain, mut end) = end_of_log(connection).await?;
        let Some(&last) = asked.0.get(&domain) else { return Ok(None) };
        if end.sequence(domain) < last.sequence {
            connection.query_drop(CATCH_UP).await?;
            (_, end) = end_of_log(connection).await?;
        }
        if end.0.keys().all(|logged| *logged == domain) {
            return Ok(Some(Position::default().with(last)));
        }

        let names = connection.query_map("SHOW BINARY LOGS", |(name, _): (String, u64)| name).await?;
        let (mut start, mut files) = (Position::default(), Vec::new());
        for name in names.iter().rev() {
            start = start_of_file(connection, name).await?;
            files.push(self.volume.data().join(name));
            if start.sequence(domain) < last.sequence {
                break;
            }
        }
        files.reverse();

        let reached = spawn_blocking(move || advance(start, &files, last, &asked)).await??;
        Ok(Some(reached.with(last)))
    }
}

/// Returns the cluster's domain too.
async fn end_of_log(connection: &mut Conn) -> Result<(u32, Position), Failure> {
    let (domain, end): (u32, String) = connection.query_first(END).await?.ok_or("the log has no position")?;
    Ok((domain, Position::parse(&end)?))
}

async fn start_of_file(connection: &mut Conn, name: &str) -> Result<Position, Failure> {
    let start: Option<Option<String>> =
        connection.exec_first("SELECT BINLOG_GTID_POS(?, ?) LIMIT 1", (name, FIRST_OFFSET)).await?;
    Position::parse(&start.flatten().ok_or("a log was removed")?)
}

/// Passes the transactions that the consumer has: all up to `last`, and the local ones right after it that it names.
fn advance(mut position: Position, files: &[PathBuf], last: Gtid, asked: &Position) -> io::Result<Position> {
    for file in files {
        let mut events = Events::open(file, FIRST_OFFSET)?;
        while let Some(event) = events.read()? {
            let Event::Begin { gtid, .. } = event else { continue };
            if gtid.domain == last.domain && gtid.sequence > last.sequence {
                return Ok(position);
            }
            if position.sequence(last.domain) < last.sequence || asked.0.get(&gtid.domain) == Some(&gtid) {
                position = position.with(gtid);
            }
        }
    }
    Ok(position)
}

impl Position {
    /// Reads a list such as `0-7-2,7-7-135`.
    fn parse(text: &str) -> Result<Self, Failure> {
        let mut position = Self::default();
        for gtid in text.split_terminator(',') {
            let numbers: Vec<&str> = gtid.split('-').map(str::trim).collect();
            let [domain, server, sequence] = numbers[..] else {
                return Err("a GTID has three numbers".into());
            };
            position = position.with(Gtid {
                domain: domain.parse()?,
                server: server.parse()?,
                sequence: sequence.parse()?,
            });
        }
        Ok(position)
    }

    fn with(mut self, gtid: Gtid) -> Self {
        self.0.insert(gtid.domain, gtid);
        self
    }

    fn sequence(&self, domain: u32) -> u64 {
        self.0.get(&domain).map_or(0, |gtid| gtid.sequence)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |Gtid { domain, server, sequence }: &Gtid| format!("{domain}-{server}-{sequence}");
        formatter.write_str(&self.0.values().map(text).collect::<Vec<_>>().join(","))
    }
}
