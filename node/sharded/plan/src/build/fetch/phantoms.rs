//! Keeps restrictions from making *phantoms*: rows in the middle of a statement that the real tables would not give.
//!
//! If rows are left out, an outer join pads others with NULLs, and a group gets a lower count. A later join removes
//! these rows, so the result is right. But an expression such as `100 / count(n)` may have failed for them before.

use super::source::Source;
use crate::bind::bound::{Bound, ColumnId, Origin, QueryId, Relation};

/// Whether the drivers that are read in place can cause phantoms, and the statement could fail for these.
pub(super) fn must_fetch_drivers(bound: &Bound<'_>, sources: &[Source]) -> bool {
    let can_have_phantoms = bound.relations.iter().any(is_outer_join) || bound.queries.len() > 1;
    if !can_have_phantoms || !(0..sources.len()).any(|driver| leaves_rows_without_partners(sources, driver)) {
        return false;
    }

    // Query 0 is the statement itself. Its outputs are computed only for real rows.
    can_fail_in_conditions(bound, 0) || (1..bound.queries.len()).any(|query| can_fail(bound, query))
}

/// Whether an outer join of the column's query can put NULL in its place.
pub(super) fn is_padded(bound: &Bound<'_>, column: ColumnId) -> bool {
    // Goes up from the column's relation through its joins. In the list of relations, a join comes after its sides.
    let mut item = column.relation;
    for (id, relation) in bound.relations.iter().enumerate() {
        let Origin::Join(join) = &relation.origin else { continue };
        let Some(side) = join.sides.iter().position(|side| *side == item) else { continue };

        if join.padded()[side] {
            return true;
        }
        item = id;
    }
    false
}

/// Whether the query evaluates an expression that may fail for some row, or reads a setting.
pub(super) fn can_fail(bound: &Bound<'_>, query: QueryId) -> bool {
    let Some(select) = bound.queries[query].select() else { return true };
    let lists = select.target_list.iter().chain(&select.sort_clause).chain(&select.group_clause);
    let mut expressions = lists.chain(select.having_clause.as_deref());

    expressions.any(|node| !bound.functions.is_harmless(node)) || can_fail_in_conditions(bound, query)
}

/// Like [`can_fail`], only for ON and WHERE.
fn can_fail_in_conditions(bound: &Bound<'_>, query: QueryId) -> bool {
    let relations = bound.relations.iter().filter(|relation| relation.query == query);
    let on_clauses = relations.filter_map(|relation| match &relation.origin {
        Origin::Join(join) => join.node.quals.as_deref(),
        _ => None,
    });

    let mut conditions = on_clauses.chain(bound.queries[query].condition);
    conditions.any(|condition| !bound.functions.is_harmless(condition))
}

/// Whether the statement reads all rows of this table in place, while only some of them restrict another source. The
/// partners of its other rows are then not fetched.
fn leaves_rows_without_partners(sources: &[Source], driver: usize) -> bool {
    let table = &sources[driver];
    // `other` loses no partners if the table has no restrictions, or only those by `other` itself.
    let is_restricted_only_by =
        |other: usize| table.restrictions.iter().all(|restriction| restriction.drivers.iter().eq([&other]));
    let mut restricted = (0..sources.len()).filter(|other| sources[*other].drivers().contains(&driver));

    table.is_in_place && restricted.any(|other| !is_restricted_only_by(other))
}

fn is_outer_join(relation: &Relation<'_>) -> bool {
    matches!(&relation.origin, Origin::Join(join) if join.padded().contains(&true))
}
