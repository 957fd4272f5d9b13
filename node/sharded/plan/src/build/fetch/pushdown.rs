//! Finds the clauses of a query that the shards can apply when they read a table, so that fewer rows are fetched.
//!
//! The statement keeps these clauses, and applies them again to the fetched rows. Unlike a restriction, a pushdown needs no
//! rows of other sources. Its LIMIT is only for a query on one table: the file `first_rows.rs` handles joins.

use std::collections::HashMap;

use pg_query::protobuf::{
    LimitOption, LockClauseStrength, LockWaitPolicy, SelectStmt, SortByDir, SortByNulls, SubLinkType,
};
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::Type;

use super::source::Guess;
use crate::bind::bound::{Bound, ColumnId, Origin, Query, RelationId, Term};
use crate::bind::objects::holds_objects;
use crate::build::merge::first_rows;
use crate::parse::expression::{is_aggregate, is_random};
use crate::parse::node::{conjuncts, function_name, parts, sides};
use crate::parse::print::sql;
use crate::schema::key::Key;
use crate::schema::placement::KeyType;
use crate::schema::shape::{Column, Shape};

/// What the shards can apply to one table.
#[derive(Debug, Default)]
pub(super) struct Pushdown {
    /// A row that fails one of these cannot change the result.
    pub(super) conditions: Vec<String>,
    /// The parts of WHERE and ON that are among the conditions.
    pub(super) applied: Vec<Node>,
    /// ORDER BY, LIMIT and FOR UPDATE, if the query returns the table's first rows that meet the conditions. Otherwise empty.
    pub(super) first_rows: String,
    /// A GROUP BY that removes repeated rows for EXISTS or IN, or empty. It is not the query's own GROUP BY.
    pub(super) group_by: String,
    pub(super) guess: Guess,
}

/// The pushdown for each table of these queries. A table without an entry is needed whole.
pub(super) fn find(bound: &Bound<'_>, queries: &[Query<'_>]) -> HashMap<RelationId, Pushdown> {
    let mut pushdowns = HashMap::new();
    for query in queries.iter().filter(|query| !matches!(query.node, Some(NodeRef::MergeStmt(_)))) {
        let parts = query.condition.map_or_default(conjuncts);
        for item in &query.from {
            add_item(bound, *item, Conditions::all(&parts), &mut pushdowns);
        }
    }
    pushdowns
}

/// The pushdown for the table that an UPDATE or DELETE changes.
pub(super) fn for_target(bound: &Bound<'_>, query: &Query<'_>) -> Option<Pushdown> {
    let parts = conjuncts(query.condition?);
    let table = KnownTable::of(bound, query.target?)?;
    Some(table.pushdown(Conditions::all(&parts)))
}

/// The first items of the query's ORDER BY, as far as they are columns of this table.
pub(super) fn sort_items(bound: &Bound<'_>, query: &Query<'_>, table: RelationId) -> Vec<String> {
    let Some(select) = query.select() else { return Vec::new() };
    let Some(table) = KnownTable::of(bound, table) else { return Vec::new() };

    let items = select.sort_clause.iter().zip(&query.order);
    items.map_while(|(node, term)| table.sort_item(node, term)).collect()
}

/// Whether each row of the result is computed from one row of FROM, with portable expressions.
pub(super) fn is_row_by_row(bound: &Bound<'_>, select: &SelectStmt) -> bool {
    let mut values = select.target_list.iter().chain(&select.sort_clause);
    // A DISTINCT without ON has one empty node.
    let has_distinct_on = select.distinct_clause.iter().any(|item| item.node.is_some());

    select.group_clause.is_empty()
        && select.having_clause.is_none()
        && select.window_clause.is_empty()
        && !has_distinct_on
        && values.all(|value| bound.functions.is_portable(value) && !has_call(value, is_aggregate))
}

/// Whether the expression is itself a call of a function whose name passes the test.
pub(super) fn is_call(node: &Node, test: fn(&str) -> bool) -> bool {
    matches!(&node.node, Some(NodeEnum::FuncCall(call)) if test(&function_name(call)))
}

/// Whether equal values of the column cannot be told apart. Those of `char(n)` can differ in their trailing spaces.
pub(super) fn has_identical_equals(column: &Column) -> bool {
    column.compares_exactly_with(column) && column.oid != Type::BPCHAR.oid()
}

/// The parts of WHERE and ON that concern one item of FROM.
#[derive(Clone, Copy)]
struct Conditions<'a> {
    /// A row of the item that fails one of these can be left out.
    filters: &'a [&'a Node],
    /// These are true wherever a row of the item is in the result. They only serve to derive more conditions.
    known: &'a [&'a Node],
}

impl<'a> Conditions<'a> {
    fn all(parts: &'a [&'a Node]) -> Self {
        Self { filters: parts, known: parts }
    }
}

/// Passes the conditions down through joins, and adds the pushdown of each table that they reach.
fn add_item(
    bound: &Bound<'_>,
    item: RelationId,
    conditions: Conditions<'_>,
    pushdowns: &mut HashMap<RelationId, Pushdown>,
) {
    match &bound.relations[item].origin {
        Origin::Table(_) => {
            if let Some(table) = KnownTable::of(bound, item) {
                pushdowns.insert(item, table.pushdown(conditions));
            }
        }
        Origin::Join(join) => {
            let on = join.node.quals.as_deref().map_or_default(conjuncts);
            let filters_and_on = [conditions.filters, &on].concat();

            // An outer join keeps the rows of one side although they fail ON. It pads the other side with NULLs where a
            // row is missing, and the filters above the join could be true for these NULLs.
            let inner = Conditions::all(&filters_and_on);
            let kept = Conditions::all(conditions.filters);
            let padded = Conditions { filters: &on, known: &filters_and_on };
            let for_sides = match join.padded() {
                [false, false] => [inner, inner],
                [false, true] => [kept, padded],
                [true, false] => [padded, kept],
                [true, true] => [Conditions::all(&[]); 2],
            };

            for (side, conditions) in join.sides.into_iter().zip(for_sides) {
                add_item(bound, side, conditions, pushdowns);
            }
        }
        _ => {}
    }
}

/// One mention of a table whose columns are known.
struct KnownTable<'a> {
    bound: &'a Bound<'a>,
    relation: RelationId,
    alias: &'a str,
    shape: &'a Shape,
}

impl<'a> KnownTable<'a> {
    fn of(bound: &'a Bound<'a>, relation: RelationId) -> Option<Self> {
        let table = bound.table(relation)?;
        Some(Self { bound, relation, alias: table.alias(), shape: table.shape? })
    }

    fn pushdown(&self, Conditions { filters, known }: Conditions<'_>) -> Pushdown {
        let mut pushdown = Pushdown { group_by: self.group_by().unwrap_or_default(), ..Pushdown::default() };

        for filter in filters {
            if let Some(condition) = self.condition(filter) {
                pushdown.conditions.push(condition);
                pushdown.applied.push(Node::clone(filter));
            }
        }
        pushdown.conditions.extend(filters.iter().filter_map(|filter| self.derived_condition(filter, known)));

        // A filter that only the statement applies could remove some of the first rows.
        if pushdown.applied.len() == filters.len() {
            pushdown.first_rows = self.first_rows().unwrap_or_default();
        }

        if !pushdown.first_rows.is_empty() {
            pushdown.guess = Guess::Few;
        } else if !pushdown.conditions.is_empty() {
            pushdown.guess = self.guess(filters);
        }
        pushdown
    }

    /// The filter as SQL, if a shard can compute it from one row of the table.
    fn condition(&self, filter: &Node) -> Option<String> {
        if !self.bound.functions.is_portable(filter) || !self.needs_only_own_row(filter) {
            return None;
        }
        sql(&self.bound.references.renamed(filter, |column| self.name(column))).ok()
    }

    /// Derives `own = constant` from the filter `own = other` and a known `other = constant`.
    fn derived_condition(&self, filter: &Node, known: &[&Node]) -> Option<String> {
        let bound = self.bound;
        let (own, other) = sides(filter)
            .filter_map(|(own, other)| bound.column(own).zip(bound.column(other)))
            .find(|(own, _)| own.relation == self.relation)?;
        let (_, constant) = known
            .iter()
            .flat_map(|condition| sides(condition))
            .find(|(column, value)| bound.column(column) == Some(other) && Key::of(value).is_some())?;

        let column = bound.definition(own)?;
        if !column.compares_exactly_with(bound.definition(other)?) {
            return None;
        }

        let name = self.quoted_name(own)?;
        let constant = sql(constant).ok()?;
        // A literal in quotes might be too large for this column's type.
        if constant.starts_with('\'') && KeyType::of_oid(column.oid) == Some(KeyType::Integer) {
            Some(format!("{name} = ({constant})::int8"))
        } else {
            Some(format!("{name} = {constant}"))
        }
    }

    /// Judges the filters by the columns that they compare for equality.
    fn guess(&self, filters: &[&Node]) -> Guess {
        let compared: Vec<&String> = filters
            .iter()
            .filter(|filter| self.needs_only_own_row(filter))
            .flat_map(|filter| sides(filter))
            .filter_map(|(side, _)| self.bound.definition(self.bound.column(side)?))
            .map(|column| &column.name)
            .collect();

        if self.has_primary_key_among(&compared) {
            Guess::Few
        } else if compared.is_empty() {
            Guess::Filtered
        } else {
            Guess::Equality
        }
    }

    /// A GROUP BY that removes repeated rows, if the query ignores them.
    fn group_by(&self) -> Option<String> {
        let relation = &self.bound.relations[self.relation];
        // Columns with a domain are fetched although they are not used.
        let fetches_unused = relation.uses.is_whole || self.shape.columns.iter().any(|column| column.domain);
        if fetches_unused || !self.ignores_repeated_rows(&self.bound.queries[relation.query]) {
            return None;
        }

        let used: Vec<&Column> = relation.uses.columns.iter().map(|at| &self.shape.columns[*at]).collect();
        let names: Vec<&String> = used.iter().map(|column| &column.name).collect();
        let can_group = !used.is_empty() && used.iter().all(|column| has_identical_equals(column));
        if !can_group || self.has_primary_key_among(&names) {
            return None;
        }

        let alias = escape_identifier(self.alias);
        let list: Vec<String> =
            names.iter().map(|name| format!("{alias}.{}", escape_identifier(name))).collect();
        Some(format!(" GROUP BY {}", list.join(", ")))
    }

    /// A simple subquery of EXISTS or IN needs each row only once.
    fn ignores_repeated_rows(&self, query: &Query<'_>) -> bool {
        let Some(select) = query.select() else { return false };
        let mut expressions = select.target_list.iter().chain(query.condition);

        matches!(query.link, Some(SubLinkType::ExistsSublink | SubLinkType::AnySublink))
            && query.from == [self.relation]
            && is_row_by_row(self.bound, select)
            && select.limit_count.is_none()
            && select.limit_offset.is_none()
            && expressions.all(|node| self.bound.functions.is_portable(node) && !has_call(node, is_random))
    }

    /// ORDER BY, LIMIT and FOR UPDATE. The first rows of a query on one table are among the first rows of each shard.
    fn first_rows(&self) -> Option<String> {
        let query = &self.bound.queries[self.bound.relations[self.relation].query];
        let select = query.select()?;
        if query.from != [self.relation] || !self.limit_counts_table_rows(select) {
            return None;
        }

        let limit = first_rows(select).ok()?.map(|count| format!(" LIMIT {count}"));
        let locks = select.locking_clause.iter().filter_map(locking_sql);
        let end: String = limit.into_iter().chain(locks).collect();
        if end.is_empty() {
            return None;
        }

        let order = sort_items(self.bound, query, self.relation);
        if order.len() < select.sort_clause.len() {
            return None;
        }
        Some(if order.is_empty() { end } else { format!(" ORDER BY {}{end}", order.join(", ")) })
    }

    /// Whether the result has one row for each row of the table, and its LIMIT and OFFSET are constants.
    fn limit_counts_table_rows(&self, select: &SelectStmt) -> bool {
        let functions = &self.bound.functions;
        let mut counts = select.limit_count.iter().chain(&select.limit_offset);
        let mut outputs = select.target_list.iter();

        select.distinct_clause.is_empty()
            && select.group_clause.is_empty()
            && select.having_clause.is_none()
            && select.limit_option() != LimitOption::WithTies
            && counts.all(|count| functions.is_constant(count))
            && outputs.all(|output| functions.is_portable_at_all(output) && !has_call(output, is_aggregate))
    }

    fn sort_item(&self, node: &Node, term: &Term<'_>) -> Option<String> {
        let Some(NodeEnum::SortBy(sort)) = &node.node else { return None };
        let name = self.quoted_name(term.column?)?;

        let direction = match sort.sortby_dir() {
            SortByDir::SortbyUsing => return None,
            SortByDir::SortbyDesc => " DESC",
            _ => "",
        };
        let nulls = match sort.sortby_nulls() {
            SortByNulls::SortbyNullsFirst => " NULLS FIRST",
            SortByNulls::SortbyNullsLast => " NULLS LAST",
            _ => "",
        };
        Some(format!("{name}{direction}{nulls}"))
    }

    /// Whether a portable expression depends only on one row of the table.
    fn needs_only_own_row(&self, node: &Node) -> bool {
        if let Some(NodeEnum::ColumnRef(_)) = &node.node {
            let needs_first_shard =
                |column: ColumnId| self.bound.compares_oids && holds_objects(&self.shape.columns[column.at]);
            let column = self.bound.column(node);
            return column
                .is_some_and(|column| column.relation == self.relation && !needs_first_shard(column));
        }

        !is_call(node, is_random)
            && !is_call(node, is_aggregate)
            && parts(node).into_iter().flatten().all(|part| self.needs_only_own_row(part))
    }

    fn has_primary_key_among(&self, columns: &[&String]) -> bool {
        !self.shape.primary.is_empty() && self.shape.primary.iter().all(|name| columns.contains(&name))
    }

    /// The alias and the name of a column in the query that fetches the table.
    fn name(&self, column: ColumnId) -> [String; 2] {
        [self.alias.to_owned(), self.shape.columns[column.at].name.clone()]
    }

    /// `None` if the column belongs to another relation.
    fn quoted_name(&self, column: ColumnId) -> Option<String> {
        if column.relation != self.relation {
            return None;
        }
        Some(self.name(column).map(|part| escape_identifier(&part)).join("."))
    }
}

fn locking_sql(clause: &Node) -> Option<String> {
    let Some(NodeEnum::LockingClause(clause)) = &clause.node else { return None };

    let strength = match clause.strength() {
        LockClauseStrength::LcsForkeyshare => "KEY SHARE",
        LockClauseStrength::LcsForshare => "SHARE",
        LockClauseStrength::LcsFornokeyupdate => "NO KEY UPDATE",
        _ => "UPDATE",
    };
    let wait = match clause.wait_policy() {
        LockWaitPolicy::LockWaitSkip => " SKIP LOCKED",
        LockWaitPolicy::LockWaitError => " NOWAIT",
        _ => "",
    };
    Some(format!(" FOR {strength}{wait}"))
}

/// Like [`is_call`], also for the parts of the expression.
fn has_call(node: &Node, test: fn(&str) -> bool) -> bool {
    is_call(node, test) || parts(node).into_iter().flatten().any(|part| has_call(part, test))
}
