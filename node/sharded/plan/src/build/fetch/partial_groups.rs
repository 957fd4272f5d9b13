//! Groups a sharded table before its join, so that only the groups move: eager aggregation.
//!
//! ```text
//! before  SELECT u.name, sum(o.n) FROM u LEFT JOIN o ON o.u = u.id GROUP BY 1
//! after   SELECT u.name, sum(o.partial0) FROM u LEFT JOIN (SELECT u, sum(n) AS partial0 FROM o GROUP BY u) o ON o.u = u.id GROUP BY 1
//! ```
//!
//! The table is grouped by all its columns that the rest of the query uses, its *keys*. So all rows of a group have the same partners.

use std::collections::BTreeSet;

use pg_query::protobuf::{AExprKind, FuncCall, SelectStmt};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::Type;

use super::from_items::{FromTable, parse_item, without_joins};
use super::pushdown::{self, has_identical_equals, is_call, is_row_by_row};
use super::source::Guess;
use crate::bind::bound::{Bound, ColumnId, Query, QueryId, RelationId};
use crate::parse::expression::{is_aggregate, is_one_of, is_random};
use crate::parse::node::{as_reference, conjuncts, function_name, integer, names, parts, parts_mut, sides};
use crate::parse::print::{parse, sql, statement_sql};
use crate::parse::scan::Scan;
use crate::schema::database::Location;

/// How many tables of a query are tried. Each costs a copy of the query.
const TABLES_MAX: usize = 8;
/// The partial aggregates are named with the statement's unused prefix, this word and a number.
const PARTIAL: &str = "partial";
const EXACT_NUMBERS: [Type; 4] = [Type::INT2, Type::INT4, Type::INT8, Type::NUMERIC];

/// The query with the groups of one table in that table's place, and that table. It relies on the types of the table's columns.
pub(super) fn rewrite<'a>(bound: &'a Bound<'a>, scan: &Scan, id: QueryId) -> Option<(String, FromTable<'a>)> {
    let query = &bound.queries[id];
    let select = query.select()?;
    if query.is_compared
        || !query.distinct_on.is_empty()
        || !select.window_clause.is_empty()
        || is_row_by_row(bound, select)
    {
        return None;
    }

    let relations = (0..bound.relations.len()).filter(|relation| bound.relations[*relation].query == id);
    let tables = relations.filter_map(|relation| plain_sharded_table(bound, relation));
    tables.take(TABLES_MAX).find_map(|table| {
        let prefix = scan.unused_prefix() + PARTIAL;
        let grouping = Grouping { table, prefix, keys: BTreeSet::new(), partials: Vec::new() };
        Some((grouping.rewrite_query(query)?, table))
    })
}

/// Whether [`rewrite`] seems to have written the subquery. Only the order of fetching depends on it.
pub(super) fn is_partial(query: &Query<'_>) -> bool {
    let last_name = query.outputs.last().and_then(|output| output.field.name.as_ref());
    let Some((prefix, rest)) = last_name.and_then(|name| name.split_once('_')) else { return false };
    prefix.starts_with("quartet") && rest.starts_with(PARTIAL)
}

fn plain_sharded_table<'a>(bound: &'a Bound<'a>, relation: RelationId) -> Option<FromTable<'a>> {
    let table = bound.table(relation)?;
    let is_wanted = matches!(table.location, Location::Sharded(_)) && table.shape?.is_plain;
    is_wanted.then_some(FromTable { bound, relation, range: table.range })
}

/// The attempt to group one table. It works on a copy of the query. If a method returns `None`, the attempt is given up.
struct Grouping<'a> {
    table: FromTable<'a>,
    /// With a number, it names a partial aggregate.
    prefix: String,
    /// The table's columns that the query uses outside of `partials` and of the table's own conditions.
    keys: BTreeSet<&'a str>,
    /// The aggregates that the shards compute.
    partials: Vec<String>,
}

impl Grouping<'_> {
    fn rewrite_query(mut self, query: &Query<'_>) -> Option<String> {
        let FromTable { bound, relation, .. } = self.table;
        let mut select = query.select()?.clone();
        self.rewrite_outputs(query, &mut select)?;

        // A table that probably gives few rows is better read first, to restrict the others.
        let pushdown = pushdown::find(bound, std::slice::from_ref(query)).remove(&relation)?;
        if pushdown.guess < Guess::Filtered {
            return None;
        }

        for item in &mut select.from_clause {
            self.rewrite_joins(item, &pushdown.applied)?;
        }
        if let Some(condition) = &mut select.where_clause {
            self.rewrite_condition(condition, &pushdown.applied)?;
        }

        let primary_key = &bound.table(relation)?.shape?.primary;
        let has_one_row_per_group =
            !primary_key.is_empty() && primary_key.iter().all(|name| self.keys.contains(name.as_str()));
        let items = without_joins(&mut select.from_clause)?;
        // Without keys, an empty table would give one row.
        if has_one_row_per_group || self.keys.is_empty() || self.partials.is_empty() || items.len() < 2 {
            return None;
        }

        let is_table =
            |item: &Node| FromTable::of(bound, item).is_some_and(|table| table.relation == relation);
        let item = items.into_iter().find(|item| is_table(item))?;
        *item = self.grouped_table(&pushdown.conditions)?;
        statement_sql(NodeEnum::SelectStmt(Box::new(select))).ok()
    }

    /// Rewrites the select list, ORDER BY and HAVING, and collects the keys of GROUP BY.
    fn rewrite_outputs(&mut self, query: &Query<'_>, select: &mut SelectStmt) -> Option<()> {
        for (at, output) in select.target_list.iter_mut().enumerate() {
            self.rewrite_expression(output)?;

            // The column of the result keeps its name.
            let Some(NodeEnum::ResTarget(output)) = &mut output.node else { return None };
            output.name.clone_from(query.output(at)?.field.name.as_ref()?);
        }

        // An item that names an output needs nothing more.
        for (item, term) in select.sort_clause.iter_mut().zip(&query.order) {
            if term.output.is_none() {
                self.rewrite_expression(item)?;
            }
        }
        if let Some(having) = &mut select.having_clause {
            self.rewrite_expression(having)?;
        }
        for term in query.groups.iter().filter(|term| term.output.is_none()) {
            self.rewrite_expression(&mut term.value?.clone())?;
        }
        Some(())
    }

    /// Rewrites the ON clauses in an item of FROM. Gives up at an item that can see the table's columns, such as LATERAL.
    fn rewrite_joins(&mut self, item: &mut Node, applied: &[Node]) -> Option<()> {
        match item.node.as_mut()? {
            NodeEnum::JoinExpr(join) => {
                for side in join.larg.iter_mut().chain(&mut join.rarg) {
                    self.rewrite_joins(side, applied)?;
                }
                if let Some(on) = &mut join.quals {
                    self.rewrite_condition(on, applied)?;
                }
                Some(())
            }
            NodeEnum::RangeSubselect(subquery) if !subquery.lateral => Some(()),
            NodeEnum::RangeVar(_) => Some(()),
            _ => None,
        }
    }

    /// Removes the parts that are `applied` before the grouping, and rewrites the others.
    fn rewrite_condition(&mut self, condition: &mut Node, applied: &[Node]) -> Option<()> {
        if conjuncts(condition).len() > 1 {
            return parts_mut(condition)?
                .into_iter()
                .try_for_each(|part| self.rewrite_condition(part, applied));
        }
        if applied.contains(condition) {
            *condition = parse("true").ok()?;
            return Some(());
        }

        let earlier_keys = std::mem::take(&mut self.keys);
        self.rewrite_expression(condition)?;
        let uses_table = !self.keys.is_empty();
        self.keys.extend(earlier_keys);

        // An equality of expressions restricts the fetch of a table, but not that of its groups.
        if uses_table && sides(condition).any(|(side, _)| as_reference(side).is_none()) {
            return None;
        }
        Some(())
    }

    /// Rewrites the aggregates, and collects the keys. Gives up if the value could differ between the rows of a group.
    fn rewrite_expression(&mut self, node: &mut Node) -> Option<()> {
        let bound = self.table.bound;
        if bound.functions.operands(node).is_none() || is_call(node, is_random) {
            return None;
        }

        match node.node.as_ref()? {
            NodeEnum::ColumnRef(reference) => {
                bound.column(node)?;
                if let Some(column) = self.table.column(node) {
                    let can_be_key = column.oid == Type::DATE.oid() || has_identical_equals(column);
                    let names_schema = reference.fields.len() > 2;
                    if !can_be_key || column.domain || names_schema {
                        return None;
                    }
                    self.keys.insert(&column.name);
                }
            }
            NodeEnum::FuncCall(call) if is_aggregate(&function_name(call)) => {
                if let Some(combined) = self.combine_partials(call) {
                    *node = parse(&combined).ok()?;
                    return Some(());
                }

                // Any other aggregate sees each group once, so it must ignore repeated values.
                if !call.agg_distinct && !is_one_of("min max bool_and bool_or every", &function_name(call)) {
                    return None;
                }
            }
            _ => {}
        }

        parts_mut(node)?.into_iter().try_for_each(|part| self.rewrite_expression(part))
    }

    /// An expression that computes an aggregate of the table's rows from its groups. `None` only means that there is none.
    fn combine_partials(&mut self, call: &FuncCall) -> Option<String> {
        if call.agg_distinct || call.agg_filter.is_some() || !call.agg_order.is_empty() {
            return None;
        }

        let function = function_name(call);
        if call.agg_star && function == "count" {
            // Where an outer join finds no group, it gives one row with NULLs.
            return Some(format!("coalesce(sum(coalesce({}, 1)), 0)::int8", self.add_partial("count", "*")));
        }

        let [argument] = &call.args[..] else { return None };
        let kind = self.type_of(argument)?;
        let value = &self.sql_on_table(argument)?;

        match (function.as_str(), kind) {
            ("count", _) => Some(format!("coalesce(sum({}), 0)::int8", self.add_partial("count", value))),
            ("sum", Type::INT2 | Type::INT4) => {
                Some(format!("sum({})::int8", self.add_partial("sum", value)))
            }
            ("sum", Type::INT8 | Type::NUMERIC) | ("min" | "max", _) => {
                Some(format!("{function}({})", self.add_partial(&function, value)))
            }
            ("avg", Type::INT2 | Type::INT4 | Type::INT8 | Type::NUMERIC) => {
                let sum = self.add_partial("sum", value);
                let count = self.add_partial("count", value);
                Some(format!("sum({sum}) / nullif(sum({count}), 0)"))
            }
            _ => None,
        }
    }

    /// Returns the column of the groups that has this aggregate.
    fn add_partial(&mut self, function: &str, value: &str) -> String {
        let call = format!("{function}({value})");
        let at = self.partials.iter().position(|known| *known == call).unwrap_or(self.partials.len());
        if at == self.partials.len() {
            self.partials.push(call);
        }

        format!("{}.{}{at}", escape_identifier(self.table.alias()), self.prefix)
    }

    /// The type of an argument that the shards can aggregate: a column of the table, or `+`, `-` and `*` with `numeric`.
    ///
    /// Such a value is NULL for a row of NULLs. It is also computed for rows without a partner, so it must not fail, as a
    /// product of integers could.
    fn type_of(&self, node: &Node) -> Option<Type> {
        let Some(NodeEnum::AExpr(operation)) = &node.node else {
            let column = self.table.column(node).filter(|column| !column.domain)?;
            return Type::from_oid(column.oid);
        };

        let operands = parts(node)?.into_iter().filter(|operand| integer(operand).is_none());
        let kinds: Vec<Type> = operands.map(|operand| self.type_of(operand)).collect::<Option<_>>()?;

        let cannot_fail = operation.kind() == AExprKind::AexprOp
            && is_one_of("+ - *", &names(&operation.name).concat())
            && kinds.contains(&Type::NUMERIC)
            && kinds.iter().all(|kind| EXACT_NUMBERS.contains(kind));
        cannot_fail.then_some(Type::NUMERIC)
    }

    /// An expression on the table's columns, as the subquery of [`Self::grouped_table`] can read it.
    fn sql_on_table(&self, node: &Node) -> Option<String> {
        let FromTable { bound, relation, .. } = self.table;
        let columns = &bound.table(relation)?.shape?.columns;

        let name = |column: ColumnId| [self.table.alias().to_owned(), columns[column.at].name.clone()];
        sql(&bound.references.renamed(node, name)).ok()
    }

    /// The item of FROM that replaces the table.
    fn grouped_table(&self, conditions: &[String]) -> Option<Node> {
        let keys = self.keys.iter().map(|key| escape_identifier(key)).collect::<Vec<_>>().join(", ");
        let named = |(at, call): (usize, &String)| format!("{call} AS {}{at}", self.prefix);
        let partials = self.partials.iter().enumerate().map(named).collect::<Vec<_>>().join(", ");
        let condition = if conditions.is_empty() { "true".into() } else { conditions.join(") AND (") };

        let table = self.table.sql();
        let alias = escape_identifier(self.table.alias());
        parse_item(&format!(
            "SELECT FROM (SELECT {keys}, {partials} FROM {table} WHERE ({condition}) GROUP BY {keys}) AS {alias}"
        ))
    }
}
