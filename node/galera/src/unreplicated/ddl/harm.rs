//! Statements that give equal members, but do harm. They are refused also while a member is alone.

use mysql_async::prelude::Queryable;

use super::statement::Statement;
use super::write_set::Query;
use crate::schema::repeatable::is_among;
use crate::schema::tokens::tokens;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{READ_TIMEOUT, Unreplicated};

const REPEATS_VALUES: &str = "Members would return the same values of this sequence. \
    Use CREATE SEQUENCE with INCREMENT BY 0, whose values are unique but have gaps, or use AUTO_INCREMENT";
const IMPORTED_VIEW: &str =
    "A view that may call stored functions is created by the import, not by its replication";
/// `import/replica.rs` keeps this file in the data directory while the server applies the source's log.
const IMPORT_MARKER: &str = "quartet-import";
const FUNCTIONS: &str = "SELECT 1 FROM mysql.proc WHERE db <> 'sys' AND type <> 'PROCEDURE' LIMIT 1";

impl Unreplicated {
    pub(super) async fn check_harm(&self, statement: &Statement<'_>, query: &Query) -> Result<(), String> {
        let tokens = tokens(&query.text, query.quoting);
        let words: Vec<&str> = tokens.iter().map(|token| token.word.as_str()).collect();
        if repeats_values(statement.command(), &words) {
            return Err(REPEATS_VALUES.into());
        }

        // The server can run a view's functions when it creates the view, and a replica has all privileges.
        let is_imported_view = matches!(statement.command(), ("CREATE" | "ALTER", "VIEW"))
            && self.volume.data().join(IMPORT_MARKER).exists();
        if is_imported_view && self.has_functions().await.unwrap_or(true) {
            return Err(IMPORTED_VIEW.into());
        }
        Ok(())
    }

    async fn has_functions(&self) -> Result<bool, SqlError> {
        let mut connection = self.sql.connect().await?;
        let found: Option<u8> = within(READ_TIMEOUT, connection.query_first(FUNCTIONS)).await?;
        disconnect(connection).await;
        Ok(found.is_some())
    }
}

/// Galera does not detect that two members have taken the same value. With the increment 0, each has its own values.
fn repeats_values(command: (&str, &str), words: &[&str]) -> bool {
    let increment = words.iter().rposition(|word| *word == "INCREMENT");
    let step = increment.and_then(|at| words[at + 1..].iter().find(|word| !is_among(word, "BY = + -")));
    let step = step.and_then(|word| word.parse::<u64>().ok());
    match command {
        ("CREATE", "SEQUENCE") => step != Some(0),
        ("ALTER", "SEQUENCE") => step.is_some_and(|step| step != 0),
        _ => false,
    }
}
