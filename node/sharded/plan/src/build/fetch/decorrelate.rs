//! Turns an aggregate that is computed for each row of a query into a join with all its groups.
//!
//! ```text
//! before  SELECT (SELECT sum(a) FROM t WHERE t.b = o.c) FROM o
//! after   SELECT (SELECT g.g1) FROM o LEFT JOIN (SELECT b AS g0, sum(a) AS g1 FROM t GROUP BY b) g ON g.g0 = o.c
//! ```
//!
//! Fetched rows have no index, so the first form would read all rows of `t` for each row of `o`. In the second form, the shards
//! can compute the groups. The code calls `t` the *inner* table, and `o` the *outer* one.

use pg_query::protobuf::{SelectStmt, SubLinkType};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;

use super::from_items::{FromTable, is_select_from_where, parse_item, without_clauses, without_joins};
use super::pushdown::is_call;
use crate::bind::bound::Bound;
use crate::parse::expression::{is_aggregate, is_random};
use crate::parse::node::{conjuncts, function_name, is_bare_star, names, parts, parts_mut, sides, value};
use crate::parse::print::{parse, sql, statement_sql};
use crate::parse::scan::Scan;
use crate::schema::database::Location;

/// The query with one such subquery as a join. `None` if it has none.
pub(super) fn rewrite(bound: &Bound<'_>, scan: &Scan, select: &SelectStmt) -> Option<String> {
    let mut select = select.clone();
    qualify_stars(bound, &mut select)?;
    let mut items = without_joins(&mut select.from_clause)?;

    // After GROUP BY, the select list could not use the columns of the join.
    let mut pending: Vec<&mut Node> = Vec::new();
    if select.group_clause.is_empty() {
        pending.extend(&mut select.target_list);
    }
    pending.extend(select.where_clause.as_deref_mut());

    while let Some(node) = pending.pop() {
        if let Some(NodeEnum::SubLink(link)) = &mut node.node
            && link.sub_link_type() == SubLinkType::ExprSublink
            && let Some(NodeEnum::SelectStmt(subquery)) = &mut link.subselect.as_mut()?.node
            && items.iter_mut().any(|item| join_groups(bound, scan, subquery, item).is_some())
        {
            return statement_sql(NodeEnum::SelectStmt(Box::new(select))).ok();
        }
        pending.extend(parts_mut(node).into_iter().flatten());
    }
    None
}

/// Turns `*` into `table.*`, because it would also get the columns of the new join. `None` if FROM is more than one table.
fn qualify_stars(bound: &Bound<'_>, select: &mut SelectStmt) -> Option<()> {
    for output in &mut select.target_list {
        if value(output).is_some_and(is_bare_star) {
            let [item] = &select.from_clause[..] else { return None };
            let alias = escape_identifier(FromTable::of(bound, item)?.alias());
            *parts_mut(output)?.pop()? = parse(&format!("{alias}.*")).ok()?;
        }
    }
    Some(())
}

/// Joins the groups of the subquery's table to `item`, and makes the subquery read them. Changes nothing if it returns `None`.
fn join_groups(bound: &Bound<'_>, scan: &Scan, subquery: &mut SelectStmt, item: &mut Node) -> Option<()> {
    let [from] = &subquery.from_clause[..] else { return None };
    let [output] = &subquery.target_list[..] else { return None };
    let inner = FromTable::of(bound, from)?;
    let outer = FromTable::of(bound, item)?;

    let can_join = matches!(bound.table(inner.relation)?.location, Location::Sharded(_))
        && !bound.queries[bound.relations[inner.relation].query].is_compared
        && is_select_from_where(subquery)
        && inner.alias() != outer.alias()
        && bound.functions.is_portable(output);
    if !can_join {
        return None;
    }

    let mut groups = Groups::new(inner, outer, scan.unused_prefix());
    for condition in conjuncts(subquery.where_clause.as_deref()?) {
        groups.add_condition(condition)?;
    }
    let mut output = output.clone();
    groups.move_aggregates(&mut output)?;

    *item = groups.joined_item()?;
    *subquery = SelectStmt { target_list: vec![output], ..without_clauses(subquery) };
    Some(())
}

/// The parts of the new join. If a method returns `None`, the subquery cannot become a join.
struct Groups<'a> {
    inner: FromTable<'a>,
    outer: FromTable<'a>,
    /// The name of the groups. With a number, it names one of their columns: first the keys, then the aggregates.
    alias: String,
    /// The conditions on the inner table alone.
    filters: Vec<String>,
    /// The inner table's columns that the subquery compares with the outer table, and the condition of the join for each.
    keys: Vec<String>,
    on: Vec<String>,
    aggregates: Vec<String>,
}

impl<'a> Groups<'a> {
    fn new(inner: FromTable<'a>, outer: FromTable<'a>, alias: String) -> Self {
        let filters = vec!["true".to_owned()];
        Self { inner, outer, alias, filters, keys: Vec::new(), on: Vec::new(), aggregates: Vec::new() }
    }

    /// The condition must be on the inner table alone, or an equality of an inner and an outer column.
    fn add_condition(&mut self, condition: &Node) -> Option<()> {
        if self.needs_only_inner_row(condition) {
            self.filters.push(sql(condition).ok()?);
            return Some(());
        }

        let is_inner = |side: &Node| self.inner.column(side).is_some();
        let (key, other) = sides(condition).find(|(key, other)| is_inner(key) && !is_inner(other))?;
        // Otherwise a row could match several groups.
        if !self.inner.column(key)?.compares_exactly_with(self.outer.column(other)?) {
            return None;
        }

        self.on.push(format!("{} = {}", self.next_column(), sql(other).ok()?));
        self.keys.push(sql(key).ok()?);
        Some(())
    }

    /// Moves the aggregates of an expression into the groups, and makes the expression read them from there.
    fn move_aggregates(&mut self, node: &mut Node) -> Option<()> {
        let function = match &node.node {
            Some(NodeEnum::FuncCall(call)) if is_aggregate(&function_name(call)) => function_name(call),
            _ => return parts_mut(node)?.into_iter().try_for_each(|part| self.move_aggregates(part)),
        };
        if !parts(node)?.into_iter().all(|part| self.needs_only_inner_row(part) && is_harmless(part)) {
            return None;
        }

        let column = self.next_column();
        self.aggregates.push(sql(node).ok()?);

        // A row without a group gets NULL from the join, but its count is 0.
        let value = if function == "count" { format!("coalesce({column}, 0)") } else { column };
        // The column of the result keeps its name.
        *node = parse(&format!("(SELECT {value} AS \"{function}\")")).ok()?;
        Some(())
    }

    /// The item of FROM that replaces the outer table.
    fn joined_item(self) -> Option<Node> {
        if self.keys.is_empty() || self.aggregates.is_empty() {
            return None;
        }

        let alias = &self.alias;
        let columns = self.keys.iter().chain(&self.aggregates).enumerate();
        let list: Vec<_> = columns.map(|(at, column)| format!("{column} AS {alias}{at}")).collect();
        let groups = format!(
            "SELECT {} FROM {} WHERE ({}) GROUP BY {}",
            list.join(", "),
            self.inner.sql(),
            self.filters.join(") AND ("),
            self.keys.join(", ")
        );

        let outer = self.outer.sql();
        let on = self.on.join(" AND ");
        parse_item(&format!("SELECT FROM {outer} LEFT JOIN ({groups}) AS {alias} ON {on}"))
    }

    /// The name that the next key or aggregate gets.
    fn next_column(&self) -> String {
        let alias = &self.alias;
        format!("{alias}.{alias}{}", self.keys.len() + self.aggregates.len())
    }

    /// Whether the expression is portable, and depends only on one row of the inner table.
    fn needs_only_inner_row(&self, node: &Node) -> bool {
        if let Some(NodeEnum::ColumnRef(_)) = &node.node {
            return self.inner.column(node).is_some();
        }
        if is_call(node, is_random) || is_call(node, is_aggregate) {
            return false;
        }

        let operands = self.inner.bound.functions.operands(node);
        operands
            .is_some_and(|operands| operands.into_iter().all(|operand| self.needs_only_inner_row(operand)))
    }
}

/// An aggregate's argument is also computed for rows that the statement does not ask for, so it must not divide, cast or call.
/// Unlike `Functions::is_harmless`, this allows `+`, `-` and `*`. If they overflow, the router tries a cautious plan.
fn is_harmless(node: &Node) -> bool {
    let may_fail = match &node.node {
        Some(NodeEnum::AExpr(operation)) => {
            let operator = names(&operation.name).concat();
            !matches!(operator.as_str(), "+" | "-" | "*" | "=" | "<>" | "<" | ">" | "<=" | ">=")
        }
        Some(NodeEnum::FuncCall(_) | NodeEnum::TypeCast(_)) => true,
        _ => false,
    };
    !may_fail && parts(node).into_iter().flatten().all(is_harmless)
}
