//! Restrictions from conditions that compare one relation with values that are the same for all its rows.

use std::collections::BTreeSet;

use pg_query::protobuf::{AExpr, AExprKind};
use pg_query::{Node, NodeEnum};

use super::{Finder, Restriction, Value, is_select_from_where};
use crate::bind::bound::{ColumnId, QueryId, RelationId};
use crate::parse::expression::is_one_of;
use crate::parse::node::{names, parts, parts_mut};
use crate::parse::print::{parse, sql};

impl Finder<'_> {
    /// A comparison of a subquery's column with constants. It needs no driver.
    pub(super) fn add_comparison_with_constants(
        &mut self,
        relation: RelationId,
        condition: &Node,
    ) -> Option<()> {
        let bound = self.bound;
        let Some(NodeEnum::AExpr(comparison)) = &condition.node else { return None };
        let column = bound.column(comparison.lexpr.as_deref()?)?;
        // `pushdown` has the conditions on a table's own columns.
        if column.relation != relation || bound.table(relation).is_some() || !rejects_null(comparison) {
            return None;
        }

        let inputs = self.inputs([comparison.rexpr.as_deref()?])?;
        if inputs.has_subquery || !inputs.columns.is_empty() {
            return None;
        }

        let trace = self.lineage.trace(bound, Value::Column(column))?;
        let name = trace.name?;
        let condition = sql(&bound.references.renamed(condition, |_| name.clone())).ok()?;
        self.found.push((trace.source, Restriction { drivers: BTreeSet::new(), condition }));
        Some(())
    }

    /// A condition on one table and on single values of subqueries, such as `no > (SELECT max(no) FROM orders) - 10`.
    pub(super) fn add_comparison_with_subqueries(
        &mut self,
        relation: RelationId,
        condition: &Node,
    ) -> Option<()> {
        let bound = self.bound;
        let inputs = self.inputs([condition])?;
        if !inputs.has_subquery || !inputs.are_columns_of(relation) {
            return None;
        }

        let trace = self.trace_unpadded(*inputs.columns.first()?, condition)?;
        let [alias, _] = trace.name?;
        let shape = bound.table(relation)?.shape?;
        let name = |column: ColumnId| [alias.clone(), shape.columns[column.at].name.clone()];
        let mut copy = bound.references.renamed(condition, name);

        // In the copy, each subquery reads the rows of its driver. Only the original's subqueries are bound, so this walks
        // both trees together.
        let mut drivers = BTreeSet::new();
        let mut pending = vec![(condition, &mut copy)];
        while let Some((original, copied)) = pending.pop() {
            if let Some(NodeEnum::SubLink(link)) = &original.node {
                let (driver, value) = self.subquery_on_driver(bound.query_of(link.subselect.as_deref())?)?;
                drivers.insert(driver);
                *copied = value;
            } else {
                pending.extend(parts(original)?.into_iter().zip(parts_mut(copied)?));
            }
        }

        self.found.push((trace.source, Restriction { drivers, condition: sql(&copy).ok()? }));
        Some(())
    }

    /// The one source that a subquery needs, and an expression that computes the subquery from its rows.
    fn subquery_on_driver(&self, id: QueryId) -> Option<(usize, Node)> {
        let Self { bound, lineage, .. } = *self;
        if let Some(text) = lineage.exact.get(&id) {
            return Some((lineage.results[&id], parse(&format!("({text})")).ok()?));
        }

        // Otherwise it must be `SELECT expression FROM table WHERE condition`, and no more.
        let query = &bound.queries[id];
        let [table] = query.from[..] else { return None };
        if query.outputs.len() != 1 || !is_select_from_where(query.select()?) {
            return None;
        }

        let output = query.output(0)?.value?;
        let inputs = self.inputs(query.condition.into_iter().chain([output]))?;
        if inputs.has_subquery || !inputs.are_columns_of(table) {
            return None;
        }

        let driver = *lineage.tables.get(&table)?;
        let rows = lineage.rows.get(&driver)?;
        let shape = bound.table(table)?.shape?;
        let alias = &self.driver_alias;
        let name = |column: ColumnId| [alias.clone(), shape.columns[column.at].name.clone()];
        let renamed_sql = |node: &Node| sql(&bound.references.renamed(node, name)).ok();

        let output = renamed_sql(output)?;
        let condition = query.condition.map_or(Some("true".into()), renamed_sql)?;
        let text = format!("(SELECT {output} FROM ({rows}) AS {alias} WHERE {condition})");
        Some((driver, parse(&text).ok()?))
    }
}

/// Whether the comparison is never true if its left side is NULL, as it is after an outer join.
fn rejects_null(comparison: &AExpr) -> bool {
    use AExprKind::{AexprBetween, AexprIn, AexprOp, AexprOpAny};

    // With `transform_null_equals`, `= NULL` means IS NULL.
    let right = comparison.rexpr.as_ref().and_then(|right| right.node.as_ref());
    let compares_with_null = matches!(right, Some(NodeEnum::AConst(constant)) if constant.isnull);

    !compares_with_null
        && matches!(comparison.kind(), AexprOp | AexprOpAny | AexprIn | AexprBetween)
        && is_one_of("= < > <= >= BETWEEN", &names(&comparison.name).concat())
}
