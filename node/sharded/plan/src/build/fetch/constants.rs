//! Finds the rows that the statement itself gives, such as VALUES or `unnest($1)`.
//!
//! They can restrict a source as a driver does. Each shard computes them, so they are never fetched.

use pg_query::protobuf::{LimitOption, SelectStmt, SetOperation};
use pg_query::{Node, NodeEnum};

use super::lineage::Lineage;
use super::pushdown::is_call;
use crate::bind::bound::{Bound, Query};
use crate::build::merge::target;
use crate::parse::expression::is_random;
use crate::parse::node::{as_reference, function_name, items, parts};
use crate::parse::print::{parse, statement_sql};

/// Adds the constant rows to the lineage. Their numbers are higher than those of all sources.
pub(super) fn add_constants(bound: &Bound<'_>, lineage: &mut Lineage, source_count: usize) {
    for (id, query) in bound.queries.iter().enumerate() {
        if let Some(select) = constant_query(bound, query)
            && let Some(number) = add_rows(lineage, source_count, select)
        {
            lineage.results.insert(id, number);
        }
    }

    for &(relation, item) in &bound.function_items {
        if let Some(select) = constant_function(bound, item)
            && let Some(number) = add_rows(lineage, source_count, select)
        {
            lineage.tables.insert(relation, number);
        }
    }
}

/// Returns the number that now stands for the query's rows.
fn add_rows(lineage: &mut Lineage, source_count: usize, select: SelectStmt) -> Option<usize> {
    let rows = statement_sql(NodeEnum::SelectStmt(Box::new(select))).ok()?;
    let number = source_count + lineage.rows.len();
    lineage.rows.insert(number, rows);
    Some(number)
}

/// A copy of the query, if it is only VALUES or a select list, and all its values are constant.
fn constant_query(bound: &Bound<'_>, query: &Query<'_>) -> Option<SelectStmt> {
    let select = query.select()?;
    let mut values = select.target_list.iter().chain(&select.values_lists);
    if !query.from.is_empty() || !values.all(|value| is_constant(bound, value)) {
        return None;
    }

    let only_values = SelectStmt {
        target_list: select.target_list.clone(),
        values_lists: select.values_lists.clone(),
        ..empty_select()
    };
    (only_values == *select).then_some(only_values)
}

/// `SELECT * FROM item`, if the item calls only functions with constant results.
fn constant_function(bound: &Bound<'_>, item: &Node) -> Option<SelectStmt> {
    let Some(NodeEnum::RangeFunction(range)) = &item.node else { return None };
    // The parser stores each function as a list that starts with the call.
    let has_constant_call =
        |function: &Node| items(function).first().is_some_and(|call| is_constant(bound, call));
    if !range.functions.iter().all(has_constant_call) {
        return None;
    }

    let star = target(parse("*").ok()?, "");
    Some(SelectStmt { target_list: vec![star], from_clause: vec![item.clone()], ..empty_select() })
}

fn empty_select() -> SelectStmt {
    SelectStmt {
        op: SetOperation::SetopNone.into(),
        limit_option: LimitOption::Default.into(),
        ..SelectStmt::default()
    }
}

/// Whether the expression gives the same values each time, and on each shard.
fn is_constant(bound: &Bound<'_>, node: &Node) -> bool {
    if as_reference(node).is_some() || is_call(node, is_random) {
        return false;
    }

    let operands = match &node.node {
        Some(NodeEnum::FuncCall(call)) if bound.functions.is_of_many_rows(&function_name(call)) => {
            parts(node)
        }
        _ => bound.functions.operands(node),
    };
    operands.is_some_and(|operands| operands.into_iter().all(|operand| is_constant(bound, operand)))
}
