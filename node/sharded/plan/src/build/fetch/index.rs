//! Gives fetched rows an index, where a subquery looks some of them up for each row of the statement.
//!
//! The index is a `jsonb` object with the rows of each key. PostgreSQL builds it once, and finds a key by binary search.

use pg_query::protobuf::SubLinkType;
use postgres_protocol::escape::escape_identifier;

use crate::bind::bound::{Bound, RelationId};
use crate::build::transfer::Stored;
use crate::parse::node::{as_reference, conjuncts, sides};
use crate::parse::print::sql;
use crate::schema::shape::Shape;

/// The object is in memory, and can have 256 MiB.
const BATCHES_MAX: usize = 8;

/// The subquery has the condition `column = outer`. Both are quoted.
pub(super) struct Index {
    column: String,
    outer: String,
}

impl Index {
    pub(super) fn of(bound: &Bound<'_>, table: RelationId) -> Option<Self> {
        let query = &bound.queries[bound.relations[table].query];
        // PostgreSQL makes joins of the other kinds.
        (matches!(query.link?, SubLinkType::ExprSublink | SubLinkType::ArraySublink)
            && query.from == [table])
        .then_some(())?;
        conjuncts(query.condition?).into_iter().flat_map(sides).find_map(|(left, right)| {
            let column = bound.definition(bound.column(left).filter(|it| it.relation == table)?)?;
            let other = bound.definition(bound.column(right).filter(|it| it.relation != table)?)?;
            // The table of a name with a schema may be replaced.
            (column.compares_exactly_with(other) && as_reference(right)?.fields.len() <= 2).then_some(())?;
            Some(Self { column: escape_identifier(&column.name), outer: sql(right).ok()? })
        })
    }

    /// An item of FROM with the rows for the current row of the statement. `None` if there are too many for an index.
    pub(super) fn table(&self, shape: &Shape, parameter: usize, stored: Stored) -> Option<String> {
        let (Self { column, outer }, path, rows) = (self, &shape.path, shape.rows_in(parameter, stored));
        (stored.batches <= BATCHES_MAX).then(|| {
            format!(
                "pg_catalog.unnest(pg_catalog.jsonb_object_field_text((SELECT pg_catalog.jsonb_object_agg(key, batch) FROM (\
                 SELECT {column}::text, quartet.packed(pg_catalog.array_agg(ROW(quartet_rows.*))) FROM {rows} \
                 WHERE {column} IS NOT NULL GROUP BY 1) AS groups (key, batch)), {outer}::text)::{path}[])"
            )
        })
    }
}
