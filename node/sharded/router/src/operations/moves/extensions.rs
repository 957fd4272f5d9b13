//! The rows that users have added to tables of extensions, such as own reference systems of `PostGIS`.
//!
//! `CREATE EXTENSION` fills these tables, so logical replication must leave them out. The extension says which rows a dump
//! needs. They are copied after the schema, because indexes and checks may read them, and again when nobody writes.

use futures::future::try_join_all;
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use super::run::typed_rows;
use crate::shards::connection::{QueryError, ServerConnection};

/// The OIDs of all relations of extensions.
pub(super) const MEMBERS: &str =
    "SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'";
/// The tables of extensions whose rows a dump has. Only a superuser's table has no code of users.
pub(super) const TABLES: &str = "SELECT extname AS extension, t.oid::regclass AS path, relkind = 'S' AS is_sequence, \
    coalesce(condition, '') AS condition, pg_relation_size(t.oid) > 0 AND relkind = 'r' AS has_rows, \
    ARRAY(SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped \
    AND attgenerated = '' ORDER BY attname) AS columns, \
    rolsuper AND has_table_privilege(t.oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE') \
    AND NOT row_security_active(t.oid) AS is_readable \
    FROM pg_extension, unnest(extconfig, extcondition) AS config (id, condition) JOIN pg_class AS t ON t.oid = id \
    JOIN pg_roles ON pg_roles.oid = relowner WHERE relkind IN ('r', 'S') ORDER BY t.oid";

/// A row of [`TABLES`].
#[derive(Deserialize)]
pub(super) struct ExtensionTable {
    pub(super) extension: String,
    pub(super) path: String,
    is_sequence: bool,
    /// The `WHERE` clause for the rows that are not the extension's own. It may be empty.
    condition: String,
    pub(super) has_rows: bool,
    /// Quoted.
    pub(super) columns: Vec<String>,
    pub(super) is_readable: bool,
}

impl ExtensionTable {
    /// A query that returns each row as a list of literals.
    pub(super) fn select(&self) -> String {
        let Self { path, condition, .. } = self;
        if self.is_sequence {
            return format!("SELECT format('%L, %L', last_value, is_called) FROM {path}");
        }
        let values: Vec<_> = self.columns.iter().map(|column| format!("format('%L', {column})")).collect();
        format!("SELECT array_to_string(ARRAY[{}], ',') FROM ONLY {path} {condition}", values.join(", "))
    }

    /// Replaces the users' rows with those of [`Self::select`].
    pub(super) async fn replace(
        &self,
        admin: &mut ServerConnection,
        rows: &[String],
    ) -> Result<(), QueryError> {
        let Self { path, condition, .. } = self;
        let rows = rows.join("), (");
        let mut statements = vec!["SET LOCAL session_replication_role = replica".to_owned()];
        if self.is_sequence {
            statements.push(format!("SELECT setval({}, {rows})", escape_literal(path)));
        } else {
            statements.push(format!("DELETE FROM ONLY {path} {condition}"));
            if !rows.is_empty() {
                let columns = self.columns.join(", ");
                statements
                    .push(format!("INSERT INTO {path} ({columns}) OVERRIDING SYSTEM VALUE VALUES ({rows})"));
            }
        }
        admin.query(&statements.join("; ")).await.map(drop)
    }
}

/// Gives each new shard the rows of the old shard 0.
pub(super) async fn copy(old: &mut ServerConnection, new: &mut [ServerConnection]) -> Result<(), QueryError> {
    let tables: Vec<ExtensionTable> = typed_rows(old, TABLES).await?;
    for table in tables.iter().filter(|table| table.is_readable) {
        let rows = old.query(&table.select()).await?.concat();
        try_join_all(new.iter_mut().map(|new| table.replace(new, &rows))).await?;
    }
    Ok(())
}
