//! Temporary tables. They exist only on the session's connection to the primary of shard 0.

use std::collections::BTreeSet;

use quartet_pgwire::SqlError;
use quartet_plan::{Schema, Statement};

use super::Requester;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;

const NAMES: &str =
    "SELECT relname FROM pg_catalog.pg_class WHERE relnamespace = pg_catalog.pg_my_temp_schema()";

impl Requester<'_> {
    pub(crate) fn may_use_temporary(&self, statement: &Statement) -> bool {
        statement.scan.temporary.is_some()
            || (!self.temporary.is_empty() && statement.subjects().any(|name| self.temporary.contains(name)))
    }

    /// Before a statement that may use temporary relations. Returns the names of those that exist.
    pub(crate) async fn check_temporary(
        &mut self,
        schema: &Schema,
        statement: &Statement,
    ) -> Result<BTreeSet<String>> {
        let existing = self.read_temporary().await?;
        let mut used =
            statement.subjects().filter(|name| existing.contains(*name)).chain(&statement.scan.temporary);
        if let Some(name) = used.find(|name| schema.table(name).is_some() || schema.partial.contains(*name)) {
            let why =
                format!("the temporary table \"{name}\" has the same name as a sharded or reference table");
            return Err(SqlError::unsupported(why, "Give it another name.").into());
        }

        self.temporary.extend(statement.scan.temporary.clone());
        self.transaction.connections.settings.note_change();
        Ok(existing)
    }

    pub(crate) async fn read_temporary(&mut self) -> Result<BTreeSet<String>> {
        let home = self.enter_primary(self.context.home(), Needs::SNAPSHOT).await?;
        let existing = BTreeSet::from_iter(self.instance(home)?.query(NAMES).await?.concat());
        // A rollback may bring back those that are gone.
        self.temporary.retain(|_| self.transaction.is_open());
        self.temporary.extend(existing.iter().cloned());
        Ok(existing)
    }
}
