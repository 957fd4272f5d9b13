//! Makes this member's server a replica of the source. Galera passes the changes on to the other members.
//!
//! The replica receives the source's binary log from the start of the copy, so the source need not keep it until the end.
//! It applies the log only after the copy, and can be paused at a position of the source.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use mysql_async::prelude::{FromValue, Queryable};
use mysql_async::{Conn, Row, Value};
use quartet_client::import::Request;

use super::Stop;
use super::source::{Position, SESSION};
use super::text::Statement;
use crate::unreplicated::Unreplicated;

/// This file exists while the log is applied. `server/provider.c` then keeps the source's accounts from the other members.
const MARKER: &str = "quartet-import";
/// Where the server keeps the source's address and password.
pub(super) const SOURCE_FILE: &str = "master.info";
/// The file with the source's CA, beside the server's socket.
const CA: &str = "import-ca.crt";
/// An unknown database, routine or event. The filter lets statements on those of other databases pass.
const NOT_COPIED: [u16; 3] = [1049, 1305, 1539];
/// The source cannot send its log from the position.
const LOG_UNREADABLE: u16 = 1236;
const USES_XA: &str = "an XA transaction on the source has written to the database, and Galera can neither run nor import one. \
    Let the application use ordinary transactions first";

pub(super) struct Replica<'a> {
    own: Conn,
    members: &'a Unreplicated,
    /// Where it stops applying.
    until: Option<Position>,
}

/// The thread that receives the log, or the one that applies it.
struct Thread {
    is_stopped: bool,
    code: u16,
    error: String,
    /// It may contain a password.
    failed_statement: String,
}

struct Status {
    applied: Position,
    receiver: Thread,
    applier: Thread,
}

impl<'a> Replica<'a> {
    /// Starts to receive the log. The replica is paused.
    pub(super) async fn start(
        members: &'a Unreplicated,
        request: &Request,
        uses_tls: bool,
        from: &Position,
    ) -> Result<Self, Stop> {
        let mut own = members.sql.connect().await?;
        own.query_drop(SESSION).await?;
        stop(&mut own, members).await?;

        let source = &request.source;
        let ca_file = members.options.run_dir.join(CA);
        tokio::fs::write(&ca_file, source.ca.clone().unwrap_or_default()).await?;
        write_password(members.volume.data(), &source.password)?;

        let ca = source.ca.as_ref().map_or_default(|_| ca_file.display().to_string());
        let change_master = format!(
            "CHANGE MASTER TO MASTER_HOST = {}, MASTER_PORT = {}, MASTER_USER = {}, \
             MASTER_SSL = {}, MASTER_SSL_CA = {}, MASTER_SSL_VERIFY_SERVER_CERT = {}, MASTER_CONNECT_RETRY = 2, \
             MASTER_USE_GTID = no, MASTER_LOG_FILE = {}, MASTER_LOG_POS = {}",
            literal(&source.host),
            source.port,
            literal(&source.user),
            u8::from(uses_tls),
            literal(&ca),
            u8::from(source.ca.is_some()),
            literal(&from.file),
            from.offset
        );
        own.query_drop(change_master).await?;
        own.query_drop("START SLAVE IO_THREAD").await?;
        Ok(Self { own, members, until: None })
    }

    /// Lets the replica change only the tracked tables of this database. This also leaves out the source's accounts.
    pub(super) async fn filter(&mut self, database: &str, untracked: &BTreeSet<String>) -> Result<(), Stop> {
        let all = format!("{}.%", database.replace('_', "\\_"));
        let ignored: Vec<_> = untracked.iter().map(|table| format!("{database}.{table}")).collect();
        let filters = format!(
            "SET GLOBAL replicate_wild_do_table = {}, GLOBAL replicate_ignore_table = {}",
            literal(&all),
            literal(&ignored.join(","))
        );
        Ok(self.own.query_drop(filters).await?)
    }

    pub(super) async fn pause(&mut self) -> Result<(), Stop> {
        self.own.query_drop("STOP SLAVE SQL_THREAD").await?;
        Ok(self.members.volume.remove_data(MARKER)?)
    }

    pub(super) async fn resume(&mut self) -> Result<(), Stop> {
        self.own.query_drop("STOP SLAVE SQL_THREAD").await?;
        self.until = None;
        self.apply().await
    }

    /// Lets a paused replica apply the log exactly up to this position, and pauses it again.
    pub(super) async fn advance_to(&mut self, position: &Position) -> Result<(), Stop> {
        if self.status().await?.applied.is_before(position) {
            self.until = Some(position.clone());
            self.apply().await?;
            while !self.has_reached(position).await? {}
            self.pause().await?;
        }

        if self.status().await?.applied == *position {
            Ok(())
        } else {
            Err(Stop::Error("The copy is ahead of the source's snapshot".into()))
        }
    }

    /// Waits for up to a second. Fails if the replication has stopped.
    pub(super) async fn has_reached(&mut self, position: &Position) -> Result<bool, Stop> {
        let waited: Option<Option<i64>> =
            self.own.exec_first("SELECT MASTER_POS_WAIT(?, ?, 1)", (&position.file, position.offset)).await?;
        let Status { applied, receiver, applier } = self.status().await?;
        let is_reached = !applied.is_before(position);

        if applier.is_stopped && !(is_reached && self.until.is_some()) {
            // `server/audit.c` has stopped it. Another copy would meet the application's next XA transaction.
            if applier.failed_statement.starts_with("XA END ") {
                return Err(Stop::Failed(USES_XA.into()));
            }

            // `schema.rs` repairs the code.
            let is_on_code = Statement::new(applier.failed_statement.as_bytes(), "").is_on_code();
            if !(is_on_code || NOT_COPIED.contains(&applier.code)) {
                return Err(applier.interruption());
            }
            self.own.query_drop("STOP SLAVE SQL_THREAD; SET GLOBAL sql_slave_skip_counter = 1").await?;
            self.apply().await?;
            return Ok(false);
        }
        if receiver.is_stopped {
            return Err(receiver.interruption());
        }
        if waited.flatten().is_none() && self.until.is_none() {
            return Err(Stop::Interrupted("the source has another binary log now".into()));
        }
        Ok(is_reached)
    }

    async fn apply(&mut self) -> Result<(), Stop> {
        std::fs::write(self.members.volume.data().join(MARKER), "")?;
        let until = self.until.as_ref().map_or_else(String::new, |Position { file, offset }| {
            format!("UNTIL MASTER_LOG_FILE = {}, MASTER_LOG_POS = {offset}", literal(file))
        });
        Ok(self.own.query_drop(format!("START SLAVE SQL_THREAD {until}")).await?)
    }

    async fn status(&mut self) -> Result<Status, Stop> {
        let row: Option<Row> = self.own.query_first("SHOW SLAVE STATUS").await?;
        let row = row.ok_or_else(|| Stop::Interrupted("somebody has reset the replication".into()))?;
        let text = |name: &str| String::from_utf8_lossy(&column::<Vec<u8>>(&row, name)).into_owned();
        let thread = |kind: &str| {
            let message = text(&format!("Last_{kind}_Error"));
            let (error, statement) = message.split_once(" Query: '").unwrap_or((&message, ""));
            Thread {
                is_stopped: text(&format!("Slave_{kind}_Running")) == "No",
                code: column(&row, &format!("Last_{kind}_Errno")),
                error: error.to_owned(),
                failed_statement: statement.to_owned(),
            }
        };

        let applied =
            Position { file: text("Relay_Master_Log_File"), offset: column(&row, "Exec_Master_Log_Pos") };
        Ok(Status { applied, receiver: thread("IO"), applier: thread("SQL") })
    }
}

impl Thread {
    fn interruption(&self) -> Stop {
        let advice = if self.code == LOG_UNREADABLE {
            ". If the source has removed that log, let it keep its binary logs longer, or increase spec.storage.size"
        } else {
            ""
        };
        Stop::Interrupted(format!("the replication has stopped: {}{advice}", self.error))
    }
}

/// Ends the replication, and removes the source's password from the volume.
pub(super) async fn stop(own: &mut Conn, members: &Unreplicated) -> Result<(), Stop> {
    let filters = "SET GLOBAL replicate_wild_do_table = '', GLOBAL replicate_ignore_table = ''";
    own.query_drop(format!("STOP SLAVE; RESET SLAVE ALL; {filters}")).await?;
    members.volume.remove_data(SOURCE_FILE)?;
    Ok(members.volume.remove_data(MARKER)?)
}

/// In the text of `CHANGE MASTER`, the password could reach logs and the process list. But the first such statement
/// after `RESET SLAVE ALL` reads this file, and keeps the values that it does not name.
fn write_password(data: &Path, password: &str) -> std::io::Result<()> {
    // The number of lines; log and offset; host, user, password and port; the interval of retries; seven on TLS.
    let lines = ["15", "", "4", "", "", password, "3306", "60", "0", "", "", "", "", "", "0"];
    let mut options = std::fs::File::options();
    let mut file =
        options.create(true).write(true).truncate(true).mode(0o600).open(data.join(SOURCE_FILE))?;
    writeln!(file, "{}", lines.join("\n"))
}

fn literal(text: &str) -> String {
    Value::from(text).as_sql(false)
}

fn column<T: FromValue + Default>(row: &Row, name: &str) -> T {
    row.get_opt(name).and_then(Result::ok).unwrap_or_default()
}
