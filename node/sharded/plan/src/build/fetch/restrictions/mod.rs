//! Finds the conditions by which the rows of one source, the driver, restrict those of another: a semi-join reduction.
//!
//! A restriction leaves out only rows that cannot change the result of the statement with these rows of the driver. It is
//! the statement's own condition, so PostgreSQL compares with the same operators and collations.
//!
//! | the statement has | `orders o` is restricted by | found in |
//! |---|---|---|
//! | `o.a = h.k`, or the same with USING, IN or EXISTS | `EXISTS (SELECT FROM <rows of h> WHERE o.a = k)` | `equalities` |
//! | `lower(o.a) = lower(h.k)` | the same, with these expressions | `equalities` |
//! | `o.a > (SELECT max(k) FROM home)` | `o.a > (SELECT max(k) FROM <rows of home>)` | `comparisons` |
//! | `s.a = 7`, where the subquery `s` returns `o.a` | `o.a = 7`, without a driver | `comparisons` |
//!
//! Each `add_…` method that returns an `Option` tries one form. `None` only means that the condition does not have that form.

mod comparisons;
mod equalities;

use std::collections::{BTreeMap, BTreeSet};

use pg_query::protobuf::SubLinkType;
use pg_query::{Node, NodeEnum};

use equalities::{Equalities, Pair};

use super::from_items::is_select_from_where;
use super::lineage::{Lineage, Trace, Value};
use super::pushdown::{is_call, is_row_by_row};
use super::source::Restriction;
use crate::bind::bound::{Bound, ColumnId, Origin, RelationId};
use crate::parse::expression::{is_aggregate, is_random};
use crate::parse::node::conjuncts;
use crate::route::conditions::{Condition, relation_conditions};

/// All restrictions, each with the index of the source that it restricts. No name of the statement begins with `prefix`.
pub(super) fn find(bound: &Bound<'_>, lineage: &Lineage, prefix: &str) -> Vec<(usize, Restriction)> {
    let driver_alias = format!("{prefix}driver");
    let mut finder = Finder { bound, lineage, driver_alias, equalities: BTreeMap::new(), found: Vec::new() };

    for query in &bound.queries {
        for (relation, conditions) in relation_conditions(bound, query) {
            for condition in conditions {
                finder.add_condition(relation, condition);
            }
        }
    }

    finder.finish_equalities();
    finder.found
}

struct Finder<'a> {
    bound: &'a Bound<'a>,
    lineage: &'a Lineage,
    /// The name of the driver's rows inside of a restriction. With a number, it names one of their columns.
    driver_alias: String,
    /// Collected first, because all equalities of a pair become one restriction.
    equalities: BTreeMap<Pair, Equalities>,
    found: Vec<(usize, Restriction)>,
}

/// All that the value of an expression depends on.
#[derive(Default)]
struct Inputs {
    columns: BTreeSet<ColumnId>,
    has_subquery: bool,
}

impl Inputs {
    fn are_columns_of(&self, relation: RelationId) -> bool {
        self.columns.iter().all(|column| column.relation == relation)
    }
}

impl Finder<'_> {
    /// Adds the restrictions of a relation whose rows count only if the condition is true.
    fn add_condition(&mut self, relation: RelationId, condition: Condition<'_>) {
        match condition {
            Condition::Using(columns) => self.add_using(relation, columns),
            Condition::Written(node) => {
                for part in conjuncts(node) {
                    self.add_in_or_exists(relation, part);
                    self.add_comparison_with_subqueries(relation, part);
                    self.add_comparison_with_constants(relation, part);
                    self.add_written_equality(relation, part);
                }
            }
        }
    }

    /// `None` if the expressions depend on more than columns and single values of subqueries.
    fn inputs<'n>(&self, expressions: impl IntoIterator<Item = &'n Node>) -> Option<Inputs> {
        let mut inputs = Inputs::default();
        let mut pending = Vec::from_iter(expressions);

        while let Some(node) = pending.pop() {
            match node.node.as_ref()? {
                NodeEnum::ColumnRef(_) => {
                    inputs.columns.insert(self.bound.column(node)?);
                }
                NodeEnum::SubLink(link) if link.sub_link_type() == SubLinkType::ExprSublink => {
                    inputs.has_subquery = true;
                }
                _ if is_call(node, is_random) || is_call(node, is_aggregate) => return None,
                _ => pending.extend(self.bound.functions.operands(node)?),
            }
        }
        Some(inputs)
    }

    /// Traces a table's column, unless an outer join may have put NULL in its place before the condition sees it.
    fn trace_unpadded(&self, column: ColumnId, condition: &Node) -> Option<Trace> {
        self.bound.table(column.relation)?;

        // Goes up from the table through its joins. In the list of relations, a join comes after its sides.
        let mut item = column.relation;
        for (id, relation) in self.bound.relations.iter().enumerate() {
            let Origin::Join(join) = &relation.origin else { continue };
            let Some(side) = join.sides.iter().position(|side| *side == item) else { continue };

            // A join evaluates its own ON before it pads.
            let mut on = join.node.quals.iter().flat_map(|on| conjuncts(on));
            if on.any(|part| std::ptr::eq(part, condition)) {
                break;
            }
            if join.padded()[side] {
                return None;
            }
            item = id;
        }

        self.lineage.trace(self.bound, Value::Column(column))
    }
}
