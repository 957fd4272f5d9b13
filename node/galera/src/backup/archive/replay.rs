//! Applies archived transactions to restored data, in a server that has no network and no Galera.
//!
//! The server reads them as a relay log. Unlike the output of `mariadb-binlog`, that has no limit for the size of a
//! statement, and no client parses what users have written.
//!
//! The thread that applies the log has all privileges, and `CREATE VIEW` can run the functions that the view calls. So
//! the thread stops before and after each such statement, and users' functions have no body in between.

use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt;
use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use quartet_backup::{Error, Reader, RunningTask};
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::point::Point;
use super::store::{Download, Store, whole_second};
use super::{PART, logs};
use crate::backup::failed;
use crate::backup::program::Program;
use crate::binlog::{self, MAGIC};
use crate::server::config::PERMISSIVE;
use crate::server::sql::{Sql, SqlError};
use crate::server::{self, CONFIG, Children};
use crate::unreplicated::origin::READ_POINT;
use crate::unreplicated::sequences::Reservations;
use crate::volume::Volume;

const PREFIX: &str = "quartet-relay.";
const LOG: &str = "quartet-relay.000001";
const INDEX: &str = "quartet-relay.index";
/// The server is started for each batch. A batch ends with the piece that exceeds an eighth of the free space, or this:
/// positions in binary logs have 32 bits.
const BATCH_BYTES_MAX: u64 = 2 << 30;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The server must apply everything or fail, and write nothing else. Commits are not synced: a
/// crash repeats the restore.
const ARGUMENTS: &str = "--wsrep-on=OFF --wsrep-provider=none --skip-log-bin --skip-networking --skip-slave-start \
    --event-scheduler=OFF --relay-log=quartet-relay --relay-log-index=quartet-relay.index --relay-log-recovery=OFF \
    --relay-log-info-file=quartet-relay.info --master-info-file=quartet-relay.source --server-id=4294967291 \
    --slave-exec-mode=STRICT --slave-skip-errors=OFF --slave-parallel-threads=0 --slave-run-triggers-for-rbr=NO \
    --gtid-strict-mode=OFF --loose-alter-algorithm=DEFAULT --innodb-flush-log-at-trx-commit=0";

const FUNCTIONS: &str =
    "SELECT body, security_type, db, name, type FROM mysql.proc WHERE db <> 'sys' AND type <> 'PROCEDURE'";
/// The functions of a package cannot be emptied one by one, so they run as their definer.
const EMPTY_FUNCTIONS: &str = "UPDATE mysql.proc SET modified = modified, \
        body = IF(FIND_IN_SET('ORACLE', sql_mode), 'AS BEGIN RETURN NULL; END', 'RETURN NULL') \
        WHERE db <> 'sys' AND type = 'FUNCTION' AND aggregate = 'NONE'; \
    UPDATE mysql.proc SET modified = modified, security_type = 'DEFINER' WHERE db <> 'sys' AND type LIKE 'PACKAGE%'";
const RESTORE_FUNCTION: &str = "UPDATE mysql.proc SET modified = modified, body = ?, security_type = ? WHERE db = ? AND name = ? AND type = ?";

/// A row of [`FUNCTIONS`], and the parameters of [`RESTORE_FUNCTION`].
type Function = (Vec<u8>, String, String, String, String);

pub(crate) struct Replay<'a> {
    pub(crate) volume: &'a Volume,
    pub(crate) children: &'a Children,
    pub(crate) run: &'a Path,
    pub(crate) task: &'a RunningTask,
}

/// Reports the progress of one batch. Its download and its replay can both take long, so each counts for half of its bytes.
#[derive(Clone, Copy)]
struct Progress<'a> {
    task: &'a RunningTask,
    earlier_bytes: u64,
    downloaded_bytes: u64,
}

impl Progress<'_> {
    fn report(self, applied_bytes: u64) {
        self.task.set_bytes(self.earlier_bytes + self.downloaded_bytes.midpoint(applied_bytes));
    }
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

        let mut downloads = store.read(&points);
        let mut progress = Progress { task: self.task, earlier_bytes: 0, downloaded_bytes: 0 };
        let (mut log, mut reached) = (self.new_log().await.map_err(write_error)?, first);
        backup.part(PART, &mut log).await?;
        while let Some(download) = downloads.next().await {
            let read_error =
                |error| Error::new(format!("cannot restore times after {:.0}: {error}", reached.at));
            let download = download.map_err(read_error)?;
            log.write_all(download.events()).await.map_err(write_error)?;
            progress.downloaded_bytes = log.metadata().await.map_err(write_error)?.len();
            progress.report(0);

            let Download::End(piece) = download else { continue };
            reached = piece.to;
            reserved.add(piece.sequences);

            let (free, total) = self.volume.room().map_err(write_error)?;
            let is_large = progress.downloaded_bytes > BATCH_BYTES_MAX.min(free / 8);
            let nears_reserve =
                quartet_client::galera::is_volume_full(free.saturating_sub(progress.downloaded_bytes), total);
            if reached.at != until && (is_large || nears_reserve) {
                self.apply(log, reached, progress).await?;
                progress.earlier_bytes += progress.downloaded_bytes;
                log = self.new_log().await.map_err(write_error)?;
            }
        }
        self.apply(log, reached, progress).await
    }

    async fn new_log(&self) -> std::io::Result<File> {
        tokio::fs::write(self.volume.data().join(INDEX), format!("./{LOG}\n")).await?;
        let mut log = File::create(self.volume.data().join(LOG)).await?;
        log.write_all(MAGIC).await?;
        Ok(log)
    }

    async fn apply(&self, mut log: File, end: Point, progress: Progress<'_>) -> Result<(), Error> {
        log.flush().await.map_err(write_error)?;
        tracing::info!(until = %end.at, "replaying transactions");
        let path = self.volume.data().join(LOG);
        let views = tokio::task::spawn_blocking(move || binlog::views(&path)).await;
        let views = views.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;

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
            let fault = apply_relay_log(&mut connection, &views, end, progress)
                .await
                .unwrap_or_else(|error| Some(error.to_string()));
            fault.map_or(Ok(()), |why| {
                Err(Error::new(format!("cannot replay the transactions up to {:.0}: {why}. Create the resource again with an earlier time", end.at)))
            })
        };
        tokio::try_join!(server.wait(), replaying)?;
        logs::remove_all(self.volume.data(), PREFIX).map_err(write_error)
    }
}

/// Returns why the server has not reached the point. If it has, shuts the server down.
async fn apply_relay_log(
    connection: &mut Conn,
    views: &[Range<u64>],
    end: Point,
    progress: Progress<'_>,
) -> mysql_async::Result<Option<String>> {
    // The host is required. The thread that would connect to it is never started.
    let source = format!(
        "CHANGE MASTER TO MASTER_HOST = 'localhost', MASTER_USE_GTID = no, RELAY_LOG_FILE = '{LOG}', RELAY_LOG_POS = 4"
    );
    connection.query_drop(source).await?;

    for view in views {
        if let Some(fault) = apply_view(connection, view, progress).await? {
            return Ok(Some(fault));
        }
    }
    if let Some(fault) = apply_until(connection, None, progress).await? {
        return Ok(Some(fault));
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

/// Returns why the server has not reached the end of this statement. Each start of the thread loads the functions anew.
async fn apply_view(
    connection: &mut Conn,
    view: &Range<u64>,
    progress: Progress<'_>,
) -> mysql_async::Result<Option<String>> {
    if let Some(fault) = apply_until(connection, Some(view.start), progress).await? {
        return Ok(Some(fault));
    }

    connection.query_drop("SET NAMES utf8mb4, sql_select_limit = 18446744073709551615").await?;
    let functions: Vec<Function> = connection.query(FUNCTIONS).await?;
    connection.query_drop(EMPTY_FUNCTIONS).await?;
    let fault = apply_until(connection, Some(view.end), progress).await?;
    connection.exec_batch(RESTORE_FUNCTION, functions).await?;
    Ok(fault)
}

/// Returns why the server has not reached this offset, or the end of the log.
async fn apply_until(
    connection: &mut Conn,
    offset: Option<u64>,
    progress: Progress<'_>,
) -> mysql_async::Result<Option<String>> {
    let until = offset.map(|offset| format!("UNTIL RELAY_LOG_FILE = '{LOG}', RELAY_LOG_POS = {offset}"));
    connection.query_drop(format!("START SLAVE SQL_THREAD {}", until.unwrap_or_default())).await?;
    loop {
        let status: Option<Row> = connection.query_first("SHOW SLAVE STATUS").await?;
        let text = |column: &str| {
            let bytes: Option<Vec<u8>> = status.as_ref().and_then(|row| row.get_opt(column)?.ok());
            String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
        };
        if text("Relay_Log_File").ends_with(LOG)
            && let Ok(applied_bytes) = text("Relay_Log_Pos").parse()
        {
            progress.report(applied_bytes);
        }

        if text("Slave_SQL_Running") != "Yes" {
            let has_arrived = offset.is_some() && text("Last_SQL_Error").is_empty();
            // The statement may contain a password.
            let error = text("Last_SQL_Error").split(" Query: ").take(1).collect();
            return Ok(if has_arrived { None } else { Some(error) });
        }
        if text("Slave_SQL_Running_State").contains("has read all relay log") {
            return Ok(offset.map(|offset| format!("the server has not stopped at offset {offset}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn write_error(error: std::io::Error) -> Error {
    Error::caused("cannot write the transactions to the volume; check spec.storage.size", &error)
}
