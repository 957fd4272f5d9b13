//! Dumps the source's schema, and restores it before any row is copied.
//!
//! The restore is also a rehearsal: it goes on after an error, so that it can name all objects that our server refuses.

use std::collections::{BTreeMap, HashSet};

use base64::Engine;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::database::INTERNAL_USER;
use quartet_client::import::Difference;
use sha2::{Digest, Sha256};

use super::Import;
use super::carried::Fact;
use super::definitions::Definition;
use super::names::Names;
use super::source::{CONNECTION, OPTIONS};
use crate::operations::moves::definers;
use crate::operations::moves::programs::{NEUTRAL_OPTIONS, copy_step, decoded, encoded, quoted};
use crate::operations::moves::restore::{
    self, Dump, EVENT_TRIGGERS, EXTENSIONS, Entry, INERT, NO_CATALOG, PUBLICATIONS, Restorer, SCHEMAS, Turn,
};
use crate::operations::moves::run::{Stop, rows};
use crate::operations::moves::supervisor::name_some;

/// The publications that are left out, because they would also publish our own tables.
const OF_ALL_TABLES: &str = "SELECT oid FROM pg_publication WHERE puballtables";
/// Each table with its partitions and the tables that inherit from it.
const CHILDREN: &str = "SELECT inhparent::regclass, inhrelid::regclass FROM pg_inherits JOIN pg_class ON oid = inhrelid \
    WHERE relkind IN ('r', 'p', 'f') AND relpersistence <> 't' ORDER BY relname";
/// The limit for a refusal's message. The record stores all of them.
const ERROR_CHARS_MAX: usize = 300;

/// An entry of the dump that our server has refused.
#[derive(Debug, PartialEq, Eq)]
struct Refusal {
    catalog: String,
    oid: u32,
    /// The kind, the name and the owner.
    entry: String,
    error: String,
}

/// The source's schema at the time of a dump.
pub(super) struct Dumped {
    /// A digest of all that only a new copy can change.
    pub(super) digest: String,
    pub(super) definitions: Vec<Definition>,
    pub(super) facts: Vec<Fact>,
}

impl Import<'_> {
    /// Writes the source's schema to `move.dump`.
    pub(super) async fn dump(&mut self, names: &Names) -> Result<Dumped, Stop> {
        let definitions = self.source_definitions().await?;
        let neutral = self.list(NEUTRAL_OPTIONS).await?.concat();
        let connection = quoted(&format!("{CONNECTION} options='{neutral} {OPTIONS}'"));
        // It gives up a lock before the source would look for a deadlock, and perhaps end one of its own transactions.
        let command = format!(
            "cat; pg_dump -w --format=custom --schema-only --no-privileges --no-subscriptions --no-security-labels \
             --exclude-schema='quartet_import_* trigger' --encoding=UTF8 --lock-wait-timeout=500 --file=move.dump {connection} \
             && pg_restore --list move.dump"
        );
        let clock = self.clock;
        let list = clock.during(self.on_source(&command, "")).await?;

        // The privileges of a later version of a view or function must not be granted on this one.
        let facts = self.source_facts(names).await?;
        if self.source_definitions().await? != definitions {
            return Err(Stop::Interrupted("The source's schema is changing. Reading it again.".into()));
        }

        let followed =
            definitions.iter().map(|object| format!("{} {}", object.catalog, object.oid)).collect();
        let entries: Vec<_> = list.lines().filter(|line| needs_copy(line, &followed)).collect();
        let print = "pg_restore --no-comments --use-list=/dev/stdin --file=- move.dump";
        let text = self.on_source(print, &entries.join("\n")).await?;

        let merged = names.merged.unwrap_or_default();
        let all = format!("{} {:?}{merged}\n{}", names.owner, names.renamed, stable_text(&text));
        let digest = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(all));
        Ok(Dumped { digest, definitions, facts })
    }

    /// Restores `move.dump`. Returns the objects that our server has refused.
    pub(super) async fn restore(&mut self, names: &Names) -> Result<Vec<Difference>, Stop> {
        let needs = self.ask_typed(&restore::needs()).await?;
        let definers = self.ask_typed(&definers::triggers()).await?;
        let dump = Dump::of_source(names.all(), needs, definers);
        let list = restore::list(&mut self.admin, "cat; pg_restore", "").await?;
        let inert = self.admin.query(INERT).await?.concat();
        let of_all_tables = self.list(OF_ALL_TABLES).await?;

        let wanted = list.iter().filter(|line| is_imported(line, &of_all_tables));
        let mut entries: Vec<_> = wanted.map(|line| dump.entry_of_source(line, &inert)).collect();
        entries.sort_by_key(|entry| (entry.turn != Turn::First, entry.turn == Turn::Last));

        // Policies name the role as the source does, until their roles are carried over.
        for old in names.replaced() {
            self.attempt(&format!("CREATE ROLE {}", escape_identifier(old))).await?;
        }

        let mut restorers = BTreeMap::new();
        let mut refusals = Vec::new();
        for series in entries.chunk_by(|one, next| (one.turn, one.owner) == (next.turn, next.owner)) {
            let Entry { turn, owner, .. } = series[0];
            let admin = &mut self.admin;
            let login = if turn == Turn::Unprivileged {
                // Entries without an owner, and those of `pg_database_owner`, go to the owner of our database.
                let here = names.here(owner).unwrap_or(&names.owner);
                let login =
                    Restorer::of(&mut restorers, admin, here).await?.prepare(admin, &dump, owner).await?;
                format!("--role={} {}", quoted(here), restore::target(admin, login, &self.database).await?)
            } else {
                restore::target(admin, INTERNAL_USER, &self.database).await?
            };
            refusals.extend(self.rehearse(&login, series).await?);
            self.clock.note_work();
        }

        for restorer in restorers.into_values() {
            restorer.dismiss(&mut self.admin, &dump).await?;
        }
        let own_extensions = "UPDATE pg_extension SET extowner = datdba FROM pg_database \
            WHERE datname = current_database() AND extname <> 'plpgsql'";
        self.admin.query(own_extensions).await?;

        let mut refused = self.name_refusals(&refusals).await?;
        if !refused.is_empty() {
            refused.extend(self.incomplete_parents().await?);
        }
        Ok(refused)
    }

    /// A refused partition or inheriting table also takes its rows from another table.
    async fn incomplete_parents(&mut self) -> Result<Vec<Difference>, Stop> {
        let ours: HashSet<_> = rows::<2>(&mut self.admin, CHILDREN).await?.into_iter().collect();
        let mut lacking: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for [parent, child] in self.ask::<2>(CHILDREN).await?.into_iter().filter(|pair| !ours.contains(pair))
        {
            lacking.entry(parent).or_default().push(child);
        }

        let difference = |(parent, children): (String, Vec<String>)| {
            let message = format!("Queries of {parent} will lack the rows of {}.", name_some(children));
            Difference::new("rows", &parent, &message, true)
        };
        Ok(lacking.into_iter().map(difference).collect())
    }

    async fn rehearse(&mut self, login: &str, entries: &[Entry<'_>]) -> Result<Vec<Refusal>, Stop> {
        let command = format!(
            "LC_ALL=C pg_restore --verbose --use-list=/dev/stdin --no-owner --no-tablespaces {login} move.dump 2>move.errors; status=$?; \
             cat move.errors; tail -n 3 move.errors >&2; [ $status = 0 ] || tail -n 1 move.errors | grep -q 'errors ignored on restore'"
        );
        let lines: Vec<_> = entries.iter().map(|entry| entry.line).collect();
        let errors = decoded(&copy_step(&mut self.admin, &command, &encoded(&lines.join("\n"))).await?)?;

        let found = refusals(&errors);
        if found.is_empty() && errors.contains("errors ignored on restore") {
            return Err(Stop::error(format!("Cannot copy the schema: {errors}")));
        }
        Ok(found)
    }

    /// Gives the refused objects the names that they have in the comparison of all objects.
    async fn name_refusals(&mut self, refusals: &[Refusal]) -> Result<Vec<Difference>, Stop> {
        // Comments fail with their objects. A schema may exist already, for an extension in the spec.
        let refusals: Vec<_> = refusals
            .iter()
            .filter(|refusal| !refusal.entry.starts_with("COMMENT ") && refusal.catalog != SCHEMAS)
            .collect();
        let identify = |Refusal { catalog, oid, entry, .. }: &&Refusal| match catalog.as_str() {
            NO_CATALOG => format!("SELECT 'definition', {}", escape_literal(entry)),
            _ => format!(
                "SELECT replace(type, ' ', '-'), identity FROM pg_identify_object({}, {oid}, 0)",
                escape_literal(catalog)
            ),
        };
        let queries: Vec<_> = refusals.iter().map(identify).collect();
        let identities = self.ask::<2>(&queries.join(";\n")).await?;

        let difference = |([kind, object], refusal): ([String; 2], &Refusal)| {
            let message =
                format!("The {} {object} cannot be created here: {}.", kind.replace('-', " "), refusal.error);
            // An extension matters by the objects that need it, and by its rows.
            Difference::new(&kind, &object, &message, refusal.catalog != EXTENSIONS)
        };
        Ok(identities.into_iter().zip(refusals).map(difference).collect())
    }
}

/// Whether to restore a line of `pg_restore --list`. Event triggers would run users' code in the superuser's commands.
fn is_imported(line: &str, of_all_tables: &[String]) -> bool {
    match line.split(' ').skip(1).collect::<Vec<_>>()[..] {
        [EVENT_TRIGGERS, ..]
        | [NO_CATALOG, _, "USER", "MAPPING", ..]
        | [NO_CATALOG, _, "COMMENT", "-", "EXTENSION" | "EVENT", ..] => false,
        [PUBLICATIONS, oid, ..] if of_all_tables.iter().any(|other| other == oid) => false,
        [_, _, "PUBLICATION", ..] => !line.contains(" quartet_import_"),
        _ => true,
    }
}

/// Whether a change of this entry needs a new copy. `followed`: `CATALOG OID` of each [`Definition`].
fn needs_copy(line: &str, followed: &HashSet<String>) -> bool {
    match line.split(' ').skip(1).collect::<Vec<_>>()[..] {
        [catalog, oid, ..] => catalog != EVENT_TRIGGERS && !followed.contains(&format!("{catalog} {oid}")),
        _ => true,
    }
}

/// A dump without what varies, without the import's own publications, and without the storage parameters of tables.
fn stable_text(dump: &str) -> String {
    let ignored = [
        "--",
        "\\restrict ",
        "\\unrestrict ",
        // A comment on this schema adds the line. `carried.sql` has its owner.
        "ALTER SCHEMA public OWNER TO ",
        "CREATE PUBLICATION quartet_import_",
        "ALTER PUBLICATION quartet_import_",
    ];
    let lines =
        dump.lines().filter(|line| !line.is_empty() && !ignored.iter().any(|start| line.starts_with(start)));

    let mut text = String::new();
    let mut is_table = false;
    for line in lines {
        is_table |= line.starts_with("CREATE TABLE ") || line.starts_with("CREATE UNLOGGED TABLE ");
        text += if is_table && line.starts_with("WITH (") && line.ends_with(");") { ";" } else { line };
        is_table &= !line.ends_with(';');
    }
    text
}

/// Reads the errors that `pg_restore` has printed.
fn refusals(errors: &str) -> Vec<Refusal> {
    let refusal = |report: &str| {
        let (line, rest) = report.split_once('\n')?;
        let [_, catalog, oid, entry] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else { return None };
        let first = rest.lines().next()?;
        let error = first.split_once("ERROR:").map_or(first, |(_, message)| message).trim();
        Some(Refusal {
            catalog: catalog.to_owned(),
            oid: oid.parse().ok()?,
            entry: entry.trim().to_owned(),
            error: error.chars().take(ERROR_CHARS_MAX).collect(),
        })
    };
    errors.split("pg_restore: from TOC entry ").skip(1).filter_map(refusal).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_storage_parameters_of_tables_are_left_out_of_the_digest() {
        let table = |end: &str| stable_text(&format!("CREATE TABLE public.t (\n    id integer\n){end}\n"));
        assert_eq!(table(";"), table("\nWITH (fillfactor='70');"));

        let view =
            |end: &str| stable_text(&format!("CREATE TABLE public.t (\n);\nCREATE VIEW public.v\n{end}\n"));
        assert_ne!(view("WITH (security_invoker='on');"), view("WITH (security_invoker='off');"));
    }
}
