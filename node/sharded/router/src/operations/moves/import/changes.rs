//! The log of the rows that are not compared yet, for large tables.
//!
//! A trigger adds the key of each row that changes here, in the transaction of the change. An entry without a key stands for
//! the whole table. A table without the trigger is not compared at all yet.

use std::collections::HashMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use crate::operations::moves::run::{number, typed_rows};
use crate::shards::connection::{QueryError, ServerConnection};

/// The most entries whose keys are in one query.
const ENTRIES_MAX: usize = 100_000;
/// A log has at most one entry for each this many bytes of its table, or [`ENTRIES_MAX`].
const TABLE_BYTES_PER_ENTRY: usize = 1000;

/// A crash that undoes such a commit also undoes all later ones.
const NO_SYNC: &str = "SET LOCAL synchronous_commit = off";
const CREATE: &str = "CREATE TABLE IF NOT EXISTS quartet.import_changes \
    (number bigint GENERATED ALWAYS AS IDENTITY, relation oid, key text[], PRIMARY KEY (relation, number))";
const BACKLOGS: &str = "SELECT relation::int8, count(*) AS entries, max(number) AS last, \
    max(number) FILTER (WHERE key IS NULL) AS whole FROM quartet.import_changes GROUP BY 1";
/// Statements that each lock one table.
pub(super) const REMOVE: &str = "SELECT format('DROP FUNCTION %s CASCADE', oid::regprocedure) FROM pg_proc \
    WHERE pronamespace = 'quartet'::regnamespace AND proname ^@ 'import_log_' \
    UNION ALL SELECT 'DROP TABLE IF EXISTS quartet.import_changes'";

/// A row of `large.sql`.
#[derive(Deserialize)]
pub(super) struct Large {
    pub(super) oid: u32,
    pub(super) path: String,
    bytes: usize,
    /// The quoted names of the key's columns, and their types.
    names: Vec<String>,
    types: Vec<String>,
    is_logged: bool,
    receiver: String,
}

/// A row that has changed.
#[derive(Deserialize)]
pub(super) struct ChangedRow {
    /// The numbers of its entries, the latest first.
    pub(super) entries: Vec<u64>,
    key: Vec<String>,
}

/// What is not compared yet in one table. A row of [`BACKLOGS`].
#[derive(Deserialize)]
pub(super) struct Backlog {
    relation: u32,
    entries: usize,
    /// The number of the latest entry, and of the latest one for the whole table.
    pub(super) last: u64,
    pub(super) whole: Option<u64>,
}

impl Backlog {
    /// The backlog of each table, by its OID. A table without entries has none.
    pub(super) async fn all(
        admin: &mut ServerConnection,
        large: &[Large],
    ) -> Result<HashMap<u32, Self>, QueryError> {
        // The first large table creates the log.
        let all: Vec<Self> = if large.is_empty() { Vec::new() } else { typed_rows(admin, BACKLOGS).await? };
        Ok(all.into_iter().map(|backlog| (backlog.relation, backlog)).collect())
    }

    /// Whether reading the whole table is the better way.
    pub(super) fn is_too_long(&self, table: &Large) -> bool {
        self.entries > ENTRIES_MAX.max(table.bytes / TABLE_BYTES_PER_ENTRY)
    }
}

impl Large {
    /// Starts the log, unless the table has one.
    pub(super) async fn keep_log(&self, admin: &mut ServerConnection) -> Result<(), QueryError> {
        if self.is_logged { Ok(()) } else { change(admin, &self.start_log()).await }
    }

    fn start_log(&self) -> String {
        let Self { oid, path, .. } = self;
        let key = |row: &str| {
            let values: Vec<_> = self.names.iter().map(|name| format!("{row}.{name}::text")).collect();
            format!("ARRAY[{}]", values.join(", "))
        };
        let old = key("OLD");
        let new = key("NEW");
        let add = format!("INSERT INTO quartet.import_changes (relation, key) VALUES ({oid}");
        let body = format!(
            "BEGIN IF TG_OP = 'TRUNCATE' THEN {add}, NULL); RETURN NULL; END IF; \
             IF TG_OP <> 'INSERT' THEN {add}, {old}); END IF; \
             IF TG_OP <> 'DELETE' AND {new} IS DISTINCT FROM {old} THEN {add}, {new}); END IF; RETURN NULL; END"
        );

        let function = format!("quartet.import_log_{oid}()");
        format!(
            "{CREATE}; GRANT INSERT (relation, key) ON quartet.import_changes TO {}; \
             CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql \
             SET search_path = pg_catalog, pg_temp SET DateStyle = ISO AS {}; \
             CREATE TRIGGER quartet_import_log AFTER INSERT OR UPDATE OR DELETE ON {path} FOR EACH ROW EXECUTE FUNCTION {function}; \
             CREATE TRIGGER quartet_import_truncate AFTER TRUNCATE ON {path} EXECUTE FUNCTION {function}; \
             ALTER TABLE ONLY {path} ENABLE ALWAYS TRIGGER quartet_import_log, ENABLE ALWAYS TRIGGER quartet_import_truncate; \
             {add}, NULL)",
            escape_identifier(&self.receiver),
            escape_literal(&body)
        )
    }

    /// The rows of the first `limit` entries whose numbers are above `after`.
    pub(super) async fn changed_rows(
        &self,
        admin: &mut ServerConnection,
        after: u64,
        limit: usize,
    ) -> Result<Vec<ChangedRow>, QueryError> {
        let query = format!(
            "SELECT key, array_agg(number ORDER BY number DESC) AS entries FROM (SELECT * FROM {} \
             AND key IS NOT NULL AND number > {after} ORDER BY number LIMIT {limit}) AS oldest GROUP BY key",
            self.own_entries()
        );
        typed_rows(admin, &query).await
    }

    /// All rows in the log. None if they are too many for one query.
    pub(super) async fn all_changed_rows(
        &self,
        admin: &mut ServerConnection,
    ) -> Result<Option<Vec<ChangedRow>>, QueryError> {
        let rows = self.changed_rows(admin, 0, ENTRIES_MAX).await?;
        let entries: usize = rows.iter().map(|row| row.entries.len()).sum();
        Ok((entries < ENTRIES_MAX).then_some(rows))
    }

    /// Whether it has another entry for the whole table than this one.
    pub(super) async fn was_truncated(
        &self,
        admin: &mut ServerConnection,
        entry: u64,
    ) -> Result<bool, QueryError> {
        let others =
            format!("SELECT FROM {} AND key IS NULL AND number <> {entry} LIMIT 1", self.own_entries());
        Ok(!admin.query(&others).await?.is_empty())
    }

    /// Replaces all entries by one for the whole table. Returns its number.
    pub(super) async fn void(&self, admin: &mut ServerConnection) -> Result<u64, QueryError> {
        let replace = format!(
            "{NO_SYNC}; DELETE FROM {}; INSERT INTO quartet.import_changes (relation) VALUES ({}) RETURNING number",
            self.own_entries(),
            self.oid
        );
        number(&admin.value(&replace).await?)
    }

    pub(super) async fn remove_entries(
        &self,
        admin: &mut ServerConnection,
        numbers: &[u64],
    ) -> Result<(), QueryError> {
        let numbers: Vec<_> = numbers.iter().map(u64::to_string).collect();
        let remove =
            format!("DELETE FROM {} AND number = ANY ('{{{}}}')", self.own_entries(), numbers.join(","));
        change(admin, &remove).await
    }

    fn own_entries(&self) -> String {
        format!("quartet.import_changes WHERE relation = '{}'", self.oid)
    }

    /// A condition that is true for the rows with these keys.
    pub(super) fn has_key_in(&self, rows: &[ChangedRow]) -> String {
        format!("EXISTS (SELECT FROM {} WHERE {})", self.list(rows), self.matches_list())
    }

    /// A query with the hash of each key's row, in the order of the keys. It is empty for a row that does not exist.
    pub(super) fn hash_of_each(&self, rows: &[ChangedRow], hash: &str) -> String {
        format!(
            "SELECT (SELECT {hash} FROM ONLY {} WHERE {}) AS hash FROM {} ORDER BY \"quartet place\"",
            self.path,
            self.matches_list(),
            self.list(rows)
        )
    }

    fn list(&self, rows: &[ChangedRow]) -> String {
        let column = |(at, name): (usize, &String)| {
            let value =
                |row: &ChangedRow| row.key.get(at).map_or("NULL".into(), |value| escape_literal(value));
            format!("ARRAY[{}]::{name}[]", rows.iter().map(value).collect::<Vec<_>>().join(","))
        };
        let columns: Vec<_> = self.types.iter().enumerate().map(column).collect();
        format!(
            "unnest({}) WITH ORDINALITY AS \"quartet keys\" ({}, \"quartet place\")",
            columns.join(", "),
            self.list_names()
        )
    }

    fn matches_list(&self) -> String {
        format!("({}) = ({})", self.names.join(", "), self.list_names())
    }

    fn list_names(&self) -> String {
        (0..self.names.len()).map(|at| format!("\"quartet key {at}\"")).collect::<Vec<_>>().join(", ")
    }
}

async fn change(admin: &mut ServerConnection, sql: &str) -> Result<(), QueryError> {
    admin.query(&format!("{NO_SYNC}; {sql}")).await.map(drop)
}
