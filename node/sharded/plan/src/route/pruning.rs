//! Finds the keys that each reference to a sharded table is restricted to.
//!
//! A table that is not part of a query is omitted. The caller detects that by counting the references.

use pg_query::protobuf::{AExprKind, BoolExprType, InsertStmt};
use pg_query::{Node, NodeEnum, NodeRef};

use crate::bind::bound::{Bound, BoundTable, ColumnId, Origin, Query, QueryId, RelationId};
use crate::parse::node::{expands, items, names, values};
use crate::route::conditions::{Condition, relation_conditions};
use crate::schema::database::{Location, Schema};
use crate::schema::key::Key;
use crate::schema::placement::KeyType;

/// OR can double the keys with each join. A table with more needs all shards.
const KEYS_MAX: usize = 100_000;

/// A reference to a sharded table.
#[derive(Clone, Debug)]
pub struct TableReference {
    pub(crate) table: usize,
    /// Only rows with these keys are needed. `None` for all rows.
    pub(crate) keys: Option<Vec<Key>>,
    /// It is the target of an INSERT.
    pub(crate) is_inserted: bool,
}

/// The references in a statement and its subqueries.
pub(crate) fn table_references(schema: &Schema, bound: &Bound<'_>) -> Vec<TableReference> {
    let mut pruning = Pruning { schema, bound, query: 0, keys: vec![None; bound.relations.len()] };
    for query in 0..bound.queries.len() {
        pruning.query = query;
        pruning.restrict_tables();
    }
    let reference = |(relation, keys): (RelationId, Option<Vec<Key>>)| {
        let Location::Sharded(table) = bound.table(relation)?.location else { return None };
        let query = &bound.queries[bound.relations[relation].query];
        let Some(NodeRef::InsertStmt(insert)) = query.node else {
            return Some(TableReference { table, keys, is_inserted: false });
        };
        let keys = key_position(schema, insert, table)
            .and_then(|at| constants(&bound.queries[*query.inputs.first()?], at));
        Some(TableReference { table, keys, is_inserted: true })
    };
    pruning.keys.into_iter().enumerate().filter_map(reference).collect()
}

/// The key of each row, if all are constants or parameters and the rows do not depend on each other.
pub(crate) fn inserted_keys(schema: &Schema, statement: &InsertStmt, table: usize) -> Option<Vec<Key>> {
    let at = key_position(schema, statement, table).filter(|_| statement.with_clause.is_none())?;
    values(statement)?.into_iter().map(|row| row.get(at).and_then(Key::of)).collect()
}

/// The position of the key among the values of a row.
pub(crate) fn key_position(schema: &Schema, statement: &InsertStmt, table: usize) -> Option<usize> {
    let column = schema.key_column(table)?;
    if statement.cols.is_empty() {
        return schema.tables[table].columns.iter().position(|it| it == column);
    }
    let named =
        |node: &Node| matches!(&node.node, Some(NodeEnum::ResTarget(target)) if target.name == *column);
    statement.cols.iter().position(named)
}

struct Pruning<'a> {
    schema: &'a Schema,
    bound: &'a Bound<'a>,
    query: QueryId,
    /// The keys of each relation that have been found so far.
    keys: Vec<Option<Vec<Key>>>,
}

impl Pruning<'_> {
    /// Each round passes keys on through one more join.
    fn restrict_tables(&mut self) {
        let tables = relation_conditions(self.bound, &self.bound.queries[self.query]);
        loop {
            let keys = |(table, conditions): &(RelationId, Vec<Condition<'_>>)| {
                let key = self.key_column(*table).filter(|_| self.keys[*table].is_none())?;
                Some((*table, conditions.iter().find_map(|it| self.of_condition(key, *it))?))
            };
            let found: Vec<_> = tables.iter().filter_map(keys).collect();
            if found.is_empty() {
                return;
            }
            for (table, keys) in found {
                self.keys[table] = Some(keys);
            }
        }
    }

    fn key_column(&self, relation: RelationId) -> Option<ColumnId> {
        let BoundTable { location: Location::Sharded(table), shape, .. } = self.bound.table(relation)? else {
            return None;
        };
        let name = self.schema.key_column(table)?;
        Some(ColumnId { relation, at: shape?.columns.iter().position(|it| it.name == *name)? })
    }

    fn of_condition(&self, key: ColumnId, condition: Condition<'_>) -> Option<Vec<Key>> {
        match condition {
            Condition::Written(node) => self.of_expression(key, node),
            Condition::Using([own, other] | [other, own]) if self.stands_for(own, key) => {
                self.of_column(other)
            }
            Condition::Using(_) => None,
        }
    }

    /// The values of the key for which a condition can be true.
    fn of_expression(&self, key: ColumnId, node: &Node) -> Option<Vec<Key>> {
        let test = match node.node.as_ref()? {
            NodeEnum::BoolExpr(all) if all.boolop() == BoolExprType::AndExpr => {
                return all.args.iter().find_map(|it| self.of_expression(key, it));
            }
            NodeEnum::BoolExpr(any) if any.boolop() == BoolExprType::OrExpr => {
                return any.args.iter().try_fold(Vec::new(), |mut keys, it| {
                    keys.extend(self.of_expression(key, it)?);
                    (keys.len() <= KEYS_MAX).then_some(keys)
                });
            }
            NodeEnum::AExpr(test) if names(&test.name) == ["="] => test,
            _ => return None,
        };
        let (left, right) = (test.lexpr.as_deref()?, test.rexpr.as_deref()?);
        let is_key = |node: &Node| self.bound.column(node).is_some_and(|it| self.stands_for(it, key));
        match test.kind() {
            AExprKind::AexprOp => {
                let both = pairs(left, right).into_iter().chain(pairs(right, left));
                both.filter(|(column, _)| is_key(column)).find_map(|(_, other)| {
                    Key::of(other).map(|key| vec![key]).or_else(|| self.of_column(self.bound.column(other)?))
                })
            }
            AExprKind::AexprOpAny if is_key(left) => Key::of_array(right),
            AExprKind::AexprIn => {
                let of_item =
                    |item: &Node| Key::of(pairs(left, item).iter().find(|(column, _)| is_key(column))?.1);
                items(right).iter().map(of_item).collect()
            }
            _ => None,
        }
    }

    /// Whether the column is the key, or a column of USING that is compared like it.
    fn stands_for(&self, column: ColumnId, key: ColumnId) -> bool {
        let Origin::Join(join) = &self.bound.relations[column.relation].origin else { return column == key };
        let is_text =
            self.bound.definition(key).is_none_or(|it| KeyType::of_oid(it.oid) == Some(KeyType::Text));
        join.using[column.at].iter().flatten().any(|side| self.stands_for(*side, key))
            && (!is_text || self.is_exact(Some(column)))
    }

    /// Whether the column's type and collation are known to tell all keys apart.
    fn is_exact(&self, column: Option<ColumnId>) -> bool {
        column.is_some_and(|column| match &self.bound.relations[column.relation].origin {
            Origin::Join(join) => join.using[column.at].iter().all(|side| self.is_exact(*side)),
            Origin::Subquery(query) | Origin::With(query) => {
                let source = self.bound.queries[*query].outputs[column.at].field.column;
                source.is_some_and(|it| self.bound.table(it.relation).is_some()) && self.is_exact(source)
            }
            _ => self
                .bound
                .definition(column)
                .is_some_and(|it| it.deterministic && KeyType::of_oid(it.oid).is_some()),
        })
    }

    /// The values that a column has in the rows that count, besides NULL.
    fn of_column(&self, column: ColumnId) -> Option<Vec<Key>> {
        let relation = &self.bound.relations[column.relation];
        let owner = &self.bound.queries[relation.query];
        match &relation.origin {
            Origin::Subquery(query) | Origin::With(query) => {
                constants(&self.bound.queries[*query], column.at)
            }
            Origin::Join(join) => {
                let of_side = |side: usize| join.using[column.at][side].and_then(|it| self.of_column(it));
                match self.bound.source(column) {
                    Some(source) => self.of_column(source).filter(|_| self.stands_for(column, source)),
                    None if self.is_exact(Some(column)) => Some([of_side(0)?, of_side(1)?].concat()),
                    None => None,
                }
            }
            // The statement may have changed the key.
            _ if owner.target == Some(column.relation) && self.query >= owner.first_returned => None,
            _ if self.key_column(column.relation) == Some(column) => self.keys[column.relation].clone(),
            _ => None,
        }
    }
}

/// All values of a query's column, if they are constants.
fn constants(query: &Query<'_>, at: usize) -> Option<Vec<Key>> {
    let (select, output) = (query.select()?, query.output(at)?);
    if !select.values_lists.is_empty() {
        return select.values_lists.iter().map(|row| Key::of(items(row).get(at)?)).collect();
    }
    if !query.groups.is_empty() {
        return None;
    }
    Some(vec![Key::of(output.value?)?])
}

/// What an equality compares: the two sides, or the fields of two rows.
fn pairs<'a>(left: &'a Node, right: &'a Node) -> Vec<(&'a Node, &'a Node)> {
    // A star would change the positions.
    let is_row =
        |node: &Node| matches!(&node.node, Some(NodeEnum::RowExpr(row)) if !row.args.iter().any(expands));
    if is_row(left) && is_row(right) {
        items(left).iter().zip(items(right)).collect()
    } else {
        vec![(left, right)]
    }
}
