//! Counts the rows of a statement's table, and compares them with those of the other members.
//!
//! It reads only with `HANDLER`, which returns rows in their stored order. Unlike `SELECT` and `information_schema`, it
//! does not open views, which could run a user's code with the manager's privileges.
//!
//! After `LOCK TABLES … WRITE`, no other session of this member can read the rows, and the statement's own session may
//! have that lock. The lock has no effect on the other members, so one of them counts the rows instead. Their order on this
//! member cannot be checked then, so a statement that depends on it passes only with fewer than two rows.

use std::net::IpAddr;

use futures::future::try_join_all;
use mysql_async::consts::ColumnFlags;
use mysql_async::prelude::Queryable;
use mysql_async::{Column, Conn, Error, Row};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::{sleep, timeout};

use super::RETRY_AFTER;
use super::outcome::StatementId;
use crate::peers::requests::Failure;
use crate::schema::statement::identifier;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{READ_TIMEOUT, Unreplicated, WRITE_TIMEOUT};

pub(crate) const PATH: &str = "/order";
const SESSION: &str = "SET lock_wait_timeout = 5, max_statement_time = 0, NAMES utf8mb4";
/// With this setting, every kind of statement first waits until this member has applied all that any member has committed.
pub(super) const AWAIT_COMMITTED: &str = "wsrep_sync_wait = 15";
const ALL_ROWS: i64 = i64::MAX;

// Errors of the server.
const UNKNOWN_DATABASE: u16 = 1049;
const UNKNOWN_TABLE: u16 = 1146;
const LOCK_WAIT_TIMEOUT: u16 = 1205;
const NOT_A_TABLE: u16 = 1347;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Table {
    pub(super) database: String,
    pub(super) name: String,
}

impl Table {
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", identifier(&self.database), identifier(&self.name))
    }
}

/// A summary of the rows that were read from a table.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rows {
    count: u64,
    /// The table has a primary key. Always false without rows. It is used only when two summaries are compared.
    has_key: bool,
    /// A hash of the rows that depends on their order.
    digest: String,
    /// A hash of the columns and the rows that does not depend on the order of the rows.
    contents: u64,
}

/// Which writes a read must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Writes {
    /// All that any member has committed. The read waits for running DDL.
    Committed,
    /// All that Galera has ordered before this statement. The statement itself has not run yet.
    Before(StatementId),
}

/// What a read does if a session has locked the table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfLocked {
    Wait,
    Fail,
}

/// Asks another member for all rows of a table.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    table: Table,
    writes: Writes,
}

impl Unreplicated {
    /// Whether all members of the group have the table, with the same columns and rows.
    pub(super) async fn exists_equally(&self, table: &Table, writes: Writes) -> Result<bool, Failure> {
        let Some(own) = self.read_rows(table, ALL_ROWS, writes, IfLocked::Wait).await? else {
            return Ok(false);
        };

        let request = Request { table: table.clone(), writes };
        for address in self.other_members()? {
            let other: Rows = self.client.post(address, PATH, &request, WRITE_TIMEOUT).await?;
            if other.contents != own.contents {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn is_empty(&self, table: &Table, writes: Writes) -> Result<bool, Failure> {
        self.has_fewer_rows(table, 1, writes).await
    }

    /// Fails if a session keeps the table locked for some seconds.
    pub(super) async fn await_unlocked(&self, table: &Table) -> Result<(), Failure> {
        self.read_rows(table, 1, Writes::Committed, IfLocked::Wait).await.map(drop)
    }

    /// Whether all members store the rows of a table without a primary key in the same order.
    pub(super) async fn has_one_order(&self, table: &Table, writes: Writes) -> Result<bool, Failure> {
        if self.has_fewer_rows(table, 2, writes).await? {
            return Ok(true);
        }

        let request = Request { table: table.clone(), writes };
        let mut requests = Vec::new();
        for peer in self.client.peers.now() {
            let address = peer.address.ok_or("a member has no address")?;
            requests.push(self.client.post::<Rows>(address, PATH, &request, WRITE_TIMEOUT));
        }

        let (own, others) = tokio::try_join!(self.all_rows(&request), try_join_all(requests))?;
        Ok(others.iter().all(|other| *other == own))
    }

    /// Also answers other members. A table that does not exist counts as empty.
    pub(crate) async fn all_rows(&self, request: &Request) -> Result<Rows, Failure> {
        if let Writes::Before(id) = request.writes {
            timeout(READ_TIMEOUT, self.outcomes.wait_until_next(id)).await?;
        }

        let rows = self.read_rows(&request.table, ALL_ROWS, request.writes, IfLocked::Wait).await?;
        Ok(rows.unwrap_or_default())
    }

    async fn has_fewer_rows(&self, table: &Table, limit: u8, writes: Writes) -> Result<bool, Failure> {
        let lock_error = match self.read_rows(table, limit.into(), writes, IfLocked::Fail).await {
            Err(error) if is_locked(&error) => error,
            own => return Ok(own?.is_none_or(|rows| rows.count < u64::from(limit))),
        };

        // The table is locked here, so the first other member that answers counts the rows.
        let request = Request { table: table.clone(), writes };
        for address in self.other_members()? {
            if let Ok(rows) = self.client.post::<Rows>(address, PATH, &request, WRITE_TIMEOUT).await {
                return Ok(rows.count < u64::from(limit));
            }
        }
        Err(lock_error)
    }

    fn other_members(&self) -> Result<Vec<IpAddr>, Failure> {
        let group = self.published.borrow().status.clone().ok_or("the server does not respond")?;
        Ok(group.members().filter(|address| *address != self.options.address).collect())
    }

    /// None if there is no such table.
    async fn read_rows(
        &self,
        table: &Table,
        limit: i64,
        writes: Writes,
        if_locked: IfLocked,
    ) -> Result<Option<Rows>, Failure> {
        let mut connection = self.connect_for_rows().await?;
        let reading = read_with_handler(&mut connection, table, limit, writes, if_locked);
        let rows = within(WRITE_TIMEOUT, reading).await;
        disconnect(connection).await;

        match rows {
            Ok(rows) => Ok(Some(rows)),
            Err(error) if is_no_table(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn connect_for_rows(&self) -> Result<Conn, SqlError> {
        loop {
            match self.sql.connect().await {
                Ok(mut connection) => {
                    within(WRITE_TIMEOUT, connection.query_drop(SESSION)).await?;
                    return Ok(connection);
                }
                // A busy server is no reason to refuse a statement.
                Err(SqlError::Timeout(_)) => sleep(RETRY_AFTER).await,
                Err(error) => return Err(error),
            }
        }
    }
}

/// Whether there is no such database or table, or it is a view. Then a statement has no rows to fill.
pub(super) fn is_no_table(error: &SqlError) -> bool {
    matches!(error.code(), Some(UNKNOWN_DATABASE | UNKNOWN_TABLE | NOT_A_TABLE))
}

pub(super) fn is_locked(error: &Failure) -> bool {
    error.downcast_ref::<SqlError>().and_then(SqlError::code) == Some(LOCK_WAIT_TIMEOUT)
}

async fn read_with_handler(
    connection: &mut Conn,
    table: &Table,
    limit: i64,
    writes: Writes,
    if_locked: IfLocked,
) -> Result<Rows, Error> {
    if writes == Writes::Committed {
        connection.query_drop(format!("SET {AWAIT_COMMITTED}; SELECT 1")).await?;
    }
    if if_locked == IfLocked::Fail {
        connection.query_drop("SET lock_wait_timeout = 0").await?;
    }

    connection.query_drop(format!("HANDLER {} OPEN AS filled", table.quoted())).await?;
    let result = connection.query_iter(format!("HANDLER filled READ FIRST LIMIT {limit}")).await?;
    let columns: Vec<String> = result.columns_ref().iter().map(describe).collect();

    let mut rows = Rows::default();
    let mut digest = Sha256::new();
    let add_row = |row: Row| {
        rows.count += 1;
        rows.has_key =
            row.columns_ref().iter().any(|column| column.flags().contains(ColumnFlags::PRI_KEY_FLAG));

        let values: Vec<String> = row.unwrap().iter().map(|value| value.as_sql(false)).collect();
        let text = values.join(",");
        rows.contents = rows.contents.wrapping_add(hash(&text));
        digest.update(text);
    };
    result.for_each_and_drop(add_row).await?;

    rows.contents ^= hash(&columns.join(","));
    rows.digest = hex::encode(digest.finalize());
    Ok(rows)
}

fn describe(column: &Column) -> String {
    format!(
        "{} {} {} {}",
        column.name_str(),
        column.column_type() as u8,
        column.column_length(),
        column.flags().bits()
    )
}

fn hash(text: &str) -> u64 {
    Sha256::digest(text).first_chunk().copied().map_or(0, u64::from_le_bytes)
}
