//! The log of the rows that are not compared yet, for large tables.
//!
//! A trigger adds the key of each row that changes here, in the transaction of the change. An entry without a key stands for
//! the whole table. A table without the trigger is not compared at all yet.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use crate::instance::{Instance, QueryError};
use crate::moves::publications::KEYS;
use crate::moves::run::{number, typed_rows};

/// With more entries, reading the whole table is the better way.
const ENTRIES_MAX: u64 = 100_000;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS quartet.import_changes \
    (number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, relation oid NOT NULL, key text[])";
/// Statements that each lock one table.
pub(super) const REMOVE: &str = "SELECT format('DROP FUNCTION %s CASCADE', oid::regprocedure) FROM pg_proc \
    WHERE pronamespace = 'quartet'::regnamespace AND proname ^@ 'import_log_' \
    UNION ALL SELECT 'DROP TABLE IF EXISTS quartet.import_changes'";

/// A row of `large.sql`.
#[derive(Deserialize)]
pub(super) struct Large {
    pub(super) oid: u32,
    pub(super) path: String,
    /// The quoted names of the key's columns, and their types.
    names: Vec<String>,
    types: Vec<String>,
    is_logged: bool,
    receiver: String,
}

/// The latest entry for a key.
#[derive(Deserialize)]
pub(super) struct Entry {
    pub(super) number: u64,
    key: Vec<String>,
}

/// What is not compared yet in one table.
pub(super) struct Changes {
    /// The number of the latest entry for the whole table.
    pub(super) whole: Option<u64>,
    pub(super) entries: Vec<Entry>,
}

impl Large {
    /// Starts the log for those that have none.
    pub(super) async fn all(admin: &mut Instance) -> Result<Vec<Self>, QueryError> {
        let all: Vec<Self> = typed_rows(admin, &include_str!("large.sql").replace("{KEYS}", KEYS)).await?;
        for table in all.iter().filter(|table| !table.is_logged) {
            change(admin, &table.start_log()).await?;
        }
        Ok(all)
    }

    fn start_log(&self) -> String {
        let Self { oid, path, .. } = self;
        let key = |row: &str| {
            let values: Vec<_> = self.names.iter().map(|name| format!("{row}.{name}::text")).collect();
            format!("ARRAY[{}]", values.join(", "))
        };
        let (old, new) = (key("OLD"), key("NEW"));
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

    /// Reads the log of this table, and shortens it to one entry for each key.
    pub(super) async fn changes(&self, admin: &mut Instance) -> Result<Changes, QueryError> {
        let own = format!("quartet.import_changes WHERE relation = {}", self.oid);
        let latest = format!("SELECT max(number) AS number, key FROM {own}");
        let shorten = format!(
            "DELETE FROM {own} AND number IN (SELECT number FROM ( \
             SELECT number, row_number() OVER (PARTITION BY key ORDER BY number DESC) AS age FROM {own}) AS entries WHERE age > 1)"
        );
        change(admin, &shorten).await?;

        let limit = ENTRIES_MAX + 1;
        let mut entries: Vec<Entry> =
            typed_rows(admin, &format!("{latest} AND key IS NOT NULL GROUP BY key LIMIT {limit}")).await?;
        if entries.len() as u64 > ENTRIES_MAX {
            self.void(admin).await?;
            entries.clear();
        }

        // After the keys, so that no truncation between them is missed.
        let whole = admin.value(&format!("SELECT max(number) FROM {own} AND key IS NULL")).await?;
        Ok(Changes { whole: (!whole.is_empty()).then(|| number(&whole)).transpose()?, entries })
    }

    /// Replaces all entries by one for the whole table.
    pub(super) async fn void(&self, admin: &mut Instance) -> Result<(), QueryError> {
        let oid = self.oid;
        let replace = format!(
            "DELETE FROM quartet.import_changes WHERE relation = {oid}; INSERT INTO quartet.import_changes (relation) VALUES ({oid})"
        );
        change(admin, &replace).await
    }

    /// A condition that is true for the rows with these keys.
    pub(super) fn has_key_in(&self, entries: &[Entry]) -> String {
        format!("EXISTS (SELECT FROM {} WHERE {})", self.list(entries), self.matches_list())
    }

    /// A query with the hash of each key's row, in the order of the keys. It is empty for a row that does not exist.
    pub(super) fn hash_of_each(&self, entries: &[Entry], hash: &str) -> String {
        format!(
            "SELECT (SELECT {hash} FROM ONLY {} WHERE {}) AS hash FROM {} ORDER BY \"quartet place\"",
            self.path,
            self.matches_list(),
            self.list(entries)
        )
    }

    fn list(&self, entries: &[Entry]) -> String {
        let column = |(at, name): (usize, &String)| {
            let value =
                |entry: &Entry| entry.key.get(at).map_or("NULL".into(), |value| escape_literal(value));
            format!("ARRAY[{}]::{name}[]", entries.iter().map(value).collect::<Vec<_>>().join(","))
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

/// Removes the entries of rows that were found equal.
pub(super) async fn remove(
    admin: &mut Instance,
    numbers: impl Iterator<Item = u64>,
) -> Result<(), QueryError> {
    let numbers: Vec<_> = numbers.map(|number| number.to_string()).collect();
    change(
        admin,
        &format!("DELETE FROM quartet.import_changes WHERE number = ANY ('{{{}}}')", numbers.join(",")),
    )
    .await
}

/// A crash that undoes such a commit also undoes all later ones.
async fn change(admin: &mut Instance, sql: &str) -> Result<(), QueryError> {
    admin.query(&format!("SET LOCAL synchronous_commit = off; {sql}")).await.map(drop)
}
