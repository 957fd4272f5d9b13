//! Applies archived transactions to restored data, in a server that has no network and no Galera.
//!
//! The server reads them as a relay log. Unlike the output of `mariadb-binlog`, that has no limit for the size of a
//! statement, and no client parses what users have written.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use quartet_backup::{Error, Reader};
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::events::MAGIC;
use super::point::{Point, READ_POINT};
use super::store::{Store, whole_second};
use super::{PART, logs};
use crate::backup::failed;
use crate::backup::program::Program;
use crate::server::config::PERMISSIVE;
use crate::server::sql::{Sql, SqlError};
use crate::server::{self, CONFIG, Children};
use crate::unreplicated::sequences::Reservations;
use crate::volume::Volume;

const PREFIX: &str = "quartet-relay.";
const LOG: &str = "quartet-relay.000001";
const INDEX: &str = "quartet-relay.index";
const PIECES_AT_ONCE: usize = 8;
/// The server is started for each batch. A batch ends with the piece that exceeds this, or an eighth of the free space.
const BATCH_BYTES: u64 = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The server must apply everything or fail, and write nothing else. Commits are not synced: a
/// crash repeats the restore.
const ARGUMENTS: &str = "--wsrep-on=OFF --wsrep-provider=none --skip-log-bin --skip-networking --skip-slave-start \
    --event-scheduler=OFF --relay-log=quartet-relay --relay-log-index=quartet-relay.index --relay-log-recovery=OFF \
    --relay-log-info-file=quartet-relay.info --master-info-file=quartet-relay.source --server-id=4294967291 \
    --slave-exec-mode=STRICT --slave-skip-errors=OFF --slave-parallel-threads=0 --slave-run-triggers-for-rbr=NO \
    --gtid-strict-mode=OFF --loose-alter-algorithm=DEFAULT --innodb-flush-log-at-trx-commit=0";

pub(crate) struct Replay<'a> {
    pub(crate) volume: &'a Volume,
    pub(crate) children: &'a Children,
    pub(crate) run: &'a Path,
}

impl Replay<'_> {
    /// Replays from `first`, the backup's own point. Adds what the members had reserved of sequences to `reserved`.
    pub(crate) async fn run(
        &self,
        backup: &Reader,
        store: &Store,
        first: Point,
        until: Timestamp,
        reserved: &mut Reservations,
    ) -> Result<(), Error> {
        let points = store.points(first.at, until).await?;
        if let Some(last) = points.last().filter(|last| **last != until) {
            return Err(Error::new(format!(
                "the transactions after {} are missing in the bucket",
                whole_second(*last)
            )));
        }
        let links: Vec<_> = points.iter().copied().zip(points.iter().copied().skip(1)).collect();
        // Downloads run as tasks, so that they continue while a batch is applied.
        let download = |(from, to)| tokio::spawn(store.clone().get(from, to));
        let mut pieces = stream::iter(links).map(download).buffered(PIECES_AT_ONCE);
        let (mut log, mut reached) = (self.new_log().await.map_err(write_error)?, first);
        backup.part(PART, &mut log).await?;
        while let Some(piece) = pieces.next().await {
            let (free, _) = self.volume.room().map_err(write_error)?;
            if log.metadata().await.map_err(write_error)?.len() > BATCH_BYTES.min(free / 8) {
                self.apply(log, reached).await?;
                log = self.new_log().await.map_err(write_error)?;
            }
            let read_error =
                |error| Error::new(format!("cannot restore times after {:.0}: {error}", reached.at));
            let piece = piece.map_err(|error| failed(&error))?.map_err(read_error)?;
            for sum in &piece.chunks {
                log.write_all(&store.chunk(piece.from, sum).await.map_err(read_error)?)
                    .await
                    .map_err(write_error)?;
            }
            log.write_all(&piece.end).await.map_err(write_error)?;
            reached = piece.to;
            reserved.add(piece.sequences);
        }
        self.apply(log, reached).await
    }

    async fn new_log(&self) -> std::io::Result<File> {
        tokio::fs::write(self.volume.data().join(INDEX), format!("./{LOG}\n")).await?;
        let mut log = File::create(self.volume.data().join(LOG)).await?;
        log.write_all(MAGIC).await?;
        Ok(log)
    }

    async fn apply(&self, mut log: File, end: Point) -> Result<(), Error> {
        log.flush().await.map_err(write_error)?;
        tracing::info!(until = %end.at, "replaying transactions");
        let (socket, mut command) = (self.run.join("replay.sock"), Command::new(server::PROGRAM));
        command.arg(format!("--defaults-file={}", self.run.join(CONFIG).display()));
        command.args(ARGUMENTS.split_whitespace()).arg(format!("--socket={}", socket.display()));
        command.args(PERMISSIVE.map(|setting| format!("--{setting}")));
        let server = Program::spawn(self.children, command.stdin(Stdio::null()).stdout(Stdio::null()))?;
        let replaying = async {
            let mut connection = loop {
                match Sql::new(&socket).connect().await {
                    Ok(connection) => break connection,
                    Err(SqlError::Server(mysql_async::Error::Server(error))) => return Err(failed(&error)),
                    Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
                }
            };
            let fault =
                apply_relay_log(&mut connection, end).await.unwrap_or_else(|error| Some(error.to_string()));
            fault.map_or(Ok(()), |why| {
                Err(Error::new(format!("cannot replay the transactions up to {:.0}: {why}. Create the resource again with an earlier time", end.at)))
            })
        };
        tokio::try_join!(server.wait(), replaying)?;
        logs::remove_all(self.volume.data(), PREFIX).map_err(write_error)
    }
}

/// Returns why the server has not reached the point. If it has, shuts the server down.
async fn apply_relay_log(connection: &mut Conn, end: Point) -> mysql_async::Result<Option<String>> {
    // The host is required. The thread that would connect to it is never started.
    let source = format!(
        "CHANGE MASTER TO MASTER_HOST = 'localhost', MASTER_USE_GTID = no, RELAY_LOG_FILE = '{LOG}', RELAY_LOG_POS = 4"
    );
    connection.query_drop(source).await?;
    connection.query_drop("START SLAVE SQL_THREAD").await?;
    loop {
        let status: Option<Row> = connection.query_first("SHOW SLAVE STATUS").await?;
        let text = |column: &str| {
            let bytes: Option<Vec<u8>> = status.as_ref().and_then(|row| row.get_opt(column)?.ok());
            String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
        };
        if text("Slave_SQL_Running") != "Yes" {
            // The statement may contain a password.
            return Ok(Some(text("Last_SQL_Error").split(" Query: ").take(1).collect()));
        }
        if text("Slave_SQL_Running_State").contains("has read all relay log") {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if connection.query_first(READ_POINT).await? != Some(end.cut) {
        return Ok(Some(
            "the server has skipped some; remove settings of replication from spec.config".into(),
        ));
    }
    for statement in ["STOP SLAVE", "RESET SLAVE ALL", "SET GLOBAL gtid_slave_pos = ''"] {
        connection.query_drop(statement).await?;
    }
    match connection.query_drop("SHUTDOWN").await {
        // The server may close the connection first. Its exit status decides.
        Ok(()) | Err(mysql_async::Error::Io(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn write_error(error: std::io::Error) -> Error {
    Error::caused("cannot write the transactions to the volume; check spec.storage.size", &error)
}
