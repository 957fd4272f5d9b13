//! Reads the definition of a table that a statement names.
//!
//! Unlike the rows, it can be read while a session has `LOCK TABLES … WRITE`. That may be the statement's own session,
//! which waits for the manager.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};

use super::rows::{AWAIT_COMMITTED, Table, Writes, is_no_table};
use crate::schema::accounts::Account;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{Unreplicated, WRITE_TIMEOUT};

const SESSION: &str = "SET NAMES utf8mb4, lock_wait_timeout = 5, max_statement_time = 0, \
    sql_select_limit = 18446744073709551615";

#[derive(Debug, Default)]
pub(super) struct Definition {
    /// InnoDB stores the rows in the order of the primary key. A unique key without `NULL` also counts as one.
    pub(super) has_primary_key: bool,
    /// The names of the columns, and those of the indexes.
    pub(super) columns: Vec<String>,
    pub(super) keys: Vec<String>,
}

impl Unreplicated {
    /// None if there is no such table.
    pub(super) async fn definition(
        &self,
        table: &Table,
        writes: Writes,
    ) -> Result<Option<Definition>, SqlError> {
        // The account is missing if a member of an earlier release applies the settings. Creating it is DDL, which cannot
        // run once Galera has ordered the statement.
        if writes == Writes::Committed {
            Account::Reader.create(&self.sql).await?;
        }

        let mut reader = Account::Reader.connect(&self.sql).await?;
        let found = within(WRITE_TIMEOUT, read(&mut reader, table, writes)).await;
        disconnect(reader).await;

        match found {
            Err(error) if is_no_table(&error) => Ok(None),
            found => found.map(Some),
        }
    }
}

async fn read(reader: &mut Conn, table: &Table, writes: Writes) -> Result<Definition, Error> {
    reader.query_drop(SESSION).await?;
    if writes == Writes::Committed {
        reader.query_drop(format!("SET {AWAIT_COMMITTED}")).await?;
    }

    let columns: Vec<Row> = reader.query(format!("SHOW COLUMNS FROM {}", table.quoted())).await?;
    let keys: Vec<Row> = reader.query(format!("SHOW KEYS FROM {}", table.quoted())).await?;

    Ok(Definition {
        has_primary_key: texts(&columns, "Key")?.iter().any(|key| key == "PRI"),
        columns: texts(&columns, "Field")?,
        keys: texts(&keys, "Key_name")?,
    })
}

/// The values of one column of a `SHOW`.
fn texts(rows: &[Row], column: &str) -> Result<Vec<String>, Error> {
    let text = |row: &Row| {
        row.get_opt(column)
            .and_then(Result::ok)
            .ok_or_else(|| Error::Other(format!("SHOW has no {column}").into()))
    };
    rows.iter().map(text).collect()
}
