//! EXPLAIN of a statement on a distributed table begins with the route.

use std::collections::BTreeSet;

use bytes::Bytes;
use quartet_pgwire::{Backend, SqlError, put_list, put_value};
use quartet_plan::{self as plan, Fetch, Strategy};

use super::response::Describe;
use super::{Execution, Executor, Planned};
use crate::session::connections::RunOn;
use crate::shards::connection::QueryError;

impl Executor<'_> {
    /// `strategy` is `None` for one shard.
    pub(super) async fn explain(
        &mut self,
        planned: Planned<'_>,
        strategy: Option<&Strategy>,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let options = plan::explain_options(planned.execution.statement);
        if matches!(strategy, None | Some(Strategy::Identical)) && !options.is_text {
            return self.on_one_shard(planned, shards[0]).await;
        }
        if strategy.is_some() && !options.is_text {
            let why = "EXPLAIN with FORMAT is not supported in a statement on multiple shards";
            return Err(SqlError::unsupported(why, "Use EXPLAIN without this option.").into());
        }

        let types = &self.describe_to_client(planned.execution).await?.parameters;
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
        self.line(if how.is_empty() {
            format!("Route: shard {list}")
        } else {
            format!("Route: shards {list}: {how}")
        });

        if let Some(lines) = analyzed {
            for line in lines {
                self.line(line);
            }
            return Ok("EXPLAIN".into());
        }
        if !matches!(strategy, Some(Strategy::Fetched | Strategy::Broadcast | Strategy::Evaluated)) {
            if strategy.is_some() {
                // The shard only shows its plan.
                self.trust_catalog();
            }
            let execution = Execution { describe: Describe::Nothing, ..planned.execution };
            return self.on_one_shard(Planned { execution, ..planned }, shards[0]).await;
        }

        let connections = self.transaction.enter(shards, RunOn::Primary, planned.needs()).await?;
        let readers =
            if matches!(strategy, Some(Strategy::Broadcast)) { &connections } else { &connections[..1] };
        let text =
            self.with_shared_time(planned.execution.statement)(planned.execution.statement.text.clone());
        let plan = self.plan_fetch(planned, &text, types, &connections, readers).await?.plan;
        for (at, source) in plan.sources.iter().enumerate() {
            self.line(source_line(&plan, at));
            if !source.drivers().is_empty() {
                self.line(format!("    Can be restricted by {}", numbers(&source.drivers())));
            }
        }
        Ok("EXPLAIN".into())
    }

    pub(super) fn line(&mut self, text: String) {
        let values = [Bytes::from(text)];
        Backend::DataRow.write_with(&mut self.client.out, |out| {
            put_list(out, &values, |out, value| put_value(out, Some(value)));
        });
    }
}

pub(super) fn source_line(plan: &Fetch, at: usize) -> String {
    let from = if plan.sources[at].is_sharded { "each shard" } else { "one shard" };
    format!("  Fetch from {from}: {}  -- #{}", plan.sources[at].shown(), at + 1)
}

pub(super) fn numbers(sources: &BTreeSet<usize>) -> String {
    sources.iter().map(|at| format!("#{}", at + 1)).collect::<Vec<_>>().join(", ")
}
