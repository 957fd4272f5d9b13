//! Restores a dump of a schema. The superuser restores only entries that have no expressions of users.
//!
//! `pg_restore` runs once for each series of entries that need the same role, in the order of the dump.

use std::collections::{BTreeMap, btree_map};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::database::INTERNAL_USER;
use serde::Deserialize;

use super::definers::{self, Lent};
use super::programs::{copy_step, decoded, encoded, quoted};
use super::roles::{self, Job};
use super::run::{Run, Stop, typed_rows};
use super::streams;
use crate::shards::connection::{QueryError, ServerConnection};

/// Catalogs whose objects have no expressions of users, and may need a superuser.
pub(super) const INERT: &str = "SELECT unnest('{pg_am,pg_cast,pg_foreign_data_wrapper,pg_foreign_server,pg_language,pg_opclass,pg_opfamily,\
    pg_publication,pg_publication_namespace,pg_publication_rel,pg_transform,pg_ts_parser,pg_ts_template}'::regclass[])::oid";

/// Triggers with a condition on the superuser's tables. A dump lists them as the superuser's, but a user may have created them.
const TRIGGERS: &str = "SELECT pg_trigger.tableoid, pg_trigger.oid, tgrelid, relowner FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid \
    WHERE tgqual IS NOT NULL AND relowner = current_user::regrole AND relnamespace <> 'quartet'::regnamespace";

/// The OIDs of catalogs, as `pg_restore --list` shows them.
const DATABASES: &str = "1262";
const DEFAULT_PRIVILEGES: &str = "826";
pub(super) const EVENT_TRIGGERS: &str = "3466";
pub(super) const EXTENSIONS: &str = "3079";
pub(super) const PUBLICATIONS: &str = "6104";
pub(super) const SCHEMAS: &str = "2615";
/// The catalog of comments, privileges and the like.
pub(super) const NO_CATALOG: &str = "0";

/// Who restores an entry of a dump, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// The superuser, before a user's code can run.
    First,
    Superuser,
    /// The role for the entry's owner.
    Unprivileged,
    /// The superuser, when the unprivileged roles need no more privileges.
    Last,
}

/// The schema of one database.
pub(super) struct Dump {
    /// The output of `pg_dump`, in Base64.
    archive: String,
    /// The names of all roles, the longest first.
    roles: Vec<String>,
    needs: Vec<Need>,
    /// `CATALOG OID` of the [`TRIGGERS`].
    triggers: Vec<String>,
    definers: Vec<definers::Trigger>,
}

/// A row of `restore.sql`.
#[derive(Deserialize)]
pub(super) struct Need {
    owner: Option<String>,
    statement: String,
}

pub(super) struct Entry<'a> {
    pub(super) line: &'a str,
    pub(super) turn: Turn,
    /// The owner whose role restores it. Empty if the superuser does that.
    pub(super) owner: &'a str,
}

/// The roles that restore the objects of one owner.
pub(super) struct Restorer {
    login: String,
    /// The quoted name of a role with the [`Need`]s. The owner is its member: only who may create in a schema can be given its objects.
    helper: String,
    /// The quoted name of the owner, if it is a user.
    user: Option<String>,
    lent: Lent,
}

/// The turn for a line of `pg_restore --list`: `ID; CATALOG OID KIND SCHEMA NAME OWNER`. Users choose all that is between kind and owner.
fn turn(line: &str, inert: &[String]) -> Turn {
    let words: Vec<_> = line.split(' ').skip(1).collect();
    match words[..] {
        [DATABASES | SCHEMAS | EXTENSIONS, ..]
        | [NO_CATALOG, _, "DATABASE", ..]
        | [NO_CATALOG, _, "ACL" | "COMMENT", "-", "DATABASE", ..] => Turn::First,
        [DEFAULT_PRIVILEGES | EVENT_TRIGGERS, ..]
        | [NO_CATALOG, _, "COMMENT", ..]
        | [NO_CATALOG, _, "USER", "MAPPING", ..] => Turn::Last,
        [.., INTERNAL_USER] => Turn::Superuser,
        [NO_CATALOG, _, "ACL", ..] => Turn::Last,
        [catalog, ..] if inert.iter().any(|known| known == catalog) => Turn::Superuser,
        _ => Turn::Unprivileged,
    }
}

/// The query for the [`Need`]s on the source of an import. None of its tables goes to our superuser.
pub(super) fn needs() -> String {
    needs_of("SELECT 0::oid AS tgrelid, 0::oid AS relowner WHERE false")
}

fn needs_of(triggers: &str) -> String {
    include_str!("restore.sql").replace("{TRIGGERS}", triggers)
}

impl Dump {
    /// Describes how an import restores its file `move.dump`.
    pub(super) fn of_source<'a>(
        roles: impl Iterator<Item = &'a str>,
        needs: Vec<Need>,
        definers: Vec<definers::Trigger>,
    ) -> Self {
        let mut roles: Vec<_> = roles.map(str::to_owned).collect();
        roles.sort_by_key(|role| std::cmp::Reverse(role.len()));
        Self { archive: String::new(), roles, needs, triggers: Vec::new(), definers }
    }

    /// No role of the source is our superuser, whatever its name is.
    pub(super) fn entry_of_source<'a>(&'a self, line: &'a str, inert: &[String]) -> Entry<'a> {
        self.entry_with(line, turn(&format!("{line} -"), inert))
    }

    /// Dumps the connection's database, which must be frozen.
    pub(super) async fn take(old: &mut ServerConnection) -> Result<Self, Stop> {
        let archive = copy_step(old, "pg_dump --format=custom --schema-only --create", "").await?;
        let roles = old.query("SELECT rolname FROM pg_roles ORDER BY length(rolname) DESC").await?.concat();
        let needs = typed_rows(old, &needs_of(TRIGGERS)).await?;
        let triggers = format!("SELECT concat_ws(' ', tableoid, oid) FROM ({TRIGGERS}) AS triggers");
        let definers = typed_rows(old, &definers::triggers()).await?;
        Ok(Self { archive, roles, needs, triggers: old.query(&triggers).await?.concat(), definers })
    }

    fn entry<'a>(&'a self, line: &'a str, inert: &[String]) -> Entry<'a> {
        let object = line.split(' ').skip(1).take(2).collect::<Vec<_>>().join(" ");
        let turn = if self.triggers.contains(&object) { Turn::Unprivileged } else { turn(line, inert) };
        self.entry_with(line, turn)
    }

    fn entry_with<'a>(&'a self, line: &'a str, turn: Turn) -> Entry<'a> {
        if turn != Turn::Unprivileged {
            return Entry { line, turn, owner: "" };
        }

        let is_owner =
            |role: &&String| line.strip_suffix(role.as_str()).is_some_and(|rest| rest.ends_with(' '));
        // The role for the superuser is a member of nobody.
        let owner = self.roles.iter().find(is_owner).map_or(INTERNAL_USER, String::as_str);
        Entry { line, turn, owner }
    }

    /// The statement that meets an owner's needs, as far as their objects exist yet.
    fn grants(&self, owner: &str, helper: &str) -> String {
        let needs = self.needs.iter().filter(|need| need.owner.as_ref().is_none_or(|name| name == owner));
        let attempts = needs.map(|need| {
            format!(
                "BEGIN {} {helper}; EXCEPTION WHEN undefined_table OR undefined_function OR undefined_object \
                 OR invalid_schema_name THEN NULL; END;",
                need.statement
            )
        });
        let block = format!("BEGIN {} END", attempts.collect::<Vec<_>>().concat());
        format!("SET LOCAL synchronous_commit = off; DO {}", escape_literal(&block))
    }
}

impl Restorer {
    /// The restorer for an owner. The first call creates it.
    pub(super) async fn of<'a, 'b>(
        all: &'a mut BTreeMap<&'b str, Self>,
        admin: &mut ServerConnection,
        owner: &'b str,
    ) -> Result<&'a mut Self, QueryError> {
        let number = all.len();
        Ok(match all.entry(owner) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(place) => place.insert(Self::create(admin, owner, number).await?),
        })
    }

    async fn create(admin: &mut ServerConnection, owner: &str, number: usize) -> Result<Self, QueryError> {
        let login = roles::create(admin, Job::Restorer, owner).await?;
        let user = roles::user_of(admin, owner).await?;

        let helper = escape_identifier(&format!("quartet move schemas {number}"));
        let member = user.clone().unwrap_or_else(|| escape_identifier(&login));
        admin.query(&format!("CREATE ROLE {helper}; GRANT {helper} TO {member}")).await?;
        Ok(Self { login, helper, user, lent: Lent::default() })
    }

    /// Meets the needs of this owner, as the dump names it. Returns the role that logs in.
    pub(super) async fn prepare(
        &mut self,
        admin: &mut ServerConnection,
        dump: &Dump,
        owner: &str,
    ) -> Result<&str, QueryError> {
        admin.query(&dump.grants(owner, &self.helper)).await?;
        self.lent.lend(admin, &dump.definers, owner, &self.helper).await?;
        Ok(&self.login)
    }

    pub(super) async fn dismiss(self, admin: &mut ServerConnection, dump: &Dump) -> Result<(), Stop> {
        let Self { login, helper, user, lent } = self;
        roles::forbid_login(admin, &login).await?;

        // A dump names no owner for some parts of types.
        if let Some(user) = user {
            admin.query(&format!("REASSIGN OWNED BY {} TO {user}", escape_identifier(&login))).await?;
        }
        admin.query(&format!("DROP OWNED BY {helper}; DROP ROLE {helper}")).await?;
        lent.give_back(admin, &dump.definers).await
    }
}

impl Run<'_> {
    /// Creates a database on a new shard.
    pub(super) async fn restore(
        &self,
        server: &mut ServerConnection,
        name: &str,
        dump: &Dump,
    ) -> Result<(), Stop> {
        let list = list(server, "cat >move.dump && pg_restore --create", &dump.archive).await?;
        let inert = server.query(INERT).await?.concat();
        let mut entries: Vec<_> = list.iter().map(|line| dump.entry(line, &inert)).collect();
        entries.sort_by_key(|entry| (entry.turn != Turn::First, entry.turn == Turn::Last));

        let (first, others) = entries.split_at(entries.partition_point(|entry| entry.turn == Turn::First));
        restore_entries(server, "--create --dbname=postgres", &lines(first)).await?;

        let admin = &mut self.connect(&self.new, name, server.target.shard).await?;
        let mut restorers = BTreeMap::new();
        for series in others.chunk_by(|one, next| (one.turn, one.owner) == (next.turn, next.owner)) {
            let Entry { turn, owner, .. } = series[0];
            let mut user = INTERNAL_USER;
            if turn == Turn::Unprivileged {
                user = Restorer::of(&mut restorers, admin, owner).await?.prepare(admin, dump, owner).await?;
            }
            restore_entries(server, &target(admin, user, name).await?, &lines(series)).await?;
            self.clock.note_work();
        }

        for restorer in restorers.into_values() {
            restorer.dismiss(admin, dump).await?;
        }
        Ok(())
    }
}

fn lines<'a>(entries: &[Entry<'a>]) -> Vec<&'a str> {
    entries.iter().map(|entry| entry.line).collect()
}

/// The entries of the file `move.dump`. `command` ends with `pg_restore` and its options.
pub(super) async fn list(
    server: &mut ServerConnection,
    command: &str,
    input: &str,
) -> Result<Vec<String>, Stop> {
    let text = decoded(&copy_step(server, &format!("{command} --list move.dump"), input).await?)?;
    Ok(text.lines().filter(|line| !line.starts_with(';')).map(str::to_owned).collect())
}

/// The option with which `pg_restore` logs in to this server.
pub(super) async fn target(
    server: &mut ServerConnection,
    user: &str,
    database: &str,
) -> Result<String, QueryError> {
    let login = streams::login(server, user, database).await?;
    let address = streams::service(&server.target.address);
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    Ok(format!("--dbname={}", quoted(&format!("host={host} port={port} {login}"))))
}

/// Restores these lines of [`list`].
async fn restore_entries(server: &mut ServerConnection, options: &str, lines: &[&str]) -> Result<(), Stop> {
    let command = format!("pg_restore --exit-on-error --use-list=/dev/stdin {options} move.dump");
    copy_step(server, &command, &encoded(&lines.join("\n"))).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_makes_another_role_restore_an_expression() {
        let roles = ["quartet", "app", "bob"].map(String::from).into();
        let dump = Dump {
            archive: String::new(),
            roles,
            needs: Vec::new(),
            triggers: vec!["2620 17000".into()],
            definers: Vec::new(),
        };
        for (line, owner) in [
            ("7; 1259 16390 TABLE public t quartet app", "app"),
            ("7; 1259 16390 TABLE public t app bob", "bob"),
            ("7; 2604 16390 DEFAULT ACL - DATABASE app", "app"),
            ("7; 0 0 TABLE ATTACH COMMENT quartet ", "quartet"),
            ("7; 9999 16390 UNKNOWN - t app", "app"),
            ("7; 2620 17000 TRIGGER public t own quartet", "quartet"),
        ] {
            let entry = dump.entry(line, &["2605".into()]);
            assert_eq!((entry.turn, entry.owner), (Turn::Unprivileged, owner), "{line}");
        }
    }
}
