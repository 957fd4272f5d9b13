//! Prepares the tables of both sides for logical replication, so that the users' own publications keep working.
//!
//! PostgreSQL refuses updates of a table whose replica identity does not fit one of its publications: a column list needs
//! a key, and a row filter needs its columns. So a table with a key as its identity keeps that on the old shards. Only the
//! others get the identity `FULL`.
//!
//! An update that changes the sharding column can arrive on another new shard as an insertion. The WAL lacks large values
//! that an update has not changed, so a trigger makes such an update write them again.

use std::collections::HashMap;

use postgres_protocol::escape::escape_identifier;
use serde::Deserialize;

use super::database::Table;
use super::run::{Run, Stop, typed_rows};
use super::schema::Change;
use crate::shards::connection::{QueryError, ServerConnection};

/// The indexes that can identify a row.
pub(super) const KEYS: &str = "SELECT * FROM pg_index WHERE indisunique AND indimmediate AND indisvalid AND indpred IS NULL \
    AND indexprs IS NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey) \
    AND (NOT attnotnull OR attgenerated <> ''))";

/// Triggers fire in the order of their names, and this one must see the final row.
const LAST_TRIGGER: &str = "~quartet_move";

/// Values of `pg_class.relreplident`.
const FULL: char = 'f';
const USING_INDEX: char = 'i';

/// A row of `identities.sql`.
#[derive(Deserialize)]
pub(super) struct Identity {
    oid: u32,
    path: String,
    kind: char,
    /// The identity's index, if its kind is [`USING_INDEX`].
    index: Option<u32>,
    /// The identity's columns. Empty if it is no key.
    key_columns: Vec<String>,
    /// An index that would be a key.
    any_key: Option<u32>,
    /// The last trigger that can change an updated row.
    last_trigger: Option<String>,
    /// A publication of updates or deletions that has a column list for the table.
    column_list: Option<String>,
    has_row_filter: bool,
}

impl Identity {
    /// The identities of all tables, by their paths.
    pub(super) async fn all(admin: &mut ServerConnection) -> Result<HashMap<String, Self>, QueryError> {
        let all: Vec<Self> =
            typed_rows(admin, &include_str!("identities.sql").replace("{KEYS}", KEYS)).await?;
        Ok(all.into_iter().map(|identity| (identity.path.clone(), identity)).collect())
    }

    /// Why publishing the table would make its updates fail.
    pub(super) fn obstacle(&self, table: &Table) -> Option<String> {
        let publication = self.column_list.as_ref()?;
        if self.key_columns.is_empty() || !self.needs_whole_rows(table) {
            return None;
        }
        Some(format!(
            "Updates of {} would fail, because the publication {publication} has a column list. Remove the list, or give \
             the table's triggers names that begin with an ASCII letter.",
            self.path
        ))
    }

    /// Whether the table gets the identity `FULL` on the old shards.
    pub(super) fn needs_whole_rows(&self, table: &Table) -> bool {
        match table.sharding_column() {
            Some(column) => {
                let has_later_trigger = self.last_trigger.as_deref() >= Some(LAST_TRIGGER);
                has_later_trigger || !self.key_columns.iter().any(|key| key == column)
            }
            None => self.key_columns.is_empty(),
        }
    }

    /// `ALTER TABLE` would find the index by its name, and evaluate the expressions of whatever has that name by then.
    fn set(&self, kind: char, index: Option<u32>) -> String {
        let table = self.oid;
        let index = index.unwrap_or(0);
        format!(
            "UPDATE pg_index SET indisreplident = NOT indisreplident WHERE indrelid = {table} \
             AND indisreplident <> (indexrelid = {index}); \
             UPDATE pg_class SET relreplident = '{kind}' WHERE oid = {table}"
        )
    }

    fn reset(&self) -> String {
        self.set(self.kind, self.index)
    }

    /// The change of a table on an old shard. `is_source`: its rows are copied from this shard.
    fn change_for_sending(&self, table: &Table, is_source: bool) -> Change {
        let path = &self.path;
        // The publications lack TRUNCATE, because it would also remove the rows of other old shards.
        let refused = if is_source || table.was_distributed { "TRUNCATE" } else { "INSERT OR UPDATE" };
        // This also waits for the transactions that write the table.
        let mut apply = vec![format!(
            "CREATE TRIGGER quartet_move BEFORE {refused} ON {path} EXECUTE FUNCTION quartet.frozen_rows()"
        )];
        let mut undo = vec![format!("SELECT quartet.release('{}')", self.oid)];

        if is_source && self.needs_whole_rows(table) {
            apply.push(self.set(FULL, None));
            undo.push(self.reset());
        } else if is_source && let Some(column) = table.sharding_column() {
            let column = escape_identifier(column);
            apply.push(format!(
                "CREATE TRIGGER \"{LAST_TRIGGER}\" BEFORE UPDATE ON {path} FOR EACH ROW \
                 WHEN (record_image_ne(ROW(OLD.{column}), ROW(NEW.{column}))) EXECUTE FUNCTION quartet.move_values()"
            ));
        }
        Change { subject: path.clone(), apply: apply.join("; "), undo: undo.join("; ") }
    }

    /// Without a key as its identity, a subscription reads the whole table for each change.
    fn change_for_receiving(&self) -> Option<Change> {
        let key = self.any_key?;
        if !self.key_columns.is_empty() || (self.kind == FULL && self.has_row_filter) {
            return None;
        }
        Some(Change {
            subject: self.path.clone(),
            apply: self.set(USING_INDEX, Some(key)),
            undo: self.reset(),
        })
    }
}

/// The changes that a database needs before it subscribes.
pub(super) async fn changes_for_receiving(admin: &mut ServerConnection) -> Result<Vec<Change>, QueryError> {
    let identities = Identity::all(admin).await?;
    let mut changes: Vec<_> = identities.values().filter_map(Identity::change_for_receiving).collect();
    changes.push(super::user_code::lend_search_path(admin).await?);
    Ok(changes)
}

/// The name of the publication with the rows of a new shard. `stream`: the number of their owner.
pub(super) fn name(shard: u16, stream: usize) -> String {
    format!("quartet_move_{shard}{}", suffix(stream))
}

/// The end of the names of a stream's publication and subscription.
pub(super) fn suffix(stream: usize) -> String {
    if stream == 0 { String::new() } else { format!("_{stream}") }
}

impl Run<'_> {
    /// Creates the publications of an old shard: one for each owner and new shard.
    pub(super) async fn publish_tables(
        &self,
        old: &mut ServerConnection,
        tables: &[Table],
        owners: &[String],
    ) -> Result<(), Stop> {
        let identities = Identity::all(old).await?;
        for table in tables {
            let missing =
                || Stop::error(format!("Table {} is missing on shard {}.", table.path, old.target.shard));
            let identity = identities.get(&table.path).ok_or_else(missing)?;
            let change = identity.change_for_sending(table, table.comes_from(old));
            self.change(old, &change).await?;
        }

        let more_marks = format!(
            "INSERT INTO quartet.move_marks SELECT shard, sent, globals, generate_series(1, {} - 1) FROM quartet.move_marks",
            owners.len()
        );
        old.query(&more_marks).await?;

        for (stream, owner) in owners.iter().enumerate() {
            let own: Vec<_> =
                tables.iter().filter(|table| table.owner == *owner && table.comes_from(old)).collect();
            for shard in 0..self.new.shards.count() {
                let mut items = vec![format!("quartet.move_marks WHERE (stream = {stream})")];
                items.extend(
                    own.iter()
                        .filter_map(|table| Some(format!("ONLY {}{}", table.path, table.filter(shard)?))),
                );

                let name = name(shard, stream);
                let items = items.join(", ");
                let change = Change {
                    subject: "the tables".into(),
                    apply: format!(
                        "CREATE PUBLICATION {name} FOR TABLE {items} WITH (publish = 'insert, update, delete')"
                    ),
                    undo: format!("DROP PUBLICATION {name}"),
                };
                self.change(old, &change).await?;
            }
        }
        Ok(())
    }
}
