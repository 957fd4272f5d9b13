//! EXPLAIN of a statement on a distributed table begins with the route.

use std::time::Instant;

use quartet_pgwire::SqlError;
use quartet_plan::{self as plan, Action, Strategy, explained, read_one};

use super::Executor;
use crate::session::connections::RunOn;
use crate::session::execute::fetch::Fetcher;
use crate::session::execute::output::Output;
use crate::session::execute::output::explain_analyze::{Analysis, numbers, source_line};
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::{Describe, without_position};
use crate::session::execute::request::{Execution, Planned};
use crate::shards::connection::Result;

impl Executor<'_> {
    /// `strategy` is `None` for one shard.
    pub(super) async fn explain(
        &mut self,
        planned: Planned<'_>,
        strategy: Option<&Strategy>,
        shards: &[u16],
    ) -> Result<String> {
        let options = plan::explain_options(planned.execution.statement);
        if matches!(strategy, None | Some(Strategy::Identical)) && !options.is_text {
            return self.on_shard(planned, shards[0]).await;
        }
        if strategy.is_some() && !options.is_text {
            let why = "EXPLAIN with FORMAT is not supported in a statement on multiple shards";
            return Err(SqlError::unsupported(why, "Use EXPLAIN without this option.").into());
        }

        let types = &self.requester.describe_to_client(planned.execution).await?.parameters;
        let analyzed =
            if options.runs && strategy.is_some() { Some(self.analyze(planned, types).await?) } else { None };

        let list = shards.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        let how = match strategy {
            None => "",
            Some(Strategy::Rows) => "each returns its rows",
            Some(Strategy::Merged(_)) => "each sorts or groups its rows, and the results are merged",
            Some(Strategy::Modify | Strategy::Split(_) | Strategy::Local(_)) => "each changes its rows",
            Some(Strategy::Identical) => "each makes the same change",
            Some(Strategy::Fetched) => "rows are fetched, and shard 0 runs the statement",
            Some(Strategy::Broadcast) => "rows are fetched, and each shard changes its rows",
            Some(Strategy::Evaluated) => "shard 0 computes the rows, and each shard inserts its own",
        };
        self.requester.client.send_value(if how.is_empty() {
            format!("Route: shard {list}")
        } else {
            format!("Route: shards {list}: {how}")
        });

        if let Some(lines) = analyzed {
            for line in lines {
                self.requester.client.send_value(line);
            }
            return Ok("EXPLAIN".into());
        }
        if !matches!(strategy, Some(Strategy::Fetched | Strategy::Broadcast | Strategy::Evaluated)) {
            if strategy.is_some() {
                // The shard only shows its plan.
                self.requester.trust_catalog();
            }
            let execution = Execution { describe: Describe::Nothing, ..planned.execution };
            return self.on_shard(Planned { execution, ..planned }, shards[0]).await;
        }

        let connections = self.requester.transaction.enter(shards, RunOn::Primary, planned.needs()).await?;
        let readers =
            if matches!(strategy, Some(Strategy::Broadcast)) { &connections } else { &connections[..1] };
        let statement = planned.execution.statement;
        let text = self.requester.with_shared_time(statement)(statement.text.clone());
        let plan = Fetcher::new(&mut self.requester, &mut self.output, &mut self.mode)
            .plan_fetch(planned, &text, types, &connections, readers)
            .await?
            .plan;
        for (at, source) in plan.sources.iter().enumerate() {
            self.requester.client.send_value(source_line(&plan, at));
            if !source.drivers().is_empty() {
                let drivers = numbers(&source.drivers());
                self.requester.client.send_value(format!("    Can be restricted by {drivers}"));
            }
        }
        Ok("EXPLAIN".into())
    }

    /// Returns the lines that follow the route.
    async fn analyze(&mut self, planned: Planned<'_>, types: &[u32]) -> Result<Vec<String>> {
        let (command, text) = explained(&planned.execution.statement.text).unwrap_or_default();
        let statement = &read_one(text)?;
        if statement.action != Action::Query {
            let why = "EXPLAIN ANALYZE of this command is not supported on multiple shards";
            return Err(SqlError::unsupported(why, "Explain its query.").into());
        }
        let prepared = &Prepared::new(Some(statement.clone()), types.to_vec(), false);
        let bind = &planned.execution.bind.with_results(Vec::new());
        let execution = Execution::inner(prepared, statement, bind);
        self.output = Output::Analysis(Box::new(Analysis::new(command)));

        let began = Instant::now();
        let done = Box::pin(self.run_planned(Planned { execution, ..planned })).await;
        let output = std::mem::take(&mut self.output);
        done.map_err(without_position)?;
        Ok(if let Output::Analysis(analysis) = output {
            analysis.finish(began.elapsed())
        } else {
            Vec::new()
        })
    }
}
