//! Follows a column through subqueries to the source that its values come from.

use std::collections::HashMap;

use pg_query::NodeEnum;
use quartet_pgwire::Type;

use super::phantoms::{can_fail, is_padded};
use crate::bind::bound::{Bound, ColumnId, Origin, QueryId, RelationId};
use crate::schema::shape::Column;

/// The source of each table and subquery that has one. Numbers after the last source stand for `constants`.
#[derive(Default)]
pub(super) struct Lineage {
    pub(super) tables: HashMap<RelationId, usize>,
    pub(super) results: HashMap<QueryId, usize>,
    /// By source: a query for its rows, or for more than these. Only such a source can be a driver.
    pub(super) rows: HashMap<usize, String>,
    /// The text that replaces a subquery, if its result does not depend on the order of the rows.
    pub(super) exact: HashMap<QueryId, String>,
}

/// A column of a relation, or an output of a query.
#[derive(Clone, Copy)]
pub(super) enum Value {
    Column(ColumnId),
    Output(QueryId, usize),
}

pub(super) struct Trace {
    pub(super) source: usize,
    /// The position among the source's columns.
    pub(super) at: usize,
    /// The relations on the way. Values with the same path come from the same row.
    pub(super) path: Vec<RelationId>,
    /// Its name in the source's own query. Set only if leaving out rows by this column changes no rows with other values.
    pub(super) name: Option<[String; 2]>,
    /// Whether its collation compares bytes, if that is known.
    pub(super) is_deterministic: Option<bool>,
}

impl Lineage {
    /// Each of the values is NULL, or is in the returned column.
    pub(super) fn trace(&self, bound: &Bound<'_>, mut value: Value) -> Option<Trace> {
        let mut path = Vec::new();
        let mut can_filter = true;
        // Whether one of the subqueries on the way could fail for a phantom.
        let mut fears_phantoms = false;

        loop {
            value = match value {
                Value::Output(query, at) => {
                    let column = bound.queries[query].output(at)?.field.column;
                    can_filter &= column.is_some_and(|it| passes_filters(bound, query, it));
                    if let Some(&source) = self.results.get(&query) {
                        let name = column.filter(|_| can_filter).and_then(|it| qualified(bound, it));
                        let is_deterministic =
                            column.and_then(|it| bound.stored(it)).map(|(_, it)| it.deterministic);
                        return Some(Trace { source, at, path, name, is_deterministic });
                    }

                    fears_phantoms |= can_fail(bound, query);
                    can_filter &= !(fears_phantoms && is_padded(bound, column?));
                    Value::Column(column?)
                }
                Value::Column(column @ ColumnId { relation, at }) => {
                    path.push(relation);
                    match &bound.relations[relation].origin {
                        Origin::Table(table) => {
                            // Equal subqueries share their sources.
                            can_filter &= !bound.queries[bound.relations[relation].query].is_compared;
                            let name = [table.alias().to_owned(), bound.definition(column)?.name.clone()];
                            let source = *self.tables.get(&relation)?;
                            let is_deterministic = Some(bound.definition(column)?.deterministic);
                            return Some(Trace {
                                source,
                                at,
                                path,
                                name: can_filter.then_some(name),
                                is_deterministic,
                            });
                        }
                        Origin::Subquery(query) => Value::Output(*query, at),
                        Origin::With(query) => {
                            can_filter &= has_one_reader(bound, *query);
                            Value::Output(*query, at)
                        }
                        Origin::Join(join) => {
                            let [left, right] = join.using[at].map(|it| bound.definition(bound.source(it?)?));
                            left?.compares_exactly_with(right?).then_some(())?;
                            Value::Column(
                                join.using[at][join.padded().iter().position(|is_padded| !is_padded)?]?,
                            )
                        }
                        Origin::Other => {
                            return Some(Trace {
                                source: *self.tables.get(&relation)?,
                                at,
                                path,
                                name: None,
                                is_deterministic: None,
                            });
                        }
                    }
                }
            };
        }
    }
}

/// Whether a condition on an output that is this column can be moved into the query's WHERE.
fn passes_filters(bound: &Bound<'_>, id: QueryId, column: ColumnId) -> bool {
    let query = &bound.queries[id];
    let Some(select) = query.select() else { return false };
    let has_sets = select
        .group_clause
        .iter()
        .any(|it| matches!(it.node, Some(NodeEnum::GroupingSet(_) | NodeEnum::RowExpr(_))));
    // No condition can tell apart the values of one group.
    let is_exact = |it: &Column| {
        it.compares_exactly_with(it)
            || [Type::DATE, Type::TIMESTAMP, Type::TIMESTAMPTZ].iter().any(|kind| kind.oid() == it.oid)
    };
    let is_grouped = !select.group_clause.is_empty() || !select.distinct_clause.is_empty();
    bound.relations[column.relation].query == id
        && !query.is_compared
        && !has_sets
        && query.distinct_on.is_empty()
        && select.limit_count.is_none()
        && select.limit_offset.is_none()
        && select.target_list.iter().chain(&select.sort_clause).all(|it| bound.functions.is_portable(it))
        && (!is_grouped || bound.definition(column).is_some_and(is_exact))
}

/// A use of a WITH query with unknown columns may be bound as [`Origin::Other`].
fn has_one_reader(bound: &Bound<'_>, query: QueryId) -> bool {
    bound.queries[query].outputs.iter().all(|it| it.field.name.is_some())
        && bound
            .relations
            .iter()
            .filter(|it| matches!(it.origin, Origin::With(used) if used == query))
            .count()
            == 1
}

fn qualified(bound: &Bound<'_>, column: ColumnId) -> Option<[String; 2]> {
    let relation = &bound.relations[column.relation];
    let name = &relation.fields.get(column.at)?.name;
    (relation.fields.iter().filter(|it| it.name == *name).count() == 1)
        .then_some([relation.alias.clone()?, name.clone()?])
}
