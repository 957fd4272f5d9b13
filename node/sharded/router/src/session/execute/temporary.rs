//! Temporary tables. They exist only on the session's connection to the primary of shard 0.

use std::collections::BTreeSet;

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;
use quartet_plan::{Command, Schema, Statement};

use super::Executor;
use crate::session::connections::RunOn;
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::QueryError;

const NAMES: &str =
    "SELECT relname FROM pg_catalog.pg_class WHERE relnamespace = pg_catalog.pg_my_temp_schema()";
/// LOCK and SET TRANSACTION may follow.
const NOTHING: Needs = Needs { snapshot: false, time: false };

impl Executor<'_> {
    pub(super) fn may_use_temporary(&self, statement: &Statement) -> bool {
        statement.scan.temporary.is_some()
            || (!self.temporary.is_empty() && statement.subjects().any(|name| self.temporary.contains(name)))
    }

    /// Before a statement that may use temporary relations. Returns the names of those that exist.
    pub(super) async fn check_temporary(
        &mut self,
        schema: &Schema,
        statement: &Statement,
    ) -> Result<BTreeSet<String>, QueryError> {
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

    pub(super) async fn read_temporary(&mut self) -> Result<BTreeSet<String>, QueryError> {
        let home = self
            .transaction
            .enter(&[self.context.home()], RunOn::Primary, Needs { snapshot: true, ..NOTHING })
            .await?[0];
        let existing =
            BTreeSet::from_iter(self.transaction.connections.get(home)?.query(NAMES).await?.concat());
        // A rollback may bring back those that are gone.
        self.temporary.retain(|_| self.transaction.is_open());
        self.temporary.extend(existing.iter().cloned());
        Ok(existing)
    }

    /// Runs a command about temporary relations on shard 0. `None` if it is about others.
    pub(super) async fn temporary_command(
        &mut self,
        schema: &Schema,
        statement: &Statement,
        command: Command,
    ) -> Result<Option<String>, QueryError> {
        let existing = self.check_temporary(schema, statement).await?;
        let own: Vec<_> = statement.subjects().filter(|name| existing.contains(*name)).collect();
        let created = statement.scan.temporary.as_ref();
        match &statement.node {
            NodeEnum::CreateStmt(_) if created.is_none() => return Ok(None),
            _ if created.is_none() && own.is_empty() => return Ok(None),
            NodeEnum::CreateStmt(create) if create.inh_relations.is_empty() => {
                schema.check_local(&statement.scan, &[])?;
            }
            // PostgreSQL makes a view temporary if it reads a temporary table.
            NodeEnum::ViewStmt(_) | NodeEnum::CreateSeqStmt(_) => {
                schema.check_local(&statement.scan, &statement.scan.relations)?;
            }
            _ if own.len() == statement.subject_count() => schema.check_local(&statement.scan, &[])?,
            _ => {
                let why = "one command cannot concern both temporary and other relations";
                return Err(SqlError::unsupported(why, "Use a command for each.").into());
            }
        }

        if command == Command::Definition {
            self.transaction.begin(Kind::Statement);
        }
        let home = self.transaction.enter(&[self.context.home()], RunOn::Primary, NOTHING).await?[0];
        let tag = self.command_at(home, statement, false).await?;

        if let (NodeEnum::CreateStmt(_), Some(name)) = (&statement.node, created) {
            // LIKE may have copied the constraint from a sharded table.
            let table = escape_identifier(name);
            let drop = format!("ALTER TABLE pg_temp.{table} DROP CONSTRAINT IF EXISTS quartet_shard");
            self.transaction.connections.get(home)?.query(&drop).await?;
        }
        if command == Command::Definition {
            self.read_temporary().await?;
        }
        Ok(Some(tag))
    }
}
