//! Finds the keys that each reference to a sharded table is restricted to.
//!
//! References in unsupported places are omitted. The caller detects that by counting them.

use std::ops::Range;

use pg_query::protobuf::{
    AExprKind, BoolExprType, InsertStmt, JoinExpr, JoinType, MergeMatchKind, MergeStmt, RangeSubselect,
    RangeVar, SelectStmt, WithClause,
};
use pg_query::{Node, NodeEnum};

use super::expression::{names, parts};
use super::insert::{items, key_position, values};
use super::key::Key;
use super::merge::{is_star, value};
use super::schema::{Location, Schema};
use super::statement::Statement;

/// A reference to a sharded table.
#[derive(Clone, Debug)]
pub struct TableReference {
    pub(super) table: usize,
    /// Only rows with these keys are needed. `None` for all rows.
    pub(super) keys: Option<Vec<Key>>,
    /// The target of an INSERT.
    pub(super) is_inserted: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Relation {
    alias: String,
    table: Option<usize>,

    keys: Option<Vec<Key>>,
    /// Of a subquery: columns that have only constants, with those.
    constants: Vec<(String, Vec<Key>)>,
}

/// One query without its subqueries.
struct Level<'a> {
    schema: &'a Schema,
    /// Relations of the enclosing queries, which this query can refer to.
    outer: &'a [Relation],
    found: &'a mut Found,
    relations: Vec<Relation>,
    /// Conditions of WHERE and ON. Each one removes rows of the relations in its range if it is not true.
    conditions: Vec<(&'a Node, Range<usize>)>,
    /// Pairs of relations. The second one has only rows whose sharding column equals that of the first.
    links: Vec<(usize, usize)>,

    /// The query has unsupported FROM items. Their names may hide those of enclosing queries.
    opaque: bool,
}

struct Found {
    references: Vec<TableReference>,
    /// The positions of names that mean a WITH query.
    query_uses: Vec<i32>,
}

/// The references in a statement and its subqueries.
pub(super) fn references(schema: &Schema, statement: &Statement) -> Vec<TableReference> {
    let mut found = Found { references: Vec::new(), query_uses: statement.scan.query_uses.clone() };
    of_statement(schema, &statement.node, &mut found);
    found.references
}

fn of_statement(schema: &Schema, statement: &NodeEnum, found: &mut Found) {
    let (with, target, from, condition, rest) = match statement {
        NodeEnum::SelectStmt(select) => return of_select(schema, select, &[], found),
        NodeEnum::InsertStmt(insert) => {
            of_insert(schema, insert, found);
            return;
        }
        NodeEnum::CreateTableAsStmt(create) => {
            nested(schema, create.query.as_deref(), &[], found);
            return;
        }
        NodeEnum::MergeStmt(merge) => {
            of_merge(schema, merge, found);
            return;
        }
        NodeEnum::UpdateStmt(it) => {
            (&it.with_clause, &it.relation, &it.from_clause, &it.where_clause, &it.target_list[..])
        }
        NodeEnum::DeleteStmt(it) => {
            (&it.with_clause, &it.relation, &it.using_clause, &it.where_clause, &[][..])
        }
        _ => return,
    };
    of_with(schema, with.as_ref(), found);
    let mut level = Level::new(schema, &[], found);
    if let Some(target) = target {
        level.table(target);
    }
    for node in from {
        level.from(node);
    }
    level.finish(condition.as_deref(), rest.iter());
}

fn of_with(schema: &Schema, with: Option<&WithClause>, found: &mut Found) {
    for node in with.iter().flat_map(|with| &with.ctes) {
        if let Some(NodeEnum::CommonTableExpr(query)) = &node.node
            && let Some(statement) = query.ctequery.as_ref().and_then(|it| it.node.as_ref())
        {
            of_statement(schema, statement, found);
        }
    }
}

fn of_insert(schema: &Schema, insert: &InsertStmt, found: &mut Found) {
    of_with(schema, insert.with_clause.as_ref(), found);
    nested(schema, insert.select_stmt.as_deref(), &[], found);
    let Some(Location::Sharded(table)) =
        insert.relation.as_ref().map(|it| schema.location(&it.schemaname, &it.relname))
    else {
        return;
    };
    let keys = key_position(schema, insert, table).and_then(|at| {
        match insert.select_stmt.as_ref()?.node.as_ref()? {
            NodeEnum::SelectStmt(select) if values(insert).is_some() || select.values_lists.is_empty() => {
                constants(select, at)
            }
            _ => None,
        }
    });
    found.references.push(TableReference { table, keys, is_inserted: true });
}

/// The table's constraint checks the rows that MERGE inserts.
fn of_merge(schema: &Schema, merge: &MergeStmt, found: &mut Found) {
    of_with(schema, merge.with_clause.as_ref(), found);
    let uses_unmatched = |clause: &Node| matches!(&clause.node, Some(NodeEnum::MergeWhenClause(it)) if it.match_kind() == MergeMatchKind::MergeWhenNotMatchedBySource);
    let mut level = Level::new(schema, &[], found);
    merge.relation.iter().for_each(|target| level.table(target));
    let target =
        0..if merge.merge_when_clauses.iter().any(uses_unmatched) { 0 } else { level.relations.len() };
    if let Some(source) = &merge.source_relation {
        level.from(source);
    }
    level.conditions.extend(merge.join_condition.as_deref().map(|condition| (condition, target)));
    level.finish(None, std::iter::empty());
}

/// All values of a query's column, if they are constants.
fn constants(select: &SelectStmt, at: usize) -> Option<Vec<Key>> {
    if !select.values_lists.is_empty() {
        return select.values_lists.iter().map(|row| Key::of(items(row).get(at)?)).collect();
    }
    // A star, also after a composite value, changes the positions.
    let may_expand = |it: &Node| {
        is_star(it) || matches!(value(it).and_then(|it| it.node.as_ref()), Some(NodeEnum::AIndirection(_)))
    };
    let targets = select.target_list.get(..=at).filter(|targets| !targets.iter().any(may_expand))?;
    Some(vec![Key::of(value(targets.last()?)?)?]).filter(|_| select.group_clause.is_empty())
}

/// The columns of a subquery that have only constants.
fn constant_columns(subquery: &RangeSubselect) -> Vec<(String, Vec<Key>)> {
    let Some(NodeEnum::SelectStmt(select)) = subquery.subquery.as_ref().and_then(|it| it.node.as_ref())
    else {
        return Vec::new();
    };
    let mut columns = subquery.alias.as_ref().map(|alias| names(&alias.colnames)).unwrap_or_default();
    columns.extend(select.target_list.iter().skip(columns.len()).map(|target| match &target.node {
        Some(NodeEnum::ResTarget(target)) => target.name.clone(),
        _ => String::new(),
    }));
    columns.into_iter().enumerate().filter_map(|(at, name)| Some((name, constants(select, at)?))).collect()
}

fn of_select(schema: &Schema, select: &SelectStmt, outer: &[Relation], found: &mut Found) {
    of_with(schema, select.with_clause.as_ref(), found);
    if let (Some(left), Some(right)) = (&select.larg, &select.rarg) {
        of_select(schema, left, outer, found);
        of_select(schema, right, outer, found);
        return;
    }
    let mut level = Level::new(schema, outer, found);
    for node in &select.from_clause {
        level.from(node);
    }
    let rest = select.target_list.iter().chain(&select.values_lists).chain(select.having_clause.as_deref());
    level.finish(select.where_clause.as_deref(), rest);
}

impl<'a> Level<'a> {
    fn new(schema: &'a Schema, outer: &'a [Relation], found: &'a mut Found) -> Self {
        Self {
            schema,
            outer,
            found,
            relations: Vec::new(),
            conditions: Vec::new(),
            links: Vec::new(),

            opaque: false,
        }
    }

    /// Adds the relations of a FROM item and returns their indexes.
    fn from(&mut self, node: &'a Node) -> Range<usize> {
        let start = self.relations.len();
        match &node.node {
            Some(NodeEnum::RangeVar(table)) => self.table(table),
            Some(NodeEnum::JoinExpr(join)) => self.join(join),
            Some(NodeEnum::RangeSubselect(select)) => {
                let seen = if select.lateral { self.seen() } else { self.outer.to_vec() };
                nested(self.schema, select.subquery.as_deref(), &seen, self.found);
                let alias = select.alias.as_ref().map(|alias| alias.aliasname.clone()).unwrap_or_default();
                self.relations.push(Relation {
                    alias,
                    constants: constant_columns(select),
                    ..Relation::default()
                });
            }
            _ => self.opaque = true,
        }
        start..self.relations.len()
    }

    fn table(&mut self, table: &RangeVar) {
        let is_table = !self.found.query_uses.contains(&table.location);
        let location = is_table.then(|| self.schema.location(&table.schemaname, &table.relname));
        let alias = table.alias.as_ref().map_or(&table.relname, |alias| &alias.aliasname).clone();
        let at = if let Some(Location::Sharded(at)) = location { Some(at) } else { None };
        // An alias with column names may rename the sharding column.
        let renamed = table.alias.as_ref().is_some_and(|alias| !alias.colnames.is_empty());
        if renamed && at.is_some() {
            self.opaque = true;
        } else {
            self.relations.push(Relation { alias, table: at, ..Relation::default() });
        }
    }

    /// The relations that subqueries can refer to, with the innermost query first.
    fn seen(&self) -> Vec<Relation> {
        if self.opaque { Vec::new() } else { self.relations.iter().chain(self.outer).cloned().collect() }
    }

    fn join(&mut self, join: &'a JoinExpr) {
        let (Some(left), Some(right)) = (join.larg.as_deref(), join.rarg.as_deref()) else { return };
        let (left, right) = (self.from(left), self.from(right));
        let of = match join.jointype() {
            JoinType::JoinInner => left.start..right.end,
            JoinType::JoinLeft => right.clone(),
            JoinType::JoinRight => left.clone(),
            _ => 0..0,
        };
        if join.alias.is_some() || join.join_using_alias.is_some() {
            // The alias hides the names of the joined tables.
            self.opaque = true;
            self.relations[left.start..right.end].iter_mut().for_each(|relation| relation.table = None);
        }
        for column in names(&join.using_clause) {
            let side = |side: &Range<usize>| side.clone().find(|at| self.key_of(*at) == Some(&column));
            if let (Some(left), Some(right)) = (side(&left), side(&right)) {
                self.link(left, right, &of);
            }
        }
        if let Some(expression) = join.quals.as_deref() {
            self.conditions.push((expression, of));
        }
    }

    fn key_of(&self, relation: usize) -> Option<&String> {
        self.schema.key_column(self.relations[relation].table?)
    }

    /// Records that two sharding columns are equal, for the relations in the range of the condition.
    fn link(&mut self, one: usize, other: usize, of: &Range<usize>) {
        let links = [(one, other), (other, one)];
        self.links.extend(links.into_iter().filter(|(_, to)| of.contains(to)));
    }

    fn finish(mut self, condition: Option<&'a Node>, rest: impl Iterator<Item = &'a Node>) {
        let mut conditions = std::mem::take(&mut self.conditions);
        conditions.extend(condition.map(|condition| (condition, 0..self.relations.len())));
        let seen = self.seen();
        for (expression, of) in &conditions {
            for part in conjuncts(expression) {
                self.equality(part, of, &seen);
            }
        }
        self.spread_keys();
        let seen = self.seen();
        for expression in conditions.iter().map(|(expression, _)| *expression).chain(rest) {
            subqueries(self.schema, expression, &seen, self.found);
        }
        let own = self.relations.iter().filter_map(|relation| Some((relation.table?, relation.keys.clone())));
        self.found.references.extend(own.map(|(table, keys)| TableReference {
            table,
            keys,
            is_inserted: false,
        }));
    }

    /// Uses an equality condition on sharding columns.
    fn equality(&mut self, node: &Node, of: &Range<usize>, outer: &[Relation]) {
        if let Some(NodeEnum::BoolExpr(any)) = &node.node
            && any.boolop() == BoolExprType::OrExpr
        {
            return self.alternatives(&any.args, of, outer);
        }
        let Some(NodeEnum::AExpr(expression)) = &node.node else { return };
        let (Some(left), Some(right)) = (expression.lexpr.as_deref(), expression.rexpr.as_deref()) else {
            return;
        };
        if names(&expression.name) != ["="] {
            return;
        }
        match expression.kind() {
            AExprKind::AexprOp => {
                let both =
                    pairs(left, right).into_iter().flat_map(|(left, right)| [(left, right), (right, left)]);
                for (column, value) in both {
                    let key = Key::of(value).map(|key| vec![key]);
                    self.restrict(column, key.or_else(|| outer_keys(self.schema, value, outer)), of);
                    if let (Some(one), Some(other)) = (self.relation_of(column), self.relation_of(value)) {
                        self.link(one, other, of);
                    }
                }
            }
            AExprKind::AexprOpAny => self.restrict(left, Key::of_array(right), of),
            AExprKind::AexprIn => {
                let rows: Vec<_> = items(right).iter().map(|item| pairs(left, item)).collect();
                for (at, (column, _)) in rows.iter().take(1).flatten().enumerate() {
                    self.restrict(column, rows.iter().map(|row| Key::of(row.get(at)?.1)).collect(), of);
                }
            }
            _ => {}
        }
    }

    /// OR restricts a relation if each of its branches does.
    fn alternatives(&mut self, branches: &[Node], of: &Range<usize>, outer: &[Relation]) {
        let known: Vec<_> = self.relations.iter_mut().map(|relation| relation.keys.take()).collect();
        let (links, mut found) = (self.links.len(), vec![Some(Vec::new()); known.len()]);
        for branch in branches {
            for part in conjuncts(branch) {
                self.equality(part, of, outer);
            }
            for (relation, all) in self.relations.iter_mut().zip(&mut found) {
                match (relation.keys.take(), all.as_mut()) {
                    (Some(keys), Some(all)) => all.extend(keys),
                    _ => *all = None,
                }
            }
        }
        self.links.truncate(links);
        for ((relation, known), found) in self.relations.iter_mut().zip(known).zip(found) {
            relation.keys = known.or(found);
        }
    }

    fn restrict(&mut self, column: &Node, keys: Option<Vec<Key>>, of: &Range<usize>) {
        if let (Some(relation), Some(keys)) = (self.relation_of(column), keys)
            && of.contains(&relation)
        {
            self.relations[relation].keys.get_or_insert(keys);
        }
    }

    /// The relation whose sharding column this expression is.
    fn relation_of(&self, node: &Node) -> Option<usize> {
        let Some(NodeEnum::ColumnRef(column)) = &node.node else { return None };
        let words = names(&column.fields);
        let (alias, name) = match &words[..] {
            // PostgreSQL rejects ambiguous names. After USING, both columns have the same value.
            [name] => (None, name),
            [alias, name] => (Some(alias), name),
            _ => return None,
        };
        let is_named = |at: &usize| alias.is_none_or(|alias| self.relations[*at].alias == *alias);
        (0..self.relations.len()).filter(is_named).find(|at| self.key_of(*at) == Some(name))
    }

    /// Copies keys between relations whose sharding columns are equal.
    fn spread_keys(&mut self) {
        for _ in 0..self.links.len() {
            for (from, to) in &self.links {
                if self.relations[*to].keys.is_none() {
                    self.relations[*to].keys = self.relations[*from].keys.clone();
                }
            }
        }
    }
}

/// Keys of a relation of an enclosing query. Aliases refer to the innermost query that has them.
fn outer_keys(schema: &Schema, node: &Node, outer: &[Relation]) -> Option<Vec<Key>> {
    let Some(NodeEnum::ColumnRef(column)) = &node.node else { return None };
    let [alias, name] = &names(&column.fields)[..] else { return None };
    let relation = outer.iter().find(|relation| relation.alias == *alias)?;
    if let Some((_, keys)) = relation.constants.iter().find(|(column, _)| column == name) {
        return Some(keys.clone());
    }
    relation
        .keys
        .clone()
        .filter(|_| relation.table.is_some_and(|table| schema.key_column(table) == Some(name)))
}

/// What an equality compares: the two sides, or the fields of two rows.
fn pairs<'a>(left: &'a Node, right: &'a Node) -> Vec<(&'a Node, &'a Node)> {
    // A star would change the positions.
    let is_row = |node: &Node| {
        let expands = |it: &Node| match &it.node {
            Some(NodeEnum::ColumnRef(column)) => names(&column.fields).contains(&"*".to_owned()),
            other => matches!(other, Some(NodeEnum::AIndirection(_))),
        };
        matches!(&node.node, Some(NodeEnum::RowExpr(row)) if !row.args.iter().any(expands))
    };
    if is_row(left) && is_row(right) {
        items(left).iter().zip(items(right)).collect()
    } else {
        vec![(left, right)]
    }
}

pub(super) fn conjuncts(node: &Node) -> Vec<&Node> {
    match &node.node {
        Some(NodeEnum::BoolExpr(all)) if all.boolop() == BoolExprType::AndExpr => {
            all.args.iter().flat_map(conjuncts).collect()
        }
        _ => vec![node],
    }
}

fn subqueries(schema: &Schema, node: &Node, outer: &[Relation], found: &mut Found) {
    if let Some(NodeEnum::SubLink(link)) = &node.node {
        if let Some(test) = link.testexpr.as_deref() {
            subqueries(schema, test, outer, found);
        }
        nested(schema, link.subselect.as_deref(), outer, found);
    }
    for part in parts(node).into_iter().flatten() {
        subqueries(schema, part, outer, found);
    }
}

fn nested(schema: &Schema, node: Option<&Node>, outer: &[Relation], found: &mut Found) {
    if let Some(NodeEnum::SelectStmt(select)) = node.and_then(|node| node.node.as_ref()) {
        of_select(schema, select, outer, found);
    }
}
