//! Finds the rows that the statement itself gives, such as VALUES or `unnest($1)`.
//!
//! They restrict a fetch as a source does. Each shard computes them, so they are never fetched.

use pg_query::protobuf::{LimitOption, SelectStmt, SetOperation};
use pg_query::{Node, NodeEnum};

use super::lineage::Lineage;
use super::pushdown::is_call;
use crate::bind::bound::Bound;
use crate::build::merge::target;
use crate::parse::expression::is_random;
use crate::parse::node::{as_reference, function_name, items, parts};
use crate::parse::print::{parse, statement_sql};

/// Adds them to the lineage, with numbers that follow those of the `sources`.
pub(super) fn add_constants(bound: &Bound<'_>, lineage: &mut Lineage, sources: usize) {
    let bare = SelectStmt {
        op: SetOperation::SetopNone.into(),
        limit_option: LimitOption::Default.into(),
        ..SelectStmt::default()
    };
    let mut add = |select: SelectStmt| {
        let number = sources + lineage.rows.len();
        lineage.rows.insert(number, statement_sql(NodeEnum::SelectStmt(Box::new(select))).ok()?);
        Some(number)
    };
    for (id, query) in bound.queries.iter().enumerate().filter(|(_, it)| it.from.is_empty()) {
        let Some(select @ SelectStmt { target_list, values_lists, .. }) = query.select() else { continue };
        if target_list.iter().chain(values_lists).all(|it| is_constant(bound, it)) {
            let lists = SelectStmt {
                target_list: target_list.clone(),
                values_lists: values_lists.clone(),
                ..bare.clone()
            };
            lineage
                .results
                .extend((lists == *select).then_some(lists).and_then(&mut add).map(|number| (id, number)));
        }
    }
    for &(relation, item) in &bound.function_items {
        if let Some(NodeEnum::RangeFunction(range)) = &item.node
            && range.functions.iter().all(|it| items(it).first().is_some_and(|call| is_constant(bound, call)))
            && let Ok(star) = parse("*")
        {
            let all = SelectStmt {
                target_list: vec![target(star, "")],
                from_clause: vec![item.clone()],
                ..bare.clone()
            };
            lineage.tables.extend(add(all).map(|number| (relation, number)));
        }
    }
}

/// Whether the expression gives the same values each time, and on each shard.
fn is_constant(bound: &Bound<'_>, node: &Node) -> bool {
    let operands = match &node.node {
        Some(NodeEnum::FuncCall(call)) if bound.functions.is_of_many_rows(&function_name(call)) => {
            parts(node)
        }
        _ => bound.functions.operands(node),
    };
    as_reference(node).is_none()
        && !is_call(node, is_random)
        && operands.is_some_and(|all| all.into_iter().all(|it| is_constant(bound, it)))
}
