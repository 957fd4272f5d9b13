//! Follows a column through subqueries and joins to the source that its values come from.
//!
//! In `(SELECT a FROM orders) s JOIN home h ON s.a = h.k`, this finds that `s.a` is `orders.a`. So `home` can restrict `orders`.

use std::collections::HashMap;

use pg_query::NodeEnum;
use quartet_pgwire::Type;

use super::phantoms::{can_fail, is_padded};
use crate::bind::bound::{Bound, ColumnId, Join, Origin, QueryId, Relation, RelationId};
use crate::schema::shape::Column;

/// Which source has which rows. A source is given by its index. Higher numbers stand for `constants`.
#[derive(Default)]
pub(super) struct Lineage {
    /// The source of each table that has one, and the number of each function in FROM that has constant rows.
    pub(super) tables: HashMap<RelationId, usize>,
    /// The source of each subquery that can take part in restrictions, and the number of each constant query.
    pub(super) results: HashMap<QueryId, usize>,
    /// By source: a query for its rows, or for more than these. Only a source with an entry can be a driver.
    pub(super) rows: HashMap<usize, String>,
    /// The text that replaces a subquery, if its result does not depend on the order of the rows.
    pub(super) exact: HashMap<QueryId, String>,
}

#[derive(Clone, Copy)]
pub(super) enum Value {
    /// A column of a relation.
    Column(ColumnId),
    /// The output of a query at this position.
    Output(QueryId, usize),
}

/// The column of a source that a [`Value`] comes from.
pub(super) struct Trace {
    pub(super) source: usize,
    /// The position among the source's columns.
    pub(super) at: usize,
    /// The relations on the way. Values with the same path come from the same row.
    pub(super) path: Vec<RelationId>,
    /// The column's alias and name in the source's own query. `None` if the source must not be restricted by this column,
    /// because leaving out rows with one value could change rows with other values.
    pub(super) name: Option<[String; 2]>,
    /// Whether its collation compares bytes, if that is known.
    pub(super) is_deterministic: Option<bool>,
}

impl Lineage {
    /// Whatever `value` is in a row of the statement, it is NULL or occurs in the returned column.
    pub(super) fn trace(&self, bound: &Bound<'_>, mut value: Value) -> Option<Trace> {
        let mut path = Vec::new();
        // Whether all steps so far allow a restriction by this column.
        let mut can_filter = true;
        // Whether one of the subqueries so far could fail for a phantom.
        let mut may_fail_for_phantom = false;

        loop {
            match value {
                Value::Output(query, at) => {
                    let column = bound.queries[query].output(at)?.field.column;
                    can_filter &= column.is_some_and(|column| can_move_filter_into(bound, query, column));

                    if let Some(&source) = self.results.get(&query) {
                        let name =
                            column.filter(|_| can_filter).and_then(|column| unique_name(bound, column));
                        let stored = column.and_then(|column| bound.stored(column));
                        let is_deterministic = stored.map(|(_, definition)| definition.deterministic);
                        return Some(Trace { source, at, path, name, is_deterministic });
                    }

                    let column = column?;
                    may_fail_for_phantom |= can_fail(bound, query);
                    can_filter &= !(may_fail_for_phantom && is_padded(bound, column));
                    value = Value::Column(column);
                }
                Value::Column(column) => {
                    path.push(column.relation);

                    value = match &bound.relations[column.relation].origin {
                        Origin::Table(_) => return self.end_at_table(bound, column, path, can_filter),
                        Origin::Other => return self.end_at_function(column, path),
                        Origin::Subquery(query) => Value::Output(*query, column.at),
                        Origin::With(query) => {
                            can_filter &= has_one_reader(bound, *query);
                            Value::Output(*query, column.at)
                        }
                        Origin::Join(join) => Value::Column(column_behind_using(bound, join, column.at)?),
                    };
                }
            }
        }
    }

    fn end_at_table(
        &self,
        bound: &Bound<'_>,
        column: ColumnId,
        path: Vec<RelationId>,
        can_filter: bool,
    ) -> Option<Trace> {
        let definition = bound.definition(column)?;
        let name = [bound.table(column.relation)?.alias().to_owned(), definition.name.clone()];
        // Equal subqueries share their sources, so a restriction for one would also affect the other.
        let may_be_shared = bound.queries[bound.relations[column.relation].query].is_compared;

        Some(Trace {
            source: *self.tables.get(&column.relation)?,
            at: column.at,
            path,
            name: (can_filter && !may_be_shared).then_some(name),
            is_deterministic: Some(definition.deterministic),
        })
    }

    /// A function with constant rows can be a driver, but is never restricted.
    fn end_at_function(&self, column: ColumnId, path: Vec<RelationId>) -> Option<Trace> {
        let source = *self.tables.get(&column.relation)?;
        Some(Trace { source, at: column.at, path, name: None, is_deterministic: None })
    }
}

/// The column that gives a column of USING its value: that of the first side that is not padded with NULLs.
fn column_behind_using(bound: &Bound<'_>, join: &Join<'_>, at: usize) -> Option<ColumnId> {
    let columns = join.using[at];
    let [left, right] = columns.map(|column| bound.definition(bound.source(column?)?));
    if !left?.compares_exactly_with(right?) {
        return None;
    }

    let side = join.padded().iter().position(|is_padded| !is_padded)?;
    columns[side]
}

/// Whether a condition on an output that is this column can be moved into the query's WHERE.
fn can_move_filter_into(bound: &Bound<'_>, id: QueryId, column: ColumnId) -> bool {
    let query = &bound.queries[id];
    let Some(select) = query.select() else { return false };

    let has_grouping_sets = select
        .group_clause
        .iter()
        .any(|item| matches!(item.node, Some(NodeEnum::GroupingSet(_) | NodeEnum::RowExpr(_))));
    let is_grouped = !select.group_clause.is_empty() || !select.distinct_clause.is_empty();
    let mut values = select.target_list.iter().chain(&select.sort_clause);

    bound.relations[column.relation].query == id
        && !query.is_compared
        && !has_grouping_sets
        && query.distinct_on.is_empty()
        && select.limit_count.is_none()
        && select.limit_offset.is_none()
        && values.all(|value| bound.functions.is_portable(value))
        && (!is_grouped || bound.definition(column).is_some_and(filters_whole_groups))
}

/// Whether no condition can tell apart the values that GROUP BY puts into one group.
fn filters_whole_groups(column: &Column) -> bool {
    let is_time =
        [Type::DATE, Type::TIMESTAMP, Type::TIMESTAMPTZ].iter().any(|kind| kind.oid() == column.oid);
    is_time || column.compares_exactly_with(column)
}

/// Whether the statement uses a WITH query in only one place.
fn has_one_reader(bound: &Bound<'_>, query: QueryId) -> bool {
    // If its columns are not all known, a use may be bound as `Origin::Other`, and would not be counted.
    let has_known_columns = bound.queries[query].outputs.iter().all(|output| output.field.name.is_some());
    let is_reader = |relation: &&Relation<'_>| matches!(relation.origin, Origin::With(used) if used == query);

    has_known_columns && bound.relations.iter().filter(is_reader).count() == 1
}

/// The alias and the name of a column. `None` if its relation has that name twice.
fn unique_name(bound: &Bound<'_>, column: ColumnId) -> Option<[String; 2]> {
    let relation = &bound.relations[column.relation];
    let name = &relation.fields.get(column.at)?.name;
    if relation.fields.iter().filter(|field| field.name == *name).count() != 1 {
        return None;
    }

    Some([relation.alias.clone()?, name.clone()?])
}
