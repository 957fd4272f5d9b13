//! Proves that the shards can compute a query from their own rows, with all its subqueries.
//!
//! They can if all rows that meet in a join, a subquery, a group or a window have the same key. `None` means that there is
//! no proof.

mod from;
mod scope;

use std::cell::Cell;

use pg_query::protobuf::{FuncCall, SelectStmt, SetOperation, WithClause};
use pg_query::{Node, NodeEnum};

use crate::expression::{
    check, check_outermost, function_name, is_any_aggregate, is_random, is_window_function, parts,
};
use crate::merge::{at_position, is_constant, value};
use crate::scan::Scan;
use crate::schema::Schema;
pub(crate) use scope::column_words;
use scope::{ANCHORED, Field, Output, Row, Scope, ShardKey, are_named, position};

/// What is left to do with the rows of all shards.
#[derive(Debug, PartialEq)]
pub(crate) enum Rest {
    Nothing,
    /// ORDER BY, LIMIT or DISTINCT.
    Order,
    /// The aggregates must be combined, for these expressions of GROUP BY.
    Groups(Vec<Node>),
}

pub(crate) struct Proof<'a> {
    schema: &'a Schema,
    scan: &'a Scan,
    /// The query is inside of another one, whose names are not known.
    is_part: bool,
    last_group: Cell<usize>,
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
    pub(crate) fn new(schema: &'a Schema, scan: &'a Scan) -> Self {
        Self { schema, scan, is_part: false, last_group: Cell::new(ANCHORED) }
    }

    pub(crate) fn for_parts(schema: &'a Schema, scan: &'a Scan) -> Self {
        Self { is_part: true, ..Self::new(schema, scan) }
    }

    /// For a query of sharded tables that uses nothing of an enclosing one.
    pub(crate) fn query(&self, select: &SelectStmt) -> Option<(Output, Rest)> {
        self.select(select, None).filter(|(output, _)| output.is_spread)
    }

    /// For an UPDATE or DELETE that each shard runs for its own rows of the target.
    pub(crate) fn change(&self, statement: &NodeEnum) -> Option<()> {
        let (with, target, from, condition, returning, values) = match statement {
            NodeEnum::UpdateStmt(it) => (
                &it.with_clause,
                &it.relation,
                &it.from_clause,
                &it.where_clause,
                &it.returning_clause,
                &it.target_list[..],
            ),
            NodeEnum::DeleteStmt(it) => (
                &it.with_clause,
                &it.relation,
                &it.using_clause,
                &it.where_clause,
                &it.returning_clause,
                &[][..],
            ),
            _ => return None,
        };
        let scope = Scope { row: &Row::default(), queries: &self.with(with.as_ref(), None)?, outer: None };
        let target = self.table(target.as_ref()?, scope)?;
        let row = self.from(from, condition.as_deref(), Scope { row: &target, ..scope })?;
        let mut expressions = values.iter().chain(returning.iter().flat_map(|clause| &clause.exprs));
        expressions
            .try_for_each(|it| self.expression(it, Scope { row: &row, ..scope }, &mut Calls::default()))?;
        (row.groups == target.groups).then_some(())
    }

    fn with(&self, clause: Option<&WithClause>, outer: Option<&Scope<'_>>) -> Option<Vec<(String, Output)>> {
        let mut queries = Vec::new();
        for node in clause.iter().flat_map(|clause| &clause.ctes) {
            let (Some(NodeEnum::CommonTableExpr(query)), false) = (&node.node, clause?.recursive) else {
                return None;
            };
            let output = self.subquery(
                query.ctequery.as_deref(),
                Scope { row: &Row::default(), queries: &queries, outer },
            )?;
            queries.push((query.ctename.clone(), output.renamed(&query.aliascolnames)));
        }
        Some(queries)
    }

    fn subquery(&self, node: Option<&Node>, scope: Scope<'_>) -> Option<Output> {
        let NodeEnum::SelectStmt(select) = node?.node.as_ref()? else { return None };
        self.nested(select, scope)
    }

    fn nested(&self, select: &SelectStmt, scope: Scope<'_>) -> Option<Output> {
        let (output, rest) = self.select(select, Some(&scope))?;
        (rest == Rest::Nothing && select.locking_clause.is_empty()).then_some(output)
    }

    fn select(&self, select: &SelectStmt, outer: Option<&Scope<'_>>) -> Option<(Output, Rest)> {
        let scope =
            Scope { row: &Row::default(), queries: &self.with(select.with_clause.as_ref(), outer)?, outer };
        let is_cut = select.limit_count.is_some() || select.limit_offset.is_some();
        let is_sorted = is_cut || !select.sort_clause.is_empty();
        if select.into_clause.is_some()
            || !select.values_lists.is_empty()
            || !select.window_clause.is_empty()
            || !select.limit_count.iter().chain(&select.limit_offset).all(|it| is_constant(it))
        {
            return None;
        }
        if let (Some(left), Some(right)) = (&select.larg, &select.rarg) {
            let (mut left, right) = (self.nested(left, scope)?, self.nested(right, scope)?);
            // Their types may change.
            left.fields.iter_mut().for_each(|field| field.key = None);
            let appends = select.all && select.op() == SetOperation::SetopUnion && !is_sorted;
            return (appends && left.is_spread == right.is_spread).then_some((left, Rest::Nothing));
        }
        let row = self.from(&select.from_clause, select.where_clause.as_deref(), scope)?;
        let (scope, mut calls) = (Scope { row: &row, ..scope }, Calls::default());
        let fields =
            select.target_list.iter().map(|it| fields(it, scope)).collect::<Option<Vec<_>>>()?.concat();
        let groups: Vec<&Node> =
            select.group_clause.iter().map(|it| grouped(select, it, scope)).collect::<Option<_>>()?;
        let distinct_on: Vec<&Node> = select.distinct_clause.iter().filter(|it| it.node.is_some()).collect();
        let result_column = |node: &Node| position(&fields, &bare_name(node)?);
        let sorted = select.sort_clause.iter().filter_map(value).chain(distinct_on.iter().copied());
        let expressions: Vec<&Node> = sorted
            .filter(|it| result_column(it).is_none())
            .chain(&select.target_list)
            .chain(select.having_clause.as_deref())
            .chain(groups.iter().copied())
            .collect();
        expressions.iter().try_for_each(|it| self.expression(it, scope, &mut calls))?;
        if row.groups.is_empty() {
            let may_differ = !row.is_anchored && (is_cut || calls.is_ordered || !distinct_on.is_empty());
            return (!may_differ).then_some((Output { fields, is_spread: false }, Rest::Nothing));
        }
        let is_distinct_on_key = distinct_on.iter().any(|node| match result_column(node) {
            Some(at) => is_key(fields[at].key),
            None => are_named(&fields) && is_key(scope.key(node)),
        });
        let is_grouped = calls.has_aggregate || select.having_clause.is_some() || !groups.is_empty();
        let rest = if calls.windows.contains(&false) || !(distinct_on.is_empty() || is_distinct_on_key) {
            return None;
        } else if is_grouped && !groups.iter().any(|it| is_key(scope.key(it))) {
            expressions.into_iter().try_for_each(check).ok()?;
            Rest::Groups(groups.into_iter().cloned().collect())
        } else {
            let is_distinct = select.distinct_clause.is_empty()
                || is_distinct_on_key
                || fields.iter().any(|it| is_key(it.key));
            if is_sorted || !is_distinct { Rest::Order } else { Rest::Nothing }
        };
        Some((Output { fields, is_spread: true }, rest))
    }

    /// For an expression that has the right value on the shard of its row.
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
            NodeEnum::ColumnRef(_) => match (scope.column(node), &column_words(node)?[..]) {
                (Some((_, is_outer)), _) => calls.foreign += usize::from(is_outer),
                (None, [star]) if star == "*" => {}
                (None, [.., alias, star]) if star == "*" && scope.row.item(alias).is_some() => {}
                // A whole row, unless an enclosing query has such a column.
                (None, [alias]) if is_outermost && !self.is_part && scope.row.item(alias).is_some() => {}
                _ => return None,
            },
            _ => {}
        }
        check_outermost(node).ok()?;
        parts(node)?.into_iter().try_for_each(|part| self.expression(part, scope, calls))
    }

    fn aggregate(&self, call: &FuncCall, scope: Scope<'_>, calls: &mut Calls) -> Option<()> {
        let (name, foreign) = (function_name(call), calls.foreign);
        let mut inner: Vec<&Node> =
            call.args.iter().chain(&call.agg_order).chain(call.agg_filter.as_deref()).collect();
        if let Some(window) = &call.over {
            inner.extend(window.partition_clause.iter().chain(&window.order_clause));
            inner.extend(window.start_offset.as_deref().into_iter().chain(window.end_offset.as_deref()));
            calls.windows.push(window.partition_clause.iter().any(|it| is_key(scope.key(it))));
        }
        calls.has_aggregate |= call.over.is_none();
        calls.is_ordered |= call.over.is_some() || !crate::aggregate::is_aggregate(&name);
        inner.into_iter().try_for_each(|part| self.expression(part, scope, calls))?;
        // With columns of an enclosing query, it may aggregate the rows of that one.
        (calls.foreign == foreign && (is_any_aggregate(&name) || is_window_function(&name))).then_some(())
    }
}

/// Whether all rows with one value of the column are on one shard, also for NULL.
fn is_key(key: Option<ShardKey>) -> bool {
    key.is_some_and(|key| !key.is_padded && key.group != ANCHORED)
}

fn bare_name(node: &Node) -> Option<String> {
    <[String; 1]>::try_from(column_words(node)?).ok().map(|[name]| name)
}

/// The columns for one item of a query's list.
fn fields(target: &Node, scope: Scope<'_>) -> Option<Vec<Field>> {
    let mut fields = match column_words(value(target)?).as_deref() {
        Some([star]) if star == "*" => scope.row.fields.clone(),
        Some([.., alias, star]) if star == "*" => scope.row.item(alias)?.to_vec(),
        _ => vec![Field { name: name_of(target), key: scope.key(value(target)?) }],
    };
    for field in &mut fields {
        field.key.take_if(|key| key.group == ANCHORED);
    }
    Some(fields)
}

fn name_of(node: &Node) -> Option<String> {
    match node.node.as_ref()? {
        NodeEnum::ResTarget(target) if target.name.is_empty() => name_of(target.val.as_deref()?),
        NodeEnum::ResTarget(target) => Some(target.name.clone()),
        NodeEnum::FuncCall(call) => Some(function_name(call)),
        _ => column_words(node)?.pop(),
    }
}

/// The expression that an item of GROUP BY means. A column of FROM comes before one of the result.
fn grouped<'a>(select: &'a SelectStmt, item: &'a Node, scope: Scope<'_>) -> Option<&'a Node> {
    match bare_name(item) {
        None if matches!(item.node, Some(NodeEnum::AConst(_))) => at_position(select, item),
        Some(name) if position(&scope.row.fields, &name).is_none() => {
            let target = select.target_list.iter().find(|it| name_of(it).as_ref() == Some(&name));
            value(target?).filter(|_| are_named(&scope.row.fields))
        }
        _ => Some(item),
    }
}
