//! Groups a sharded table before its join, so that only the groups move: eager aggregation.
//!
//! `SELECT u.name, sum(o.n) FROM u LEFT JOIN o ON o.u = u.id GROUP BY 1` needs only `SELECT u, sum(n) FROM o GROUP BY u`.
//! The table is grouped by all its columns that the rest of the query uses, so the rows of a group join alike.

use std::collections::BTreeSet;

use pg_query::protobuf::{AExprKind, FuncCall};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::Type;

use super::decorrelate::{Table, add_items};
use super::pushdown::{findings, is_call, is_plain};
use super::source::Guess;
use crate::bind::bound::{Bound, Query, QueryId};
use crate::parse::expression::{is_aggregate, is_one_of, is_random};
use crate::parse::node::{as_reference, conjuncts, function_name, integer, names, parts, parts_mut, sides};
use crate::parse::print::{parse, sql, statement_sql};
use crate::parse::scan::Scan;
use crate::parse::statement::read_one;
use crate::schema::database::Location;

/// Each table that is tried costs a copy of the query.
const TABLES_MAX: usize = 8;
/// The partial aggregates are named with the statement's unused prefix, this word and a number.
const PARTIAL: &str = "partial";

/// The query with the groups of one table in that table's place. It relies on the types of the table's columns.
pub(super) fn grouped_first<'a>(
    bound: &'a Bound<'a>,
    scan: &Scan,
    id: QueryId,
) -> Option<(String, Table<'a>)> {
    let query = &bound.queries[id];
    let select = query.select()?;
    if query.is_compared
        || !query.distinct_on.is_empty()
        || !select.window_clause.is_empty()
        || is_plain(bound, select)
    {
        return None;
    }
    let tables =
        (0..bound.relations.len()).filter(|it| bound.relations[*it].query == id).filter_map(|relation| {
            let table = bound.table(relation)?;
            (matches!(table.location, Location::Sharded(_)) && table.shape?.is_plain).then_some(Table {
                bound,
                relation,
                range: table.range,
            })
        });
    tables.take(TABLES_MAX).find_map(|table| {
        Grouping { table, name: scan.unused_prefix() + PARTIAL, keys: BTreeSet::new(), calls: Vec::new() }
            .rewrite(query)
            .map(|sql| (sql, table))
    })
}

/// Whether [`grouped_first`] seems to have written the subquery. Only the order of fetching depends on it.
pub(super) fn is_partial(query: &Query<'_>) -> bool {
    let name = query.outputs.last().and_then(|it| it.field.name.as_ref()?.split_once('_'));
    name.is_some_and(|(prefix, rest)| prefix.starts_with("quartet") && rest.starts_with(PARTIAL))
}

struct Grouping<'a> {
    table: Table<'a>,
    name: String,
    /// The columns that the query uses outside of `calls` and of the table's own conditions.
    keys: BTreeSet<&'a str>,
    /// The aggregates that the shards compute.
    calls: Vec<String>,
}

impl Grouping<'_> {
    fn rewrite(mut self, query: &Query<'_>) -> Option<String> {
        let (Table { bound, relation, .. }, mut select) = (self.table, query.select()?.clone());
        for (at, target) in select.target_list.iter_mut().enumerate() {
            self.expression(target)?;
            let Some(NodeEnum::ResTarget(target)) = &mut target.node else { return None };
            target.name.clone_from(query.output(at)?.field.name.as_ref()?);
        }
        let sorted =
            select.sort_clause.iter_mut().zip(&query.order).filter(|(_, term)| term.output.is_none());
        sorted
            .map(|(node, _)| node)
            .chain(select.having_clause.as_deref_mut())
            .try_for_each(|it| self.expression(it))?;
        for term in query.groups.iter().filter(|it| it.output.is_none()) {
            self.expression(&mut term.value?.clone())?;
        }
        // A table that probably gives few rows is better read first, to restrict the others.
        let found = findings(bound, std::slice::from_ref(query))
            .remove(&relation)
            .filter(|it| it.guess >= Guess::Filtered)?;
        select.from_clause.iter_mut().try_for_each(|it| self.item(it, &found.applied))?;
        select.where_clause.iter_mut().try_for_each(|it| self.condition(it, &found.applied))?;

        let (primary, mut items) = (&bound.table(relation)?.shape?.primary, Vec::new());
        let is_unique = !primary.is_empty() && primary.iter().all(|it| self.keys.contains(it.as_str()));
        select.from_clause.iter_mut().try_for_each(|item| add_items(item, &mut items))?;
        // Without a key, an empty table would give one row.
        if is_unique || self.keys.is_empty() || self.calls.is_empty() || items.len() < 2 {
            return None;
        }
        let item =
            items.into_iter().find(|it| Table::of(bound, it).is_some_and(|it| it.relation == relation))?;
        *item = self.groups(&found.conditions)?;
        statement_sql(NodeEnum::SelectStmt(Box::new(select))).ok()
    }

    /// The item of FROM that replaces the table.
    fn groups(&self, conditions: &[String]) -> Option<Node> {
        let keys = self.keys.iter().map(|it| escape_identifier(it)).collect::<Vec<_>>().join(", ");
        let calls: Vec<_> =
            self.calls.iter().enumerate().map(|(at, call)| format!("{call} AS {}{at}", self.name)).collect();
        let conditions = if conditions.is_empty() { "true".into() } else { conditions.join(") AND (") };
        let text = format!(
            "SELECT FROM (SELECT {keys}, {} FROM {} WHERE ({conditions}) GROUP BY {keys}) AS {}",
            calls.join(", "),
            self.table.sql(),
            escape_identifier(self.table.alias())
        );
        let NodeEnum::SelectStmt(mut select) = read_one(&text).ok()?.node else { return None };
        select.from_clause.pop()
    }

    /// Rewrites the conditions of joins. `None` if an item can see the table's columns.
    fn item(&mut self, node: &mut Node, applied: &[Node]) -> Option<()> {
        match node.node.as_mut()? {
            NodeEnum::JoinExpr(join) => {
                join.larg.iter_mut().chain(&mut join.rarg).try_for_each(|it| self.item(it, applied))?;
                join.quals.iter_mut().try_for_each(|it| self.condition(it, applied))
            }
            NodeEnum::RangeSubselect(it) => (!it.lateral).then_some(()),
            other => matches!(other, NodeEnum::RangeVar(_)).then_some(()),
        }
    }

    /// Removes the parts that are `applied` before the grouping.
    fn condition(&mut self, node: &mut Node, applied: &[Node]) -> Option<()> {
        if conjuncts(node).len() > 1 {
            return parts_mut(node)?.into_iter().try_for_each(|it| self.condition(it, applied));
        }
        if applied.contains(node) {
            *node = parse("true").ok()?;
            return Some(());
        }
        let before = std::mem::take(&mut self.keys);
        self.expression(node)?;
        // An equality of expressions restricts the fetch of a table, but not that of its groups.
        (self.keys.is_empty() || sides(node).all(|(side, _)| as_reference(side).is_some()))
            .then(|| self.keys.extend(before))
    }

    /// Rewrites the aggregates, and notes the keys. `None` if the value could differ between the rows of a group.
    fn expression(&mut self, node: &mut Node) -> Option<()> {
        let bound = self.table.bound;
        bound.functions.operands(node).filter(|_| !is_call(node, is_random))?;
        match node.node.as_ref()? {
            NodeEnum::ColumnRef(reference) => {
                bound.column(node)?;
                if let Some(column) = self.table.column(node) {
                    // Equal values of these types cannot be told apart.
                    let is_exact = column.oid == Type::DATE.oid()
                        || (column.compares_exactly_with(column) && column.oid != Type::BPCHAR.oid());
                    (is_exact && !column.domain && reference.fields.len() <= 2).then_some(())?;
                    self.keys.insert(&column.name);
                }
            }
            NodeEnum::FuncCall(call) if is_aggregate(&function_name(call)) => {
                if let Some(combined) = self.combined(call) {
                    *node = parse(&combined).ok()?;
                    return Some(());
                }
                // Any other aggregate sees each group once, so it must ignore repeated values.
                (call.agg_distinct || is_one_of("min max bool_and bool_or every", &function_name(call)))
                    .then_some(())?;
            }
            _ => {}
        }
        parts_mut(node)?.into_iter().try_for_each(|it| self.expression(it))
    }

    /// An aggregate of the table's rows, computed from its groups. An outer join gives NULLs for one row without a match.
    fn combined(&mut self, call: &FuncCall) -> Option<String> {
        (!call.agg_distinct && call.agg_filter.is_none() && call.agg_order.is_empty()).then_some(())?;
        let (Table { bound, relation, .. }, name) = (self.table, function_name(call));
        if call.agg_star && name == "count" {
            return Some(format!("coalesce(sum(coalesce({}, 1)), 0)::int8", self.partial("count", "*")));
        }
        let [argument] = &call.args[..] else { return None };
        let (kind, columns) = (self.type_of(argument)?, &bound.table(relation)?.shape?.columns);
        let renamed = bound
            .references
            .renamed(argument, |it| [self.table.alias().to_owned(), columns[it.at].name.clone()]);
        let value = &sql(&renamed).ok()?;
        Some(match (&name[..], kind) {
            ("count", _) => format!("coalesce(sum({}), 0)::int8", self.partial("count", value)),
            ("sum", Type::INT2 | Type::INT4) => format!("sum({})::int8", self.partial("sum", value)),
            ("sum", Type::INT8 | Type::NUMERIC) | ("min" | "max", _) => {
                format!("{name}({})", self.partial(&name, value))
            }
            ("avg", Type::INT2 | Type::INT4 | Type::INT8 | Type::NUMERIC) => {
                format!(
                    "sum({}) / nullif(sum({}), 0)",
                    self.partial("sum", value),
                    self.partial("count", value)
                )
            }
            _ => return None,
        })
    }

    /// The column of the groups that has this aggregate.
    fn partial(&mut self, function: &str, value: &str) -> String {
        let call = format!("{function}({value})");
        let at = self.calls.iter().position(|it| *it == call).unwrap_or(self.calls.len());
        self.calls.extend((at == self.calls.len()).then_some(call));
        format!("{}.{}{at}", escape_identifier(self.table.alias()), self.name)
    }

    /// The type of a value that is NULL for a row of NULLs. It is also computed for rows without a match, so it must not
    /// fail, as a product of integers could.
    fn type_of(&self, node: &Node) -> Option<Type> {
        let Some(NodeEnum::AExpr(it)) = &node.node else {
            return Type::from_oid(self.table.column(node).filter(|it| !it.domain)?.oid);
        };
        let operands = parts(node)?.into_iter().filter(|it| integer(it).is_none());
        let kinds: Vec<Type> = operands.map(|it| self.type_of(it)).collect::<Option<_>>()?;
        (it.kind() == AExprKind::AexprOp
            && is_one_of("+ - *", &names(&it.name).concat())
            && kinds.contains(&Type::NUMERIC)
            && kinds.iter().all(|it| [Type::INT2, Type::INT4, Type::INT8, Type::NUMERIC].contains(it)))
        .then_some(Type::NUMERIC)
    }
}
