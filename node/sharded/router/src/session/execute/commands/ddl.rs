//! Runs DDL and other commands on all shards.

use pg_query::NodeEnum;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{Bind, SqlError};
use quartet_plan::catalog::Catalog;
use quartet_plan::{Command, Creation, Schema, Statement, shared_time};

use super::lock_retry::run_with_retries;
use super::maintain::{check_indexes, invalid_indexes, maintain};
use crate::schema::guard::{self, Definition, Effort};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::{rows_of, without_position};
use crate::session::execute::request::{Execution, Requester};
use crate::session::execute::routing::Executor;
use crate::session::execute::routing::ddl_in_code::{BEGIN_SCOPE, END_SCOPE, LOCK_DEFINITIONS, REPEATED};
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::{Result, ServerConnection, value_on_each};

/// What a trigger inserts into unsharded tables counts only on shard 0.
const REPEATED_INSERTS: &str = "SET LOCAL quartet.repeated = inserts";
/// A restore turns `row_security` off. The guards' policies would then fail the check of a new foreign key.
const ALLOW_POLICIES: &str = "SELECT pg_catalog.set_config('quartet.row_security', \
    pg_catalog.current_setting('row_security'), true); SET LOCAL row_security = on";
const RESTORE_POLICIES: &str =
    "SELECT pg_catalog.set_config('row_security', pg_catalog.current_setting('quartet.row_security'), true)";

impl Executor<'_> {
    pub(crate) async fn run_command(&mut self, execution: Execution<'_>, command: Command) -> Result<String> {
        let statement = execution.statement;
        let has_one_shard = self.requester.context.router.shards.count() == 1;
        if self.requester.transaction.may_have_key() && command != Command::Lock {
            let catalog = self.requester.catalog().await?;
            if self.requester.transaction.shard_of_key(&catalog.schema).await?.is_some() {
                let why = "this command concerns all shards, and cannot run with quartet.key";
                return Err(SqlError::unsupported(why, "Run it in another transaction.").into());
            }
        }

        if has_one_shard && matches!(command, Command::Maintenance | Command::Lock) {
            self.requester.context.check_space(&[0][..statement.adds_data().into()])?;
            return maintain(&mut self.requester, statement, &[0]).await;
        }
        if !has_one_shard && !matches!(statement.node, NodeEnum::RefreshMatViewStmt(_)) {
            return self.command(statement, command).await;
        }

        self.requester.transaction.connections.settings.note_change();
        let needs_no_plan =
            statement.is_passive() || self.requester.transaction.needs_no_catalog_for(statement);
        if needs_no_plan && !self.requester.may_use_temporary(statement) {
            return self.run_at_home(execution.of_command()).await;
        }
        let tag = self.route(execution.of_command()).await?;
        if self.requester.may_use_temporary(statement) {
            self.requester.read_temporary().await?;
        }
        Ok(tag)
    }

    /// Runs the command on one shard after the other, in one transaction if PostgreSQL allows that.
    async fn command(&mut self, statement: &Statement, command: Command) -> Result<String> {
        let settings = self.requester.context.router.shards.settings.borrow().clone();
        self.requester.update_own_catalog().await?;
        let mut before = match self.requester.transaction.last_catalog() {
            Some(own) => own,
            None if command == Command::Lock => self.requester.catalog().await?,
            None => self.requester.current_catalog().await?,
        };
        let first = statement.truncates_only_first_shard(&before.schema).then_some(0);
        let only = self.requester.context.direct.or(first);
        let shards = only.map_or_else(|| (0..settings.shards).collect(), |shard| vec![shard]);
        if statement.adds_data() {
            self.requester.context.check_space(&shards)?;
        }

        if self.requester.may_use_temporary(statement)
            && let Some(tag) =
                temporary_command(&mut self.requester, &before.schema, statement, command).await?
        {
            return Ok(tag);
        }
        if let Some(creation) = Creation::of(statement)? {
            return Box::pin(self.create_with_rows(creation)).await.map_err(without_position);
        }
        let requester = &mut self.requester;
        statement.check_definition(&before.schema)?;
        // PostgreSQL rejects LOCK outside of a transaction.
        if command == Command::Maintenance || (command == Command::Lock && !requester.transaction.is_open()) {
            return maintain(requester, statement, &shards).await;
        }

        let is_checked = command == Command::Definition && requester.context.direct.is_none();
        if is_checked && !before.snapshot.guarded {
            let context = requester.context;
            context.router.catalogs.align(&context.database, &settings, Effort::Quick).await?;
            before = context.router.catalogs.reload(&context.database).await?;
        }
        if is_checked {
            statement.check_foreign_keys(&before.schema)?;
        }

        requester.transaction.begin(Kind::Statement);
        let invalid = invalid_indexes(requester, statement, &shards).await?;
        requester.transaction.connections.settings.note_change();
        let time = matches!(statement.node, NodeEnum::AlterTableStmt(_) | NodeEnum::DoStmt(_))
            && (statement.scan.timed || before.timed);
        let connections = requester
            .transaction
            .enter(&shards, RunOn::Primary, Needs { snapshot: command != Command::Lock, time })
            .await?;
        if is_checked {
            requester.queue_on_each(&connections, LOCK_DEFINITIONS)?;
        }
        requester.transaction.note_effects(
            &connections[..1],
            statement,
            &Bind::default(),
            &before,
            statement.effects_of_command(&before.schema),
        );

        let plans_epoch = requester.transaction.plans_epoch(&before);
        let rollout = Rollout {
            statement,
            before: &before,
            connections: &connections,
            plans_epoch,
            is_everywhere: only.is_none(),
            is_checked,
            time,
        };
        // The queries before another attempt would fix the transaction's snapshot, which LOCK must not do.
        let may_retry = command != Command::Lock || requester.transaction.is_read_committed();
        let tag = if connections.len() > 1 && may_retry && statement.may_lock_tables() {
            Box::pin(run_with_retries(requester, &rollout)).await?
        } else {
            rollout.run(requester).await?
        };

        check_indexes(requester, &shards, &invalid).await?;
        if is_checked {
            let earlier = requester.transaction.earlier_snapshots().await?;
            let mut instances = requester.transaction.connections.several(&connections);
            let names = statement.scan.relations.iter().map(|(_, name)| &name[..]).collect();
            let definition = Definition {
                before: &before,
                earlier: &earlier,
                settings: &settings,
                names,
                created: created_table(statement),
            };
            let (after, readings) = definition.finish(&mut instances).await?;
            check_new_columns(&before, &after, &mut instances).await?;
            requester.transaction.note_definition(after, readings);
        }

        requester.queue_on_each(&connections, END_SCOPE)?;
        requester.transaction.share_settings_of_code(requester.client, connections[0]).await?;
        Ok(tag)
    }

    async fn create_with_rows(&mut self, creation: Creation) -> Result<String> {
        let Creation { create, insert, if_missing } = creation;
        self.requester.transaction.begin(Kind::Statement);
        if let Some((schema, name)) = if_missing {
            let home =
                self.requester.transaction.enter_for_more(&[self.requester.context.home()], false).await?[0];
            let exists = format!(
                "SELECT pg_catalog.to_regclass(pg_catalog.format('%I.%I', coalesce(nullif({}, ''), current_schema), {})) IS NOT NULL",
                escape_literal(&schema),
                escape_literal(&name)
            );
            if self.requester.instance(home)?.value(&exists).await? == "t" {
                return self.command(&create, Command::Definition).await;
            }
        }

        self.command(&create, Command::Definition).await?;
        let prepared = Prepared::new(Some(insert.clone()), Vec::new(), false);
        let bind = Bind::default();
        let execution = Execution::inner(&prepared, &insert, &bind);
        Ok(format!("SELECT {}", rows_of(&self.query(execution).await?)))
    }
}

/// Runs a command on one shard after the other.
pub(super) struct Rollout<'a> {
    statement: &'a Statement,
    before: &'a Catalog,
    pub(super) connections: &'a [ConnectionKey],
    plans_epoch: u64,
    is_everywhere: bool,
    /// The guards are checked and updated afterwards.
    is_checked: bool,
    /// It may read the time of the transaction.
    time: bool,
}

impl Rollout<'_> {
    /// Returns the first shard's tag.
    pub(super) async fn run(&self, requester: &mut Requester<'_>) -> Result<String> {
        let mut tags = Vec::new();
        for connection in self.connections {
            tags.push(self.run_at(requester, *connection).await?);
        }
        Ok(tags.swap_remove(0))
    }

    async fn run_at(&self, requester: &mut Requester<'_>, connection: ConnectionKey) -> Result<String> {
        let Self { statement, before, .. } = *self;
        let instance = requester.instance(connection)?;
        if self.is_everywhere {
            begin_scope(instance, statement, before, self.plans_epoch)?;
        }
        let has_policies = self.is_checked && connection.shard > 0;
        if has_policies {
            instance.queue(ALLOW_POLICIES)?;
        }
        if let Some((partition, rule)) = statement.attached(&before.schema) {
            instance.query(&guard::add_constraint(&partition, Some(rule), connection.shard)).await?;
        }
        let restore =
            if self.is_checked { guard::drop_for_virtual_columns(instance, statement).await? } else { None };

        let share_time = self.time && !requester.transaction.has_own_time(connection);
        let tag = command_at(requester, connection, statement, share_time).await?;

        let instance = requester.instance(connection)?;
        if let Some(restore) = restore {
            instance.query(&restore).await?;
        }
        if has_policies {
            instance.queue(RESTORE_POLICIES)?;
        }
        Ok(tag)
    }
}

/// Only the first shard's notices are forwarded, because all have the same.
pub(super) async fn command_at(
    requester: &mut Requester<'_>,
    connection: ConnectionKey,
    statement: &Statement,
    share_time: bool,
) -> Result<String> {
    requester.context.handle.interrupts.check()?;
    let is_first = connection.shard == requester.context.home();
    let mut sql = if is_first { statement.text.clone() } else { statement.lenient_text()? };
    if share_time {
        sql = shared_time(&sql, None).unwrap_or(sql);
    }

    let instance = requester.transaction.connections.get(connection)?;
    instance.notices.clear();
    let tag = instance.command(&sql).await;
    if is_first {
        requester.client.forward(&instance.notices);
    }
    tag.map_err(|error| if sql == statement.text { error } else { without_position(error) })
}

/// Runs a command about temporary relations on shard 0. `None` if it is about others.
async fn temporary_command(
    requester: &mut Requester<'_>,
    schema: &Schema,
    statement: &Statement,
    command: Command,
) -> Result<Option<String>> {
    let existing = requester.check_temporary(schema, statement).await?;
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
        requester.transaction.begin(Kind::Statement);
    }
    let home = requester.enter_primary(requester.context.home(), Needs::NOTHING).await?;
    let tag = command_at(requester, home, statement, false).await?;

    if let (NodeEnum::CreateStmt(_), Some(name)) = (&statement.node, created) {
        // LIKE may have copied the constraint from a sharded table.
        let table = escape_identifier(name);
        let drop = format!("ALTER TABLE pg_temp.{table} DROP CONSTRAINT IF EXISTS quartet_shard");
        requester.instance(home)?.query(&drop).await?;
    }
    if command == Command::Definition {
        requester.read_temporary().await?;
    }
    Ok(Some(tag))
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

/// Each shard fills a new column from its own sequence. That is right only if all shards but shard 0 have no rows.
async fn check_new_columns(
    before: &Catalog,
    after: &Catalog,
    instances: &mut [&mut ServerConnection],
) -> Result<()> {
    let [first, others @ ..] = instances else { return Ok(()) };
    for table in after.sharded().filter_map(|oid| after.snapshot.relation(oid)) {
        let (Some(earlier), Some(shape)) =
            (before.snapshot.relation(table.oid), after.schema.shapes.get(&table.name))
        else {
            continue;
        };
        let mut new =
            table.columns.iter().filter(|new| earlier.columns.iter().all(|old| old.number != new.number));
        let Some(column) = new.find(|column| shape.central.contains(&column.name)) else { continue };
        if !guard::has_altered(first, table).await? {
            continue;
        }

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
