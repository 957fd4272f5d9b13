//! Executes one statement: plans it, sends it to the shards and returns the result.

use pg_query::NodeEnum;

use super::Session;
use super::connections::{Access, Connection};
use super::participants::Needs;
use super::prepared::Prepared;
use super::response::{Describe, Request, is_undefined, relay, without_position};
use super::transaction::{Kind, Transaction};
use crate::catalog::Catalog;
use crate::commit::{confirmed, is_sync};
use crate::guard;
use crate::instance::QueryError;
use crate::plan::{self, Action, Effects, Parameters, Plan, Route, Statement, Strategy, shared_time};
use crate::shards::Role;
use crate::wire::{Backend, Bind, SqlError, SqlState};

/// One execution of a prepared statement.
#[derive(Clone, Copy)]
pub(super) struct Execution<'a> {
    pub(super) prepared: &'a Prepared,
    pub(super) statement: &'a Statement,
    pub(super) bind: &'a Bind,
    pub(super) describe: Describe,
}

/// An execution with its plan.
#[derive(Clone, Copy)]
pub(super) struct Planned<'a> {
    pub(super) execution: Execution<'a>,
    pub(super) catalog: &'a Catalog,
    pub(super) plan: &'a Plan,
}

impl Planned<'_> {
    pub(super) fn needs(self) -> Needs {
        Needs { snapshot: true, time: self.execution.statement.scan.timed || self.catalog.timed }
    }
}

impl Session {
    /// Sends the rows, and returns the command tag. It is empty for an empty statement.
    pub(super) async fn execute(
        &mut self,
        prepared: &Prepared,
        bind: &Bind,
        describe: Describe,
    ) -> Result<String, QueryError> {
        self.check_not_failed(prepared)?;
        if describe == Describe::All && !prepared.statement.as_ref().is_some_and(Statement::returns_result) {
            Backend::NoData.write(&mut self.client.out);
        }
        let Some(statement) = &prepared.statement else { return Ok(String::new()) };
        let execution = Execution { prepared, statement, bind, describe };
        if let Some(name) = statement
            .needs_block()
            .filter(|_| self.transaction.as_ref().is_some_and(Transaction::is_pipeline))
        {
            let why = format!("{name} can only be used in transaction blocks");
            if matches!(statement.action, Action::AllShards(_)) {
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
            }
            self.client.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, &why);
        }
        if statement.scan.changes > 0 && !self.portals.is_empty() {
            self.start_bound_reads().await?;
        }
        if matches!(
            statement.action,
            Action::Deallocate(_) | Action::Prepare | Action::Close | Action::CloseAll
        ) {
            self.note_query();
        }
        let tag = match &statement.action {
            Action::Transaction(step) => return self.step(step, statement).await,
            Action::Set(name) => self.set(statement, name.as_ref()).await?,
            Action::DiscardAll => self.discard_all().await?,
            Action::Declare => Box::pin(self.declare(execution)).await?,
            Action::Fetch => Box::pin(self.fetch_cursor(execution)).await?,
            Action::Close => Box::pin(self.close_cursor(statement)).await?,
            Action::CloseAll => Box::pin(self.close_all()).await?,
            Action::Deallocate(Some(name)) if self.close_statement(name) => "DEALLOCATE".into(),
            Action::Deallocate(Some(name)) => {
                return Err(SqlError::new(
                    SqlState::INVALID_SQL_STATEMENT_NAME,
                    format!("prepared statement \"{name}\" does not exist"),
                )
                .into());
            }
            Action::Deallocate(None) => {
                for name in
                    self.statements.keys().filter(|name| !name.is_empty()).cloned().collect::<Vec<_>>()
                {
                    self.close_statement(&name);
                }
                "DEALLOCATE ALL".into()
            }
            Action::Copy => Box::pin(self.copy(execution)).await?,
            Action::Prepare => Box::pin(self.prepare_named(statement)).await?,
            Action::Execute => Box::pin(self.execute_named(execution)).await?,
            Action::Listen => Box::pin(self.listen(statement)).await?,
            Action::Refused(error) => return Err(error.clone().into()),
            Action::AllShards(command) => Box::pin(self.command(statement, *command)).await?,
            Action::FirstShard => {
                let plan = Plan { route: Route::FirstShard, reads: false, effects: Effects::default() };
                let planned = Planned { execution, catalog: &Catalog::default(), plan: &plan };
                self.on_one_shard(planned, self.home()).await?
            }
            Action::Query | Action::Explain => match self.query(execution).await {
                // PostgreSQL's own objections come first.
                Err(QueryError::Router(error))
                    if error.code == SqlState::FEATURE_NOT_SUPPORTED && !prepared.is_described() =>
                {
                    self.describe(prepared).await?;
                    return Err(error.into());
                }
                done => done?,
            },
        };
        if self.transaction.as_ref().is_some_and(Transaction::is_single_statement) {
            self.commit().await?;
        }
        Ok(tag)
    }

    pub(super) fn check_not_failed(&self, prepared: &Prepared) -> Result<(), SqlError> {
        match &prepared.statement {
            Some(statement) if !statement.ends_failure() => self.check_transaction(),
            _ => Ok(()),
        }
    }

    pub(super) fn check_transaction(&self) -> Result<(), SqlError> {
        if !self.transaction.as_ref().is_some_and(|transaction| transaction.failed) {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ))
    }

    pub(super) async fn query(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        if self.reads_catalog(execution.statement).await? {
            return Box::pin(self.introspect(execution)).await;
        }
        let replaced = self.without_now(execution).await?;
        let Some((prepared @ Prepared { statement: Some(statement), .. }, bind)) =
            replaced.as_ref().map(|(it, bind)| (&**it, bind))
        else {
            return self.route(execution).await;
        };
        Box::pin(self.route(Execution { prepared, statement, bind, ..execution }))
            .await
            .map_err(without_position)
    }

    async fn route(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let (catalog, plan) = self.plan(execution.prepared, execution.statement).await?;
        let planned = Planned { execution, catalog: &catalog, plan: &plan };
        if self.may_use_temporary(execution.statement) {
            Box::pin(self.check_temporary(&catalog.schema, execution.statement)).await?;
            // The catalog does not say which code a temporary relation runs.
            let unknown = if catalog.has_code() { Effects::DYNAMIC } else { Effects::default() };
            let plan = Plan { reads: false, effects: plan.effects | unknown, route: plan.route.clone() };
            return Box::pin(self.run_planned(Planned { plan: &plan, ..planned })).await;
        }
        let tag = self.run_planned(planned).await?;
        if plan.effects.has_any(Effects::DYNAMIC) || matches!(execution.statement.node, NodeEnum::CallStmt(_))
        {
            Box::pin(self.read_temporary()).await?;
        }
        Ok(tag)
    }

    pub(super) async fn run_planned(&mut self, planned: Planned<'_>) -> Result<String, QueryError> {
        let Planned { execution: Execution { prepared, statement, bind, .. }, catalog, plan } = planned;
        let schema = &catalog.schema;
        if plan.effects.changes_session() {
            self.begin(Kind::Statement);
        }
        let (keys, colocated) = match &plan.route {
            Route::FirstShard => return self.on_one_shard(planned, self.home()).await,
            Route::Views => return Box::pin(self.through_views(planned)).await,
            Route::AllShards(strategy) => {
                let shards: Vec<u16> = (0..schema.shards).collect();
                return Box::pin(self.on_several_shards(planned, strategy, &shards)).await;
            }
            Route::Sharded { keys, colocated } => (keys, *colocated),
        };
        let mut types = prepared.types();
        if (0..bind.values.len()).any(|at| bind.is_binary(at) && types.get(at).is_none_or(|oid| *oid == 0)) {
            types.clone_from(&self.describe(prepared).await?.parameters);
        }
        let parameters = Parameters { bind, types: &types };
        let shards = keys.shards(schema, parameters);
        let done = match shards[..] {
            [_] if statement.action == Action::Explain => {
                Box::pin(self.explain(planned, None, &shards)).await
            }
            [shard] => self.on_one_shard(planned, shard).await,
            _ => {
                let strategy = plan::several(schema, statement, colocated)?;
                let is_split = matches!(strategy, Strategy::Split(_)) && statement.action != Action::Explain;
                let shards = if is_split { keys.rows(schema, parameters) } else { shards };
                Box::pin(self.on_several_shards(planned, &strategy, &shards)).await
            }
        };
        done.map_err(|error| {
            let cause = guard::is_violation(&error).then(|| keys.without_shard(schema, parameters));
            cause.flatten().map_or(error, Into::into)
        })
    }

    async fn on_several_shards(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        match strategy {
            _ if planned.execution.statement.action == Action::Explain => {
                Box::pin(self.explain(planned, Some(strategy), shards)).await
            }
            Strategy::Rows | Strategy::Merged(_) | Strategy::Fetched => {
                Box::pin(self.gather(planned, strategy, shards)).await
            }
            Strategy::Evaluated => Box::pin(self.insert_evaluated(planned)).await,
            Strategy::Modify | Strategy::Identical | Strategy::Split(_) | Strategy::Broadcast => {
                Box::pin(self.modify(planned, strategy, shards)).await
            }
        }
    }

    /// Runs the statement as it is. A read outside of a transaction is repeated if its instance fails.
    pub(super) async fn on_one_shard(
        &mut self,
        planned: Planned<'_>,
        shard: u16,
    ) -> Result<String, QueryError> {
        let Planned { execution, catalog, plan } = planned;
        if execution.statement.adds_data() {
            self.check_space(&[shard])?;
        }
        let (mut access, mut tries) = (if plan.reads { Access::Read } else { Access::Write }, 0);
        let mut needs = planned.needs();
        needs.snapshot = execution.statement.action != Action::FirstShard;
        // Its values may go to another shard. A change on shard 0 writes WAL there anyway.
        let draws = plan.effects.has_any(Effects::SEQUENCE)
            && matches!(execution.statement.node, NodeEnum::SelectStmt(_))
            && catalog.schema.shards > 1;
        if draws {
            self.begin(Kind::Statement);
        }
        loop {
            let connection = self.enter(&[shard], access, needs).await?[0];
            if draws {
                self.secure_sequences(plan.effects, connection)?;
            }
            self.touch(&[connection], execution, catalog, plan.effects);
            let mark = self.client.mark();
            let error = match self.run_at(planned, connection).await {
                Err(error) if plan.reads && self.transaction.is_none() => error,
                done => return done,
            };
            tries += 1;
            // Replicas receive new tables with a delay.
            let is_late = connection.role == Role::Replica && is_undefined(&error);
            let is_lost = matches!(error, QueryError::ConnectionLost(_)) && tries < 3;
            if !(is_late || is_lost) || !self.client.withdraw(mark) {
                return Err(error);
            }
            if is_late {
                access = Access::Write;
            }
        }
    }

    async fn run_at(&mut self, planned: Planned<'_>, connection: Connection) -> Result<String, QueryError> {
        let Planned { execution: Execution { prepared, statement, bind, describe }, catalog, plan } = planned;
        let is_late = statement.scan.timed && !self.has_own_time(connection);
        let rewritten = is_late.then(|| shared_time(&statement.text, None)).flatten();
        let number = (prepared.named && rewritten.is_none()).then_some(prepared.number);
        // PostgreSQL checks the columns only of statements that it has prepared itself.
        let is_prepared = number.is_some_and(|number| {
            self.connections.get(connection).is_ok_and(|it| it.prepared.contains(&number))
        });
        if prepared.is_described() && !is_prepared {
            self.describe(prepared).await?;
        }
        let (oids, types) = (self.oids(catalog, connection).await?, prepared.types());
        let request =
            Request { number, sql: rewritten.as_ref().unwrap_or(&statement.text), types: &types, bind };
        if self.cursors.is_opening() {
            return Box::pin(self.open_cursor(catalog, request, &[connection])).await;
        }
        if self.is_in_parts(planned) {
            return Box::pin(self.open_parts(planned, request, &[connection])).await;
        }
        let commits = !plan.reads && self.transaction.is_none();
        let instance = self.connections.get(connection)?;
        request.send(instance, &oids, commits && is_sync(instance)).await?;
        let mut tag = relay(&mut self.client, instance, &oids, number, describe).await;
        if commits {
            tag = confirmed(instance, tag).await;
        }
        let tag = tag.map_err(|error| if rewritten.is_some() { without_position(error) } else { error })?;
        if commits && (statement.scan.writes || !statement.scan.functions.is_empty()) {
            self.record_position(connection).await;
        }
        if plan.effects.changes_session() {
            self.share_settings(connection).await?;
        }
        Ok(tag)
    }

    /// For a statement that adds data: fails if the volume of one of the shards is nearly full.
    pub(super) fn check_space(&self, shards: &[u16]) -> Result<(), SqlError> {
        let topology = &self.router.shards.topology;
        let is_full =
            |shard: &&u16| topology.shard(**shard, |it| it.primary.as_ref().is_some_and(|it| it.full));
        match shards.iter().find(is_full) {
            None => Ok(()),
            Some(shard) => {
                Err(SqlError::new(SqlState::DISK_FULL, format!("the volume of shard {shard} is nearly full"))
                    .hint(
                        "Free space with DELETE and VACUUM, TRUNCATE or DROP, or increase spec.storage.size.",
                    ))
            }
        }
    }
}
