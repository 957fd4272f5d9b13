//! Gives fetched rows an index, where a subquery looks some of them up for each row of the statement.
//!
//! The index is a `jsonb` object with the rows of each key. PostgreSQL builds it once, and finds a key by binary search.
//! It serves the subqueries that `decorrelate` has not turned into joins.

use pg_query::Node;
use pg_query::protobuf::SubLinkType;
use postgres_protocol::escape::escape_identifier;

use crate::bind::bound::{Bound, RelationId};
use crate::build::transfer::Stored;
use crate::parse::node::{as_reference, conjuncts, sides};
use crate::parse::print::sql;
use crate::schema::shape::Shape;

/// More batches of rows get no index. The object is in memory, and can have at most 256 MiB.
const BATCHES_MAX: usize = 8;

/// The index for a subquery with the condition `column = outer`. Both are quoted.
pub(super) struct Index {
    column: String,
    outer: String,
}

impl Index {
    /// `None` unless the table is the only one of a subquery that looks its rows up by a column of an enclosing query.
    pub(super) fn of(bound: &Bound<'_>, table: RelationId) -> Option<Self> {
        let query = &bound.queries[bound.relations[table].query];
        // PostgreSQL makes joins of the other kinds of subqueries.
        let runs_for_each_row = matches!(query.link?, SubLinkType::ExprSublink | SubLinkType::ArraySublink);
        if !runs_for_each_row || query.from != [table] {
            return None;
        }

        let mut equalities = conjuncts(query.condition?).into_iter().flat_map(sides);
        equalities.find_map(|(own, outer)| Self::for_equality(bound, table, own, outer))
    }

    /// An item of FROM with the rows for the current row of the statement. `None` if there are too many for an index.
    pub(super) fn item(&self, shape: &Shape, parameter: usize, stored: Stored) -> Option<String> {
        if stored.batches > BATCHES_MAX {
            return None;
        }

        let Self { column, outer } = self;
        let path = &shape.path;
        let rows = shape.rows_in(parameter, stored);
        Some(format!(
            "pg_catalog.unnest(pg_catalog.jsonb_object_field_text((SELECT pg_catalog.jsonb_object_agg(key, batch) FROM (\
             SELECT {column}::text, quartet.packed(pg_catalog.array_agg(ROW(quartet_rows.*))) FROM {rows} \
             WHERE {column} IS NOT NULL GROUP BY 1) AS groups (key, batch)), {outer}::text)::{path}[])"
        ))
    }

    fn for_equality(bound: &Bound<'_>, table: RelationId, own: &Node, outer: &Node) -> Option<Self> {
        let own_column = bound.definition(bound.column(own).filter(|column| column.relation == table)?)?;
        let outer_column =
            bound.definition(bound.column(outer).filter(|column| column.relation != table)?)?;

        // `schema.table.column` stops working if that table is replaced too.
        let names_schema = as_reference(outer)?.fields.len() > 2;
        if names_schema || !own_column.compares_exactly_with(outer_column) {
            return None;
        }

        Some(Self { column: escape_identifier(&own_column.name), outer: sql(outer).ok()? })
    }
}
