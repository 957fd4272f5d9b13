//! Makes this member's server a replica of the source. Galera passes the changes on to the other members.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use mysql_async::prelude::{FromValue, Queryable};
use mysql_async::{Conn, Error, Row, Value};
use quartet_client::import::Request;

use super::{CA, Stop};
use crate::unreplicated::Unreplicated;

/// While this file exists, `server/provider.c` keeps the source's accounts from the other members.
const MARKER: &str = "quartet-import";
/// Where the server keeps the source's address and password.
pub(super) const SOURCE_FILE: &str = "master.info";
/// An unknown database, routine or event. The filter lets statements on those of other databases pass.
const NOT_COPIED: [&str; 3] = ["1049", "1305", "1539"];

/// A file of the source's binary log, and an offset in it.
pub(super) type SourcePosition = (String, u64);

pub(super) async fn start(
    own: &mut Conn,
    members: &Unreplicated,
    request: &Request,
    uses_tls: bool,
    from: &SourcePosition,
) -> Result<(), Stop> {
    stop(own, members).await?;
    std::fs::write(members.volume.data().join(MARKER), "")?;
    write_password(members.volume.data(), &request.source.password)?;

    let run = &members.options.run_dir;
    let (source, text) = (&request.source, |text: &str| Value::from(text).as_sql(false));
    let ca = source.ca.as_ref().map(|_| run.join(CA).display().to_string()).unwrap_or_default();
    for statement in [
        format!(
            "CHANGE MASTER TO MASTER_HOST = {}, MASTER_PORT = {}, MASTER_USER = {}, \
             MASTER_SSL = {}, MASTER_SSL_CA = {}, MASTER_SSL_VERIFY_SERVER_CERT = {}, MASTER_CONNECT_RETRY = 2, \
             MASTER_USE_GTID = no, MASTER_LOG_FILE = {}, MASTER_LOG_POS = {}",
            text(&source.host),
            source.port,
            text(&source.user),
            u8::from(uses_tls),
            text(&ca),
            u8::from(source.ca.is_some()),
            text(&from.0),
            from.1
        ),
        // This also leaves out the source's accounts.
        format!(
            "SET GLOBAL replicate_wild_do_table = {}",
            text(&format!("{}.%", request.database.replace('_', "\\_")))
        ),
        "START SLAVE".to_owned(),
    ] {
        own.query_drop(statement).await?;
    }
    Ok(())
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

/// Also removes the source's password from the volume.
pub(super) async fn stop(own: &mut Conn, members: &Unreplicated) -> Result<(), Stop> {
    own.query_drop("STOP SLAVE; RESET SLAVE ALL; SET GLOBAL replicate_wild_do_table = ''").await?;
    members.volume.remove_data(SOURCE_FILE)?;
    Ok(members.volume.remove_data(MARKER)?)
}

pub(super) async fn end_of(source: &mut Conn) -> Result<SourcePosition, Error> {
    let row: Option<Row> = source.query_first("SHOW MASTER STATUS").await?;
    let end = column(row.as_ref(), "File").zip(column(row.as_ref(), "Position"));
    end.ok_or_else(|| Error::Other("the source has no binary log".into()))
}

/// Waits for up to a second. Fails if the replication has stopped.
pub(super) async fn has_reached(own: &mut Conn, position: &SourcePosition) -> Result<bool, Stop> {
    let waited: Option<Option<i64>> =
        own.exec_first("SELECT MASTER_POS_WAIT(?, ?, 1)", position.clone()).await?;
    let status: Option<Row> = own.query_first("SHOW SLAVE STATUS").await?;
    let text = |name: &str| {
        String::from_utf8_lossy(&column::<Vec<u8>>(status.as_ref(), name).unwrap_or_default()).into_owned()
    };
    if text("Slave_SQL_Running") == "No" && NOT_COPIED.contains(&text("Last_SQL_Errno").as_str()) {
        own.query_drop("STOP SLAVE; SET GLOBAL sql_slave_skip_counter = 1; START SLAVE").await?;
        return Ok(false);
    }
    for thread in ["SQL", "IO"] {
        if matches!(text(&format!("Slave_{thread}_Running")).as_str(), "No" | "") {
            // The statement may contain a password.
            let error: String = text(&format!("Last_{thread}_Error")).split(" Query: ").take(1).collect();
            return Err(Stop::Interrupted(format!("the replication has stopped: {error}")));
        }
    }
    match waited.flatten() {
        Some(events) => Ok(events >= 0),
        None => Err(Stop::Interrupted("the source has another binary log now".into())),
    }
}

fn column<T: FromValue>(row: Option<&Row>, name: &str) -> Option<T> {
    row?.get_opt(name)?.ok()
}
