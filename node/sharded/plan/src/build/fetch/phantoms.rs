//! Keeps restrictions from making *phantoms*: rows in the middle of a statement that the real tables would not give.
//!
//! If rows are left out, an outer join pads others with NULLs, and a group gets a lower count. A later join removes
//! these rows, so the result is right. But an expression such as `100 / count(n)` may have failed for them before.

use pg_query::Node;

use super::source::Source;
use crate::bind::bound::{Bound, ColumnId, Origin, QueryId};

/// Whether a table that the statement reads whole restricts another source with only a part of its rows. Its other rows
/// then lack their partners, so it must be fetched instead.
pub(super) fn come_from_drivers(bound: &Bound<'_>, sources: &[Source]) -> bool {
    let leaves_rows_alone = |(at, table): (usize, &Source)| {
        let mut restricted = sources.iter().enumerate().filter(|(_, other)| other.drivers().contains(&at));
        // Two sources that restrict only each other lose no partners.
        table.is_in_place
            && restricted
                .any(|(other, _)| table.restrictions.iter().any(|it| !it.drivers.iter().eq([&other])))
    };
    let has_outer_join = bound
        .relations
        .iter()
        .any(|it| matches!(&it.origin, Origin::Join(join) if join.padded().contains(&true)));
    let has_phantoms = has_outer_join || bound.queries.len() > 1;

    // The outputs of the statement itself are computed only for real rows.
    let notices =
        || can_fail_in_conditions(bound, 0) || (1..bound.queries.len()).any(|it| can_fail(bound, it));
    has_phantoms && sources.iter().enumerate().any(leaves_rows_alone) && notices()
}

/// Whether an outer join of the column's query can put NULL in its place.
pub(super) fn is_padded(bound: &Bound<'_>, column: ColumnId) -> bool {
    let mut item = column.relation;
    // A join comes after its sides.
    for (id, relation) in bound.relations.iter().enumerate() {
        let Origin::Join(join) = &relation.origin else { continue };
        let Some(side) = join.sides.iter().position(|it| *it == item) else { continue };
        if join.padded()[side] {
            return true;
        }
        item = id;
    }
    false
}

/// Whether the query evaluates an expression that is not harmless.
pub(super) fn can_fail(bound: &Bound<'_>, query: QueryId) -> bool {
    let is_harmless = |node: &Node| bound.functions.is_harmless(node);
    let has_harmless_outputs = bound.queries[query].select().is_some_and(|select| {
        let lists = select.target_list.iter().chain(&select.sort_clause).chain(&select.group_clause);
        lists.chain(select.having_clause.as_deref()).all(is_harmless)
    });
    !has_harmless_outputs || can_fail_in_conditions(bound, query)
}

fn can_fail_in_conditions(bound: &Bound<'_>, query: QueryId) -> bool {
    let joins = bound.relations.iter().filter(|it| it.query == query).filter_map(|it| match &it.origin {
        Origin::Join(join) => join.node.quals.as_deref(),
        _ => None,
    });
    joins.chain(bound.queries[query].condition).any(|it| !bound.functions.is_harmless(it))
}
