//! The steps of a query or a change of rows, in their order: from [`Executor::run_query`] to a strategy.
//!
//! Views, DECLARE, EXPLAIN, DDL and COPY enter at different steps. Each step returns the command tag.

pub(crate) mod ddl_in_code;
mod explain;
pub(crate) mod introspect;
pub(crate) mod now;
mod views;

use pg_query::NodeEnum;
use quartet_plan::catalog::Catalog;
use quartet_plan::{self as plan, Action, Effects, Keys, Parameters, Plan, Route, Strategy};

use self::introspect::reads_catalog;
use self::now::without_now;
use super::fetch::retry_without_pushdown::FetchMode;
use super::output::Output;
use super::request::attempt::{ATTEMPTS_MAX, Start, outdated};
use super::request::prepared::Prepared;
use super::request::response::{is_refusal, without_position};
use super::request::{Execution, Planned, Requester, may_commit};
use super::strategies::gather::gather;
use super::strategies::insert::insert_evaluated;
use super::strategies::modify::{confirm_for_change, insert_locally, modify};
use super::strategies::one_shard::{keeps_journal, on_one_shard};
use super::strategies::serial_insert::insert_drawn_row;
use crate::schema::guard;
use crate::session::transaction::Kind;
use crate::shards::connection::Result;

/// Routes one statement. `protocol` makes a new one for each.
pub(crate) struct Executor<'a> {
    pub(super) requester: Requester<'a>,
    pub(super) output: Output,
    mode: FetchMode,
}

impl<'a> Executor<'a> {
    pub(crate) fn new(requester: Requester<'a>) -> Self {
        Self { requester, output: Output::Rows, mode: FetchMode::Pushdown }
    }

    /// Runs a statement that needs a plan.
    pub(crate) async fn run_query(&mut self, execution: Execution<'_>) -> Result<String> {
        match self.query(execution).await {
            // If PostgreSQL rejects the statement too, the client gets that error instead of the router's refusal.
            Err(error) if is_refusal(&error) => {
                if !execution.prepared.is_described() {
                    Box::pin(self.requester.describe(execution.prepared)).await?;
                }
                Err(self.mode.first_error().unwrap_or(error))
            }
            done => done,
        }
    }

    /// Hides the guards from queries of the system catalog, and finds the parameters that are no OIDs.
    pub(crate) async fn query(&mut self, execution: Execution<'_>) -> Result<String> {
        self.requester.allow_reserve_for(execution.statement);
        if reads_catalog(&mut self.requester, execution.statement).await? {
            return Box::pin(self.introspect(execution)).await;
        }

        let Execution { statement, bind, .. } = execution;
        let mut for_parameters = None;
        if !bind.values.is_empty() && statement.may_take_oids(&self.requester.catalog().await?.schema) {
            let types = &self.requester.parameter_types(execution).await?;
            for_parameters = Some(Box::new(statement.with_portable_parameters(Parameters { bind, types })));
        }
        let statement = for_parameters.as_deref().unwrap_or(statement);
        self.run_with_current_catalog(Execution { statement, ..execution }).await
    }

    /// Runs the statement, and plans it again if its catalog turns out to be outdated.
    async fn run_with_current_catalog(&mut self, execution: Execution<'_>) -> Result<String> {
        // With one shard, each plan has the same route.
        if self.requester.context.has_one_shard() {
            return self.run_once(execution).await;
        }

        self.requester.follow_commits(execution.statement).await?;
        let start = self.requester.begin_attempts(execution);
        let mut done = self.run_once(execution).await;
        if done.is_err() || self.requester.has_mismatch() {
            done = Box::pin(self.run_again(execution, start, done)).await;
        }
        self.requester.attempt = None;
        done
    }

    /// One attempt, with the catalog that the session knows.
    async fn run_once(&mut self, execution: Execution<'_>) -> Result<String> {
        let replaced = without_now(&mut self.requester, execution).await?;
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
    pub(crate) async fn route(&mut self, execution: Execution<'_>) -> Result<String> {
        let (catalog, plan) = self.requester.choose_plan(execution).await?;
        let planned = Planned { execution, catalog: &catalog, plan: &plan };

        if self.requester.may_use_temporary(execution.statement) {
            Box::pin(self.requester.check_temporary(&catalog.schema, execution.statement)).await?;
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
            && self.requester.transaction.may_have_key();
        if may_create_temporary && !is_for_key {
            Box::pin(self.requester.read_temporary()).await?;
        }
        Ok(tag)
    }

    /// Finds the shards of the plan, and runs the statement there.
    async fn run_planned(&mut self, planned: Planned<'_>) -> Result<String> {
        let Planned { execution: Execution { statement, bind, .. }, catalog, plan } = planned;
        let schema = &catalog.schema;
        if plan.effects.changes_session() || may_commit(statement) {
            self.requester.transaction.begin(Kind::Statement);
        }

        let (keys, needs_first) = match &plan.route {
            Route::FirstShard if keeps_journal(&self.requester, planned) => {
                return Box::pin(self.run_with_journal(planned)).await;
            }
            Route::FirstShard => return self.on_shard(planned, self.requester.context.home()).await,
            Route::Views => return Box::pin(self.through_views(planned)).await,
            Route::AllShards(strategy) => {
                let shards: Vec<u16> = (0..schema.shards).collect();
                return Box::pin(self.on_several_shards(planned, strategy, &shards)).await;
            }
            Route::Sharded { keys, needs_first } => (keys, *needs_first),
        };

        let types = self.requester.parameter_types(planned.execution).await?;
        let parameters = Parameters { bind, types: &types };
        let shards = match keys.shard_besides_first(schema, parameters) {
            Some(shard) if plan::can_borrow_values(schema, statement) => vec![shard],
            _ => keys.shards(schema, parameters),
        };

        let done = match shards[..] {
            [_] if statement.action == Action::Explain => {
                Box::pin(self.explain(planned, None, &shards)).await
            }
            [shard] => self.on_shard(planned, shard).await,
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

    pub(crate) async fn on_shard(&mut self, planned: Planned<'_>, shard: u16) -> Result<String> {
        on_one_shard(&mut self.requester, &mut self.output, planned, shard).await
    }

    async fn on_several_shards(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        shards: &[u16],
    ) -> Result<String> {
        if planned.execution.statement.action == Action::Explain {
            return Box::pin(self.explain(planned, Some(strategy), shards)).await;
        }

        let Self { requester, output, mode } = self;
        if matches!(strategy, Strategy::Rows | Strategy::Merged(_) | Strategy::Fetched) {
            return Box::pin(gather(requester, output, mode, planned, strategy, shards)).await;
        }

        if matches!(strategy, Strategy::Evaluated)
            && let Some(tag) = Box::pin(insert_drawn_row(requester, output, planned)).await?
        {
            return Ok(tag);
        }

        let had_at_most_drawn = requester.transaction.has_at_most_drawn();
        Box::pin(confirm_for_change(requester, planned, strategy, shards)).await?;
        match strategy {
            Strategy::Local(sql) if !planned.plan.effects.changes_session() => {
                Box::pin(insert_locally(requester, output, planned, sql, shards)).await
            }
            Strategy::Evaluated | Strategy::Local(_) => {
                Box::pin(insert_evaluated(requester, output, mode, planned, had_at_most_drawn)).await
            }
            _ => Box::pin(modify(requester, output, mode, planned, strategy, shards)).await,
        }
    }

    /// Returns `done`, the result of the first attempt, if the catalog has had no part in it.
    async fn run_again(
        &mut self,
        execution: Execution<'_>,
        start: Start,
        mut done: Result<String>,
    ) -> Result<String> {
        let is_refused =
            !self.requester.has_mismatch() && self.requester.may_be_refused_in_vain(execution, &done).await;
        if !is_refused && !self.requester.has_mismatch() {
            return done;
        }

        let parsed = execution.prepared.with_syntax_tree()?;
        let prepared = parsed.as_deref().unwrap_or(execution.prepared);
        let statement =
            parsed.as_ref().and_then(|parsed| parsed.statement.as_ref()).unwrap_or(execution.statement);
        let execution = Execution { prepared, statement, ..execution };

        if is_refused && self.requester.undo_attempt(execution, start).await {
            self.requester.use_current_catalog().await?;
            done = self.run_once(execution).await;
        }

        for number in 1..=ATTEMPTS_MAX {
            let Some(mismatch) = self.requester.take_mismatch() else { break };
            let run = self.requester.take_run();
            if run.is_some() && done.is_err() {
                return done.map_err(|error| self.requester.after_failed_run(error));
            }

            if let Some(run) = run {
                self.requester.follow(mismatch).await?;
                if self.requester.would_run_alike(execution, &run).await {
                    return done;
                }
                if !run.only_reads {
                    return Err(outdated());
                }
            }
            if !self.requester.undo_attempt(execution, start).await {
                return Err(outdated());
            }

            self.requester.follow(mismatch).await?;
            self.requester.prepare_attempt(execution, number + 1);
            done = self.run_once(execution).await;
        }
        done
    }

    /// Runs a statement that needs no plan.
    pub(crate) async fn run_at_home(&mut self, execution: Execution<'_>) -> Result<String> {
        let plan = Plan { route: Route::FirstShard, reads: false, effects: Effects::default() };
        let planned = Planned { execution, catalog: &Catalog::default(), plan: &plan };
        self.on_shard(planned, self.requester.context.home()).await
    }
}
