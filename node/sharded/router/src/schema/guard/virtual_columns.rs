//! PostgreSQL 18 cannot change the expression of a virtual column in a table with a CHECK constraint, such as ours.

use postgres_protocol::escape::escape_literal;
use quartet_plan::Statement;

use super::statements::CONSTRAINT;
use crate::shards::connection::{Result, ServerConnection};

/// Drops the table's constraint if the statement makes such a change. Returns the statements that add it again.
pub(crate) async fn drop_for_virtual_columns(
    instance: &mut ServerConnection,
    statement: &Statement,
) -> Result<Option<String>> {
    let Some((table, columns)) = statement.columns_with_new_expressions() else { return Ok(None) };
    let table = escape_literal(&table);
    let columns = columns.into_iter().map(escape_literal).collect::<Vec<_>>().join(", ");

    // A partition has the constraint of its table.
    let sql = format!(
        "SELECT conrelid::pg_catalog.regclass, pg_catalog.pg_get_constraintdef(oid), \
           pg_catalog.quote_nullable(pg_catalog.obj_description(oid, 'pg_constraint')) \
         FROM pg_catalog.pg_constraint WHERE conname = '{CONSTRAINT}' AND coninhcount = 0 AND conrelid IN ( \
           SELECT coalesce(pg_catalog.pg_partition_root(attrelid)::pg_catalog.oid, attrelid) FROM pg_catalog.pg_attribute \
           WHERE attrelid = pg_catalog.to_regclass({table}) AND attname IN ({columns}) AND attgenerated = 'v')"
    );
    let found = instance.query(&sql).await?.concat();
    let [path, definition, comment] = &found[..] else { return Ok(None) };

    instance.query(&format!("ALTER TABLE {path} DROP CONSTRAINT {CONSTRAINT}")).await?;
    Ok(Some(format!(
        "ALTER TABLE {path} ADD CONSTRAINT {CONSTRAINT} {definition}; \
         COMMENT ON CONSTRAINT {CONSTRAINT} ON {path} IS {comment}"
    )))
}
