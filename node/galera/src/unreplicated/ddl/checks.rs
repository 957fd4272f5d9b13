//! Checks whether the other members would get the same result from a statement. Each error is a message for the client.

use super::Client;
use super::history::PARTITIONS;
use super::rows::{self, Table, Writes};
use super::statement::{Filling, Statement, joins_words};
use super::write_set::Query;
use crate::error::chain;
use crate::schema::privileged;
use crate::server::sql::SqlError;
use crate::unreplicated::Unreplicated;

// A client gets at most 511 bytes.
const READS_SESSION: &str = "The other members do not have the parameters, variables and random values of this session. \
    Put the values into the statement's text, for example with EXECUTE IMMEDIATE CONCAT(...)";
const LOCAL_HISTORY: &str = "Each member would keep another history of this table. \
    Use TIMESTAMP(6) for ROW START and ROW END, and add partitions with ALTER TABLE instead of AUTO";
const JOINED_WORDS: &str = "MariaDB would join the words around a /*! comment. Put spaces around it";
const NOT_UTF8: &str = "Write the names of this statement in UTF-8, after SET NAMES utf8mb4";
const VOLATILE: &str = "Each member would fill the new column with other values. Add the column without this default, \
    fill it with UPDATE, and then use ALTER COLUMN ... SET DEFAULT";
const ORDERED: &str = "The table has no primary key, and the members may store its rows in different orders. \
    Pause its writers, run ALTER TABLE ... ORDER BY with all columns, and repeat this statement while all members are Synced";
const LOCKED: &str = "The table is locked, so Quartet cannot check that all members would get the same rows. \
    Repeat this statement after UNLOCK TABLES";

impl Unreplicated {
    /// Checks what only the text decides, and then the table. `written` is the statement as the client wrote it.
    pub(super) async fn check_statement(
        &self,
        statement: &Statement<'_>,
        query: &Query,
        written: &[u8],
    ) -> Result<(), String> {
        if statement.reads_session() {
            return Err(READS_SESSION.into());
        }
        if written != query.text && joins_words(written, query.quoting) {
            return Err(JOINED_WORDS.into());
        }
        if statement.has_converted_name(written) {
            return Err(NOT_UTF8.into());
        }

        self.check_table(statement, query, Writes::Committed).await
    }

    /// The checks that depend on the definition and the rows of the statement's table.
    pub(super) async fn check_table(
        &self,
        statement: &Statement<'_>,
        query: &Query,
        writes: Writes,
    ) -> Result<(), String> {
        // Most statements are safe with any table.
        if statement.filling().is_none() && !statement.has_local_history() {
            return Ok(());
        }

        let (database, name) = statement.table().ok_or(NOT_UTF8)?;
        let database = database.unwrap_or_else(|| String::from_utf8_lossy(&query.database).into_owned());
        let table = Table { database, name };
        let definition = self.definition(&table, writes).await.map_err(|error| not_checked(&error))?;

        // A table that does not exist has no rows to fill.
        let Some(definition) = definition else { return check_history(statement) };

        // Only the parts that the server does not skip count.
        let Some(remaining) = statement.without_skipped(&definition) else { return Ok(()) };
        check_history(&remaining)?;

        match remaining.filling() {
            None => Ok(()),
            Some(Filling::Ordered) if definition.has_primary_key => Ok(()),
            Some(filling) => self.check_rows(filling, &table, writes).await,
        }
    }

    /// Whether the statement must wait for the end of an `initSql`, which could run the statement's code as the superuser.
    pub(super) async fn is_held(
        &self,
        client: Client,
        statement: &Statement<'_>,
        query: &Query,
    ) -> Result<bool, String> {
        if client.names_definers || !privileged::is_planting(statement.command(), &query.text) {
            return Ok(false);
        }

        privileged::is_held(&self.sql).await.map_err(|error| not_checked(&error))
    }

    async fn check_rows(&self, filling: Filling, table: &Table, writes: Writes) -> Result<(), String> {
        let (advice, is_safe) = match filling {
            Filling::Volatile => (VOLATILE, self.is_empty(table, writes).await),
            Filling::Ordered => (ORDERED, self.has_one_order(table, writes).await),
            // This check waits for running DDL, so it cannot be repeated when the statement has begun.
            Filling::Partitions { .. } if writes != Writes::Committed => return Ok(()),
            Filling::Partitions { removes_rows } => {
                (PARTITIONS, self.has_equal_partitions(table, removes_rows).await)
            }
        };

        match is_safe {
            Ok(true) => Ok(()),
            Ok(false) => Err(advice.into()),
            Err(error) if rows::is_locked(&error) => Err(LOCKED.into()),
            Err(error) => Err(format!("{advice}. The table could not be checked: {}", chain(&*error))),
        }
    }
}

fn check_history(statement: &Statement<'_>) -> Result<(), String> {
    if statement.has_local_history() { Err(LOCAL_HISTORY.into()) } else { Ok(()) }
}

fn not_checked(error: &SqlError) -> String {
    format!("Repeat this statement. It could not be checked: {}", chain(error))
}
