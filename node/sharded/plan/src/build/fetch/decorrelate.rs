//! Turns an aggregate that is computed for each row of a query into a join with all its groups.
//!
//! Fetched rows have no index, so `(SELECT sum(a) FROM t WHERE t.b = outer.c)` would read all of them for each row. The
//! shards can compute `SELECT b, sum(a) FROM t GROUP BY b`.

use pg_query::protobuf::{RangeVar, SelectStmt, SubLinkType};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;

use crate::bind::bound::{Bound, RelationId};
use crate::parse::expression::{is_aggregate, is_random};
use crate::parse::node::{conjuncts, function_name, is_bare_star, names, parts, parts_mut, sides, value};
use crate::parse::print::{parse, sql, statement_sql};
use crate::parse::scan::Scan;
use crate::parse::statement::read_one;
use crate::schema::database::Location;
use crate::schema::shape::Column;

/// The query with its first such subquery as a join.
pub(super) fn as_join(bound: &Bound<'_>, scan: &Scan, select: &SelectStmt) -> Option<String> {
    let mut select = select.clone();
    for target in &mut select.target_list {
        // It would get the columns of the join.
        if value(target).is_some_and(is_bare_star) {
            let [only] = &select.from_clause[..] else { return None };
            let alias = escape_identifier(Table::of(bound, only)?.alias());
            *parts_mut(target)?.pop()? = parse(&format!("{alias}.*")).ok()?;
        }
    }
    let mut items = Vec::new();
    select.from_clause.iter_mut().try_for_each(|item| add_items(item, &mut items))?;
    let targets = select.target_list.iter_mut().filter(|_| select.group_clause.is_empty());
    let mut open: Vec<&mut Node> = targets.chain(select.where_clause.as_deref_mut()).collect();
    while let Some(node) = open.pop() {
        if let Some(NodeEnum::SubLink(link)) = &mut node.node
            && link.sub_link_type() == SubLinkType::ExprSublink
            && let Some(NodeEnum::SelectStmt(inner)) = &mut link.subselect.as_mut()?.node
            && items.iter_mut().any(|item| join(bound, scan, inner, item).is_some())
        {
            return statement_sql(NodeEnum::SelectStmt(Box::new(select))).ok();
        }
        open.extend(parts_mut(node).into_iter().flatten());
    }
    None
}

/// Collects the items inside of joins. `None` if a join merges or renames columns.
pub(super) fn add_items<'a>(node: &'a mut Node, items: &mut Vec<&'a mut Node>) -> Option<()> {
    match node {
        Node { node: Some(NodeEnum::JoinExpr(join)) } => {
            (!join.is_natural && join.using_clause.is_empty() && join.alias.is_none()).then_some(())?;
            join.larg.iter_mut().chain(&mut join.rarg).try_for_each(|side| add_items(side, items))?;
        }
        _ => items.push(node),
    }
    Some(())
}

/// Joins the groups of `inner` to `item`, and makes `inner` read them. Changes nothing if it returns `None`.
fn join(bound: &Bound<'_>, scan: &Scan, inner: &mut SelectStmt, item: &mut Node) -> Option<()> {
    let ([from], [target]) = (&inner.from_clause[..], &inner.target_list[..]) else { return None };
    let (own, outer) = (Table::of(bound, from)?, Table::of(bound, item)?);
    let bare = SelectStmt { op: inner.op, limit_option: inner.limit_option, ..SelectStmt::default() };
    let rest =
        SelectStmt { from_clause: Vec::new(), target_list: Vec::new(), where_clause: None, ..inner.clone() };
    let is_sharded = matches!(bound.table(own.relation)?.location, Location::Sharded(_));
    (!bound.queries[bound.relations[own.relation].query].is_compared).then_some(())?;
    (rest == bare && is_sharded && own.alias() != outer.alias() && bound.functions.is_portable(target))
        .then_some(())?;
    let name = scan.unused_prefix();
    let (mut columns, mut on, mut filters) = (Vec::new(), Vec::new(), vec!["true".to_owned()]);
    for condition in conjuncts(inner.where_clause.as_deref()?) {
        if own.computes(condition) {
            filters.push(sql(condition).ok()?);
            continue;
        }
        let (left, right) = sides(condition)
            .find(|(left, right)| own.column(left).is_some() && own.column(right).is_none())?;
        let (grouped, other) = (own.column(left)?, outer.column(right)?);
        // Otherwise a row could match several groups.
        grouped.compares_exactly_with(other).then_some(())?;
        on.push(format!("{name}.{name}{} = {}", columns.len(), sql(right).ok()?));
        columns.push(sql(left).ok()?);
    }
    let (groups, mut target) = (columns.join(", "), target.clone());
    read_aggregates(&mut target, &own, &name, &mut columns)?;
    (!on.is_empty() && columns.len() > on.len()).then_some(())?;
    let list: Vec<_> =
        columns.iter().enumerate().map(|(at, column)| format!("{column} AS {name}{at}")).collect();
    let joined = format!(
        "SELECT FROM {} LEFT JOIN (SELECT {} FROM {} WHERE ({}) GROUP BY {groups}) AS {name} ON {}",
        outer.sql(),
        list.join(", "),
        own.sql(),
        filters.join(") AND ("),
        on.join(" AND ")
    );
    let NodeEnum::SelectStmt(mut joined) = read_one(&joined).ok()?.node else { return None };
    *item = joined.from_clause.pop()?;
    *inner = SelectStmt { target_list: vec![target], ..bare };
    Some(())
}

/// Adds the aggregates of an expression to `columns`, and makes it read them from the item `name`.
fn read_aggregates(node: &mut Node, own: &Table<'_>, name: &str, columns: &mut Vec<String>) -> Option<()> {
    let function = match &node.node {
        Some(NodeEnum::FuncCall(call)) if is_aggregate(&function_name(call)) => function_name(call),
        _ => {
            return parts_mut(node)?
                .into_iter()
                .try_for_each(|part| read_aggregates(part, own, name, columns));
        }
    };
    parts(node)?.into_iter().all(|part| own.computes(part) && is_harmless(part)).then_some(())?;
    let column = format!("{name}.{name}{}", columns.len());
    columns.push(sql(node).ok()?);
    let value = if function == "count" { format!("coalesce({column}, 0)") } else { column };
    // The column of the result keeps its name.
    *node = parse(&format!("(SELECT {value} AS \"{function}\")")).ok()?;
    Some(())
}

/// It is also computed for rows that the statement does not ask for, so it must not divide, cast or call.
fn is_harmless(node: &Node) -> bool {
    let may_fail = match &node.node {
        Some(NodeEnum::AExpr(it)) => {
            !matches!(&names(&it.name).concat()[..], "+" | "-" | "*" | "=" | "<>" | "<" | ">" | "<=" | ">=")
        }
        other => matches!(other, Some(NodeEnum::FuncCall(_) | NodeEnum::TypeCast(_))),
    };
    !may_fail && parts(node).into_iter().flatten().all(is_harmless)
}

/// One mention of a table.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) bound: &'a Bound<'a>,
    pub(super) relation: RelationId,
    pub(super) range: &'a RangeVar,
}

impl<'a> Table<'a> {
    pub(super) fn of(bound: &'a Bound<'a>, item: &'a Node) -> Option<Self> {
        let Some(NodeEnum::RangeVar(range)) = &item.node else { return None };
        let is_plain = range.inh && range.alias.iter().all(|it| it.colnames.is_empty());
        is_plain.then_some(Self { bound, relation: bound.references.table(range)?, range })
    }

    pub(super) fn alias(&self) -> &'a str {
        self.range.alias.as_ref().map_or(&self.range.relname, |alias| &alias.aliasname)
    }

    pub(super) fn sql(&self) -> String {
        let path = super::mentions::written_path(self.range);
        self.range
            .alias
            .iter()
            .fold(path, |path, alias| format!("{path} AS {}", escape_identifier(&alias.aliasname)))
    }

    pub(super) fn column(&self, node: &Node) -> Option<&'a Column> {
        self.bound.definition(self.bound.column(node).filter(|it| it.relation == self.relation)?)
    }

    /// Whether the expression depends only on one row of the table.
    fn computes(&self, node: &Node) -> bool {
        match &node.node {
            Some(NodeEnum::ColumnRef(_)) => self.column(node).is_some(),
            Some(NodeEnum::FuncCall(call))
                if is_random(&function_name(call)) || is_aggregate(&function_name(call)) =>
            {
                false
            }
            _ => self
                .bound
                .functions
                .operands(node)
                .is_some_and(|parts| parts.into_iter().all(|part| self.computes(part))),
        }
    }
}
