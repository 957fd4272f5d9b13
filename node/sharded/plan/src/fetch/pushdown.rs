//! Finds what a query says about each of its tables: which rows it cannot use, and whether it needs all columns.
//!
//! A table in a place that is not understood has no findings, and is fetched whole.

use std::collections::HashMap;

use pg_query::protobuf::{
    JoinType, LimitOption, LockClauseStrength, LockWaitPolicy, RangeVar, ResTarget, SelectStmt, SortByDir,
    SortByNulls,
};
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;

use crate::aggregate::is_aggregate;
use crate::expression::{check, function_name, is_random, names, parts, sides, sql};
use crate::key::Key;
use crate::merge::{at_position, first_rows, is_constant, value};
use crate::placement::KeyType;
use crate::pruning::conjuncts;
use crate::scan::Scan;
use crate::schema::Schema;
use crate::shape::Shape;
use crate::tree::{Part, walk};
use crate::{Effects, Statement};

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Its query has a `*` that may stand for its columns.
    pub(super) star: bool,
    /// Rows for which one is not true do not change the result.
    pub(super) conditions: Vec<String>,
    /// ORDER BY, LIMIT and FOR UPDATE, if the query returns the table's first rows that meet the conditions.
    pub(super) first_rows: String,
    /// The position of an item of GROUP BY, if the items contain the table's primary key.
    pub(super) grouped_at: Option<i32>,
}

/// By the position of the table in the text.
pub(super) fn findings(schema: &Schema, statement: &Statement) -> HashMap<i32, Findings> {
    let mut found = HashMap::new();
    // A shard would run the code of an operator or a cast a second time.
    if schema.implied(&statement.scan) != Effects::default() {
        return found;
    }
    walk(&statement.node, |part| {
        let Part::Node(node) = part else { return };
        let (from, condition, select) = match node {
            NodeRef::SelectStmt(it) => (&it.from_clause, it.where_clause.as_deref(), Some(it)),
            NodeRef::UpdateStmt(it) if it.returning_clause.is_none() => {
                (&it.from_clause, it.where_clause.as_deref(), None)
            }
            NodeRef::DeleteStmt(it) if it.returning_clause.is_none() => {
                (&it.using_clause, it.where_clause.as_deref(), None)
            }
            _ => return,
        };
        let mut level =
            Level { schema, scan: &statement.scan, select, tables: Vec::new(), merged: Vec::new() };
        if from.iter().all(|item| level.add(item)) {
            let conditions = condition.map(conjuncts).unwrap_or_default();
            for item in from {
                level.descend(item, &conditions, &conditions, &mut found);
            }
        }
    });
    found
}

/// One query without its subqueries.
struct Level<'a> {
    schema: &'a Schema,
    scan: &'a Scan,
    select: Option<&'a SelectStmt>,
    tables: Vec<Table<'a>>,
    /// Columns of USING. Such a name alone belongs to no single table.
    merged: Vec<String>,
}

#[derive(Clone, Copy)]
struct Table<'a> {
    alias: &'a str,
    shape: &'a Shape,
}

impl<'a> Level<'a> {
    /// False if the item hides or merges columns in a way that is not understood.
    fn add(&mut self, item: &'a Node) -> bool {
        match &item.node {
            Some(NodeEnum::RangeVar(table)) => self.tables.extend(self.table(table)),
            Some(NodeEnum::JoinExpr(join)) => {
                self.merged.extend(names(&join.using_clause));
                let is_plain = !join.is_natural && join.alias.is_none();
                return is_plain && join.larg.iter().chain(&join.rarg).all(|side| self.add(side));
            }
            _ => {}
        }
        true
    }

    fn table(&self, table: &'a RangeVar) -> Option<Table<'a>> {
        if self.scan.query_uses.contains(&table.location)
            || table.alias.as_ref().is_some_and(|alias| !alias.colnames.is_empty())
        {
            return None;
        }
        let alias = table.alias.as_ref().map_or(&table.relname, |alias| &alias.aliasname);
        Some(Table { alias, shape: self.schema.shapes.get(&table.relname)? })
    }

    /// `filters`: conditions that remove rows of the item itself. `known`: those that every row of the result meets.
    fn descend(
        &self,
        item: &'a Node,
        filters: &[&Node],
        known: &[&Node],
        found: &mut HashMap<i32, Findings>,
    ) {
        match &item.node {
            Some(NodeEnum::RangeVar(range)) => {
                found.extend(self.table(range).map(|table| (range.location, self.of(table, filters, known))));
            }
            Some(NodeEnum::JoinExpr(join)) => {
                let on = join.quals.as_deref().map(conjuncts).unwrap_or_default();
                let both = [filters, &on].concat();
                // An outer join keeps rows that fail ON, and makes up rows for those that are missing.
                let sides: [(&[&Node], &[&Node]); 2] = match join.jointype() {
                    JoinType::JoinInner => [(&both, &both), (&both, &both)],
                    JoinType::JoinLeft => [(filters, filters), (&on, &both)],
                    JoinType::JoinRight => [(&on, &both), (filters, filters)],
                    _ => [(&[], &[]), (&[], &[])],
                };
                for (side, (filters, known)) in join.larg.iter().chain(&join.rarg).zip(sides) {
                    self.descend(side, filters, known, found);
                }
            }
            _ => {}
        }
    }

    fn of(&self, table: Table<'_>, filters: &[&Node], known: &[&Node]) -> Findings {
        let own = filters.iter().filter(|it| check(it).is_ok() && self.is_own(table, it));
        let mut conditions: Vec<String> = own.filter_map(|it| sql(it).ok()).collect();
        let is_whole = conditions.len() == filters.len();
        conditions.extend(filters.iter().filter_map(|filter| self.implied(table, filter, known)));
        let Some(select) = self.select else { return Findings { conditions, ..Findings::default() } };
        let is_bare_star = |target: &Node| column_of(value(target)).is_some_and(|words| words == ["*"]);
        Findings {
            star: select.target_list.iter().any(is_bare_star),
            conditions,
            first_rows: is_whole.then(|| self.first_rows(table, select)).flatten().unwrap_or_default(),
            grouped_at: self.grouped_at(table, select),
        }
    }

    /// The name of the table's column that the expression is.
    fn column<'t>(&self, table: Table<'t>, node: &Node) -> Option<&'t str> {
        let name = match &column_of(Some(node))?[..] {
            [name] if !self.merged.contains(name) => name.clone(),
            [alias, name] if alias == table.alias => name.clone(),
            _ => return None,
        };
        Some(&table.shape.column(&name)?.name)
    }

    /// Whether a checked expression depends only on one row of the table.
    fn is_own(&self, table: Table<'_>, node: &Node) -> bool {
        match &node.node {
            Some(NodeEnum::ColumnRef(_)) => self.column(table, node).is_some(),
            _ => {
                !is_call(node, is_random)
                    && !is_call(node, is_aggregate)
                    && parts(node).into_iter().flatten().all(|part| self.is_own(table, part))
            }
        }
    }

    /// From `own = other` and `other = constant` follows `own = constant`.
    fn implied(&self, table: Table<'_>, filter: &Node, known: &[&Node]) -> Option<String> {
        let kind = |table: Table<'_>, node: &Node| {
            let column = table.shape.column(self.column(table, node)?).filter(|it| it.deterministic)?;
            KeyType::of_oid(column.oid).map(|kind| (kind != KeyType::Integer).then_some(column.oid))
        };
        let (own, other) = sides(filter).find(|(own, _)| self.column(table, own).is_some())?;
        let other_table = *self.tables.iter().find(|it| self.column(**it, other).is_some())?;
        let is_other = |node: &Node| self.column(other_table, node) == self.column(other_table, other);
        let mut equalities = known.iter().flat_map(|condition| sides(condition));
        let (_, constant) =
            equalities.find(|(column, value)| is_other(column) && Key::of(value).is_some())?;
        let (name, constant) = (escape_identifier(self.column(table, own)?), sql(constant).ok()?);
        match kind(table, own).filter(|own| Some(*own) == kind(other_table, other))? {
            // A literal in quotes might be too large for this column's type.
            None if constant.starts_with('\'') => Some(format!("{name} = ({constant})::int8")),
            _ => Some(format!("{name} = {constant}")),
        }
    }

    /// The first rows of a query on one table are among the first rows of each shard.
    fn first_rows(&self, table: Table<'_>, select: &SelectStmt) -> Option<String> {
        let is_simple = matches!(&select.from_clause[..], [Node { node: Some(NodeEnum::RangeVar(_)) }])
            && select.distinct_clause.is_empty()
            && select.group_clause.is_empty()
            && select.having_clause.is_none()
            && select.limit_option() != LimitOption::WithTies
            && select.limit_count.iter().chain(&select.limit_offset).all(|it| is_constant(it))
            && select.target_list.iter().all(|it| check(it).is_ok() && !has_call(it, is_aggregate));
        let limit = first_rows(select).ok()?.map(|count| format!(" LIMIT {count}"));
        let end: String = limit.into_iter().chain(select.locking_clause.iter().filter_map(locking)).collect();
        if !is_simple || end.is_empty() {
            return None;
        }
        let item = |node: &Node| {
            let Some(NodeEnum::SortBy(sort)) = &node.node else { return None };
            let name = self.column(table, sorted(select, sort.node.as_deref()?)?)?;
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
            Some(format!("{}.{}{direction}{nulls}", escape_identifier(table.alias), escape_identifier(name)))
        };
        let items = select.sort_clause.iter().map(item).collect::<Option<Vec<_>>>()?.join(", ");
        Some(format!("{}{items}{end}", if items.is_empty() { "" } else { " ORDER BY " }))
    }

    fn grouped_at(&self, table: Table<'_>, select: &SelectStmt) -> Option<i32> {
        let (mut columns, mut position) = (Vec::new(), None);
        for item in &select.group_clause {
            let (expression, at) = match item.node.as_ref()? {
                NodeEnum::GroupingSet(_) => return None,
                NodeEnum::AConst(constant) => (at_position(select, item)?, constant.location),
                NodeEnum::ColumnRef(column) => (item, column.location),
                _ => continue,
            };
            columns.extend(self.column(table, expression));
            position = Some(at);
        }
        let primary = &table.shape.primary;
        position.filter(|_| !primary.is_empty() && primary.iter().all(|it| columns.contains(&&it[..])))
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

/// The expression that an item of ORDER BY refers to. `None` if that is not certain.
fn sorted<'a>(select: &'a SelectStmt, item: &'a Node) -> Option<&'a Node> {
    let Some(words) = column_of(Some(item)) else { return at_position(select, item) };
    let [name] = &words[..] else { return Some(item) };
    let targets = select.target_list.iter().filter_map(|target| match &target.node {
        Some(NodeEnum::ResTarget(target)) => Some(&**target),
        _ => None,
    });
    // PostgreSQL derives a name for other expressions, too.
    let may_be_meant =
        |it: &&ResTarget| it.name == *name || (it.name.is_empty() && column_of(it.val.as_deref()).is_none());
    match targets.filter(may_be_meant).collect::<Vec<_>>()[..] {
        [] => Some(item),
        [target] if target.name == *name => target.val.as_deref(),
        _ => None,
    }
}

fn column_of(node: Option<&Node>) -> Option<Vec<String>> {
    match &node?.node {
        Some(NodeEnum::ColumnRef(column)) => Some(names(&column.fields)),
        _ => None,
    }
}

fn is_call(node: &Node, of: fn(&str) -> bool) -> bool {
    matches!(&node.node, Some(NodeEnum::FuncCall(call)) if of(&function_name(call)))
}

fn has_call(node: &Node, of: fn(&str) -> bool) -> bool {
    is_call(node, of) || parts(node).into_iter().flatten().any(|part| has_call(part, of))
}
