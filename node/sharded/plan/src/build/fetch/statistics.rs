//! Makes a source of `quartet.activity` and of `quartet.tables`. All mentions of one get the same rows.

use pg_query::NodeRef;
use quartet_pgwire::SqlError;

use super::{Fetcher, Source};
use crate::bind::bound::Query;
use crate::build::transfer::Carrier;
use crate::parse::node::function_name;
use crate::parse::statistics::{ACTIVITY, STATISTICS, statistics_call};
use crate::parse::tree::descend;

impl Fetcher<'_> {
    pub(super) fn add_statistics(&mut self) -> Result<(), SqlError> {
        let Self { statement, bound, .. } = *self;
        for name in STATISTICS.into_iter().filter(|name| statement.scan.functions.contains(*name)) {
            let ((parameter, stored), path) =
                (self.place_of(self.fetch.sources.len()), format!("{name}_row"));
            let rows = format!(
                "{name}(ARRAY(SELECT ROW(moved.*)::{path} FROM {} AS moved))",
                stored.table(&path, parameter)
            );
            for position in calls(statement.node.to_ref(), name, true) {
                self.mentions.replace_call(position, &rows)?;
            }
            self.fetch.sources.push(Source {
                is_sharded: true,
                carriers: vec![Carrier::Rows(path)],
                values: vec!["own.*".into()],
                from: format!("FROM {name}() AS own"),
                ..Source::default()
            });
        }
        // In `WHERE pid <> pg_backend_pid()`, each row is compared with the session's process on its own shard.
        for select in bound.queries.iter().filter_map(Query::select) {
            if let [only] = &select.from_clause[..]
                && statistics_call(only).is_some_and(|call| function_name(call) == ACTIVITY)
                && let Some(condition) = select.where_clause.as_ref().and_then(|it| it.node.as_ref())
            {
                for position in calls(condition.to_ref(), "pg_backend_pid", false) {
                    self.mentions.replace_call(position, "own_pid")?;
                }
            }
        }
        Ok(())
    }
}

/// The positions of a function's calls without arguments.
fn calls(node: NodeRef<'_>, name: &str, enters_queries: bool) -> Vec<i32> {
    let mut positions = Vec::new();
    descend(node, |node| {
        if let NodeRef::FuncCall(call) = node {
            positions.extend((call.args.is_empty() && function_name(call) == name).then_some(call.location));
        }
        enters_queries || !matches!(node, NodeRef::SelectStmt(_))
    });
    positions
}
