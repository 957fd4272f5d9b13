//! Reads the list of tables, and checksums of their rows, from this member's server.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use mysql_async::prelude::{FromValue, Queryable};
use mysql_async::{Conn, Error, Row};
use serde::{Deserialize, Serialize};

use crate::schema::accounts::Account;
use crate::schema::statement::{NO_VIEW, identifier};
use crate::server::sql::{NO_SUCH_TABLE, Sql, SqlError, disconnect, within};

pub(super) const ROWS_MAX: u16 = 5000;
/// Longer than `max_statement_time`, so that the server gives up first.
pub(super) const TIMEOUT: Duration = Duration::from_secs(40);

/// A read sees all that any member has committed before, and takes no lock on rows.
const SESSION: &str = "SET NAMES utf8mb4; SET SESSION wsrep_sync_wait = 1, wsrep_dirty_reads = OFF, autocommit = ON, \
    time_zone = '+00:00', max_statement_time = 30, sql_select_limit = DEFAULT; \
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
/// `CREATE_TIME` is the second of the last DDL. Until that second is over, more DDL can get the same time.
const TABLES: &str = "SELECT TABLE_SCHEMA, TABLE_NAME, \
    IF(CREATE_TIME < NOW() - INTERVAL 1 SECOND, UNIX_TIMESTAMP(CREATE_TIME), NULL) FROM information_schema.TABLES \
    WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') AND IFNULL(ENGINE, 'InnoDB') = 'InnoDB' \
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'quartet')";
const COLUMNS: &str = "SELECT COLUMN_NAME, DATA_TYPE FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND IS_GENERATED = 'NEVER' ORDER BY ORDINAL_POSITION";
/// Settings of a session, such as `old_mode`, can give a column another type on one member.
const DEFINITION: &str = "SELECT BIT_XOR(CRC32(CONCAT_WS(',', ORDINAL_POSITION, COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE, \
    CHARACTER_SET_NAME))) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";
const KEY: &str = "SELECT COLUMN_NAME, SUB_PART IS NULL AND COLLATION <=> 'A' FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Table {
    pub(super) database: String,
    pub(super) name: String,
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.name)
    }
}

/// The time of each table's last DDL, if it is known.
pub(super) type Definitions = BTreeMap<Table, Option<u64>>;

/// The values of a primary key, as the server prints them.
pub(super) type RowKey = Vec<Vec<u8>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChunkRequest {
    pub(super) table: Table,
    /// Empty: from the first row.
    pub(super) after: RowKey,
    pub(super) rows: u16,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) checksums: BTreeSet<u64>,
    /// The last row, if more may follow.
    pub(super) last: Option<RowKey>,
    pub(super) definition: Option<Definition>,
}

/// The names and types of a table's columns.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Definition {
    /// The version of MariaDB. Another version may print the same types differently.
    pub(super) server: (u16, u16, u16),
    pub(super) checksum: u64,
}

pub(super) async fn tables(sql: &Sql) -> Result<Definitions, SqlError> {
    let mut connection = connect(sql).await?;
    let entry = |(database, name, changed)| (Table { database, name }, changed);
    let tables = within(TIMEOUT, connection.query_map(TABLES, entry)).await;
    disconnect(connection).await;
    Ok(tables?.into_iter().collect())
}

/// A table that does not exist has no rows and no columns.
pub(super) async fn read(sql: &Sql, request: &ChunkRequest) -> Result<Chunk, SqlError> {
    let mut connection = connect(sql).await?;
    let chunk = within(TIMEOUT, select(&mut connection, request)).await;
    disconnect(connection).await;
    chunk
}

async fn connect(sql: &Sql) -> Result<Conn, SqlError> {
    let mut connection = Account::Reader.connect(sql).await?;
    within(TIMEOUT, connection.query_drop(SESSION)).await?;
    Ok(connection)
}

async fn select(connection: &mut Conn, request: &ChunkRequest) -> Result<Chunk, Error> {
    let (Table { database, name }, limit) = (&request.table, request.rows.min(ROWS_MAX));
    let table = format!("{}.{}", identifier(database), identifier(name));
    let server = connection.server_version();
    // The lock on the definition lasts until the end of the transaction.
    connection.query_drop("START TRANSACTION READ ONLY").await?;
    match connection.query_drop(format!("SELECT 1 FROM {table} {NO_VIEW} LIMIT 0")).await {
        Err(Error::Server(error)) if error.code == NO_SUCH_TABLE => {
            return Ok(Chunk { definition: Some(Definition { server, checksum: 0 }), ..Chunk::default() });
        }
        opened => opened?,
    }
    let columns: Vec<(String, String)> = connection.exec(COLUMNS, (database, name)).await?;
    let key: Vec<(String, bool)> = connection.exec(KEY, (database, name)).await?;
    let part = |(name, is_ordered): &(String, bool)| {
        let (_, kind) = columns.iter().find(|(column, _)| column == name && *is_ordered)?;
        Some((identifier(name), introducer(kind)?))
    };
    let key: Vec<_> = key.iter().map(part).collect::<Option<_>>().unwrap_or_default();
    let values: Vec<_> =
        columns.iter().map(|(name, _)| format!("IFNULL(CRC32({}), -1)", identifier(name))).collect();
    let checksum = format!("CONV(LEFT(MD5(CONCAT_WS(',', {})), 15), 16, 10)", values.join(", "));
    let query = if key.is_empty() {
        // Without an order to continue in, the lowest checksums are a random sample.
        format!("SELECT SQL_NO_CACHE {checksum} FROM {table} ORDER BY 1 LIMIT {ROWS_MAX}")
    } else {
        let order = key.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        let after = after(&key, &request.after);
        format!(
            "SELECT SQL_NO_CACHE {checksum}, {order} FROM {table} FORCE INDEX (PRIMARY) WHERE {after} \
             ORDER BY {order} LIMIT {limit}"
        )
    };
    let rows: Vec<Row> = connection.query(query).await?;
    let mut checksums = BTreeSet::new();
    for row in &rows {
        let mut checksum: u64 = value(row, 0)?;
        // Without a key, rows can be equal.
        while !checksums.insert(checksum) {
            checksum = checksum.wrapping_add(checksums.len() as u64);
        }
    }
    let last = rows.last().filter(|_| !key.is_empty() && rows.len() == usize::from(limit));
    let last = last.map(|row| (1..=key.len()).map(|column| value(row, column)).collect()).transpose()?;
    let checksum = connection.exec_first(DEFINITION, (database, name)).await?;
    let definition = checksum.map(|checksum| Definition { server, checksum });
    Ok(Chunk { checksums, last, definition })
}

fn value<T: FromValue>(row: &Row, column: usize) -> Result<T, Error> {
    row.get_opt(column)
        .and_then(Result::ok)
        .ok_or_else(|| Error::Other("a value has an unexpected type".into()))
}

/// The character set of a value that is compared with a key of this type. None if its text has another order.
fn introducer(kind: &str) -> Option<&'static str> {
    match kind {
        "binary" | "varbinary" => Some("_binary"),
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "char" | "varchar" | "uuid"
        | "date" | "time" | "datetime" | "timestamp" => Some("_utf8mb4"),
        _ => None,
    }
}

/// MariaDB uses no index for `(a, b) > (1, 2)`.
fn after(key: &[(String, &str)], last: &RowKey) -> String {
    key.iter().zip(last).rfold(last.is_empty().to_string(), |rest, ((name, introducer), value)| {
        let value = format!("{introducer} X'{}'", hex::encode(value));
        format!("({name} > {value} OR {name} = {value} AND {rest})")
    })
}
