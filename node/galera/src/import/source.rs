//! Connects to the source, finds what would prevent an import, and takes snapshots. It only reads, and locks no rows.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, Row, SslOpts};
use quartet_client::dns;
use quartet_client::import::Source;

use super::Stop;
use super::catalog::{self, Catalog};
use super::rows::{self, Checksums};
use crate::server::sql::{SqlError, within};
use crate::server::table_names::{OPTION, TableNames};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const KEEPALIVE: Duration = Duration::from_secs(20);
/// MariaDB's highest `max_allowed_packet`.
pub(super) const PACKET_BYTES_MAX: usize = 1 << 30;
/// Both sides use these settings. Values and definitions arrive in their own character sets.
pub(super) const SESSION: &str = "SET NAMES utf8mb4, character_set_results = binary, time_zone = '+00:00', sql_mode = 0, \
    sql_quote_show_create = ON, autocommit = ON, completion_type = NO_CHAIN, max_statement_time = 0, sql_big_selects = ON, \
    sql_select_limit = 18446744073709551615, wait_timeout = 31536000, net_write_timeout = 3600, \
    idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0";
const SNAPSHOT: &str = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT; \
    SAVEPOINT no_tables";
const SNAPSHOT_POSITION: &str = "SHOW STATUS LIKE 'binlog_snapshot_%'";

/// Without these, the source would hide some objects from the import.
const PRIVILEGES: [&str; 5] = ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "REPLICATION SLAVE"];
const GRANTED: &str = "SELECT PRIVILEGE_TYPE FROM (SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES \
    UNION SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.SCHEMA_PRIVILEGES WHERE DATABASE() LIKE TABLE_SCHEMA) p \
    WHERE BINARY GRANTEE = ?";
const SETTINGS: &str = "SELECT @@log_bin AND @@GLOBAL.binlog_format = 'ROW'";
const SIZE: &str = "SELECT IFNULL(SUM(DATA_LENGTH), 0), IFNULL(SUM(INDEX_LENGTH), 0) FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = DATABASE()";

/// A place in the source's binary log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) file: String,
    pub(super) offset: u64,
}

impl Position {
    pub(super) fn is_before(&self, other: &Self) -> bool {
        // The files are numbered, with six digits or more.
        (self.file.len(), &self.file, self.offset) < (other.file.len(), &other.file, other.offset)
    }
}

/// Returns the connection, and whether it uses TLS. Without a CA, it does if the source offers it.
pub(super) async fn connect(source: &Source, database: &str) -> Result<(Conn, bool), SqlError> {
    let addresses =
        within(CONNECT_TIMEOUT, async { dns::lookup(&source.host).await.map_err(Error::from) }).await?;
    let options = OptsBuilder::default()
        .ip_or_hostname(&source.host)
        .resolved_ips(Some(addresses))
        .tcp_port(source.port)
        .tcp_keepalive(Some(KEEPALIVE))
        .prefer_socket(false)
        .max_allowed_packet(Some(PACKET_BYTES_MAX))
        .user(Some(&source.user))
        .pass(Some(&source.password))
        .db_name(Some(database))
        .init(vec![SESSION]);
    let tls = match source.ca.clone() {
        Some(ca) => {
            SslOpts::default().with_root_certs(vec![ca.into_bytes().into()]).with_disable_built_in_roots(true)
        }
        None => {
            SslOpts::default().with_danger_accept_invalid_certs(true).with_danger_skip_domain_validation(true)
        }
    };
    match within(CONNECT_TIMEOUT, Conn::new(options.clone().ssl_opts(tls))).await {
        Err(SqlError::Server(Error::Driver(DriverError::NoClientSslFlagFromServer)))
            if source.ca.is_none() =>
        {
            Ok((within(CONNECT_TIMEOUT, Conn::new(options)).await?, false))
        }
        connected => Ok((connected?, true)),
    }
}

/// The estimated bytes of rows, and of indexes.
pub(super) async fn size(source: &mut Conn) -> Result<(u64, u64), Error> {
    Ok(source.query_first(SIZE).await?.unwrap_or_default())
}

/// One sentence for each obstacle. `names`: those of this cluster.
pub(super) async fn obstacles(source: &mut Conn, names: TableNames) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    found.extend(other_table_names(source, names).await?);
    if source.query_first(SETTINGS).await? != Some(true) {
        found.push(
            "The source needs log_bin and binlog_format = ROW. Its clients must reconnect after a change."
                .into(),
        );
    }
    let account: String = source.query_first("SELECT CURRENT_USER()").await?.unwrap_or_default();
    let (user, host) = account.rsplit_once('@').unwrap_or((&account, ""));
    // The server escapes nothing in this column.
    let granted: Vec<String> = source.exec(GRANTED, (format!("'{user}'@'{host}'"),)).await?;
    let mut missing = PRIVILEGES.to_vec();
    missing.retain(|name| !granted.iter().any(|it| it == name));
    if source.query_drop("SHOW MASTER STATUS").await.is_err() {
        missing.push("BINLOG MONITOR");
    }
    if !granted.iter().any(|it| it == "EXECUTE")
        && source.query_drop("SELECT 1 FROM mysql.proc LIMIT 0").await.is_err()
    {
        missing.push("SELECT on mysql.proc");
    }
    if !missing.is_empty() {
        found.push(format!("Grant these privileges to the source's user: {}.", missing.join(", ")));
    }
    Ok(found)
}

/// The source's log and stored code would name tables that the copy does not have.
async fn other_table_names(source: &mut Conn, own: TableNames) -> Result<Option<String>, Error> {
    let theirs: String = source.query_first(format!("SELECT CONCAT(@@{OPTION})")).await?.unwrap_or_default();
    let advice = match theirs.as_str() {
        value if value == own.to_string() => return Ok(None),
        "0" | "1" => {
            "Delete this resource and its volumes, and create it with the source's value in spec.config"
        }
        _ => "That value cannot be imported. Load a dump into a cluster that has the value 1",
    };
    Ok(Some(format!("The source has {OPTION} = {theirs}, and this cluster {own}. {advice}.")))
}

pub(super) async fn end_of_log(source: &mut Conn) -> Result<Position, Error> {
    let row: Option<Row> = source.query_first("SHOW MASTER STATUS").await?;
    let read = |row: Row| {
        Some(Position { file: row.get_opt("File")?.ok()?, offset: row.get_opt("Position")?.ok()? })
    };
    row.and_then(read).ok_or_else(|| Error::Other("the source has no binary log".into()))
}

/// Starts a transaction. Returns the position of its snapshot, and the catalog at that position.
pub(super) async fn snapshot(source: &mut Conn) -> Result<(Position, Catalog), Stop> {
    let before = catalog::read(source).await?;
    source.query_drop(SNAPSHOT).await?;

    let status: Vec<(String, String)> = source.query(SNAPSHOT_POSITION).await?;
    let value =
        |end: &str| status.iter().find(|(name, _)| name.ends_with(end)).map(|(_, value)| value.clone());
    let position = value("_file").zip(value("_position").and_then(|offset| offset.parse().ok()));
    let (file, offset) = position.ok_or_else(|| Stop::Error("The source has no binary log".into()))?;

    if catalog::read(source).await? != before {
        return Err(Stop::Error("The source's schema is changing".into()));
    }
    release_tables(source).await?;
    Ok((Position { file, offset }, before))
}

/// A transaction locks the definitions of the tables that it has read. DDL would wait for it, and writers for that DDL.
pub(super) async fn release_tables(source: &mut Conn) -> Result<(), Error> {
    source.query_drop("ROLLBACK TO SAVEPOINT no_tables").await
}

/// Reads the tables in the snapshot.
pub(super) async fn checksums(source: &mut Conn, tables: &[String]) -> Result<Checksums, Error> {
    let mut checksums = Checksums::new();
    for table in tables {
        checksums.insert(table.clone(), rows::checksum(source, table).await?);
        release_tables(source).await?;
    }
    Ok(checksums)
}
