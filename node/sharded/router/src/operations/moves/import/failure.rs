//! Finds out why a subscription keeps failing.
//!
//! PostgreSQL writes the errors of its workers only to its log. So the driver repeats their work in a session of its own,
//! which gets the same error.

use super::follow::SCHEMA_CHANGED;
use super::review::Schema;
use super::{Import, changes};
use crate::operations::moves::run::{Stop, until_none};

/// Why the copy starts again if the error does not come again. The checks before a copy name the obstacles on the source.
const UNREPEATED: &str = "changes of the source could not be received or stored for 30 s";
/// The tables whose copy has failed, and the small ones of a subscription that cannot store a change. A new copy tries the others.
const SUSPECTS: &str = "SELECT srrelid::regclass FROM pg_subscription_rel JOIN pg_stat_subscription_stats ON subid = srsubid, \
    pg_table_size(srrelid) AS bytes WHERE sync_error_count > 0 AND srsubstate IN ('d', 'f') \
    OR apply_error_count > 0 AND srsubstate <> 'i' AND bytes < 64 << 20 ORDER BY srsubstate = 'r', bytes";
const DISABLE: &str = "SELECT format('ALTER SUBSCRIPTION %I DISABLE', subname) FROM pg_subscription WHERE subname ^@ 'quartet_import_'";
const END_WORKERS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_subscription WHERE subname ^@ 'quartet_import_' AND pid IS NOT NULL";

impl Import<'_> {
    /// Fails the import with the cause, or starts the copy again. `missing`: a sentence about the tables that are not copied.
    pub(super) async fn handle_failure(&mut self, missing: &str) -> Result<(), Stop> {
        if self.review().await? != Schema::Same {
            return self.start_again(SCHEMA_CHANGED).await;
        }

        let cause = match self.find_invalid_text().await? {
            Some(why) => why,
            None => match Box::pin(self.repeat_copies()).await? {
                Some(why) => why,
                None if self.record.cause.contains(UNREPEATED) => format!(
                    "In two copies in a row, {UNREPEATED}. The source's current rows do not cause that: it may be a row that \
                     existed only for a moment."
                ),
                None => return self.start_again(UNREPEATED).await,
            },
        };
        Err(Stop::Failed(format!("{cause} {missing}")))
    }

    /// Returns the first error. The subscriptions never continue after this, because their tables have other rows.
    async fn repeat_copies(&mut self) -> Result<Option<String>, Stop> {
        self.change_each(DISABLE).await?;
        until_none(&mut self.admin, END_WORKERS).await?;
        // Only the subscriptions can write to the log of changed rows.
        self.change_each(changes::REMOVE).await?;

        let tables = self.tables().await?;
        for path in self.admin.query(SUSPECTS).await?.concat() {
            let Some(table) = tables.iter().find(|table| table.path == path) else { continue };
            if let Err(why) = self.copy_table(table).await? {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }
}
