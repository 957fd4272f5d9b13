//! Changes that MariaDB makes only on the client's member. `audit.c` reports them.

use std::time::{Duration, Instant};

use mysql_async::Error;
use tokio::time::sleep;

use super::outcome::StatementId;
use super::rows::{Table, Writes};
use super::statement::Statement;
use super::write_set::Query;
use super::{Client, RETRY_AFTER};
use crate::error::chain;
use crate::peers::requests::Failure;
use crate::schema::tokens::{Token, tokens};
use crate::server::sql::SqlError;
use crate::unreplicated::{READ_TIMEOUT, Unreplicated, WRITE_TIMEOUT, Warning};

const ROUTINE: &str = "MariaDB would alter this routine on only one member, and keep its definer. \
    Use CREATE OR REPLACE, with the text from SHOW CREATE";
const TABLESPACE: &str = "MariaDB would change this tablespace on only one member. Load a dump instead";
/// Marks the manager's own `DROP`.
const UNLESS_REPLACED: &str = "/* unless it was replaced */";
const REPLACED: &str = "Another client has replaced the table";
/// How long a drop is retried. A backup or a change of the group prevents DDL for a shorter time.
const DROP_TIMEOUT: Duration = Duration::from_mins(1);

impl Unreplicated {
    /// Ends an `ALTER` that must not run, and returns the message for its client. An `ALTER` of a temporary table may run.
    pub(super) async fn refuse_local(
        &self,
        client: Client,
        text: &[u8],
        is_routine: bool,
    ) -> Option<&'static str> {
        let statement = Statement::parse_without_mode(text);
        if !is_routine && !statement.changes_tablespace() {
            return None;
        }

        // The routine keeps its definer, so `SQL SECURITY` could give an owner the privileges of that account.
        let changes_security = String::from_utf8_lossy(text).to_ascii_uppercase().contains("SECURITY");
        let may_gain_privileges = changes_security && !client.names_definers;
        if !may_gain_privileges && self.require_copies_if_alone().await {
            return None;
        }

        self.end_statement(client).await;
        Some(if is_routine { ROUTINE } else { TABLESPACE })
    }

    /// The library cannot end a statement that has begun, so the manager does. Retries until that has worked.
    pub(super) async fn end_statement(&self, client: Client) {
        let kill = format!("KILL QUERY {}", client.id);
        let mut warning = Warning::default();

        loop {
            let killed = self.sql.execute(READ_TIMEOUT, &kill).await;
            if warning.is_ok("end a statement", killed.map_err(Failure::from)) {
                return;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// `CREATE OR REPLACE TABLE … SELECT` has failed after it has dropped the old table. As on one server, that table is
    /// gone. Returns whether the other members have dropped it too.
    pub(super) async fn drop_everywhere(&self, table: &Table) -> bool {
        let start = Instant::now();
        let mut warning = Warning::default();

        loop {
            let dropped = self.drop_unless_replaced(table).await;
            if warning.is_ok("drop a table on the other members", dropped) {
                return true;
            }
            if start.elapsed() > DROP_TIMEOUT {
                return false;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn drop_unless_replaced(&self, table: &Table) -> Result<(), Failure> {
        // This waits for other sessions' locks on the table. During the `DROP`, all writes would wait too.
        self.await_unlocked(table).await?;

        let drop = format!(
            "SET NAMES utf8mb4, foreign_key_checks = OFF, max_statement_time = 0; DROP TABLE {UNLESS_REPLACED} IF EXISTS {}",
            table.quoted()
        );
        match self.sql.execute(WRITE_TIMEOUT, &drop).await {
            Err(SqlError::Server(Error::Server(error))) if error.message == REPLACED => Ok(()),
            dropped => Ok(dropped?),
        }
    }

    /// Refuses the manager's own `DROP` when it is about to begin, if another client has replaced the table on all members.
    ///
    /// It is not enough that the table exists here. After `CREATE TABLE IF NOT EXISTS`, only this member has a new table, and
    /// the others still have the old one.
    pub(super) async fn check_drop(
        &self,
        id: StatementId,
        client: Client,
        query: &Query,
    ) -> Result<(), String> {
        let is_marked = query.text.starts_with(format!("DROP TABLE {UNLESS_REPLACED}").as_bytes());
        if !is_marked || !client.names_definers {
            return Ok(());
        }

        let names: Vec<String> = tokens(&query.text, query.quoting).iter().filter_map(Token::name).collect();
        let [.., database, _dot, name] = &names[..] else { return Ok(()) };
        let table = Table { database: database.clone(), name: name.clone() };

        match self.exists_equally(&table, Writes::Before(id)).await {
            Ok(true) => Err(REPLACED.into()),
            Ok(false) => Ok(()),
            Err(error) => Err(format!("The table could not be checked: {}", chain(&*error))),
        }
    }
}
