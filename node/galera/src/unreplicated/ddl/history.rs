//! Statements on the partitions of a table with `PARTITION BY SYSTEM_TIME`.
//!
//! The members have the same history, but not always in the same partitions. With `LIMIT`, each one switches to the next
//! partition by its own estimate of rows. With `AUTO`, each one adds partitions at its own times.
//!
//! With `LIMIT`, MariaDB looks for a replicated row only in the current partition. So no other member can apply `DELETE HISTORY`.

use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::Client;
use super::rows::{AWAIT_COMMITTED, Table, is_no_table};
use super::statement::Statement;
use crate::error::chain;
use crate::peers::requests::Failure;
use crate::schema::accounts::Account;
use crate::server::sql::{disconnect, within};
use crate::unreplicated::{READ_TIMEOUT, Unreplicated, WRITE_TIMEOUT};

pub(crate) const PATH: &str = "/partitions";
pub(super) const PARTITIONS: &str = "With LIMIT or AUTO, members can keep this table's history in different partitions. \
    First run ALTER TABLE ... PARTITION BY SYSTEM_TIME INTERVAL ... PARTITIONS n, without AUTO";
const SESSION: &str = "SET NAMES utf8mb4, lock_wait_timeout = 5";
const CLAUSE: &str = "\n PARTITION BY SYSTEM_TIME ";
/// The column of `SHOW CREATE TABLE` that has the table's definition.
const DEFINITION_COLUMN: usize = 1;

impl Unreplicated {
    /// Whether a statement finds the same partitions on all members. `removes_rows`: they must also have the same rows.
    pub(super) async fn has_equal_partitions(
        &self,
        table: &Table,
        removes_rows: bool,
    ) -> Result<bool, Failure> {
        let own = self.history_partitions(table).await?;

        // The first line says when the table switches partitions, such as `LIMIT 1000 AUTO`.
        let rotation = own.lines().next().unwrap_or_default();
        if removes_rows && rotation.starts_with("LIMIT") {
            return Ok(false);
        }
        if !rotation.ends_with("AUTO") {
            return Ok(true);
        }

        for peer in self.client.peers.now() {
            let address = peer.address.ok_or("a member has no address")?;
            let other = self.client.post::<String>(address, PATH, table, READ_TIMEOUT).await?;
            if other != own {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends a `DELETE HISTORY` that must not run, and returns the message for its client.
    pub(super) async fn refuse_deletion(&self, client: Client, text: &[u8], table: &Table) -> Option<String> {
        if !Statement::parse_without_mode(text).deletes_history() {
            return None;
        }

        // The session has locked the table, so this must not wait for other members' DDL.
        let refusal = match self.read_partitions(table, SESSION).await {
            Ok(partitions) if partitions.starts_with("LIMIT") => PARTITIONS.to_owned(),
            Ok(_) => return None,
            Err(error) => format!("Repeat this statement. It could not be checked: {}", chain(&*error)),
        };

        // A member that is alone may run it, unless there are restore points: a restore could not apply it either.
        if self.options.restore_point_interval.is_none() && self.require_copies_if_alone().await {
            return None;
        }

        self.end_statement(client).await;
        Some(refusal)
    }

    /// The definition after `PARTITION BY SYSTEM_TIME`. Empty for other tables.
    pub(crate) async fn history_partitions(&self, table: &Table) -> Result<String, Failure> {
        self.read_partitions(table, &format!("{SESSION}, {AWAIT_COMMITTED}")).await
    }

    async fn read_partitions(&self, table: &Table, session: &str) -> Result<String, Failure> {
        let mut reader = Account::Reader.connect(&self.sql).await?;
        let reading = async {
            reader.query_drop(session).await?;
            reader.query_first::<Row, _>(format!("SHOW CREATE TABLE {}", table.quoted())).await
        };
        let row = match within(WRITE_TIMEOUT, reading).await {
            Err(error) if is_no_table(&error) => None,
            read => read?,
        };
        disconnect(reader).await;

        let definition: Vec<u8> = row.and_then(|row| row.get(DEFINITION_COLUMN)).unwrap_or_default();
        let definition = String::from_utf8_lossy(&definition);
        let partitions = definition.rsplit_once(CLAUSE).map_or("", |(_, partitions)| partitions);
        Ok(partitions.to_owned())
    }
}
