//! Runs DDL and other commands on all shards.

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_literal;
use quartet_pgwire::{Bind, SqlError};
use quartet_plan::catalog::Catalog;
use quartet_plan::{Command, Creation, Statement, shared_time};

use super::prepared::Prepared;
use super::response::{Describe, rows_of, without_position};
use super::{Execution, Executor};
use crate::schema::guard;
use crate::schema::guard::{Definition, Effort};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::{QueryError, ServerConnection, value_on_each};

/// The guards accept the statement, because it runs on all shards.
pub(super) const BEGIN_SCOPE: &str = "SET LOCAL quartet.scope = 'definition'";
pub(super) const END_SCOPE: &str = "SET LOCAL quartet.scope = ''; SET LOCAL quartet.repeated = ''";
/// Code may use the shard's empty unsharded tables.
pub(super) const REPEATED: &str = "SET LOCAL quartet.repeated = on";
/// What a trigger inserts into unsharded tables counts only on shard 0.
const REPEATED_INSERTS: &str = "SET LOCAL quartet.repeated = inserts";
/// A restore turns `row_security` off. The guards' policies would then fail the check of a new foreign key.
const ALLOW_POLICIES: &str = "SELECT pg_catalog.set_config('quartet.row_security', \
    pg_catalog.current_setting('row_security'), true); SET LOCAL row_security = on";
const RESTORE_POLICIES: &str =
    "SELECT pg_catalog.set_config('row_security', pg_catalog.current_setting('quartet.row_security'), true)";
/// Keeps routers from updating the guards at the same time, and the shard's manager from granting privileges.
pub(super) const LOCK_DEFINITIONS: &str = "LOCK quartet.definitions IN ROW EXCLUSIVE MODE";

impl Executor<'_> {
    pub(in crate::session) async fn run_command(
        &mut self,
        execution: Execution<'_>,
        command: Command,
    ) -> Result<String, QueryError> {
        let statement = execution.statement;
        let has_one_shard = self.context.router.shards.count() == 1;
        if self.transaction.may_have_key() && command != Command::Lock {
            let catalog = self.catalog().await?;
            if self.transaction.shard_of_key(&catalog.schema).await?.is_some() {
                let why = "this command concerns all shards, and cannot run with quartet.key";
                return Err(SqlError::unsupported(why, "Run it in another transaction.").into());
            }
        }

        if has_one_shard && matches!(command, Command::Maintenance | Command::Lock) {
            self.context.check_space(&[0][..statement.adds_data().into()])?;
            return self.maintain(statement, &[0]).await;
        }
        if !has_one_shard && !matches!(statement.node, NodeEnum::RefreshMatViewStmt(_)) {
            return self.command(statement, command).await;
        }

        self.transaction.connections.settings.note_change();
        if statement.is_passive() && !self.may_use_temporary(statement) {
            return self.run_at_home(execution.of_command()).await;
        }
        let tag = self.route(execution.of_command()).await?;
        if self.may_use_temporary(statement) {
            self.read_temporary().await?;
        }
        Ok(tag)
    }

    /// Runs the command on one shard after the other, in one transaction if PostgreSQL allows that.
    async fn command(&mut self, statement: &Statement, command: Command) -> Result<String, QueryError> {
        let settings = self.context.router.shards.settings.borrow().clone();
        let mut before = match self.transaction.last_catalog() {
            Some(own) => own,
            None if command == Command::Lock => self.catalog().await?,
            None => self.current_catalog().await?,
        };
        let only = self.context.direct.or(statement.truncates_only_first_shard(&before.schema).then_some(0));
        let shards = only.map_or_else(|| (0..settings.shards).collect(), |shard| vec![shard]);
        if statement.adds_data() {
            self.context.check_space(&shards)?;
        }

        if self.may_use_temporary(statement)
            && let Some(tag) = self.temporary_command(&before.schema, statement, command).await?
        {
            return Ok(tag);
        }
        if let Some(creation) = Creation::of(statement)? {
            return Box::pin(self.create_with_rows(creation)).await.map_err(without_position);
        }
        statement.check_definition(&before.schema)?;
        // PostgreSQL rejects LOCK outside of a transaction.
        if command == Command::Maintenance || (command == Command::Lock && !self.transaction.is_open()) {
            return self.maintain(statement, &shards).await;
        }

        let is_checked = command == Command::Definition && self.context.direct.is_none();
        if is_checked && !before.snapshot.guarded {
            self.context.router.catalogs.align(&self.context.database, &settings, Effort::Quick).await?;
            before = self.context.router.catalogs.reload(&self.context.database).await?;
        }
        if is_checked {
            statement.check_foreign_keys(&before.schema)?;
        }

        self.transaction.begin(Kind::Statement);
        let invalid = self.invalid_indexes(statement, &shards).await?;
        self.transaction.connections.settings.note_change();
        let time = matches!(statement.node, NodeEnum::AlterTableStmt(_) | NodeEnum::DoStmt(_))
            && (statement.scan.timed || before.timed);
        let connections = self
            .transaction
            .enter(&shards, RunOn::Primary, Needs { snapshot: command != Command::Lock, time })
            .await?;
        if is_checked {
            for instance in self.transaction.connections.several(&connections) {
                instance.queue(LOCK_DEFINITIONS)?;
            }
        }
        self.transaction.note_effects(
            &connections[..1],
            statement,
            &Bind::default(),
            &before,
            statement.effects_of_command(&before.schema),
        );

        let plans_epoch = self.transaction.plans_epoch(&before);
        let mut tags = Vec::new();
        for connection in &connections {
            if only.is_none() {
                begin_scope(self.transaction.connections.get(*connection)?, statement, &before, plans_epoch)?;
            }
            let has_policies = is_checked && connection.shard > 0;
            if has_policies {
                self.transaction.connections.get(*connection)?.queue(ALLOW_POLICIES)?;
            }
            if let Some((partition, rule)) = statement.attached(&before.schema) {
                self.transaction
                    .connections
                    .get(*connection)?
                    .query(&guard::add_constraint(&partition, Some(rule), connection.shard))
                    .await?;
            }
            let share_time = time && !self.transaction.has_own_time(*connection);
            tags.push(self.command_at(*connection, statement, share_time).await?);
            if has_policies {
                self.transaction.connections.get(*connection)?.queue(RESTORE_POLICIES)?;
            }
        }

        self.check_indexes(&shards, &invalid).await?;
        if is_checked {
            let earlier = self.transaction.earlier_snapshots().await?;
            let mut instances = self.transaction.connections.several(&connections);
            let names = statement.scan.relations.iter().map(|(_, name)| &name[..]).collect();
            let definition = Definition {
                before: &before,
                earlier: &earlier,
                settings: &settings,
                names,
                created: created_table(statement),
            };
            let (after, readings) = definition.finish(&mut instances).await?;
            check_new_columns(&before, &after, &mut instances[1..]).await?;
            self.transaction.note_definition(after, readings);
        }

        for instance in self.transaction.connections.several(&connections) {
            instance.queue(END_SCOPE)?;
        }
        self.transaction.share_settings_of_code(self.client, connections[0]).await?;
        Ok(tags.swap_remove(0))
    }

    async fn create_with_rows(&mut self, creation: Creation) -> Result<String, QueryError> {
        let Creation { create, insert, if_missing } = creation;
        self.transaction.begin(Kind::Statement);
        if let Some((schema, name)) = if_missing {
            let home = self.transaction.enter_for_more(&[self.context.home()], false).await?[0];
            let exists = format!(
                "SELECT pg_catalog.to_regclass(pg_catalog.format('%I.%I', coalesce(nullif({}, ''), current_schema), {})) IS NOT NULL",
                escape_literal(&schema),
                escape_literal(&name)
            );
            if self.transaction.connections.get(home)?.value(&exists).await? == "t" {
                return self.command(&create, Command::Definition).await;
            }
        }

        self.command(&create, Command::Definition).await?;
        let prepared = Prepared::new(Some(insert.clone()), Vec::new(), false);
        let execution = Execution {
            prepared: &prepared,
            statement: &insert,
            bind: &Bind::default(),
            describe: Describe::Nothing,
        };
        Ok(format!("SELECT {}", rows_of(&self.query(execution).await?)))
    }

    /// Only the first shard's notices are forwarded, because all have the same.
    pub(super) async fn command_at(
        &mut self,
        connection: ConnectionKey,
        statement: &Statement,
        share_time: bool,
    ) -> Result<String, QueryError> {
        self.context.handle.interrupts.check()?;
        let is_first = connection.shard == self.context.home();
        let mut sql = if is_first { statement.text.clone() } else { statement.lenient_text()? };
        if share_time {
            sql = shared_time(&sql, None).unwrap_or(sql);
        }

        let instance = self.transaction.connections.get(connection)?;
        instance.notices.clear();
        let tag = instance.command(&sql).await;
        if is_first {
            self.client.forward(&instance.notices);
        }
        tag.map_err(|error| if sql == statement.text { error } else { without_position(error) })
    }
}

/// The name of the table, if the statement is CREATE TABLE.
fn created_table(statement: &Statement) -> Option<&str> {
    let NodeEnum::CreateStmt(create) = &statement.node else { return None };
    create.relation.as_ref().map(|relation| &relation.relname[..])
}

fn begin_scope(
    instance: &mut ServerConnection,
    statement: &Statement,
    catalog: &Catalog,
    plans_epoch: u64,
) -> std::io::Result<()> {
    let is_repeated = instance.target.shard > 0 && statement.computes_only_on_first_shard(&catalog.schema);
    if is_repeated || !statement.is_passive() {
        // On the other shards, the guards accept plans for a command that they reject for a query, and more if it is repeated.
        let scope = if instance.target.shard == 0 { 0 } else { 2 + u64::from(is_repeated) };
        instance.forget_old_plans(plans_epoch ^ scope);
    }

    if is_repeated {
        instance.queue(REPEATED)?;
    } else if matches!(statement.node, NodeEnum::TruncateStmt(_)) {
        instance.queue(REPEATED_INSERTS)?;
    }
    instance.queue(BEGIN_SCOPE)
}

/// Each shard fills a new column from its own sequence. That is right only if the `others`, all shards but shard 0, have no rows.
async fn check_new_columns(
    before: &Catalog,
    after: &Catalog,
    others: &mut [&mut ServerConnection],
) -> Result<(), QueryError> {
    for table in after.sharded().filter_map(|oid| after.snapshot.relation(oid)) {
        let (Some(earlier), Some(shape)) =
            (before.snapshot.relation(table.oid), after.schema.shapes.get(&table.name))
        else {
            continue;
        };
        let mut new =
            table.columns.iter().filter(|new| earlier.columns.iter().all(|old| old.number != new.number));
        let Some(column) = new.find(|column| shape.central.contains(&column.name)) else { continue };

        // The table was written anew, so its size also shows rows that row security hides.
        let size = format!("pg_catalog.pg_relation_size({})", escape_literal(&table.path));
        let has_rows = format!("SELECT {size} > 0 OR EXISTS (SELECT FROM {})", table.path);
        if value_on_each(others, &has_rows).await?.contains(&"t".into()) {
            let why = format!(
                "the rows of \"{}\" cannot be numbered in the new column \"{}\"",
                table.name, column.name
            );
            let hint = "Add the column without a default and set the default afterwards, or copy the rows to a new table.";
            return Err(SqlError::unsupported(why, hint).into());
        }
    }
    Ok(())
}
