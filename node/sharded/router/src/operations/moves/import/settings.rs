//! Gives each user the settings that it has on the source.
//!
//! The values of the source's server become settings of our database, unless our server has the same. Settings of the
//! database and of roles follow. A value may be a secret, so it is never a part of a statement.

use std::collections::{BTreeMap, BTreeSet};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::import::Difference;
use serde::Deserialize;

use super::Import;
use super::names::Names;
use super::source::CONNECTION;
use crate::operations::moves::programs::{Scope, set_config};
use crate::operations::moves::run::{Stop, typed_rows};

/// The server's settings in these categories decide how fast an answer comes, or how the server is run.
const IGNORED_CATEGORIES: [&str; 16] = [
    "Autovacuum",
    "Client Connection Defaults / Shared Library",
    "Connections",
    "Developer",
    "Error Handling",
    "File Locations",
    "Lock Management",
    "Preset",
    "Process Title",
    "Query Tuning",
    "Replication",
    "Reporting",
    "Resource",
    "Statistics",
    "Vacuuming",
    "Write-Ahead",
];
/// These too, and those that describe one session, or are compared as properties of the database.
const IGNORED_NAMES: [&str; 9] = [
    "client_encoding",
    "lc_collate",
    "lc_ctype",
    "lc_messages",
    "server_encoding",
    "transaction_deferrable",
    "transaction_isolation",
    "transaction_read_only",
    "vacuum_",
];
/// People use the first to stop the source's writers. The others are for this server to decide.
const NOT_CARRIED: [&str; 4] =
    ["default_transaction_read_only", "default_tablespace", "temp_tablespaces", "synchronous_commit"];

/// The libraries of the database's extensions. A session knows their settings only after it has loaded them.
const LOAD_LIBRARIES: &str = "SELECT DISTINCT format('LOAD %L', probin) FROM pg_proc WHERE probin IS NOT NULL \
    AND oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'e')";
const KNOWN: &str = "SELECT lower(name) AS name, context, category FROM pg_settings";
/// No view lists the settings that applications define. Their code names them, and a superuser can read the files.
const NAMES_IN_CODE: &str = r"SELECT lower(found[1]) AS name, bool_or(decides_rows) AS decides_rows
    FROM ({CODE}) AS stored, regexp_matches(code, 'current_setting\s*\(\s*''+(\w+[.][\w.]+)''', 'gi') AS found GROUP BY 1";
const NAMES_IN_FILES: &str = r"
    SELECT has_table_privilege('pg_file_settings', 'SELECT') AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE') AS reads \gset
    \if :reads
    SELECT lower(name) FROM pg_file_settings WHERE name ~ '[.]' AND lower(name) NOT IN (SELECT lower(name) FROM pg_settings);
    \endif
    ";
/// The later of two rows for the same role and name counts.
const STORED: &str = "SELECT pg_get_userbyid(nullif(setrole, 0)) AS role, lower(split_part(setting, '=', 1)) AS name, \
    substr(setting, strpos(setting, '=') + 1) AS value, setrole <> 0 AND pg_get_userbyid(setrole) = session_user AS is_own \
    FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setting !~* '^quartet[.]' \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) ORDER BY setdatabase";
/// A login that changes no setting that is compared.
const PLAIN_LOGIN: &str = "client_encoding=UTF8 options='-c role=none -c local_preload_libraries='";

/// A row of [`KNOWN`].
#[derive(Deserialize)]
struct Known {
    name: String,
    context: String,
    category: String,
}

/// A row of [`NAMES_IN_CODE`].
#[derive(Deserialize)]
struct NameInCode {
    name: String,
    decides_rows: bool,
}

/// A row of [`STORED`].
#[derive(Deserialize)]
struct Stored {
    role: Option<String>,
    name: String,
    value: String,
    /// The setting belongs to the session's user.
    is_own: bool,
}

/// What a new session has.
struct AtLogin {
    value: String,
    is_default: bool,
    context: String,
    category: String,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// None for the database, which comes first.
    role: Option<String>,
    name: String,
}

impl Key {
    fn of_database(name: &str) -> Self {
        Self { role: None, name: name.to_owned() }
    }
}

/// All that is known about the settings of both sides.
struct Sides {
    known: BTreeMap<String, Known>,
    in_code: Vec<NameInCode>,
    their_session: BTreeMap<String, AtLogin>,
    their_stored: Vec<Stored>,
    our_server: BTreeMap<String, AtLogin>,
    our_stored: BTreeMap<Key, String>,
}

impl Sides {
    /// The values that our database and its roles should have.
    fn wanted(&self, names: &Names) -> BTreeMap<Key, String> {
        let mut wanted = BTreeMap::new();
        for Stored { role, name, value, .. } in &self.their_stored {
            let here = role.as_deref().map(|there| names.here(there).map(str::to_owned));
            // The owner's sessions keep the settings that they have on the source.
            let is_merged = role.is_some() && role.as_deref() == names.merged;
            if here != Some(None) && !is_merged {
                wanted.insert(Key { role: here.flatten(), name: name.clone() }, value.clone());
            }
        }

        for (name, theirs) in &self.their_session {
            let key = Key::of_database(name);
            let differs =
                self.our_server.get(name).map_or(!theirs.is_default, |ours| ours.value != theirs.value);
            let is_needed = differs || wanted.contains_key(&key) || self.our_stored.contains_key(&key);
            if is_needed && self.matters(name, theirs) && !self.is_hidden(name) {
                wanted.insert(key, theirs.value.clone());
            }
        }
        wanted
    }

    fn matters(&self, name: &str, theirs: &AtLogin) -> bool {
        let category = self.known.get(name).map_or(&theirs.category, |known| &known.category);
        let runs_an_extension = name.contains('.') && theirs.context != "user";
        !(runs_an_extension
            || IGNORED_CATEGORIES.iter().any(|ignored| category.starts_with(ignored))
            || IGNORED_NAMES.iter().any(|ignored| name.starts_with(ignored)))
    }

    /// Whether a setting of the import's user hides the value of the source's server.
    fn is_hidden(&self, name: &str) -> bool {
        self.their_stored.iter().any(|stored| stored.is_own && stored.name == name)
    }

    /// Whether a policy, a view or a function reads it.
    fn decides_rows(&self, name: &str) -> bool {
        self.in_code.iter().any(|read| read.name == name && read.decides_rows)
    }

    fn not_carried(&self, Key { role, name }: &Key, value: &str) -> Difference {
        let shown = if name.contains('.') { String::new() } else { format!(" = {value}") };
        let whose = role.as_ref().map_or_default(|role| format!(" of {role}"));
        let message = format!("The setting {name}{shown}{whose} is not imported.");

        let decides_all_rights = name == "role" && role.is_none();
        Difference::new("setting", name, &message, decides_all_rights || self.decides_rows(name))
    }

    /// Whether any user could change it on both sides.
    fn can_carry(&self, name: &str) -> bool {
        let here = self.known.get(name).map_or(name.contains('.'), |known| known.context == "user");
        let there = self.their_session.get(name).is_none_or(|theirs| theirs.context == "user");
        here && there && !NOT_CARRIED.contains(&name)
    }

    /// The settings for which some user depends on a value that is hidden.
    fn unknown_values(&self, names: &Names, wanted: &BTreeMap<Key, String>) -> Vec<Difference> {
        let mut found = Vec::new();
        for (name, theirs) in &self.their_session {
            if !self.is_hidden(name)
                || !self.matters(name, theirs)
                || wanted.contains_key(&Key::of_database(name))
            {
                continue;
            }

            let has_own =
                |user: &str| wanted.contains_key(&Key { role: Some(user.to_owned()), name: name.clone() });
            if let Some(user) = names.users().find(|user| !has_own(user)) {
                let message = format!(
                    "The import's user has its own {name}, which hides the value of the source's server. Check SHOW {name} as {user}."
                );
                found.push(Difference::new("setting", name, &message, self.decides_rows(name)));
            }
        }
        found
    }
}

impl Import<'_> {
    /// Returns what it could not carry over.
    pub(super) async fn carry_settings(&mut self, names: &Names) -> Result<Vec<Difference>, Stop> {
        let sides = self.read_settings().await?;
        let mut wanted = sides.wanted(names);
        self.keep_own_schema(names, &sides, &mut wanted).await?;
        let mut differences = sides.unknown_values(names, &wanted);

        for (key, value) in sides.our_stored.iter().filter(|(key, _)| !wanted.contains_key(key)) {
            // The manager gives this to all users with `access: owner`.
            let is_managed = key.name == "role" && *value == names.owner;
            let is_ours =
                key.role.as_deref().is_some_and(|role| role != names.owner && names.here(role).is_none());
            let is_unknown = key.role.is_none() && sides.is_hidden(&key.name);
            if !(is_managed || is_ours || is_unknown) {
                self.change(&format!("{} RESET {}", self.alter(key), escape_identifier(&key.name))).await?;
            }
        }

        for (key, value) in &wanted {
            let is_carried = if key.name == "role" {
                self.set_role(names, key, value).await?
            } else if sides.can_carry(&key.name) {
                // A DateStyle may leave one of its two parts as it was.
                let base = wanted.get(&Key::of_database(&key.name)).filter(|_| key.name == "datestyle");
                sides.our_stored.get(key) == Some(value) || self.set(key, base, value).await?
            } else {
                false
            };
            if !is_carried && key.role.as_deref().is_none_or(|role| names.is_user(role)) {
                differences.push(sides.not_carried(key, value));
            }
        }
        Ok(differences)
    }

    async fn read_settings(&mut self) -> Result<Sides, Stop> {
        for load in self.admin.query(LOAD_LIBRARIES).await?.concat() {
            self.admin.query(&load).await?;
        }
        let known: Vec<Known> = typed_rows(&mut self.admin, KNOWN).await?;
        let our_stored: Vec<Stored> = typed_rows(&mut self.admin, STORED).await?;

        let in_code: Vec<NameInCode> = self.ask_typed(&self.sql(NAMES_IN_CODE)).await?;
        let mut custom = BTreeSet::from_iter(self.list(NAMES_IN_FILES).await?);
        custom.extend(in_code.iter().map(|read| read.name.clone()));
        let of_extensions = known.iter().filter(|known| known.name.contains('.') && known.context == "user");
        custom.extend(of_extensions.map(|known| known.name.clone()));
        custom.retain(|name| !name.starts_with("quartet."));

        Ok(Sides {
            known: known.into_iter().map(|known| (known.name.clone(), known)).collect(),
            in_code,
            their_session: self.at_login(CONNECTION, &custom).await?,
            their_stored: self.ask_typed(STORED).await?,
            our_server: self.at_login("dbname=postgres", &BTreeSet::new()).await?,
            our_stored: our_stored
                .into_iter()
                .map(|Stored { role, name, value, .. }| (Key { role, name }, value))
                .collect(),
        })
    }

    /// `custom`: names that `pg_settings` may lack.
    async fn at_login(
        &mut self,
        connection: &str,
        custom: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, AtLogin>, Stop> {
        // The session has the search path of a user, so the query has no operator and names the schema of everything.
        let custom: Vec<_> = custom.iter().map(|name| escape_literal(name)).collect();
        let query = format!(
            "SELECT name, value, '', 'user', '' FROM pg_catalog.unnest(ARRAY[{}]::pg_catalog.text[]) AS name, \
             pg_catalog.current_setting(name, true) AS value WHERE value IS NOT NULL; \
             SELECT name, setting, source, context, category FROM pg_catalog.pg_settings;",
            custom.join(", ")
        );

        let rows = self.ask_with(&format!("{connection} {PLAIN_LOGIN}"), &query).await?;
        let entry = |[name, value, source, context, category]: [String; 5]| {
            (name.to_lowercase(), AtLogin { value, is_default: source == "default", context, category })
        };
        Ok(rows.into_iter().map(entry).collect())
    }

    /// Lets `"$user"` in the search path of a renamed role mean the schema that it meant.
    async fn keep_own_schema(
        &mut self,
        names: &Names,
        sides: &Sides,
        wanted: &mut BTreeMap<Key, String>,
    ) -> Result<(), Stop> {
        let Some(old) = &names.renamed else { return Ok(()) };
        let schemas = [old, &names.owner].map(|name| escape_literal(name)).join(", ");
        if self
            .admin
            .query(&format!("SELECT FROM pg_namespace WHERE nspname IN ({schemas})"))
            .await?
            .is_empty()
        {
            return Ok(());
        }

        let key = Key { role: Some(names.owner.clone()), name: "search_path".into() };
        let of_server = sides.our_server.get(&key.name).map(|ours| &ours.value);
        let path = wanted
            .get(&key)
            .or(wanted.get(&Key::of_database(&key.name)))
            .or(of_server)
            .cloned()
            .unwrap_or_default();
        let schema = escape_identifier(old);
        let parts =
            path.split(',').map(|part| if part.trim().trim_matches('"') == "$user" { &schema } else { part });
        wanted.insert(key, parts.collect::<Vec<_>>().join(","));
        Ok(())
    }

    /// Returns whether the role starts its sessions with this other role now.
    async fn set_role(&mut self, names: &Names, key: &Key, value: &str) -> Result<bool, Stop> {
        let is_allowed = key.role.as_deref().is_some_and(|role| !names.is_limited(role));
        let Some(other) = names.here(value).filter(|_| is_allowed) else { return Ok(false) };
        self.attempt(&format!("{} SET role = {}", self.alter(key), escape_literal(other))).await
    }

    /// Returns whether PostgreSQL has accepted the value. While the session has it, it runs only a command that evaluates nothing.
    async fn set(&mut self, key: &Key, base: Option<&String>, value: &str) -> Result<bool, Stop> {
        let store = format!("{} SET {} FROM CURRENT; COMMIT", self.alter(key), escape_identifier(&key.name));
        let admin = &mut self.admin;
        let steps = async {
            admin.query("BEGIN; SET LOCAL synchronous_commit = off").await?;
            for value in base.map(String::as_str).into_iter().chain([value]) {
                set_config(admin, &key.name, value, Scope::Transaction).await?;
            }
            admin.query(&store).await.map(drop)
        };
        let outcome = steps.await;
        self.has_succeeded(outcome).await
    }

    fn alter(&self, key: &Key) -> String {
        let database = escape_identifier(&self.database);
        match &key.role {
            Some(role) => format!("ALTER ROLE {} IN DATABASE {database}", escape_identifier(role)),
            None => format!("ALTER DATABASE {database}"),
        }
    }
}
