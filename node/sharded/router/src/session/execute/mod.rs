//! Executes one statement: plans it, sends it to the shards and returns the result.

mod analysis;
mod arguments;
mod arrays;
mod caution;
mod copy;
mod cursors;
mod define;
mod estimates;
mod explain;
mod fetch;
mod gather;
mod insert;
mod introspect;
mod journal;
mod large_objects;
mod lending;
mod lookup;
mod modify;
mod now;
pub(super) mod parts;
pub(super) mod prepared;
mod replan;
pub(super) mod response;
mod sources;
mod spool;
mod temporary;
mod views;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use pg_query::NodeEnum;
use quartet_pgwire::{Bind, Delivery};
use quartet_plan::catalog::Catalog;
use quartet_plan::{
    self as plan, Action, Effects, Keys, Parameters, Plan, Route, Schema, Statement, Strategy, shared_time,
};

use self::parts::Source;
use self::prepared::Prepared;
use self::response::{Describe, Request, is_refusal, is_undefined, relay, without_position};
use super::client::Client;
use super::connections::{Access, Connection};
use super::context::Context;
use super::transaction::cursors::Cursor;
use super::transaction::participants::Needs;
use super::transaction::{Kind, Transaction};
use crate::commit::{confirmed, is_sync};
use crate::guard;
use crate::instance::{QueryError, outcome_unknown};
use crate::topology::Role;

/// Exists for one request of the client.
pub(super) struct Executor<'a> {
    context: &'a Context,
    client: &'a mut Client,
    transaction: &'a mut Transaction,
    /// Names of the temporary relations that the session may have on shard 0.
    temporary: &'a mut BTreeSet<String>,
    /// Gets the portals that stay open on the shards.
    opened: &'a mut Vec<Source>,
    /// While the query of a DECLARE is routed: the text before the query, and the cursor.
    opening: Option<(String, Cursor)>,
    /// While a statement runs for EXPLAIN ANALYZE.
    analysis: Option<Box<analysis::Analysis>>,
    /// The statement has a snapshot of its own, and has locked its tables on all its shards.
    has_locked: bool,
    /// While a statement runs whose catalog must be checked.
    attempt: Option<replan::Attempt>,
    /// The error after which the statement has become cautious.
    first_error: Option<Bytes>,
}

/// One execution of a prepared statement.
#[derive(Clone, Copy)]
pub(super) struct Execution<'a> {
    pub(super) prepared: &'a Prepared,
    pub(super) statement: &'a Statement,
    pub(super) bind: &'a Bind,
    pub(super) describe: Describe,
}

impl Execution<'_> {
    /// The client already has the description of a statement without a result.
    fn of_command(self) -> Self {
        if self.statement.returns_result() { self } else { Self { describe: Describe::Nothing, ..self } }
    }
}

/// An execution with its plan.
#[derive(Clone, Copy)]
struct Planned<'a> {
    pub(super) execution: Execution<'a>,
    catalog: &'a Catalog,
    plan: &'a Plan,
}

impl Planned<'_> {
    fn needs(self) -> Needs {
        Needs { snapshot: true, time: self.execution.statement.scan.timed || self.catalog.timed }
    }
}

impl<'a> Executor<'a> {
    pub(super) fn new(
        context: &'a Context,
        client: &'a mut Client,
        transaction: &'a mut Transaction,
        temporary: &'a mut BTreeSet<String>,
        opened: &'a mut Vec<Source>,
    ) -> Self {
        Self {
            context,
            client,
            transaction,
            temporary,
            opened,
            opening: None,
            analysis: None,
            has_locked: false,
            attempt: None,
            first_error: None,
        }
    }

    /// Runs a statement that needs a plan.
    pub(super) async fn run_query(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        match self.query(execution).await {
            // PostgreSQL's own objections come first.
            Err(error) if is_refusal(&error) => {
                if !execution.prepared.is_described() {
                    Box::pin(self.describe(execution.prepared)).await?;
                }
                Err(self.first_error.take().map_or(error, QueryError::Postgres))
            }
            done => done,
        }
    }

    /// With one shard: runs a statement that has EXECUTE of `prepared` inside.
    pub(super) async fn run_with_prepared(
        &mut self,
        execution: Execution<'_>,
        name: &str,
        prepared: &Prepared,
    ) -> Result<String, QueryError> {
        let Some(inner) = &prepared.statement else { return self.run_at_home(execution).await };
        let ((catalog, own), (_, of_inner)) =
            (self.plan(execution.prepared, execution.statement).await?, self.plan(prepared, inner).await?);
        let plan = Plan { route: Route::FirstShard, reads: false, effects: own.effects | of_inner.effects };
        self.temporary.extend(execution.statement.scan.temporary.clone());
        self.transaction.begin(Kind::Statement);
        let home = self.transaction.enter_for_more(&[0], false).await?[0];
        self.transaction.note_effects(&[home], inner, execution.bind, &catalog, plan.effects);
        self.transaction.connections.get(home)?.prepare_as(name, &inner.text, prepared.types()).await?;
        let tag = self
            .on_one_shard(Planned { execution: execution.of_command(), catalog: &catalog, plan: &plan }, 0)
            .await;
        self.transaction.connections.get(home)?.close_named(name);
        tag
    }

    /// Runs a statement that needs none.
    pub(super) async fn run_at_home(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let plan = Plan { route: Route::FirstShard, reads: false, effects: Effects::default() };
        let planned = Planned { execution, catalog: &Catalog::default(), plan: &plan };
        self.on_one_shard(planned, self.context.home()).await
    }

    async fn query(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        if self.reads_catalog(execution.statement).await? {
            return Box::pin(self.introspect(execution)).await;
        }
        self.run_with_current_catalog(execution).await
    }

    /// Plans the statement with the catalog that the session knows, and runs it.
    async fn run_once(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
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
        let (catalog, plan) = self.choose_plan(execution).await?;
        let planned = Planned { execution, catalog: &catalog, plan: &plan };
        if self.may_use_temporary(execution.statement) {
            Box::pin(self.check_temporary(&catalog.schema, execution.statement)).await?;
            // The catalog does not say which code a temporary relation runs.
            let unknown = if catalog.has_code() { Effects::DYNAMIC } else { Effects::default() };
            let plan = Plan { reads: false, effects: plan.effects | unknown, route: plan.route.clone() };
            return Box::pin(self.run_planned(Planned { plan: &plan, ..planned })).await;
        }

        let tag = self.run_planned(planned).await?;
        let may_create = plan.effects.has_any(Effects::DYNAMIC)
            || matches!(execution.statement.node, NodeEnum::CallStmt(_));
        // With `quartet.key`, code runs on the shard of the key, and must not bring shard 0 into the transaction.
        let is_for_key = matches!(plan.route, Route::Sharded { keys: Keys::Shard(_), .. })
            && self.transaction.may_have_key();
        if may_create && !is_for_key {
            Box::pin(self.read_temporary()).await?;
        }
        Ok(tag)
    }

    /// The plan for the transaction's `quartet.key`, or else the statement's own.
    async fn choose_plan(
        &mut self,
        execution: Execution<'_>,
    ) -> Result<(Arc<Catalog>, Arc<Plan>), QueryError> {
        if self.transaction.may_have_key() {
            let catalog = self.catalog_for(execution.statement).await?;
            if let Some(plan) = Box::pin(self.plan_for_key(execution, &catalog.schema)).await? {
                self.transaction.connections.note_plan(execution.statement, &catalog, &plan, false);
                return Ok((catalog, Arc::new(plan)));
            }
        }
        self.plan(execution.prepared, execution.statement).await
    }

    async fn plan_for_key(
        &mut self,
        execution: Execution<'_>,
        schema: &Schema,
    ) -> Result<Option<Plan>, QueryError> {
        let Some(shard) = self.transaction.shard_of_key(schema).await? else { return Ok(None) };
        if self.may_use_temporary(execution.statement) {
            return Ok(None);
        }
        let parameters = Parameters { bind: execution.bind, types: &self.parameter_types(execution).await? };
        Ok(plan::plan_for_key(schema, execution.statement, shard, parameters)?)
    }

    /// The types of the parameters, as far as they are needed to read the values.
    async fn parameter_types(&mut self, execution: Execution<'_>) -> Result<Vec<u32>, QueryError> {
        let (bind, types) = (execution.bind, execution.prepared.types());
        if (0..bind.values.len()).any(|at| bind.is_binary(at) && types.get(at).is_none_or(|oid| *oid == 0)) {
            return Ok(Box::pin(self.describe(execution.prepared)).await?.parameters.clone());
        }
        Ok(types)
    }

    async fn run_planned(&mut self, planned: Planned<'_>) -> Result<String, QueryError> {
        let Planned { execution: Execution { statement, bind, .. }, catalog, plan } = planned;
        let schema = &catalog.schema;
        if plan.effects.changes_session() || may_commit(statement) {
            self.transaction.begin(Kind::Statement);
        }
        let (keys, needs_first) = match &plan.route {
            Route::FirstShard if self.keeps_journal(planned) => {
                return Box::pin(self.run_with_journal(planned)).await;
            }
            Route::FirstShard => return self.on_one_shard(planned, self.context.home()).await,
            Route::Views => return Box::pin(self.through_views(planned)).await,
            Route::AllShards(strategy) => {
                let shards: Vec<u16> = (0..schema.shards).collect();
                return Box::pin(self.on_several_shards(planned, strategy, &shards)).await;
            }
            Route::Sharded { keys, needs_first } => (keys, *needs_first),
        };
        let types = self.parameter_types(planned.execution).await?;
        let parameters = Parameters { bind, types: &types };
        let shards = keys.shards(schema, parameters);
        let done = match shards[..] {
            [_] if statement.action == Action::Explain => {
                Box::pin(self.explain(planned, None, &shards)).await
            }
            [shard] => self.on_one_shard(planned, shard).await,
            _ => {
                let strategy = plan::several(schema, statement, needs_first)?;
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
        if planned.execution.statement.action == Action::Explain {
            return Box::pin(self.explain(planned, Some(strategy), shards)).await;
        }
        if matches!(strategy, Strategy::Rows | Strategy::Merged(_) | Strategy::Fetched) {
            return Box::pin(self.gather(planned, strategy, shards)).await;
        }

        Box::pin(self.confirm_for_change(planned, strategy, shards)).await?;
        match strategy {
            Strategy::Local(sql) if !planned.plan.effects.changes_session() => {
                Box::pin(self.insert_locally(planned, sql, shards)).await
            }
            Strategy::Evaluated | Strategy::Local(_) => Box::pin(self.insert_evaluated(planned)).await,
            _ => Box::pin(self.modify(planned, strategy, shards)).await,
        }
    }

    /// Runs the statement as it is. A read outside of a transaction is repeated if its instance fails.
    async fn on_one_shard(&mut self, planned: Planned<'_>, shard: u16) -> Result<String, QueryError> {
        let Planned { execution, catalog, plan } = planned;
        if execution.statement.adds_data() {
            self.context.check_space(&[shard])?;
        }
        if shard > 0 && self.transaction.is_confined_to(shard) {
            let code = plan::effects_for_key(&catalog.schema, execution.statement);
            if code.has_any(Effects::SEQUENCE | Effects::DYNAMIC) {
                return Box::pin(self.run_with_loans(planned, shard, code)).await;
            }
        }
        let (mut access, mut tries) = (self.access(plan.reads), 0);
        let mut needs = planned.needs();
        needs.snapshot = execution.statement.action != Action::FirstShard;
        // Its values may go to another shard. A change on shard 0 writes WAL there anyway.
        let draws = plan.effects.has_any(Effects::SEQUENCE)
            && matches!(execution.statement.node, NodeEnum::SelectStmt(_))
            && catalog.schema.shards > 1;
        if draws {
            self.transaction.begin(Kind::Statement);
        }
        loop {
            let connection = self.transaction.enter(&[shard], access, needs).await?[0];
            if draws {
                self.secure_sequences(plan.effects, connection)?;
            }
            self.transaction.before_code(
                &[connection],
                execution.statement,
                execution.bind,
                catalog,
                plan.effects,
            );
            let mark = self.client.mark();
            let error = match self.run_at(planned, connection).await {
                Err(error) if plan.reads && !self.transaction.is_open() => error,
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
        if let Some(lookup) = statement.lookup.as_ref().filter(|_| !self.transaction.is_open())
            && let Some(tag) = Box::pin(self.look_up(planned, lookup, connection)).await?
        {
            return Ok(tag);
        }
        let is_late = statement.scan.timed && !self.transaction.has_own_time(connection);
        let rewritten = is_late.then(|| shared_time(&statement.text, None)).flatten();
        let number = (prepared.named && rewritten.is_none()).then_some(prepared.number);
        // PostgreSQL checks the columns only of statements that it has prepared itself.
        let is_prepared = number.is_some_and(|number| {
            self.transaction.connections.get(connection).is_ok_and(|it| it.prepared.contains(&number))
        });
        if prepared.is_described() && !is_prepared {
            Box::pin(self.describe(prepared)).await?;
        }
        let (oids, types) = (self.context.oids(catalog, connection.shard).await?, prepared.types());
        // Only a Query returns the rows of a rule's SELECT, and leaves no entry in `pg_cursors`.
        let is_query = catalog.schema.shards == 1
            && describe == Describe::RowsOnly
            && !prepared.named
            && types.is_empty()
            && bind.delivery == Delivery::Whole
            && bind.results.is_empty()
            && !statement.text.contains('\\');
        let mut bind = Cow::Borrowed(bind);
        if is_query {
            bind.to_mut().delivery = Delivery::Simple;
        }
        let bind = &*bind;
        let request =
            Request { number, sql: rewritten.as_ref().unwrap_or(&statement.text), types: &types, bind };
        if self.opening.is_some() {
            Box::pin(self.queue_check(planned, connection)).await?;
            return Box::pin(self.open_cursor(catalog, request, &[connection])).await;
        }
        if self.is_in_parts(planned) {
            return Box::pin(self.open_parts(planned, request, &[connection])).await;
        }
        let commits = !plan.reads && !self.transaction.is_open();
        let is_free =
            may_commit(statement) && self.transaction.is_single_statement() && !self.keeps_journal(planned);
        let check = self.check_in_request(planned, connection);
        let instance = self.transaction.connections.get(connection)?;
        if is_free {
            instance.queue("COMMIT")?;
        }
        request.send_checked(instance, &oids, commits && is_sync(instance), check).await?;
        let mut tag = relay(self.client, instance, &oids, number, describe).await;
        response::note_tag(instance, catalog, tag.as_deref().unwrap_or_default());
        if plan.effects.has_any(Effects::DYNAMIC) {
            // The code may have run DEALLOCATE ALL.
            instance.forget_checks();
        }
        if commits || is_free {
            tag = confirmed(instance, tag).await;
        }
        if is_free && tag.is_ok() {
            // The commit of this transaction waits until a replica has those of the code, whatever that has set.
            let begun = instance
                .query(&format!("BEGIN; {}", if is_sync(instance) { insert::WRITE_WAL } else { "" }))
                .await;
            let unknown = |error: QueryError| outcome_unknown(connection.shard, &error.describe());
            begun.map_err(unknown)?;
            Box::pin(self.transaction.end_statement(self.client)).await.map_err(unknown)?;
        }
        let tag = tag.map_err(|error| if rewritten.is_some() { without_position(error) } else { error })?;
        if commits
            && (statement.scan.writes || !statement.returns_result() || !statement.scan.functions.is_empty())
        {
            self.transaction.connections.record_position(connection).await;
        }
        if plan.effects.changes_session() {
            Box::pin(self.transaction.share_settings(self.client, connection)).await?;
        }
        Ok(tag)
    }
}

/// Whether it can end transactions, if it runs outside of a block.
fn may_commit(statement: &Statement) -> bool {
    matches!(statement.node, NodeEnum::DoStmt(_) | NodeEnum::CallStmt(_))
}
