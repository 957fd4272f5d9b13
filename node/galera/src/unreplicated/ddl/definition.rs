//! Reads the definition of a table that a statement names.
//!
//! Unlike the rows, it can be read while a session has `LOCK TABLES … WRITE`. That may be the statement's own session,
//! which waits for the manager.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};

use super::rows::{NO_TABLE, Table, Writes};
use crate::schema::accounts::Account;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{Unreplicated, WRITE_TIMEOUT};

const SESSION: &str = "SET NAMES utf8mb4, lock_wait_timeout = 5, max_statement_time = 0, \
    sql_select_limit = 18446744073709551615";

#[derive(Debug, Default)]
pub(super) struct Definition {
    /// InnoDB stores the rows in the order of this key. A unique key without `NULL` can take its place.
    pub(super) has_primary_key: bool,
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
        // A member of an earlier release may be the one that applies the settings. No DDL can run once a statement has its place.
        if writes == Writes::Committed {
            Account::Reader.create(&self.sql).await?;
        }

        let mut reader = Account::Reader.connect(&self.sql).await?;
        let found = within(WRITE_TIMEOUT, read(&mut reader, table, writes)).await;
        disconnect(reader).await;

        match found {
            Err(error) if error.code().is_some_and(|code| NO_TABLE.contains(&code)) => Ok(None),
            found => found.map(Some),
        }
    }
}

async fn read(reader: &mut Conn, table: &Table, writes: Writes) -> Result<Definition, Error> {
    reader.query_drop(SESSION).await?;
    if writes == Writes::Committed {
        reader.query_drop("SET wsrep_sync_wait = 15").await?;
    }

    let columns: Vec<Row> = reader.query(format!("SHOW COLUMNS FROM {}", table.quoted())).await?;
    let keys: Vec<Row> = reader.query(format!("SHOW KEYS FROM {}", table.quoted())).await?;
    Ok(Definition {
        has_primary_key: texts(&columns, "Key")?.iter().any(|key| key == "PRI"),
        columns: texts(&columns, "Field")?,
        keys: texts(&keys, "Key_name")?,
    })
}

fn texts(rows: &[Row], column: &str) -> Result<Vec<String>, Error> {
    let text = |row: &Row| {
        row.get_opt(column)
            .and_then(Result::ok)
            .ok_or_else(|| Error::Other(format!("SHOW has no {column}").into()))
    };
    rows.iter().map(text).collect()
}
