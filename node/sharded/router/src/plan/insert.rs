//! INSERT into a sharded table: each row is sent to the shard of its key.

use pg_query::protobuf::{InsertStmt, SelectStmt};
use pg_query::{Node, NodeEnum};

use super::expression::{multi_shard_error, statement_sql};
use super::key::Key;
use super::schema::Schema;
use crate::wire::SqlError;

#[derive(Clone, Debug)]
pub(crate) struct Insert {
    statement: InsertStmt,
    /// The key of each row, in order.
    pub(super) keys: Vec<Key>,
}

impl Insert {
    pub(super) fn read(schema: &Schema, statement: &InsertStmt, table: usize) -> Result<Self, SqlError> {
        let name = &schema.tables[table].name;
        let column = &schema.key_column(table).cloned().unwrap_or_default();
        let rows = rows(statement).ok_or_else(|| {
            let why = format!("INSERT into the sharded table \"{name}\" is only supported with VALUES");
            SqlError::unsupported(why, "Read the rows first, then insert them with VALUES.")
        })?;
        let missing = || {
            SqlError::unsupported(
                format!("INSERT into \"{name}\" must give a value for the sharding column \"{column}\""),
                "Generate the value in the application, for example a UUID. Defaults differ between shards.",
            )
        };
        let named =
            |node: &Node| matches!(&node.node, Some(NodeEnum::ResTarget(target)) if target.name == *column);
        let at = if statement.cols.is_empty() {
            schema.tables[table].columns.iter().position(|it| it == column)
        } else {
            statement.cols.iter().position(named)
        };
        let at = at.ok_or_else(missing)?;
        let key = |row: &Node| match &row.node {
            Some(NodeEnum::List(values)) => values.items.get(at).and_then(Key::of),
            _ => None,
        };
        let keys = rows.values_lists.iter().map(key).collect::<Option<_>>().ok_or_else(missing)?;
        let changed = statement.on_conflict_clause.iter().flat_map(|clause| &clause.target_list);
        super::reject_key_update(schema, table, changed)?;
        Ok(Self { statement: statement.clone(), keys })
    }

    /// The statement with only these rows.
    pub(crate) fn with_rows(&self, rows: &[usize]) -> Result<String, SqlError> {
        let mut statement = self.statement.clone();
        let values = values_mut(&mut statement.select_stmt)?;
        *values = rows.iter().filter_map(|at| values.get(*at).cloned()).collect();
        statement_sql(NodeEnum::InsertStmt(Box::new(statement)))
    }

    /// Whether RETURNING returns every row, so that the rows can be returned in order.
    pub(crate) fn returns_all(&self) -> bool {
        self.statement.returning_clause.is_some() && self.statement.on_conflict_clause.is_none()
    }
}

/// The rows of an INSERT that has only VALUES.
pub(super) fn rows(statement: &InsertStmt) -> Option<&SelectStmt> {
    let Some(NodeEnum::SelectStmt(select)) = statement.select_stmt.as_deref()?.node.as_ref() else {
        return None;
    };
    let plain = select.with_clause.is_none()
        && select.sort_clause.is_empty()
        && select.limit_count.is_none()
        && select.limit_offset.is_none()
        && statement.with_clause.is_none();
    (plain && !select.values_lists.is_empty()).then_some(select)
}

/// The rows of VALUES.
fn values_mut(select: &mut Option<Box<Node>>) -> Result<&mut Vec<Node>, SqlError> {
    match select.as_deref_mut().and_then(|node| node.node.as_mut()) {
        Some(NodeEnum::SelectStmt(select)) => Ok(&mut select.values_lists),
        _ => Err(multi_shard_error("this INSERT")),
    }
}
