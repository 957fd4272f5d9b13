//! Unlogged tables, which logical replication leaves out. Small ones are copied while nobody writes.

use postgres_protocol::escape::escape_identifier;

use super::database::{Database, Table};
use super::run::{Run, SETTINGS, Stop, on_all};
use crate::instance::{Instance, QueryError};
use crate::shards::Shards;
use crate::unprivileged;

pub(super) const TABLES: &str =
    "SELECT oid::regclass FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u'";
/// Returns an obstacle, or no row.
pub(super) const TOO_LARGE: &str = "SELECT format('The unlogged tables %s have more than 8 MiB together. Truncate them, or \
    run ALTER TABLE with SET LOGGED, referenced tables first. If they refer to each other, drop those foreign keys before, and \
    add them again.', string_agg(oid::regclass::text, ', ' ORDER BY oid)) FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u' \
    HAVING sum(pg_table_size(oid)) > 8 << 20";
const ROWS_PER_INSERT: usize = 1000;
const JOB: &str = "move writer";

/// The connections that copy the unlogged tables of one database, in the order of the shards. Empty if it has none.
#[derive(Default)]
pub(super) struct Copier {
    readers: Vec<Instance>,
    writers: Vec<Instance>,
}

impl Run<'_> {
    pub(super) async fn copier(&self, database: &mut Database) -> Result<Copier, Stop> {
        let mut copier = Copier::default();
        if database.unlogged.is_empty() {
            return Ok(copier);
        }
        if let Some(why) = on_all(&mut database.old, TOO_LARGE).await?.into_iter().find(|it| !it.is_empty()) {
            return Err(Stop::error(why));
        }
        copier.readers = self.readers(&self.old, &database.name).await?;
        for admin in &mut database.new {
            copier.writers.push(writer(&self.new.shards, admin, &database.name).await?);
        }
        Ok(copier)
    }
}

impl Copier {
    pub(super) async fn copy(&mut self, tables: &[Table]) -> Result<(), QueryError> {
        for table in tables {
            for writer in &mut self.writers {
                let Some(filter) = table.filter(writer.target.shard) else { continue };
                let mut rows = Vec::new();
                for reader in self.readers.iter_mut().filter(|it| table.comes_from(it)) {
                    rows.extend(reader.query(&select(table, &filter)).await?.into_iter().flatten());
                }
                replace(writer, table, &rows).await?;
            }
        }
        Ok(())
    }
}

/// An unprivileged connection that writes without triggers and foreign keys, as a subscription does.
pub(super) async fn writer(
    shards: &Shards,
    admin: &mut Instance,
    database: &str,
) -> Result<Instance, QueryError> {
    let role = escape_identifier(&unprivileged::create_role(admin, JOB, "", &[]).await?);
    admin.query(&format!("ALTER ROLE {role} SET session_replication_role = replica")).await?;
    let mut writer = unprivileged::connect(shards, JOB, database, admin.target.shard).await?;
    let name = admin.value(&format!("GRANT pg_write_all_data TO {role}; SHOW application_name")).await?;
    let input = "SET array_nulls = on; SET xmloption = content; SET synchronous_commit = off";
    writer.query(&format!("SET application_name = '{name}'; {SETTINGS}; {input}")).await?;
    Ok(writer)
}

/// A query that returns each row as an item of `VALUES`.
pub(super) fn select(table: &Table, filter: &str) -> String {
    let values: Vec<_> = table.stored.iter().map(|column| format!("format('%L', {column})")).collect();
    format!(
        "SELECT '(' || array_to_string(ARRAY[{}]::text[], ',') || ')' FROM ONLY {}{filter}",
        values.join(", "),
        table.path
    )
}

/// Replaces the table's rows with those of [`select`].
pub(super) async fn replace(writer: &mut Instance, table: &Table, rows: &[String]) -> Result<(), QueryError> {
    let (path, columns) = (&table.path, table.stored.join(", "));
    writer.query(&format!("BEGIN; DELETE FROM ONLY {path}")).await?;
    for part in rows.chunks(ROWS_PER_INSERT) {
        let rows = if columns.is_empty() {
            format!("SELECT FROM generate_series(1, {})", part.len())
        } else {
            format!("({columns}) OVERRIDING SYSTEM VALUE VALUES {}", part.join(","))
        };
        writer.query(&format!("INSERT INTO {path} {rows}")).await?;
    }
    writer.query("COMMIT").await.map(drop)
}
