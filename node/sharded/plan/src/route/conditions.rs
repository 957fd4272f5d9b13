//! Finds the conditions that decide which rows of a table a query needs.

use pg_query::protobuf::MergeMatchKind;
use pg_query::{Node, NodeEnum, NodeRef};

use crate::bind::bound::{Bound, ColumnId, Origin, Query, RelationId};

#[derive(Clone, Copy)]
pub(crate) enum Condition<'a> {
    Written(&'a Node),
    /// The equality of two columns of USING.
    Using([ColumnId; 2]),
}

/// The tables and subqueries in the FROM of a query, each with the conditions that its rows must meet to count for the result.
///
/// An outer join may put NULLs in the place of a row that is left out. So only a part of a condition that is not true
/// for NULL, such as an equality, can be used to leave rows out.
pub(crate) fn relation_conditions<'a>(
    bound: &Bound<'a>,
    query: &Query<'a>,
) -> Vec<(RelationId, Vec<Condition<'a>>)> {
    let uses_unmatched = |clause: &Node| matches!(&clause.node, Some(NodeEnum::MergeWhenClause(it)) if it.match_kind() == MergeMatchKind::MergeWhenNotMatchedBySource);
    let (of_target, of_from) = match query.node {
        Some(NodeRef::MergeStmt(it)) => {
            (query.condition.filter(|_| !it.merge_when_clauses.iter().any(uses_unmatched)), None)
        }
        _ => (query.condition, query.condition),
    };
    let roots =
        query.target.iter().map(|it| (*it, of_target)).chain(query.from.iter().map(|it| (*it, of_from)));
    let mut open: Vec<_> =
        roots.map(|(relation, it)| (relation, Vec::from_iter(it.map(Condition::Written)))).collect();
    let mut found = Vec::new();
    while let Some((relation, above)) = open.pop() {
        match &bound.relations[relation].origin {
            Origin::Table(_) | Origin::Subquery(_) | Origin::With(_) => found.push((relation, above)),
            Origin::Join(join) => {
                let using = join
                    .using
                    .iter()
                    .filter_map(|[left, right]| Some(Condition::Using([(*left)?, (*right)?])));
                let own = using.chain(join.node.quals.as_deref().map(Condition::Written));
                // A side keeps all its rows if the other one is padded.
                for (side, is_kept) in join.sides.into_iter().zip(join.padded().into_iter().rev()) {
                    open.push((
                        side,
                        own.clone().filter(|_| !is_kept).chain(above.iter().copied()).collect(),
                    ));
                }
            }
            Origin::Other => {}
        }
    }
    found
}
