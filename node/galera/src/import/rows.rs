//! Copies the rows of a table exactly, and reads checksums of tables on the source and on each member.

use std::collections::BTreeMap;

use axum::routing::post;
use axum::{Json, Router};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Value};
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, token};
use serde::{Deserialize, Serialize};

use super::source::SESSION;
use crate::error::chain;
use crate::schema::accounts::Account;
use crate::schema::statement::{NO_VIEW, identifier};
use crate::server::sql::{Sql, SqlError, disconnect};
use crate::unreplicated::Unreplicated;

pub(super) const PATH: &str = "/import/checksums";
/// A statement is sent when it has this size.
const BATCH_BYTES: usize = 1 << 20;
/// `SHOW CREATE TABLE` rounds the default of a `FLOAT`, and prints `?` for characters of four bytes.
const COLUMNS: &str = "SELECT COLUMN_NAME, DATA_TYPE, \
    IFNULL(COLUMN_DEFAULT RLIKE IF(DATA_TYPE = 'float', '^[-+.0-9e]+$', '^''[^'']*[?][^'']*''$'), FALSE) \
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ? AND IS_GENERATED = 'NEVER' \
    ORDER BY ORDINAL_POSITION";

/// What the first member asks the others.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Tables {
    pub(super) database: String,
    pub(super) names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksum {
    /// Of the columns' names and types, and of all rows.
    pub(super) rows: String,
    /// The checksum of the defaults that may not be printed exactly. None if there are no rows.
    pub(super) defaults: Option<String>,
}

pub(super) type Checksums = BTreeMap<String, Checksum>;

pub(super) enum CopyError {
    Source(Error),
    Loader(Error),
}

/// A column that is not generated.
struct Column {
    name: String,
    data_type: String,
    has_inexact_default: bool,
}

/// The route for the first member. Checksums tell about rows, so they need the cluster's token.
pub(crate) fn router(members: &Unreplicated) -> Router {
    let sql = members.sql.clone();
    let answer = |body: Body| async move {
        let checksums = of_member(&sql, &body::read(body)?).await;
        checksums.map(Json).map_err(|error| Refusal::unavailable("unreadable", chain(&error)))
    };
    token::required(Router::new().route(PATH, post(answer)), members.options.admin_token_file.clone())
}

/// A session that reads this member's copy, with all that any member has committed.
pub(super) async fn reader(sql: &Sql, database: &str) -> Result<Conn, SqlError> {
    let mut reader = Account::Reader.connect(sql).await?;
    reader.query_drop(format!("{SESSION}, wsrep_sync_wait = 9, wsrep_dirty_reads = OFF")).await?;
    reader.query_drop(format!("USE {}", identifier(database))).await?;
    Ok(reader)
}

pub(super) async fn of_member(sql: &Sql, tables: &Tables) -> Result<Checksums, SqlError> {
    let mut reader = reader(sql, &tables.database).await?;
    let mut checksums = Checksums::new();
    for name in &tables.names {
        checksums.insert(name.clone(), checksum(&mut reader, name).await?);
    }
    disconnect(reader).await;
    Ok(checksums)
}

pub(super) async fn checksum(connection: &mut Conn, table: &str) -> Result<Checksum, Error> {
    let columns = columns(connection, table).await?;
    let crc = |value: String| format!(", IFNULL(CRC32({value}), -1)");
    let values: String = columns.iter().map(|column| crc(column.exact(&identifier(&column.name)))).collect();
    let inexact = columns.iter().filter(|column| column.has_inexact_default);
    let defaults: String =
        inexact.map(|column| crc(column.exact(&format!("DEFAULT({})", identifier(&column.name))))).collect();

    let query = format!(
        "SELECT SQL_NO_CACHE \
         CONCAT_WS(' ', COUNT(*), SUM(CAST(CONV(LEFT(MD5(CONCAT_WS(',', 0{values})), 15), 16, 10) AS UNSIGNED))), \
         MAX(CONCAT_WS(',', 0{defaults})) FROM {} {NO_VIEW}",
        identifier(table)
    );
    let (rows, defaults): (String, _) = connection.query_first(query).await?.unwrap_or_default();
    let types: Vec<_> = columns.iter().map(|column| (&column.name, &column.data_type)).collect();
    Ok(Checksum { rows: format!("{types:?} {rows}"), defaults })
}

/// Fills an empty table. With `is_buffered`, the source first copies it for itself, so that its lock does not last until
/// the rows have arrived. `count` gets the bytes of each part.
pub(super) async fn copy(
    source: &mut Conn,
    loader: &mut Conn,
    table: &str,
    is_buffered: bool,
    count: impl Fn(u64),
) -> Result<(), CopyError> {
    let columns = columns(loader, table).await.map_err(CopyError::Loader)?;
    let list = |part: fn(&Column) -> String| columns.iter().map(part).collect::<Vec<_>>().join(", ");
    let insert =
        format!("INSERT INTO {} ({}) VALUES ", identifier(table), list(|column| identifier(&column.name)));
    let select = format!(
        "SELECT SQL_NO_CACHE {} {} FROM {} {NO_VIEW}",
        if is_buffered { "SQL_BUFFER_RESULT" } else { "" },
        list(Column::selected),
        identifier(table)
    );

    let mut rows = source.query_iter(select).await.map_err(CopyError::Source)?;
    let mut batch = Vec::new();
    loop {
        let row = rows.next().await.map_err(CopyError::Source)?;
        let is_last = row.is_none();
        if let Some(row) = row {
            batch.extend_from_slice(if batch.is_empty() { insert.as_bytes() } else { b"," });
            for (at, (column, value)) in columns.iter().zip(row.unwrap()).enumerate() {
                batch.push(if at == 0 { b'(' } else { b',' });
                column.write(&value, &mut batch);
            }
            batch.push(b')');
        }

        if batch.len() >= BATCH_BYTES || (is_last && !batch.is_empty()) {
            count(batch.len() as u64);
            loader.query_drop(std::mem::take(&mut batch)).await.map_err(CopyError::Loader)?;
        }
        if is_last {
            return Ok(());
        }
    }
}

async fn columns(connection: &mut Conn, table: &str) -> Result<Vec<Column>, Error> {
    let column = |(name, data_type, has_inexact_default)| Column { name, data_type, has_inexact_default };
    connection.exec_map(COLUMNS, (table,), column).await
}

impl Column {
    /// As text, a `FLOAT` has only six digits.
    fn exact(&self, value: &str) -> String {
        if self.data_type == "float" { format!("CAST({value} AS DOUBLE)") } else { value.to_owned() }
    }

    /// The text of an `ENUM` or a `SET` can be ambiguous.
    fn is_numbered(&self) -> bool {
        matches!(self.data_type.as_str(), "enum" | "set")
    }

    fn selected(&self) -> String {
        let name = identifier(&self.name);
        if self.is_numbered() { format!("CAST({name} AS UNSIGNED)") } else { self.exact(&name) }
    }

    /// Appends a value of [`Self::selected`] as a literal. The server converts no binary string.
    fn write(&self, value: &Value, statement: &mut Vec<u8>) {
        let Value::Bytes(bytes) = value else { return statement.extend_from_slice(b"NULL") };
        if self.is_numbered() {
            return statement.extend(bytes.iter().filter(|byte| byte.is_ascii_digit()));
        }

        // These types take a binary string for their packed form.
        let is_packed = matches!(self.data_type.as_str(), "uuid" | "inet4" | "inet6");
        statement.extend_from_slice(if is_packed { b"_latin1'" } else { b"_binary'" });
        for part in bytes.split_inclusive(|byte| matches!(byte, b'\'' | b'\\')) {
            statement.extend_from_slice(part);
            if let Some(special @ (b'\'' | b'\\')) = part.last() {
                statement.push(*special);
            }
        }
        statement.push(b'\'');
    }
}
