//! INSERT into a sharded table with a plain key in each row: each row is sent to the shard of its key.

use pg_query::NodeEnum;
use pg_query::protobuf::InsertStmt;
use quartet_pgwire::SqlError;

use crate::bind::bound::Bound;
use crate::parse::expression::multi_shard_error;
use crate::parse::print::{is_printable, parse, sql, statement_sql};
use crate::route::local::{Proof, Rest};
use crate::route::pruning::key_position;
use crate::schema::database::Schema;

#[derive(Clone, Debug)]
pub struct Insert(InsertStmt);

impl Insert {
    pub(crate) fn new(statement: &InsertStmt) -> Self {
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

/// The text for each shard, if the query gives every row a key of the shard that computes it.
pub(crate) fn on_each_shard(schema: &Schema, bound: &Bound<'_>, statement: &InsertStmt) -> Option<String> {
    let name = &statement.relation.as_ref()?.relname;
    let table = schema.tables.iter().position(|it| it.name == *name && it.is_guarded)?;
    let mut conflict = statement
        .on_conflict_clause
        .iter()
        .flat_map(|it| it.target_list.iter().chain(it.where_clause.as_deref()));
    (conflict.all(|it| bound.functions.is_portable(it)) && statement.returning_clause.is_none())
        .then_some(())?;
    let (at, mut statement) = (key_position(schema, statement, table)?, statement.clone());
    let NodeEnum::SelectStmt(select) = statement.select_stmt.as_mut()?.node.as_mut()? else { return None };
    let (output, Rest::Nothing) = Proof::new(schema, bound).query(*bound.queries.first()?.inputs.first()?)?
    else {
        return None;
    };
    let key = output.keys.get(at)?.filter(|key| !key.is_padded)?;
    let is_near = schema.trusted_sharding(key.table)?.is_colocated_with(schema.trusted_sharding(table)?);
    (is_near && statement.with_clause.is_none() && is_printable(select)).then_some(())?;
    let condition = select.where_clause.as_deref().map_or(Ok("true".into()), sql).ok()?;
    select.where_clause =
        Some(Box::new(parse(&format!("(SELECT quartet.started()) AND ({condition})")).ok()?));
    statement_sql(NodeEnum::InsertStmt(Box::new(statement))).ok()
}
