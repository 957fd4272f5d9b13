//! Follows the source's views, functions, triggers and indexes without a new copy.
//!
//! `definitions.sql` lists the objects for which that is possible, and the digest of the schema leaves them out. The table
//! `quartet.import_objects` has those that exist here, as the source has described them: our server may print them differently.
//!
//! A review drops what only that table has, and creates or replaces the rest with the rights of its owner. While an object
//! changes, its row has no statement, so that the next driver repeats the change. If our server refuses one, the copy starts again.

use std::collections::HashMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::import::Phase;
use serde::{Deserialize, Serialize};

use super::Import;
use super::names::Names;
use super::review::Schema;
use crate::operations::moves::roles::Job;
use crate::operations::moves::run::{Stop, as_json, from_json};

/// The source has printed the statements for these settings.
const PARSER_SETTINGS: &str = "SET check_function_bodies = off; SET lc_monetary = 'C'; SET standard_conforming_strings = on; \
    SET array_nulls = on; SET transform_null_equals = off; SET xmloption = content; SET IntervalStyle = postgres";

/// A row of `definitions.sql`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) catalog: u32,
    pub(super) oid: u32,
    kind: Kind,
    /// The name as `DROP` takes it.
    name: String,
    owner: String,
    statement: Option<String>,
    /// Changing it may need a lock on a table, and the results of readers do not depend on it.
    waits_for_copy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Kind {
    Routine,
    View,
    Trigger,
    Index,
}

enum Step<'a> {
    Drop(&'a Definition),
    Create(&'a Definition),
}

impl Step<'_> {
    fn must_precede(&self, created: &Definition) -> bool {
        match self {
            // Later, it would drop the new object.
            Self::Drop(object) => object.name == created.name,
            // The new object could call another function of that name instead.
            Self::Create(object) => object.kind == Kind::Routine,
        }
    }
}

impl Definition {
    fn is_part_of_table(&self) -> bool {
        matches!(self.kind, Kind::Trigger | Kind::Index)
    }

    /// An object with the same key can replace this one. `REINDEX CONCURRENTLY` changes only the OID.
    fn key(&self) -> String {
        let oid = if self.is_part_of_table() { 0 } else { self.oid };
        format!("{:?} {} {oid} {}", self.kind, self.name, self.owner)
    }

    fn drop_statement(&self) -> String {
        format!("DROP {:?} IF EXISTS {}", self.kind, self.name)
    }

    /// The statement that stores it in `quartet.import_objects`.
    fn note(&self) -> String {
        let key = escape_literal(&self.key());
        let definition = escape_literal(&serde_json::json!(self).to_string());
        format!(
            "INSERT INTO quartet.import_objects VALUES ({key}, {definition}) \
             ON CONFLICT (key) DO UPDATE SET definition = excluded.definition"
        )
    }

    /// The statements that leave the object to its owner alone. The review then grants the privileges that the source has.
    fn access_statements(&self, owner: &str) -> Option<String> {
        let name = escape_literal(&self.name);
        let (kind, privileges) = match self.kind {
            Kind::Routine => {
                ("ROUTINE", format!("SELECT proacl, proowner FROM pg_proc WHERE oid = {name}::regprocedure"))
            }
            Kind::View => {
                ("TABLE", format!("SELECT relacl, relowner FROM pg_class WHERE oid = {name}::regclass"))
            }
            Kind::Trigger | Kind::Index => return None,
        };
        let grantees = format!(
            "SELECT string_agg(', ' || grantee::regrole, '') FROM ({privileges}) AS own (acl, owner), \
             aclexplode(CASE WHEN cardinality(acl) > 0 THEN acl END) WHERE grantee NOT IN (0, owner)"
        );
        let block = format!(
            "BEGIN EXECUTE format('REVOKE ALL ON {kind} %s FROM PUBLIC%s CASCADE', {name}, ({grantees})); END"
        );

        // Code that runs while the definition is parsed can undo `SET ROLE`.
        let owner = escape_identifier(owner);
        Some(format!("ALTER {kind} {} OWNER TO {owner}; DO {}", self.name, escape_literal(&block)))
    }
}

impl Import<'_> {
    pub(super) async fn source_definitions(&mut self) -> Result<Vec<Definition>, Stop> {
        // Like the dump, it gives up a lock before the source would look for a deadlock.
        let query = as_json(&self.sql(include_str!("definitions.sql")));
        let rows = self.list(&format!("SET lock_timeout = 500; {query}")).await?;
        Ok(rows.iter().map(|row| from_json(row)).collect::<Result<_, _>>()?)
    }

    /// Records the definitions of a dump that was just restored.
    pub(super) async fn note_definitions(&mut self, restored: &[Definition]) -> Result<(), Stop> {
        let notes: Vec<_> = restored.iter().map(Definition::note).collect();
        Ok(self.change(&format!("DELETE FROM quartet.import_objects; {}", notes.join("; "))).await?)
    }

    pub(super) async fn follow_definitions(
        &mut self,
        theirs: &[Definition],
        names: &Names,
    ) -> Result<Schema, Stop> {
        let noted = self.admin.query("SELECT definition FROM quartet.import_objects").await?.concat();
        let ours: Vec<Definition> = noted.iter().map(|row| from_json(row)).collect::<Result<_, _>>()?;

        let mut pending = steps(&ours, theirs);
        if self.record.phase == Phase::Copying {
            pending.retain(|(Step::Drop(object) | Step::Create(object))| !object.waits_for_copy);
        }
        if pending.is_empty() {
            return Ok(Schema::Same);
        }

        // A step that needs a later one succeeds in the next round.
        while !pending.is_empty() {
            let count = pending.len();
            for step in std::mem::take(&mut pending) {
                let has_succeeded = match step {
                    Step::Drop(object) => self.drop_object(object).await?,
                    Step::Create(object) if pending.iter().any(|earlier| earlier.must_precede(object)) => {
                        false
                    }
                    Step::Create(object) => self.create_object(object, names).await?,
                };
                if !has_succeeded {
                    pending.push(step);
                }
            }
            if pending.len() == count {
                return Ok(Schema::Changed);
            }
        }

        self.mover.router.shared().catalogs.announce_change(&self.database).await;
        Ok(Schema::Followed)
    }

    async fn drop_object(&mut self, object: &Definition) -> Result<bool, Stop> {
        let key = escape_literal(&object.key());
        self.attempt(&format!(
            "{}; DELETE FROM quartet.import_objects WHERE key = {key}",
            object.drop_statement()
        ))
        .await
    }

    async fn create_object(&mut self, object: &Definition, names: &Names) -> Result<bool, Stop> {
        self.change(&Definition { statement: None, ..object.clone() }.note()).await?;
        if object.is_part_of_table() && !self.attempt(&object.drop_statement()).await? {
            return Ok(false);
        }

        let owner = names.here(&object.owner).unwrap_or(&names.owner);
        let mut session = self.log_in(Job::Restorer, owner).await?;
        session.query(&format!("{PARSER_SETTINGS}; SET ROLE {}", escape_identifier(owner))).await?;

        let statements: Vec<_> =
            object.statement.clone().into_iter().chain(object.access_statements(owner)).collect();
        let outcome = session.query(&statements.join(";\n")).await.map(drop);
        Ok(self.has_succeeded(outcome).await? && self.attempt(&object.note()).await?)
    }
}

/// What turns `ours` into `theirs`.
fn steps<'a>(ours: &'a [Definition], theirs: &'a [Definition]) -> Vec<Step<'a>> {
    let mut unmatched: HashMap<_, _> = ours.iter().map(|object| (object.key(), object)).collect();
    let mut creations = Vec::new();
    for object in theirs {
        if unmatched.remove(&object.key()).is_none_or(|known| known.statement != object.statement) {
            creations.push(Step::Create(object));
        }
    }

    // A newer object usually depends on an older one.
    let mut dropped: Vec<_> = unmatched.into_values().collect();
    dropped.sort_by_key(|object| std::cmp::Reverse(object.oid));
    dropped.into_iter().map(Step::Drop).chain(creations).collect()
}
