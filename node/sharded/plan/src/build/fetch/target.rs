//! Lets the table that an UPDATE or DELETE changes, its *target*, restrict the other sources.
//!
//! In `UPDATE orders o … FROM home h WHERE h.k = o.b AND o.k = 11`, the router reads the order first, and then fetches only its
//! partners in `home`. So the statement must see no other rows of the target than those that were read. A snapshot or a lock of
//! the table ensures that. Without them, the router confines the statement to the *versions* of rows that it has read: see [`Target`].

use pg_query::protobuf::{BoolExpr, BoolExprType, ReturningClause};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use super::source::{Guess, Source};
use super::tables::table_source;
use super::{Fetch, FetchPlanner, pushdown};
use crate::build::merge::target;
use crate::parse::expression::multi_shard_error;
use crate::parse::node::conjuncts;
use crate::parse::print::{parse, statement_sql};
use crate::parse::statement::{Statement, read_one};

/// The SQL that confines a change to some versions of its target's rows. A version is a text that is unique on its shard.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The target's index among the sources.
    pub at: usize,
    source: &'a Source,
    version: &'a str,
}

impl Fetch {
    /// The statement's target, if it may restrict other sources.
    pub fn target(&self) -> Option<Target<'_>> {
        let source = self.sources.last()?;
        Some(Target { at: self.sources.len() - 1, source, version: source.version.as_ref()? })
    }
}

impl Target<'_> {
    /// A query for the source's rows, each after its version.
    pub fn versions(self) -> String {
        self.source.select(&format!("{}, {}", self.version, self.source.record()))
    }

    /// A query that counts the versions in the array `$parameter` that are still current.
    pub fn count_current(self, parameter: usize) -> String {
        // The source's conditions could fail for the new values, so it finds the rows by their places.
        format!(
            "SELECT pg_catalog.count(*) {} WHERE {} AND ctid = ANY (ARRAY(\
             SELECT pg_catalog.split_part(pg_catalog.unnest(${parameter}), ' ', 1)::pg_catalog.tid))",
            self.source.from,
            self.is_listed(parameter)
        )
    }

    /// The change `sql`, for only the versions in the array `$parameter`. With `returns_rows`, it has RETURNING.
    pub fn confine(self, sql: &str, parameter: usize, returns_rows: bool) -> Result<String, SqlError> {
        let statement = read_one(sql)?;
        statement.depth.with_stack(|| self.confined(&statement, parameter, returns_rows))
    }

    fn confined(
        self,
        statement: &Statement,
        parameter: usize,
        returns_rows: bool,
    ) -> Result<String, SqlError> {
        let mut change = statement.node.clone();
        let (condition, returning) = match &mut change {
            NodeEnum::UpdateStmt(update) => (&mut update.where_clause, &mut update.returning_clause),
            NodeEnum::DeleteStmt(delete) => (&mut delete.where_clause, &mut delete.returning_clause),
            _ => return Err(multi_shard_error("this change")),
        };

        let mut args = vec![parse(&self.is_listed(parameter))?];
        args.extend(condition.as_deref().into_iter().flat_map(conjuncts).cloned());
        let all = BoolExpr { boolop: BoolExprType::AndExpr.into(), args, ..BoolExpr::default() };
        *condition = Some(Box::new(Node { node: Some(NodeEnum::BoolExpr(Box::new(all))) }));

        if returns_rows && returning.is_none() {
            *returning =
                Some(ReturningClause { exprs: vec![target(parse("1")?, "")], ..ReturningClause::default() });
        }
        statement_sql(change)
    }

    /// The condition that a row's version is in the array `$parameter`.
    fn is_listed(self, parameter: usize) -> String {
        format!("{} OPERATOR(pg_catalog.=) ANY (${parameter})", self.version)
    }
}

impl FetchPlanner<'_> {
    /// Makes the target the last source, if the statement has a condition on it alone.
    pub(super) fn add_target(&mut self) {
        let Self { schema, statement, bound, .. } = *self;
        let is_one_change = matches!(statement.node, NodeEnum::UpdateStmt(_) | NodeEnum::DeleteStmt(_))
            && statement.scan.changes == 1;
        // A trigger could change a setting that the conditions read.
        if !self.options.target_drives || !is_one_change || schema.effects(&statement.scan).changes_session()
        {
            return;
        }

        // The subqueries of RETURNING need the partners of the new values.
        let query = &bound.queries[0];
        let has_subquery_in_returning = query.first_returned != bound.queries.len();
        if has_subquery_in_returning {
            return;
        }

        let Some(relation) = query.target else { return };
        let Some(table) = bound.table(relation) else { return };
        let Some(pushdown) = pushdown::for_target(bound, query) else { return };
        if pushdown.conditions.is_empty() || !table.shape.is_some_and(|shape| shape.is_plain) {
            return;
        }

        let alias = escape_identifier(table.alias());
        self.record_lineage(relation, table, self.fetch.sources.len());
        self.fetch.sources.push(Source {
            is_in_place: true,
            version: Some(format!("pg_catalog.concat_ws(' ', {alias}.ctid, {alias}.tableoid, {alias}.xmin)")),
            ..table_source(table, &bound.relations[relation].uses, Some(&pushdown))
        });
    }

    /// After the restrictions are known: removes the target unless it can spare rows of another source.
    pub(super) fn remove_useless_target(&mut self) {
        let Some(at) = self.fetch.target().map(|target| target.at) else { return };
        let sources = &mut self.fetch.sources;

        // Its versions are read without the rows of other sources.
        sources[at].restrictions.retain(|restriction| restriction.drivers.is_empty());

        // A source that has few rows anyway gains nothing.
        for source in sources.iter_mut().filter(|source| source.guess == Guess::Few) {
            source.restrictions.retain(|restriction| !restriction.drivers.contains(&at));
        }

        if !sources.iter().any(|source| source.drivers().contains(&at)) {
            sources.pop();
        }
    }
}
