//! Unlogged tables, which logical replication leaves out. Small ones are copied while nobody writes.

use super::database::{Database, Table, owners_of};
use super::roles::{self, Job};
use super::run::{Run, Stop, on_all};
use crate::shards::connection::{QueryError, ServerConnection};

pub(super) const TABLES: &str =
    "SELECT oid::regclass FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u'";
/// Returns an obstacle, or no row.
pub(super) const TOO_LARGE: &str = "SELECT format('The unlogged tables %s have more than 8 MiB together. Truncate them, or \
    run ALTER TABLE with SET LOGGED, referenced tables first. If they refer to each other, drop those foreign keys before, and \
    add them again.', string_agg(oid::regclass::text, ', ' ORDER BY oid)) FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u' \
    AND relnamespace::regnamespace::text <> 'quartet' HAVING sum(pg_table_size(oid)) > 8 << 20";
const ROWS_PER_INSERT: usize = 1000;

/// The sessions that copy the unlogged tables of one database.
pub(super) struct Copier(Vec<Sessions>);

/// The sessions for the tables of one owner, in the order of the shards.
struct Sessions {
    owner: String,
    readers: Vec<ServerConnection>,
    writers: Vec<ServerConnection>,
}

impl Run<'_> {
    pub(super) async fn copier(
        &self,
        Database { old, new, unlogged, .. }: &mut Database,
    ) -> Result<Copier, Stop> {
        if let Some(why) = on_all(old, TOO_LARGE).await?.into_iter().find(|why| !why.is_empty()) {
            return Err(Stop::error(why));
        }

        let mut sessions = Vec::new();
        for owner in owners_of(unlogged) {
            sessions.push(Sessions {
                owner: owner.to_owned(),
                readers: roles::log_in_all(&self.old.shards, old, Job::Reader, owner).await?,
                writers: roles::log_in_all(&self.new.shards, new, Job::Writer, owner).await?,
            });
        }
        Ok(Copier(sessions))
    }
}

impl Copier {
    pub(super) async fn copy(&mut self, tables: &[Table]) -> Result<(), QueryError> {
        for sessions in &mut self.0 {
            for table in tables {
                if table.owner == sessions.owner {
                    sessions.copy(table).await?;
                }
            }
        }
        Ok(())
    }
}

impl Sessions {
    async fn copy(&mut self, table: &Table) -> Result<(), QueryError> {
        for writer in &mut self.writers {
            let Some(filter) = table.filter(writer.target.shard) else { continue };
            let mut rows = Vec::new();
            for reader in self.readers.iter_mut().filter(|reader| table.comes_from(reader)) {
                rows.extend(reader.query(&select(table, &filter)).await?.into_iter().flatten());
            }
            replace(writer, table, &rows).await?;
        }
        Ok(())
    }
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
pub(super) async fn replace(
    writer: &mut ServerConnection,
    table: &Table,
    rows: &[String],
) -> Result<(), QueryError> {
    let path = &table.path;
    let columns = table.stored.join(", ");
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
