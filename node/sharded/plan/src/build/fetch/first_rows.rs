//! Answers a join with ORDER BY and LIMIT from the first rows of the table that it is sorted by.
//!
//! 1. Each shard returns its first rows of that table. The first of them all are the *cut*, which restricts the other tables.
//! 2. The join may drop some of them, so a *proof* counts its result. No row after the cut sorts before a row in it. So a
//!    result that reaches its LIMIT is that of the whole table.
//! 3. Without that proof, the router tries a longer cut, and then the whole table.

use pg_query::NodeEnum;
use pg_query::protobuf::LimitOption;
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use super::phantoms::is_padded;
use super::pushdown::{is_row_by_row, sort_items};
use super::source::Guess;
use super::{Fetch, FetchPlanner};
use crate::bind::bound::{Bound, Origin, Query, Relation, RelationId};
use crate::build::merge::first_rows;
use crate::parse::effects::Effects;
use crate::parse::expression::is_random;
use crate::parse::node::as_reference;
use crate::parse::print::sql;
use crate::parse::statement::read_one;
use crate::schema::database::Location;

/// A cut has this many rows for each that the statement returns or skips.
const ROWS_PER_RESULT: usize = 2;

/// The first rows of the table that a join is sorted by.
#[derive(Clone, Debug)]
pub(super) struct Cut {
    pub(super) table: RelationId,
    /// The table's quoted alias.
    alias: String,
    /// The first items of the statement's ORDER BY: those that are columns of the table.
    order: String,
    /// Other items follow, so rows that are equal in `order` are all needed.
    needs_ties: bool,
    /// An expression for the number of rows in the cut.
    length: String,
    /// An expression for the statement's LIMIT.
    limit: String,
    /// A query for the rows that the shards have returned.
    fetched: String,
}

impl Fetch {
    /// If the plan reads only the first rows of a table: a query with the statement's parameters, which returns whether
    /// they are enough. The statement must not run otherwise.
    pub fn proof(&self) -> Result<Option<String>, SqlError> {
        let Some(cut) = self.sources.iter().find_map(|source| source.cut.as_ref()) else { return Ok(None) };
        let Cut { length, limit, fetched, .. } = cut;
        // This text has no semicolon, but may end with a comment.
        let query = read_one(&self.sql)?.text;

        // If the shards have returned fewer rows than they were asked for, the cut is the whole table.
        Ok(Some(format!(
            "SELECT CASE WHEN (SELECT pg_catalog.count(*) FROM ({fetched}) AS fetched) < {length} THEN true \
             ELSE (SELECT pg_catalog.count(*) FROM ({query}\n) AS result) = ({limit})::int8 END"
        )))
    }
}

impl FetchPlanner<'_> {
    /// `None` unless the statement is a sorted join that the first rows of one table may answer.
    pub(super) fn find_cut(&self) -> Option<Cut> {
        let spare_rows = self.options.spare_rows?;
        let NodeEnum::SelectStmt(select) = &self.statement.node else { return None };
        let bound = self.bound;
        let query = bound.queries.first()?;

        let limit = select.limit_count.as_deref()?;
        let mut counts = select.limit_count.iter().chain(&select.limit_offset);
        let has_plain_limit = select.limit_option() != LimitOption::WithTies
            && select.distinct_clause.is_empty()
            && counts.all(|count| bound.functions.is_constant(count));
        if !has_plain_limit || bound.relations.len() < 2 || !self.is_repeatable() {
            return None;
        }

        let first_column = query.order.first()?.column?;
        let table = first_column.relation;
        let order = sort_items(bound, query, table);
        if order.is_empty() || is_padded(bound, first_column) || !can_be_subquery(bound, table) {
            return None;
        }

        let needed = first_rows(select).ok()??;
        let length =
            format!("least({needed}::numeric * {ROWS_PER_RESULT} + {spare_rows}, {})::int8", i64::MAX);
        Some(Cut {
            table,
            alias: escape_identifier(bound.table(table)?.alias()),
            needs_ties: order.len() < query.order.len(),
            order: order.join(", "),
            length,
            limit: sql(limit).ok()?,
            fetched: String::new(),
        })
    }

    /// Makes the source return only the first rows of each shard. Returns the item of FROM that reads the cut.
    pub(super) fn apply_cut(&mut self, mut cut: Cut, at: usize, item: &str) -> String {
        let Cut { alias, order, length, .. } = &cut;
        let fetch_first = |ties| format!(" ORDER BY {order} FETCH FIRST ({length}) ROWS {ties}");
        // With ties, the restrictions, the proof and the statement all choose the same rows.
        let cut_of = |item: &str| format!("SELECT * FROM {item} AS {alias}{}", fetch_first("WITH TIES"));
        let item = format!("({})", cut_of(item));

        // Only the cut restricts other sources, not all rows that the shards have returned.
        let driver_rows = self.lineage.rows.entry(at).or_default();
        let fetched = std::mem::take(driver_rows);
        *driver_rows = cut_of(&format!("({fetched})"));

        let source = &mut self.fetch.sources[at];
        source.end = fetch_first(if cut.needs_ties { "WITH TIES" } else { "ONLY" });
        if source.guess > Guess::Equality {
            source.guess = Guess::Cut;
        }

        cut.fetched = fetched;
        source.cut = Some(cut);
        item
    }

    /// Whether the proof has no effects, and finds the same rows as the statement.
    fn is_repeatable(&self) -> bool {
        let Self { schema, statement, bound, .. } = *self;
        let scan = &statement.scan;
        let only_reads = !scan.writes
            && !scan.locks
            && schema.effects(scan) == Effects::default()
            && scan.functions.iter().all(|name| schema.only_reads(name) && !is_random(name));

        // The statement may read other relations in place, and their definitions can do anything.
        let has_fixed_rows = |relation: &Relation<'_>| match &relation.origin {
            Origin::Table(table) => table
                .shape
                .is_some_and(|shape| shape.is_plain || matches!(table.location, Location::Sharded(_))),
            origin => !matches!(origin, Origin::Other),
        };

        // The LIMIT of a subquery could choose other rows each time. Query 0 is the statement itself.
        let keeps_rows = |(id, query): (usize, &Query<'_>)| {
            let Some(select) = query.select() else { return false };
            let has_limit = select.limit_count.is_some() || select.limit_offset.is_some();
            is_row_by_row(bound, select) && (id == 0 || !has_limit)
        };

        only_reads
            && bound.relations.iter().all(has_fixed_rows)
            && bound.queries.iter().enumerate().all(keeps_rows)
    }
}

/// Whether a subquery can take the table's place. Its rows have no system columns, and not the table's type.
fn can_be_subquery(bound: &Bound<'_>, table: RelationId) -> bool {
    let uses = &bound.relations[table].uses;
    let stars: Vec<i32> = bound.queries[0]
        .outputs
        .iter()
        .filter_map(|output| Some(as_reference(output.star?)?.location))
        .collect();

    uses.physical.is_none()
        && !uses.has_unbound_row
        && bound.references.uses_of_row(table).all(|position| stars.contains(&position))
}
