//! Proves that the shards can compute a query from their own rows, with all its subqueries.
//!
//! They can if all rows that meet in a join, a subquery, a group or a window have the same key. `None` means that there is
//! no proof.

mod from;
mod scope;

use pg_query::protobuf::{FuncCall, SetOperation};
use pg_query::{Node, NodeEnum, NodeRef};

use scope::{ANCHORED, Distribution, Row, Scope, ShardKey};

use crate::bind::bound::{Bound, Query, QueryId, Term};
use crate::bind::objects::table_oid;
use crate::parse::expression::{is_aggregate, is_any_aggregate, is_random, is_window_function};
use crate::parse::node::{function_name, is_bare_star, value};
use crate::schema::database::Schema;

/// What is left to do with the rows of all shards.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Rest {
    Nothing,
    /// ORDER BY, LIMIT or DISTINCT.
    Order,
    /// The aggregates must be combined.
    Groups,
}

pub(crate) struct Proof<'a> {
    schema: &'a Schema,
    bound: &'a Bound<'a>,
}

/// What the expressions of one query contain.
#[derive(Default)]
struct Calls {
    has_aggregate: bool,
    /// A result depends on the order of the rows, which differs between the copies of a reference table.
    is_ordered: bool,
    /// For each window: whether it is partitioned by the key.
    windows: Vec<bool>,
    /// Subqueries and columns of enclosing queries.
    foreign: usize,
}

impl<'a> Proof<'a> {
    pub(crate) fn new(schema: &'a Schema, bound: &'a Bound<'a>) -> Self {
        Self { schema, bound }
    }

    /// Proves a query of sharded tables that uses nothing of an enclosing one.
    pub(crate) fn query(&self, query: QueryId) -> Option<(Distribution, Rest)> {
        self.select(query, None).filter(|(output, _)| output.is_spread && !self.bound.compares_oids)
    }

    /// Proves that the statement is an UPDATE or DELETE that each shard can run for its own rows of the target.
    pub(crate) fn change(&self) -> Option<()> {
        let query = self.bound.queries.first().filter(|_| !self.bound.compares_oids)?;
        let (returning, values) = match query.node? {
            NodeRef::UpdateStmt(it) => (&it.returning_clause, &it.target_list[..]),
            NodeRef::DeleteStmt(it) => (&it.returning_clause, &[][..]),
            _ => return None,
        };
        let scope = Scope { row: &Row::default(), queries: &self.with(query, None)?, outer: None };
        let target = self.item(query.target?, scope)?;
        let row = self.from(query, Scope { row: &target, ..scope })?;
        let mut expressions = values.iter().chain(returning.iter().flat_map(|clause| &clause.exprs));
        expressions
            .try_for_each(|it| self.expression(it, Scope { row: &row, ..scope }, &mut Calls::default()))?;
        (row.groups == target.groups).then_some(())
    }

    fn with(&self, query: &Query<'_>, outer: Option<&Scope<'_>>) -> Option<Vec<(QueryId, Distribution)>> {
        let mut queries = Vec::new();
        for &inner in &query.with {
            queries
                .push((inner, self.nested(inner, Scope { row: &Row::default(), queries: &queries, outer })?));
        }
        Some(queries)
    }

    fn subquery(&self, node: Option<&Node>, scope: Scope<'_>) -> Option<Distribution> {
        self.nested(self.bound.query_of(node)?, scope)
    }

    fn nested(&self, query: QueryId, scope: Scope<'_>) -> Option<Distribution> {
        let (output, rest) = self.select(query, Some(&scope))?;
        (rest == Rest::Nothing && self.bound.queries[query].select()?.locking_clause.is_empty())
            .then_some(output)
    }

    fn key(&self, node: &Node, scope: Scope<'_>) -> Option<ShardKey> {
        scope.key(self.bound.column(node))
    }

    fn select(&self, query: QueryId, outer: Option<&Scope<'_>>) -> Option<(Distribution, Rest)> {
        let is_statement = query == 0;
        let query = self.bound.queries.get(query)?;
        let select = query.select()?;
        let scope = Scope { row: &Row::default(), queries: &self.with(query, outer)?, outer };
        let is_cut = select.limit_count.is_some() || select.limit_offset.is_some();
        let is_sorted = is_cut || !select.sort_clause.is_empty();
        if select.into_clause.is_some()
            || query.outputs.iter().any(|it| it.field.name.is_none())
            || !select.values_lists.is_empty()
            || !select.window_clause.is_empty()
            || !select
                .limit_count
                .iter()
                .chain(&select.limit_offset)
                .all(|it| self.bound.functions.is_constant(it))
        {
            return None;
        }
        if let [left, right] = query.inputs[..] {
            let (mut left, right) = (self.nested(left, scope)?, self.nested(right, scope)?);
            // Their types may change.
            left.keys.fill(None);
            let appends = select.all && select.op() == SetOperation::SetopUnion;
            let is_local = left.is_spread == right.is_spread && (appends || !left.is_spread);
            return (is_local && !is_sorted).then_some((left, Rest::Nothing));
        }
        let row = self.from(query, scope)?;
        let (scope, mut calls) = (Scope { row: &row, ..scope }, Calls::default());
        let keys =
            query.outputs.iter().map(|it| scope.key(it.field.column).filter(|key| key.group != ANCHORED));
        let output = Distribution { keys: keys.collect(), is_spread: !row.groups.is_empty() };
        let terms = query.groups.iter().chain(&query.order).chain(&query.distinct_on);
        let mut expressions: Vec<&Node> =
            terms.filter(|it| it.output.is_none()).map(|it| it.value).collect::<Option<_>>()?;
        expressions.extend(select.target_list.iter().chain(select.having_clause.as_deref()));
        // Only the merge of groups passes on a row's table by its name.
        let names_tables = is_statement && expressions.iter().any(|it| self.is_table_name(it));
        expressions.retain(|it| !(names_tables && self.is_table_name(it)));
        expressions.iter().try_for_each(|it| self.expression(it, scope, &mut calls))?;
        if !output.is_spread {
            let may_differ =
                !row.is_anchored && (is_cut || calls.is_ordered || !query.distinct_on.is_empty());
            return (!may_differ && !names_tables).then_some((output, Rest::Nothing));
        }
        let has_key = |terms: &[Term<'_>]| terms.iter().any(|it| is_key(scope.key(it.column)));
        let is_distinct_on_key = has_key(&query.distinct_on);
        let is_grouped = calls.has_aggregate || select.having_clause.is_some() || !query.groups.is_empty();
        let rest = if calls.windows.contains(&false) || !(query.distinct_on.is_empty() || is_distinct_on_key)
        {
            return None;
        } else if is_grouped && !has_key(&query.groups) {
            expressions.into_iter().all(|it| self.bound.functions.is_portable(it)).then_some(())?;
            Rest::Groups
        } else {
            let is_distinct = select.distinct_clause.is_empty()
                || is_distinct_on_key
                || output.keys.iter().any(|it| is_key(*it));
            if is_sorted || !is_distinct { Rest::Order } else { Rest::Nothing }
        };
        (!names_tables || rest == Rest::Groups).then_some((output, rest))
    }

    /// Whether it stands for the table of a row. As an output, a bare `tableoid` would show the OID of some shard.
    fn is_table_name(&self, node: &Node) -> bool {
        let expression = match value(node) {
            Some(Node { node: Some(NodeEnum::ColumnRef(_)) }) => return false,
            output => output.unwrap_or(node),
        };
        table_oid(expression, &self.bound.references).is_some()
    }

    /// Proves that an expression has the right value on the shard of its row.
    fn expression(&self, node: &Node, scope: Scope<'_>, calls: &mut Calls) -> Option<()> {
        let is_outermost = scope.outer.is_none();
        match node.node.as_ref()? {
            NodeEnum::SubLink(link) => {
                calls.foreign += 1;
                let output = self.subquery(link.subselect.as_deref(), scope)?;
                // The order of an array's items may differ.
                let is_array = link.sub_link_type() == pg_query::protobuf::SubLinkType::ArraySublink;
                link.testexpr.iter().try_for_each(|it| self.expression(it, scope, calls))?;
                return (!output.is_spread && !is_array).then_some(());
            }
            NodeEnum::FuncCall(call) if call.over.is_some() || is_any_aggregate(&function_name(call)) => {
                return self.aggregate(call, scope, calls);
            }
            NodeEnum::FuncCall(call) if !is_outermost && is_random(&function_name(call)) => return None,
            NodeEnum::ColumnRef(reference) if !is_bare_star(node) => {
                let row = self.bound.references.row_at(reference.location);
                let relation = self.bound.column(node).map(|it| it.relation).or(row)?;
                calls.foreign += usize::from(scope.is_outer(relation)?);
            }
            _ => {}
        }
        self.bound
            .functions
            .operands(node)?
            .into_iter()
            .try_for_each(|part| self.expression(part, scope, calls))
    }

    fn aggregate(&self, call: &FuncCall, scope: Scope<'_>, calls: &mut Calls) -> Option<()> {
        let (name, foreign) = (function_name(call), calls.foreign);
        let mut inner: Vec<&Node> =
            call.args.iter().chain(&call.agg_order).chain(call.agg_filter.as_deref()).collect();
        if let Some(window) = &call.over {
            inner.extend(window.partition_clause.iter().chain(&window.order_clause));
            inner.extend(window.start_offset.as_deref().into_iter().chain(window.end_offset.as_deref()));
            calls.windows.push(window.partition_clause.iter().any(|it| is_key(self.key(it, scope))));
        }
        calls.has_aggregate |= call.over.is_none();
        calls.is_ordered |= call.over.is_some() || !is_aggregate(&name);
        inner.into_iter().try_for_each(|part| self.expression(part, scope, calls))?;
        // With columns of an enclosing query, it may aggregate the rows of that one.
        let is_own = calls.foreign == foreign;
        let is_known = is_any_aggregate(&name) || is_window_function(&name);
        (is_own && is_known && self.bound.functions.is_as_named(&name)).then_some(())
    }
}

/// Whether all rows with one value of the column are on one shard, also for NULL.
fn is_key(key: Option<ShardKey>) -> bool {
    key.is_some_and(|key| !key.is_padded && key.group != ANCHORED)
}
