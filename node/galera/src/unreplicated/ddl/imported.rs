//! Refuses the statements that must not come from an import's source, also while a member is alone.
//!
//! It does not know who has sent a statement. So while an import runs, it refuses them for all sessions of this member.

use mysql_async::prelude::Queryable;

use super::statement::Statement;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{READ_TIMEOUT, Unreplicated};

const IMPORTED_SEQUENCE: &str = "An import leaves out sequences, and names them as differences";
const IMPORTED_VIEW: &str =
    "A view that may call stored functions is created by the import, not by its replication";
/// `import/replica.rs` keeps this file in the data directory while the server applies the source's log.
const IMPORT_MARKER: &str = "quartet-import";
const FUNCTIONS: &str = "SELECT 1 FROM mysql.proc WHERE db <> 'sys' AND type <> 'PROCEDURE' LIMIT 1";

impl Unreplicated {
    pub(super) async fn check_imported(&self, statement: &Statement<'_>) -> Result<(), String> {
        if !self.volume.data().join(IMPORT_MARKER).exists() {
            return Ok(());
        }

        match statement.command() {
            ("CREATE", "SEQUENCE") => Err(IMPORTED_SEQUENCE.into()),
            // The server can run a view's functions when it creates the view, and a replica has all privileges.
            ("CREATE" | "ALTER", "VIEW") if self.has_functions().await.unwrap_or(true) => {
                Err(IMPORTED_VIEW.into())
            }
            _ => Ok(()),
        }
    }

    /// Whether the server has stored functions or packages, other than those of `sys`.
    async fn has_functions(&self) -> Result<bool, SqlError> {
        let mut connection = self.sql.connect().await?;
        let found: Option<u8> = within(READ_TIMEOUT, connection.query_first(FUNCTIONS)).await?;
        disconnect(connection).await;

        Ok(found.is_some())
    }
}
