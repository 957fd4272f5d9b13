//! Executes one statement: plans it, sends it to the shards and returns the result.
//!
//! A query or a change of rows takes this path:
//!
//! 1. [`Executor::run_query`] gets the statement with its parameters, as an [`Execution`].
//! 2. `replan` surrounds the following steps. It repeats them if a shard has a newer catalog than the plan.
//! 3. [`Executor::route`] gets the plan. `prepared` keeps it until the catalog changes.
//! 4. [`Executor::run_planned`] computes the shards from the plan's keys and the parameters.
//! 5. For one shard, `one_shard` sends the client's own text.
//! 6. For several, [`Executor::on_several_shards`] follows the planner's [`Strategy`], as the table shows.
//! 7. `response` writes the requests to the shards, and passes their rows on. Each step returns the command tag.
//!
//! | strategy | file | what happens |
//! |---|---|---|
//! | `Rows`, `Merged` | `gather` | each shard runs the query. The rows are passed on, or one PostgreSQL combines them |
//! | `Fetched` | `gather`, `fetch` | the needed rows move to shard 0, which runs the statement |
//! | `Modify`, `Identical`, `Split`, `Local` | `modify` | each shard changes its own rows |
//! | `Broadcast` | `modify`, `broadcast` | each shard changes its own rows, with fetched rows of the others |
//! | `Evaluated` | `insert` | shard 0 computes the new rows, and each row goes to its shard |
//!
//! The *home* is the shard with the tables that are not sharded. That is shard 0, unless the session has direct access
//! to another shard.
//!
//! The other files serve these steps, or only some statements:
//!
//! | subject | files |
//! |---|---|
//! | the same commits in the snapshots of all shards | `together` |
//! | fetched rows | `sources` reads them, `spool` and `arrays` carry them; `caution`, `estimates`, `namesakes` |
//! | several executions in one request | `batch` |
//! | results that are read in parts | `cursors`, `parts` |
//! | sequences | `draw`, `lending` |
//! | statements that are rewritten first | `views`, `now`, `lookup`, `introspect` |
//! | DDL and maintenance | `define`, `journal`, `maintain` |
//! | EXPLAIN | `explain`, `analysis` |
//! | other commands and objects | `copy`, `arguments` (of EXECUTE), `cancel`, `large_objects`, `temporary` |

mod analysis;
mod arguments;
mod arrays;
pub(super) mod batch;
mod broadcast;
mod cancel;
mod caution;
mod copy;
mod cursors;
mod define;
mod draw;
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
mod maintain;
mod modify;
mod namesakes;
mod now;
mod one_shard;
pub(super) mod parts;
pub(super) mod prepared;
mod replan;
pub(super) mod response;
mod sources;
mod spool;
mod temporary;
mod together;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use pg_query::NodeEnum;
use quartet_pgwire::Bind;
use quartet_plan::catalog::Catalog;
use quartet_plan::{
    self as plan, Action, Effects, Keys, Parameters, Plan, Route, Schema, Statement, Strategy,
};

use self::parts::ShardPortal;
use self::prepared::Prepared;
use self::response::{Describe, is_refusal, without_position};
use super::client::Client;
use super::context::Context;
use super::transaction::cursors::Cursor;
use super::transaction::participants::Needs;
use super::transaction::{Kind, Transaction};
use crate::schema::guard;
use crate::shards::connection::QueryError;

/// The parts of a session that a statement needs. `protocol` makes a new one for each call.
pub(super) struct Executor<'a> {
    context: &'a Context,
    client: &'a mut Client,
    transaction: &'a mut Transaction,
    /// Names of the temporary relations that the session may have on shard 0.
    temporary: &'a mut BTreeSet<String>,
    /// The portals that the statement leaves open on the shards, for a result that is read in parts.
    shard_portals: &'a mut Vec<ShardPortal>,
    /// While the query of a DECLARE is routed: the text before the query, and the cursor.
    opening: Option<(String, Cursor)>,
    /// While a statement runs for EXPLAIN ANALYZE.
    analysis: Option<Box<analysis::Analysis>>,
    /// The statement has a snapshot of its own, and has locked its tables on all its shards.
    has_locked: bool,
    /// While a statement runs whose catalog must be checked.
    attempt: Option<replan::Attempt>,
    /// The error after which the statement has become cautious: see `caution`.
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
        shard_portals: &'a mut Vec<ShardPortal>,
    ) -> Self {
        Self {
            context,
            client,
            transaction,
            temporary,
            shard_portals,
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
            // If PostgreSQL rejects the statement too, the client gets that error instead of the router's refusal.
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
        let (catalog, outer_plan) = self.plan(execution.prepared, execution.statement).await?;
        let (_, inner_plan) = self.plan(prepared, inner).await?;
        let effects = outer_plan.effects | inner_plan.effects;
        let plan = Plan { route: Route::FirstShard, reads: false, effects };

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

    /// Runs a statement that needs no plan.
    pub(super) async fn run_at_home(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let plan = Plan { route: Route::FirstShard, reads: false, effects: Effects::default() };
        let planned = Planned { execution, catalog: &Catalog::default(), plan: &plan };
        self.on_one_shard(planned, self.context.home()).await
    }

    async fn query(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        self.allow_reserve_for(execution.statement);
        if self.reads_catalog(execution.statement).await? {
            return Box::pin(self.introspect(execution)).await;
        }

        let Execution { statement, bind, .. } = execution;
        let mut for_parameters = None;
        if !bind.values.is_empty() && statement.may_take_oids(&self.catalog().await?.schema) {
            let types = &self.parameter_types(execution).await?;
            for_parameters = Some(Box::new(statement.with_portable_parameters(Parameters { bind, types })));
        }
        let statement = for_parameters.as_deref().unwrap_or(statement);
        self.run_with_current_catalog(Execution { statement, ..execution }).await
    }

    /// From here on, rows must have the columns with which the statement was described.
    fn expect_columns(&mut self, execution: Execution<'_>) {
        let is_query = execution.statement.action == Action::Query && self.analysis.is_none();
        self.client.column_types = execution.prepared.column_types().filter(|_| is_query);
    }

    /// `quartet.activity` shows who has filled the pool, and a cancel frees a place. So both must work when it is full.
    fn allow_reserve_for(&mut self, statement: &Statement) {
        let helps_with_full_pool =
            statement.scan.functions.contains("quartet.activity") || statement.only_cancels();
        if helps_with_full_pool && !self.transaction.is_open() {
            self.transaction.connections.allow_reserve();
        }
    }

    /// Plans the statement with the catalog that the session knows, and runs it.
    async fn run_once(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let replaced = self.without_now(execution).await?;
        let Some((prepared @ Prepared { statement: Some(statement), .. }, bind)) =
            replaced.as_ref().map(|(prepared, bind)| (&**prepared, bind))
        else {
            return self.route(execution).await;
        };

        Box::pin(self.route(Execution { prepared, statement, bind, ..execution }))
            .await
            .map_err(without_position)
    }

    /// Plans and runs the statement, and keeps track of the session's temporary relations.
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

        let may_create_temporary = plan.effects.has_any(Effects::DYNAMIC)
            || matches!(execution.statement.node, NodeEnum::CallStmt(_));
        // With `quartet.key`, code runs on the shard of the key, and must not bring shard 0 into the transaction.
        let is_for_key = matches!(plan.route, Route::Sharded { keys: Keys::Shard(_), .. })
            && self.transaction.may_have_key();
        if may_create_temporary && !is_for_key {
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

        // A plan for the values of the parameters is not kept with the prepared statement.
        let is_for_values = !execution.statement.scan.portable_parameters.is_empty();
        let single_use = is_for_values.then(|| Prepared::new(None, Vec::new(), false));
        self.plan(single_use.as_deref().unwrap_or(execution.prepared), execution.statement).await
    }

    /// `None` if no `quartet.key` applies to the statement.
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
        if lacks_types(execution) {
            return Ok(Box::pin(self.describe(execution.prepared)).await?.parameters.clone());
        }
        Ok(execution.prepared.types())
    }

    /// Finds the shards of the plan, and runs the statement there.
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

        // If a guard has rejected a row because its key has no shard, the client gets that reason.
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

        if matches!(strategy, Strategy::Evaluated)
            && let Some(tag) = Box::pin(self.insert_drawn_row(planned)).await?
        {
            return Ok(tag);
        }

        let had_at_most_drawn = self.transaction.has_at_most_drawn();
        Box::pin(self.confirm_for_change(planned, strategy, shards)).await?;
        match strategy {
            Strategy::Local(sql) if !planned.plan.effects.changes_session() => {
                Box::pin(self.insert_locally(planned, sql, shards)).await
            }
            Strategy::Evaluated | Strategy::Local(_) => {
                Box::pin(self.insert_evaluated(planned, had_at_most_drawn)).await
            }
            _ => Box::pin(self.modify(planned, strategy, shards)).await,
        }
    }
}

/// Whether a binary value cannot be read without a description of the statement.
fn lacks_types(Execution { prepared, bind, .. }: Execution<'_>) -> bool {
    let types = prepared.types();
    (0..bind.values.len()).any(|at| bind.is_binary(at) && types.get(at).is_none_or(|oid| *oid == 0))
}

/// Whether the statement can end transactions, if it runs outside of a transaction block.
fn may_commit(statement: &Statement) -> bool {
    matches!(statement.node, NodeEnum::DoStmt(_) | NodeEnum::CallStmt(_))
}
