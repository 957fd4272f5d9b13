//! Looks at the rows of a table that a statement is about to fill.
//!
//! It reads only with `HANDLER`, which returns rows in their stored order. Unlike `SELECT` and `information_schema`, it
//! does not open views, which could run a user's code with the manager's privileges.

use futures::future::try_join_all;
use mysql_async::consts::ColumnFlags;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::sleep;

use super::RETRY_AFTER;
use crate::peers::requests::Failure;
use crate::schema::statement::identifier;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{Unreplicated, WRITE_TIMEOUT};

pub(crate) const PATH: &str = "/order";
/// The statement's own session may have locked the table.
const SESSION: &str =
    "SET wsrep_sync_wait = 15, lock_wait_timeout = 5, max_statement_time = 0, NAMES utf8mb4";
/// There is no such database or table, or it is a view. Then the statement has no rows to fill.
const NO_TABLE: [u16; 3] = [1049, 1146, 1347];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Table {
    pub(super) database: String,
    pub(super) name: String,
}

/// The first rows of a table.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rows {
    count: u64,
    has_key: bool,
    /// Depends on their order.
    digest: String,
}

impl Unreplicated {
    pub(super) async fn is_empty(&self, table: &Table) -> Result<bool, Failure> {
        Ok(self.read_rows(table, 1).await?.count == 0)
    }

    /// Whether all members store the rows in the same order.
    pub(super) async fn has_one_order(&self, table: &Table) -> Result<bool, Failure> {
        let first = self.read_rows(table, 2).await?;
        if first.has_key || first.count < 2 {
            return Ok(true);
        }

        let mut requests = Vec::new();
        for peer in self.client.peers.now() {
            let address = peer.address.ok_or("a member has no address")?;
            requests.push(self.client.post::<Rows>(address, PATH, table, WRITE_TIMEOUT));
        }
        let (own, others) = tokio::try_join!(self.all_rows(table), try_join_all(requests))?;
        Ok(others.iter().all(|other| other.as_ref() == Some(&own)))
    }

    pub(crate) async fn all_rows(&self, table: &Table) -> Result<Rows, Failure> {
        self.read_rows(table, i64::MAX).await
    }

    async fn read_rows(&self, table: &Table, limit: i64) -> Result<Rows, Failure> {
        let mut connection = self.connect_for_rows().await?;
        let open =
            format!("HANDLER {}.{} OPEN AS filled", identifier(&table.database), identifier(&table.name));
        let mut digest = Sha256::new();
        let mut rows = Rows::default();
        let add = |row: Row| {
            rows.count += 1;
            rows.has_key =
                row.columns_ref().iter().any(|column| column.flags().contains(ColumnFlags::PRI_KEY_FLAG));
            for value in row.unwrap() {
                digest.update(value.as_sql(false));
            }
        };

        let reading = async {
            connection.query_drop(open).await?;
            let read = format!("HANDLER filled READ FIRST LIMIT {limit}");
            connection.query_iter(read).await?.for_each_and_drop(add).await
        };
        match within(WRITE_TIMEOUT, reading).await {
            Err(SqlError::Server(Error::Server(error))) if NO_TABLE.contains(&error.code) => {}
            result => result?,
        }
        disconnect(connection).await;
        Ok(Rows { digest: hex::encode(digest.finalize()), ..rows })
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
