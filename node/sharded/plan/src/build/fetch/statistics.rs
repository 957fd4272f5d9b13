//! Makes a source of `quartet.activity` and of `quartet.tables`. All mentions of one get the same rows.

use pg_query::NodeRef;
use quartet_pgwire::SqlError;

use super::{FetchPlanner, Source};
use crate::bind::bound::Query;
use crate::build::transfer::Carrier;
use crate::parse::node::function_name;
use crate::parse::statistics::{ACTIVITY, STATISTICS, statistics_call};
use crate::parse::tree::descend;

#[derive(Clone, Copy, PartialEq)]
enum Subqueries {
    Search,
    Skip,
}

impl FetchPlanner<'_> {
    pub(super) fn add_statistics(&mut self) -> Result<(), SqlError> {
        for function in STATISTICS {
            if self.statement.scan.functions.contains(function) {
                self.add_statistics_source(function)?;
            }
        }
        self.replace_backend_pid()
    }

    /// Each shard calls the function without arguments. The statement calls it with the fetched rows.
    fn add_statistics_source(&mut self, function: &str) -> Result<(), SqlError> {
        let at = self.fetch.sources.len();
        let row_type = format!("{function}_row");
        let rows = self.stored(at).table(&row_type, self.first_parameter(at));

        let call = format!("{function}(ARRAY(SELECT ROW(moved.*)::{row_type} FROM {rows} AS moved))");
        for position in calls(self.statement.node.to_ref(), function, Subqueries::Search) {
            self.editor.replace_call(position, &call)?;
        }

        self.fetch.sources.push(Source {
            is_sharded: true,
            carriers: vec![Carrier::Rows(row_type)],
            values: vec!["own.*".into()],
            from: format!("FROM {function}() AS own"),
            ..Source::default()
        });
        Ok(())
    }

    /// In `WHERE pid <> pg_backend_pid()`, each row is compared with the session's process on the row's own shard.
    fn replace_backend_pid(&mut self) -> Result<(), SqlError> {
        for select in self.bound.queries.iter().filter_map(Query::select) {
            if let [item] = &select.from_clause[..]
                && statistics_call(item).is_some_and(|call| function_name(call) == ACTIVITY)
                && let Some(condition) = select.where_clause.as_ref().and_then(|clause| clause.node.as_ref())
            {
                for position in calls(condition.to_ref(), "pg_backend_pid", Subqueries::Skip) {
                    self.editor.replace_call(position, "own_pid")?;
                }
            }
        }
        Ok(())
    }
}

/// The positions of a function's calls without arguments.
fn calls(node: NodeRef<'_>, function: &str, subqueries: Subqueries) -> Vec<i32> {
    let mut positions = Vec::new();
    descend(node, |node| {
        if let NodeRef::FuncCall(call) = node
            && call.args.is_empty()
            && function_name(call) == function
        {
            positions.push(call.location);
        }
        subqueries == Subqueries::Search || !matches!(node, NodeRef::SelectStmt(_))
    });
    positions
}
