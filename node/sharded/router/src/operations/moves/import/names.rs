//! The source's roles and its database, and their names here.
//!
//! Each role keeps its name, its objects and its privileges, but can log in only if it is in `spec.users`. Two roles can get
//! another name:
//!
//! - If the source does not know the owner of our database, that user takes the place of the role with most tables.
//! - `postgres` cannot be a user, so nobody could migrate its tables. If it has some, it is *merged* into the owner. Each of
//!   the two gains the rights of the other, and `access.rs` names that.

use std::collections::BTreeMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::import::Difference;
use serde::{Deserialize, Serialize};

use super::Import;
use crate::operations::moves::run::{Stop, typed_rows};
use crate::operations::moves::user_code::DATABASE_OWNER;

/// `is_limited`: the user has a level, which says all that it may do.
const OUR_ROLES: &str = "SELECT rolname AS name, rolcanlogin AS is_user, EXISTS (SELECT FROM pg_auth_members \
    WHERE member = pg_roles.oid AND pg_get_userbyid(roleid) ~ '^read(Only|Write):') AS is_limited, \
    EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database ON pg_database.oid = setdatabase WHERE setrole = pg_roles.oid \
    AND datname = current_database() AND 'role=' || pg_get_userbyid(datdba) = ANY (setconfig)) \
    AND NOT EXISTS (SELECT FROM pg_auth_members WHERE member = pg_roles.oid AND pg_get_userbyid(roleid) ^@ 'granted:') AS acts_as_owner FROM pg_roles";
/// The beginnings of the names of PostgreSQL's roles, and of ours.
const RESERVED: [&str; 7] =
    ["pg_", "quartet ", "quartet-console", "owner:", "readOnly:", "readWrite:", "granted:"];
/// The administrator of most servers.
const POSTGRES: &str = "postgres";
/// More names that `spec.users` cannot have.
const NO_USERS: [&str; 3] = [POSTGRES, "admin", "passwords"];
const USER_BYTES_MAX: usize = 32;
/// Code whose result may depend on the name of a role. `USER` is also a common name of tables, but then has quotes or a schema.
const USES_NAME: &str = r#"\m(current_user|session_user|current_role|session_authorization|getpgusername|pg_has_role)\M|(?<![".])\muser\M"#;

/// A row of `roles.sql`.
#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the columns of a query")]
struct SourceRole {
    name: String,
    is_superuser: bool,
    is_importer: bool,
    can_log_in: bool,
    owns_database: bool,
    owns_objects: bool,
    /// It owns more than schemas.
    owns_code: bool,
    /// The roles that have its rights, if it owns objects.
    members: Vec<String>,
    tables: u64,
    /// The role owns views, or functions with `SECURITY DEFINER`.
    lends_rights: bool,
}

/// A row of [`OUR_ROLES`].
#[derive(Deserialize)]
struct OurRole {
    name: String,
    is_user: bool,
    is_limited: bool,
    /// `access: owner` gives its sessions the role of the database's owner.
    acts_as_owner: bool,
}

/// A row of `roles` in the queries that describe one side.
#[derive(Default, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "the columns of a query")]
struct Listed<'a> {
    /// Its name on that side.
    there: &'a str,
    name: &'a str,
    /// The source has this role.
    is_imported: bool,
    is_user: bool,
    is_limited: bool,
    /// Statements can run with its rights.
    is_actor: bool,
    was_superuser: bool,
    /// Another row has the same `name`, and stands for the user.
    is_merged: bool,
    owns_objects: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Side {
    Source,
    Here,
}

pub(super) struct Names {
    source: Vec<SourceRole>,
    ours: BTreeMap<String, OurRole>,
    /// The owner of our database.
    pub(super) owner: String,
    /// The source's role that has the name of `owner` here, if it has another one there.
    pub(super) renamed: Option<String>,
    /// The source's role whose objects and privileges `owner` gets in addition.
    pub(super) merged: Option<&'static str>,
    database: String,
    source_version: u32,
}

fn is_reserved(name: &str) -> bool {
    name == "quartet" || RESERVED.iter().any(|start| name.starts_with(start))
}

/// Whether `spec.users` allows this name.
fn can_be_user(name: &str) -> bool {
    let is_allowed =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "_-".contains(letter);
    let has_form = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(is_allowed)
        && !name.ends_with(['_', '-']);
    has_form && name.len() <= USER_BYTES_MAX && !NO_USERS.contains(&name) && !is_reserved(name)
}

impl Names {
    /// The name that a role of the source has here. None if it is not imported.
    pub(super) fn here<'a>(&'a self, there: &'a str) -> Option<&'a str> {
        if self.replaced().any(|old| old == there) {
            return Some(&self.owner);
        }
        Some(there).filter(|name| !is_reserved(name))
    }

    /// The source's roles that have the name of the owner here, and another one there.
    pub(super) fn replaced(&self) -> impl Iterator<Item = &str> {
        [self.renamed.as_deref(), self.merged].into_iter().flatten()
    }

    /// Whether the merger gives the rights of one owner to code of another, which the copy runs.
    pub(super) fn merges_code(&self) -> bool {
        let merged = self.source.iter().filter(|role| self.here(&role.name) == Some(&self.owner));
        merged.filter(|role| role.owns_code).count() > 1
    }

    /// The names on the source.
    pub(super) fn all(&self) -> impl Iterator<Item = &str> {
        self.source.iter().map(|role| role.name.as_str())
    }

    /// The source's roles that can log in here, by their names here.
    pub(super) fn users(&self) -> impl Iterator<Item = &str> {
        let unmerged = self.all().filter(|there| self.merged != Some(there));
        unmerged.filter_map(|there| self.here(there)).filter(|name| self.is_user(name))
    }

    pub(super) fn owners_of_tables(&self) -> usize {
        self.source.iter().filter(|role| role.tables > 0).count()
    }

    pub(super) fn is_user(&self, name: &str) -> bool {
        self.ours.get(name).is_some_and(|role| role.is_user)
    }

    /// Whether neither a user nor one of our own roles has this name.
    pub(super) fn is_free(&self, name: &str) -> bool {
        !self.is_user(name) && !is_reserved(name)
    }

    pub(super) fn is_limited(&self, name: &str) -> bool {
        self.ours.get(name).is_some_and(|role| role.is_limited)
    }

    pub(super) fn obstacles(&self) -> Vec<String> {
        let owners = self.source.iter().filter(|role| role.owns_objects);
        let obstacle = |SourceRole { name, .. }: &SourceRole| match self.here(name) {
            None => Some(format!(
                "The role {name} owns objects, but its name is reserved. Copy the database with pg_dump."
            )),
            Some(here) if self.is_limited(here) => Some(format!(
                "The user {name} owns objects on the source. Give it access: granted in spec.users."
            )),
            Some(_) => None,
        };
        owners.filter_map(obstacle).collect()
    }

    /// The start of a `WITH` that defines `roles` and `database` for one side.
    pub(super) fn prelude(&self, side: Side) -> String {
        let imported = self.source.iter().filter_map(|role| {
            let name = self.here(&role.name)?;
            let is_merged = self.merged == Some(&role.name);
            let is_user = self.is_user(name) && !is_merged;
            Some(Listed {
                there: &role.name,
                name,
                is_imported: true,
                is_user,
                is_limited: self.is_limited(name),
                is_actor: is_user || role.lends_rights,
                was_superuser: role.is_superuser,
                is_merged,
                owns_objects: role.owns_objects,
            })
        });
        let mut listed: Vec<_> = imported.collect();

        if matches!(side, Side::Here) {
            let unmerged = listed.iter().filter(|role| !role.is_merged);
            let imported: BTreeMap<_, _> = unmerged.map(|role| (role.name, role.is_actor)).collect();
            let own = self.ours.values().map(|OurRole { name, is_user, .. }| Listed {
                there: name,
                name,
                is_imported: imported.contains_key(name.as_str()),
                is_user: *is_user,
                is_actor: imported.get(name.as_str()).is_some_and(|is_actor| *is_actor),
                ..Listed::default()
            });
            listed = own.collect();
        }

        format!(
            "WITH roles AS (SELECT oid, listed.* FROM json_to_recordset({}) AS listed (there text, name text, is_imported bool, is_user bool, \
             is_limited bool, is_actor bool, was_superuser bool, is_merged bool, owns_objects bool) JOIN pg_roles ON rolname = there), \
             database (here, owner, source_version) AS (SELECT {}::text, {}::text, {}),\n",
            escape_literal(&serde_json::json!(listed).to_string()),
            escape_literal(&escape_identifier(&self.database)),
            escape_literal(&self.owner),
            self.source_version
        )
    }

    /// The roles that can log in only on the source. The import's own user and mere administrators do not count.
    fn missing_users(&self) -> impl Iterator<Item = Difference> {
        let missing = self.source.iter().filter(|role| {
            let matters = role.owns_objects || role.can_log_in && !role.is_superuser && !role.is_importer;
            let is_missing = self.here(&role.name).is_none_or(|name| !self.is_user(name));
            matters && is_missing && (role.can_log_in || role.is_superuser)
        });
        missing.map(|SourceRole { name, members, tables, .. }| {
            let start = format!("The role {name} cannot log in here. It keeps its objects and privileges.");
            if can_be_user(name) {
                let message = format!("{start} To use it, add it to spec.users with access: granted.");
                return Difference::new("role", name, &message, false);
            }

            let message = format!(
                "{start} spec.users does not allow its name. To use its rights, run CREATE USER NAME IN ROLE {} on the source, \
                 and add NAME to spec.users with access: granted.",
                escape_identifier(name)
            );
            let has_rights_here = |member: &SourceRole| {
                let has_lost_them = member.is_superuser && self.merged == Some(&member.name);
                members.contains(&member.name) && !has_lost_them && self.here(&member.name).is_some_and(|here| self.is_user(here))
            };
            let nobody_can_migrate = *tables > 0 && !self.source.iter().any(has_rights_here);
            Difference::new("role", name, &message, nobody_can_migrate)
        })
    }
}

impl Import<'_> {
    pub(super) async fn names(&mut self) -> Result<Names, Stop> {
        let source: Vec<SourceRole> = self.ask_typed(&self.sql(include_str!("roles.sql"))).await?;
        let ours: Vec<OurRole> = typed_rows(&mut self.admin, OUR_ROLES).await?;
        let ours = ours.into_iter().filter(|role| !is_reserved(&role.name));
        let mut names = Names {
            source,
            ours: ours.map(|role| (role.name.clone(), role)).collect(),
            owner: self.admin.value(DATABASE_OWNER).await?,
            renamed: None,
            merged: None,
            database: self.database.clone(),
            source_version: self.source_version().await?,
        };

        if names.all().all(|name| name != names.owner) {
            let owners = names.source.iter().filter(|role| role.tables > 0 || role.owns_database);
            let unlisted = owners.filter(|role| !names.is_user(&role.name));
            let first = unlisted.max_by_key(|role| (role.tables, role.owns_database, role.is_importer));
            names.renamed = first.map(|role| role.name.clone());
        }

        let has_tables = names.source.iter().any(|role| role.name == POSTGRES && role.tables > 0);
        if has_tables && names.here(POSTGRES) != Some(&names.owner) && !names.is_user(POSTGRES) {
            names.merged = Some(POSTGRES);
        }
        Ok(names)
    }

    /// Creates the roles that are missing here, without a login.
    pub(super) async fn create_roles(&mut self, names: &mut Names) -> Result<(), Stop> {
        let missing =
            names.all().filter_map(|there| names.here(there)).filter(|name| !names.ours.contains_key(*name));
        for name in missing.map(str::to_owned).collect::<Vec<_>>() {
            self.change(&format!("CREATE ROLE {}", escape_identifier(&name))).await?;
            names.ours.insert(
                name.clone(),
                OurRole { name, is_user: false, is_limited: false, acts_as_owner: false },
            );
        }
        Ok(())
    }

    pub(super) async fn differences_of_names(&mut self, names: &Names) -> Result<Vec<Difference>, Stop> {
        let owner = &names.owner;
        let mut renamed = Vec::new();
        if let Some(old) = &names.renamed {
            let mut why = format!("The role {old} has the name {owner} here.");
            if can_be_user(old) {
                why = format!("{why} To keep its name, call the owner in spec.users {old}.");
            }
            renamed.push((old.as_str(), why));
        }
        for user in names.users().filter(|user| user != owner && names.ours[*user].acts_as_owner) {
            renamed.push((
                user,
                format!("The current_user of {user} is {owner} here, as for all users with access: owner."),
            ));
        }

        let warning = if renamed.is_empty() { None } else { self.warn_of_code(USES_NAME).await? };
        let difference = |(role, why): (&str, String)| {
            Difference::new(
                "role-name",
                role,
                &(why + warning.as_deref().unwrap_or_default()),
                warning.is_some(),
            )
        };
        Ok(renamed.into_iter().map(difference).chain(names.missing_users()).collect())
    }

    pub(super) async fn difference_of_merger(&mut self, names: &Names) -> Result<Option<Difference>, Stop> {
        let Some(old) = names.merged else { return Ok(None) };
        let owner = &names.owner;
        let code = if names.merges_code() {
            " From the start of the copy, the views, functions and checks of each have the rights of both."
        } else {
            ""
        };
        let warning = self.warn_of_code(USES_NAME).await?;

        let message = format!(
            "The role {old} owns tables, but cannot be a user here. So {owner} gets its objects and privileges.{code}{} To keep \
             the roles apart, give those tables another owner on the source.",
            warning.as_deref().unwrap_or_default()
        );
        Ok(Some(Difference::new("role-name", old, &message, names.merges_code() || warning.is_some())))
    }

    pub(super) async fn difference_of_database_name(&mut self) -> Result<Option<Difference>, Stop> {
        let there = self.list("SELECT current_database()").await?.concat();
        if there == self.database {
            return Ok(None);
        }

        // The second form is `DATABASE.SCHEMA.OBJECT`.
        let name = there.replace(|letter: char| !letter.is_ascii_alphanumeric(), ".+");
        let uses_name = format!(r#"\m(current_database|current_catalog)\M|\W{name}"?[.]("[^"]+"|\w+)[.]"#);
        let warning = self.warn_of_code(&uses_name).await?;

        let message = format!(
            "The database {there} has the name {} here.{}",
            self.database,
            warning.as_deref().unwrap_or_default()
        );
        Ok(Some(Difference::new("database", "name", &message, warning.is_some())))
    }

    /// A sentence about the source's first policy, view or function that matches a regular expression.
    async fn warn_of_code(&mut self, pattern: &str) -> Result<Option<String>, Stop> {
        let first = format!(
            "SELECT pg_describe_object(class, oid, 0) FROM ({}) AS stored WHERE decides_rows AND code ~* {} ORDER BY oid LIMIT 1",
            self.sql("{CODE}"),
            escape_literal(pattern)
        );
        let object = self.list(&first).await?.pop();
        Ok(object.map(|object| format!(" The {object} uses that name, and may give other rows.")))
    }
}
