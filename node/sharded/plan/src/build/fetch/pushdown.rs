//! Finds the rows of each table that a query cannot use, so that they are not fetched.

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

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Rows for which one is not true do not change the result.
    pub(super) conditions: Vec<String>,
    /// The parts of WHERE and ON that are among the conditions.
    pub(super) applied: Vec<Node>,
    /// ORDER BY, LIMIT and FOR UPDATE, if the query returns the table's first rows that meet the conditions.
    pub(super) first_rows: String,
    /// GROUP BY, if equal rows count only once.
    pub(super) groups: String,
    pub(super) guess: Guess,
}

/// All rows of a table without findings are needed.
pub(super) fn findings(bound: &Bound<'_>, queries: &[Query<'_>]) -> HashMap<RelationId, Findings> {
    let mut found = HashMap::new();
    for query in queries.iter().filter(|it| !matches!(it.node, Some(NodeRef::MergeStmt(_)))) {
        let conditions = query.condition.map(conjuncts).unwrap_or_default();
        for item in &query.from {
            add_item(bound, *item, &conditions, &conditions, &mut found);
        }
    }
    found
}

/// The findings for the table that an UPDATE or DELETE changes.
pub(super) fn target_findings(bound: &Bound<'_>, query: &Query<'_>) -> Option<Findings> {
    let conditions = conjuncts(query.condition?);
    Some(Table::of(bound, query.target?)?.findings(&conditions, &conditions))
}

/// The first items of the query's ORDER BY, as far as they are columns of this table.
pub(super) fn sort_items(bound: &Bound<'_>, query: &Query<'_>, table: RelationId) -> Vec<String> {
    let Some((select, table)) = query.select().zip(Table::of(bound, table)) else { return Vec::new() };
    select
        .sort_clause
        .iter()
        .zip(&query.order)
        .map_while(|(node, term)| table.sort_item(node, term))
        .collect()
}

/// `filters`: conditions that remove rows of the item itself. `known`: those that every row of the result meets.
fn add_item(
    bound: &Bound<'_>,
    relation: RelationId,
    filters: &[&Node],
    known: &[&Node],
    found: &mut HashMap<RelationId, Findings>,
) {
    match &bound.relations[relation].origin {
        Origin::Table(_) => {
            if let Some(table) = Table::of(bound, relation) {
                found.insert(relation, table.findings(filters, known));
            }
        }
        Origin::Join(join) => {
            let on = join.node.quals.as_deref().map(conjuncts).unwrap_or_default();
            let both = [filters, &on].concat();
            // An outer join keeps rows that fail ON, and makes up rows for those that are missing.
            let sides: [(&[&Node], &[&Node]); 2] = match join.padded() {
                [false, false] => [(&both, &both), (&both, &both)],
                [false, true] => [(filters, filters), (&on, &both)],
                [true, false] => [(&on, &both), (filters, filters)],
                [true, true] => [(&[], &[]), (&[], &[])],
            };
            for (side, (filters, known)) in join.sides.into_iter().zip(sides) {
                add_item(bound, side, filters, known, found);
            }
        }
        _ => {}
    }
}

struct Table<'a> {
    bound: &'a Bound<'a>,
    relation: RelationId,
    alias: &'a str,
    shape: &'a Shape,
}

impl<'a> Table<'a> {
    /// `None` unless the relation is a table with known columns.
    fn of(bound: &'a Bound<'a>, relation: RelationId) -> Option<Self> {
        let table = bound.table(relation)?;
        Some(Self { bound, relation, alias: table.alias(), shape: table.shape? })
    }

    fn findings(&self, filters: &[&Node], known: &[&Node]) -> Findings {
        let mut found = Findings { groups: self.groups().unwrap_or_default(), ..Findings::default() };
        for filter in filters {
            if self.bound.functions.is_portable(filter)
                && self.is_own(filter)
                && let Ok(condition) = sql(&self.bound.references.renamed(filter, |column| self.name(column)))
            {
                found.conditions.push(condition);
                found.applied.push(Node::clone(filter));
            }
        }

        if found.applied.len() == filters.len() {
            found.first_rows = self.first_rows().unwrap_or_default();
        }
        found.conditions.extend(filters.iter().filter_map(|filter| self.implied(filter, known)));

        if !found.first_rows.is_empty() {
            found.guess = Guess::Few;
        } else if !found.conditions.is_empty() {
            found.guess = self.guess(filters);
        }
        found
    }

    /// Judges the filters by the columns that they compare for equality.
    fn guess(&self, filters: &[&Node]) -> Guess {
        let equalities = filters.iter().filter(|filter| self.is_own(filter)).flat_map(|filter| sides(filter));
        let compared: Vec<&String> = equalities
            .filter_map(|(column, _)| Some(&self.bound.definition(self.bound.column(column)?)?.name))
            .collect();

        if self.has_primary_key(&compared) {
            Guess::Few
        } else if compared.is_empty() {
            Guess::Filtered
        } else {
            Guess::Equality
        }
    }

    fn has_primary_key(&self, columns: &[&String]) -> bool {
        !self.shape.primary.is_empty() && self.shape.primary.iter().all(|name| columns.contains(&name))
    }

    /// EXISTS and IN need each row once.
    fn groups(&self) -> Option<String> {
        let relation = &self.bound.relations[self.relation];
        let query = &self.bound.queries[relation.query];
        let select = query.select()?;

        let mut expressions = select.target_list.iter().chain(query.condition);
        let ignores_repeats = matches!(query.link?, SubLinkType::ExistsSublink | SubLinkType::AnySublink)
            && query.from == [self.relation]
            && is_plain(self.bound, select)
            && select.limit_count.is_none()
            && select.limit_offset.is_none()
            && expressions.all(|node| self.bound.functions.is_portable(node) && !has_call(node, is_random));

        // Columns with a domain are fetched although they are not used.
        let used: Vec<&Column> = relation.uses.columns.iter().map(|at| &self.shape.columns[*at]).collect();
        let fetches_more = relation.uses.is_whole || self.shape.columns.iter().any(|column| column.domain);
        let are_exact = used
            .iter()
            .all(|column| column.compares_exactly_with(column) && column.oid != Type::BPCHAR.oid());
        let names: Vec<&String> = used.iter().map(|column| &column.name).collect();
        if !ignores_repeats || fetches_more || !are_exact || names.is_empty() || self.has_primary_key(&names)
        {
            return None;
        }

        let alias = escape_identifier(self.alias);
        let list: Vec<String> =
            names.iter().map(|name| format!("{alias}.{}", escape_identifier(name))).collect();
        Some(format!(" GROUP BY {}", list.join(", ")))
    }

    /// The name of a column in the query that fetches the table.
    fn name(&self, column: ColumnId) -> [String; 2] {
        [self.alias.to_owned(), self.shape.columns[column.at].name.clone()]
    }

    /// The quoted [`Self::name`], if the column is one of this table.
    fn quoted(&self, column: ColumnId) -> Option<String> {
        (column.relation == self.relation)
            .then(|| self.name(column).map(|it| escape_identifier(&it)).join("."))
    }

    /// Whether a portable expression depends only on one row of the table.
    fn is_own(&self, node: &Node) -> bool {
        match &node.node {
            Some(NodeEnum::ColumnRef(_)) => {
                let needs_first =
                    |at: usize| self.bound.compares_oids && holds_objects(&self.shape.columns[at]);
                self.bound.column(node).is_some_and(|it| it.relation == self.relation && !needs_first(it.at))
            }
            _ => {
                !is_call(node, is_random)
                    && !is_call(node, is_aggregate)
                    && parts(node).into_iter().flatten().all(|part| self.is_own(part))
            }
        }
    }

    /// Derives `own = constant` from `own = other` and `other = constant`.
    fn implied(&self, filter: &Node, known: &[&Node]) -> Option<String> {
        let bound = self.bound;
        let mut columns = sides(filter).filter_map(|(own, other)| bound.column(own).zip(bound.column(other)));
        let (own, other) = columns.find(|(own, _)| own.relation == self.relation)?;
        let mut equalities = known.iter().flat_map(|condition| sides(condition));
        let (_, constant) = equalities
            .find(|(column, value)| bound.column(column) == Some(other) && Key::of(value).is_some())?;
        let (name, constant, column) = (self.quoted(own)?, sql(constant).ok()?, bound.definition(own)?);
        // A literal in quotes might be too large for this column's type.
        let is_widened = constant.starts_with('\'') && KeyType::of_oid(column.oid) == Some(KeyType::Integer);
        let condition =
            if is_widened { format!("{name} = ({constant})::int8") } else { format!("{name} = {constant}") };
        column.compares_exactly_with(bound.definition(other)?).then_some(condition)
    }

    /// The first rows of a query on one table are among the first rows of each shard.
    fn first_rows(&self) -> Option<String> {
        let query = &self.bound.queries[self.bound.relations[self.relation].query];
        let select = query.select()?;
        let is_simple = query.from == [self.relation]
            && select.distinct_clause.is_empty()
            && select.group_clause.is_empty()
            && select.having_clause.is_none()
            && select.limit_option() != LimitOption::WithTies
            && select
                .limit_count
                .iter()
                .chain(&select.limit_offset)
                .all(|it| self.bound.functions.is_constant(it))
            && select
                .target_list
                .iter()
                .all(|it| self.bound.functions.is_portable_at_all(it) && !has_call(it, is_aggregate));
        let limit = first_rows(select).ok()?.map(|count| format!(" LIMIT {count}"));
        let end: String = limit.into_iter().chain(select.locking_clause.iter().filter_map(locking)).collect();
        if !is_simple || end.is_empty() {
            return None;
        }

        let order = sort_items(self.bound, query, self.relation);
        if order.len() < select.sort_clause.len() {
            return None;
        }
        Some(if order.is_empty() { end } else { format!(" ORDER BY {}{end}", order.join(", ")) })
    }

    fn sort_item(&self, node: &Node, term: &Term<'_>) -> Option<String> {
        let Some(NodeEnum::SortBy(sort)) = &node.node else { return None };
        let name = self.quoted(term.column?)?;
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
}

fn locking(clause: &Node) -> Option<String> {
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

/// Whether each row of the result is computed from one row of FROM.
pub(super) fn is_plain(bound: &Bound<'_>, select: &SelectStmt) -> bool {
    let mut values = select.target_list.iter().chain(&select.sort_clause);
    select.group_clause.is_empty()
        && select.having_clause.is_none()
        && select.window_clause.is_empty()
        && select.distinct_clause.iter().all(|it| it.node.is_none())
        && values.all(|it| bound.functions.is_portable(it) && !has_call(it, is_aggregate))
}

pub(super) fn is_call(node: &Node, of: fn(&str) -> bool) -> bool {
    matches!(&node.node, Some(NodeEnum::FuncCall(call)) if of(&function_name(call)))
}

fn has_call(node: &Node, of: fn(&str) -> bool) -> bool {
    is_call(node, of) || parts(node).into_iter().flatten().any(|part| has_call(part, of))
}
