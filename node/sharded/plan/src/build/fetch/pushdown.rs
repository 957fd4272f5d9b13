//! Finds the rows of each table that a query cannot use, so that they are not fetched.

use std::collections::HashMap;

use pg_query::protobuf::{
    LimitOption, LockClauseStrength, LockWaitPolicy, SelectStmt, SortByDir, SortByNulls, SubLinkType,
};
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::Type;

use super::source::Guess;
use crate::bind::bound::{Bound, BoundTable, ColumnId, Origin, Query, RelationId, Term};
use crate::build::merge::first_rows;
use crate::parse::expression::{is_aggregate, is_random};
use crate::parse::node::{conjuncts, function_name, parts, sides};
use crate::parse::print::sql;
use crate::schema::key::Key;
use crate::schema::placement::KeyType;
use crate::schema::shape::Shape;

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

/// `filters`: conditions that remove rows of the item itself. `known`: those that every row of the result meets.
fn add_item(
    bound: &Bound<'_>,
    relation: RelationId,
    filters: &[&Node],
    known: &[&Node],
    found: &mut HashMap<RelationId, Findings>,
) {
    match &bound.relations[relation].origin {
        Origin::Table(table @ BoundTable { shape: Some(shape), .. }) => {
            found.insert(
                relation,
                Table { bound, relation, alias: table.alias(), shape }.findings(filters, known),
            );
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

impl Table<'_> {
    fn findings(&self, filters: &[&Node], known: &[&Node]) -> Findings {
        let own = filters.iter().filter(|it| self.bound.functions.is_portable(it) && self.is_own(it));
        let printed =
            |node: &&Node| sql(&self.bound.references.renamed(node, |column| self.name(column))).ok();
        let (mut conditions, applied): (Vec<String>, Vec<Node>) =
            own.filter_map(|it| Some((printed(it)?, Node::clone(it)))).unzip();
        let is_whole = conditions.len() == filters.len();
        conditions.extend(filters.iter().filter_map(|filter| self.implied(filter, known)));
        let first_rows = is_whole.then(|| self.first_rows()).flatten().unwrap_or_default();
        let equalities = filters.iter().filter(|it| self.is_own(it)).flat_map(|it| sides(it));
        let given: Vec<_> = equalities
            .filter_map(|(column, _)| Some(&self.bound.definition(self.bound.column(column)?)?.name))
            .collect();
        let has_key =
            !self.shape.primary.is_empty() && self.shape.primary.iter().all(|it| given.contains(&it));
        let guess = match () {
            () if !first_rows.is_empty() => Guess::Few,
            () if conditions.is_empty() => Guess::WholeTable,
            () if has_key => Guess::Few,
            () if given.is_empty() => Guess::Filtered,
            () => Guess::Equality,
        };
        Findings { conditions, applied, first_rows, groups: self.groups().unwrap_or_default(), guess }
    }

    /// EXISTS and IN need each row once.
    fn groups(&self) -> Option<String> {
        let (relation, shape) = (&self.bound.relations[self.relation], self.shape);
        let query = &self.bound.queries[relation.query];
        let (select, used) = (query.select()?, &relation.uses.columns);
        let is_test = matches!(query.link?, SubLinkType::ExistsSublink | SubLinkType::AnySublink);
        let is_exact = |at: &usize| {
            shape.columns[*at].compares_exactly_with(&shape.columns[*at])
                && shape.columns[*at].oid != Type::BPCHAR.oid()
        };
        let is_unique = !shape.primary.is_empty()
            && shape.primary.iter().all(|name| used.iter().any(|at| shape.columns[*at].name == *name));
        let names: Vec<_> =
            used.iter().filter_map(|&at| self.quoted(ColumnId { relation: self.relation, at })).collect();
        (is_test
            && query.from == [self.relation]
            && is_plain(self.bound, select)
            && select.limit_count.is_none()
            && select.limit_offset.is_none()
            && select
                .target_list
                .iter()
                .chain(query.condition)
                .all(|it| self.bound.functions.is_portable(it) && !has_call(it, is_random))
            && !(relation.uses.is_whole
                || is_unique
                || used.is_empty()
                || shape.columns.iter().any(|it| it.domain))
            && used.iter().all(is_exact))
        .then(|| format!(" GROUP BY {}", names.join(", ")))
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
                self.bound.column(node).is_some_and(|it| it.relation == self.relation)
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
        let item = |(node, term): (&Node, &Term<'_>)| {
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
        };
        let items =
            select.sort_clause.iter().zip(&query.order).map(item).collect::<Option<Vec<_>>>()?.join(", ");
        Some(format!("{}{items}{end}", if items.is_empty() { "" } else { " ORDER BY " }))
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
