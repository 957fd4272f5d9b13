//! Connects to the source, and finds what would prevent a complete copy. It only reads.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, SslOpts};
use quartet_client::import::Source;

use crate::schema::statement::{NO_VIEW, identifier};
use crate::server::sql::{SqlError, within};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const KEEPALIVE: Duration = Duration::from_secs(20);
/// Both sides of the comparison use these settings.
pub(super) const SESSION: &str = "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = '', autocommit = ON, \
    max_statement_time = 0, sql_select_limit = 18446744073709551615, wait_timeout = 31536000";

/// Without these, the source would hide some objects from the dump.
const PRIVILEGES: [&str; 5] = ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "REPLICATION SLAVE"];
const GRANTED: &str = "SELECT PRIVILEGE_TYPE FROM (SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES \
    UNION SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.SCHEMA_PRIVILEGES WHERE DATABASE() LIKE TABLE_SCHEMA) p \
    WHERE BINARY GRANTEE = ?";
const SETTINGS: &str = "SELECT @@log_bin AND @@GLOBAL.binlog_format = 'ROW'";
const UNSUPPORTED: &str = "SELECT CONCAT(TABLE_NAME, ' (', IF(TABLE_TYPE = 'BASE TABLE', IFNULL(ENGINE, 'unknown'), LOWER(TABLE_TYPE)), ')') \
    FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE <> 'VIEW' \
    AND NOT (TABLE_TYPE = 'BASE TABLE' AND ENGINE <=> 'InnoDB') ORDER BY 1 LIMIT 10";
const FLOATS: &str = "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = DATABASE() AND DATA_TYPE = 'float' AND IS_GENERATED = 'NEVER' \
    AND TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = DATABASE())";
const SIZE: &str = "SELECT IFNULL(SUM(DATA_LENGTH), 0), IFNULL(SUM(INDEX_LENGTH), 0) FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = DATABASE()";

/// Also returns whether the connection uses TLS. Without a CA, it does if the source offers it.
pub(super) async fn connect(source: &Source, database: &str) -> Result<(Conn, bool), SqlError> {
    let options = OptsBuilder::default()
        .ip_or_hostname(&source.host)
        .tcp_port(source.port)
        .tcp_keepalive(Some(KEEPALIVE))
        .prefer_socket(false)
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

/// One sentence for each obstacle.
pub(super) async fn obstacles(source: &mut Conn) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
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
    let tables: Vec<String> = source.query(UNSUPPORTED).await?;
    if !tables.is_empty() {
        found.push(format!(
            "Only plain InnoDB tables can be imported. Convert or remove: {}.",
            tables.join(", ")
        ));
    }
    // This reads whole tables, so it comes last.
    let floats: Vec<(String, String)> =
        if found.is_empty() { source.query(FLOATS).await? } else { Vec::new() };
    for (table, column) in floats {
        let (table, column) = (identifier(&table), identifier(&column));
        let rounded = format!(
            "SELECT 1 FROM {table} {NO_VIEW} WHERE CAST({column} AS DOUBLE) <> CAST(CONCAT({column}) AS FLOAT) LIMIT 1"
        );
        if found.len() < 10 && source.query_first::<u8, _>(rounded).await?.is_some() {
            found.push(format!(
                "mariadb-dump would round {table}.{column} to six digits: change it from FLOAT to DOUBLE."
            ));
        }
    }
    Ok(found)
}
