//! INSERT into a sharded table with a plain key in each row: each row is sent to the shard of its key.

use pg_query::protobuf::InsertStmt;
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use super::expression::{check, is_printable, multi_shard_error, parse, sql, statement_sql};
use super::key::Key;
use super::local::{Proof, Rest};
use super::schema::Schema;

#[derive(Clone, Debug)]
pub struct Insert(InsertStmt);

impl Insert {
    pub(super) fn new(statement: &InsertStmt) -> Self {
        Self(statement.clone())
    }

    /// The statement with only these rows.
    pub fn with_rows(&self, rows: &[usize]) -> Result<String, SqlError> {
        let mut statement = self.0.clone();
        let Some(NodeEnum::SelectStmt(select)) =
            statement.select_stmt.as_mut().and_then(|it| it.node.as_mut())
        else {
            return Err(multi_shard_error("this INSERT"));
        };
        select.values_lists = rows.iter().filter_map(|at| select.values_lists.get(*at).cloned()).collect();
        statement_sql(NodeEnum::InsertStmt(Box::new(statement)))
    }
}

/// The key of each row, if all are constants or parameters and the rows do not depend on each other.
pub(super) fn keys(schema: &Schema, statement: &InsertStmt, table: usize) -> Option<Vec<Key>> {
    let at = key_position(schema, statement, table).filter(|_| statement.with_clause.is_none())?;
    values(statement)?.into_iter().map(|row| row.get(at).and_then(Key::of)).collect()
}

/// The text for each shard, if the query gives every row a key of the shard that computes it.
pub(super) fn on_each_shard(schema: &Schema, proof: &Proof<'_>, statement: &InsertStmt) -> Option<String> {
    let name = &statement.relation.as_ref()?.relname;
    let table = schema.tables.iter().position(|it| it.name == *name && it.is_guarded)?;
    let mut conflict = statement
        .on_conflict_clause
        .iter()
        .flat_map(|it| it.target_list.iter().chain(it.where_clause.as_deref()));
    conflict.try_for_each(check).ok().filter(|()| statement.returning_clause.is_none())?;
    let (at, mut statement) = (key_position(schema, statement, table)?, statement.clone());
    let NodeEnum::SelectStmt(select) = statement.select_stmt.as_mut()?.node.as_mut()? else { return None };
    let (output, Rest::Nothing) = proof.query(select)? else { return None };
    let key = output.fields.get(at)?.key.filter(|key| !key.is_padded)?;
    let is_near = schema.trusted_sharding(key.table)?.is_colocated_with(schema.trusted_sharding(table)?);
    (is_near && statement.with_clause.is_none() && is_printable(select)).then_some(())?;
    let condition = select.where_clause.as_deref().map_or(Ok("true".into()), sql).ok()?;
    select.where_clause =
        Some(Box::new(parse(&format!("(SELECT quartet.started()) AND ({condition})")).ok()?));
    statement_sql(NodeEnum::InsertStmt(Box::new(statement))).ok()
}

/// The position of the key among the values of a row.
pub(super) fn key_position(schema: &Schema, statement: &InsertStmt, table: usize) -> Option<usize> {
    let column = schema.key_column(table)?;
    if statement.cols.is_empty() {
        return schema.tables[table].columns.iter().position(|it| it == column);
    }
    let named =
        |node: &Node| matches!(&node.node, Some(NodeEnum::ResTarget(target)) if target.name == *column);
    statement.cols.iter().position(named)
}

/// The rows of an INSERT that has only VALUES.
pub(super) fn values(statement: &InsertStmt) -> Option<Vec<&[Node]>> {
    let Some(NodeEnum::SelectStmt(select)) = statement.select_stmt.as_deref()?.node.as_ref() else {
        return None;
    };
    let plain = select.with_clause.is_none()
        && select.sort_clause.is_empty()
        && select.limit_count.is_none()
        && select.limit_offset.is_none()
        && !select.values_lists.is_empty();
    plain.then(|| select.values_lists.iter().map(items).collect())
}

pub(super) fn items(list: &Node) -> &[Node] {
    match &list.node {
        Some(NodeEnum::List(list)) => &list.items,
        Some(NodeEnum::RowExpr(row)) => &row.args,
        _ => &[],
    }
}
