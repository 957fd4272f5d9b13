//! The state of a session that must be the same on all its connections: settings, and whether it holds advisory locks.
//!
//! It is read back from PostgreSQL after everything that may have changed it, and then applied to other connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use postgres_protocol::escape::escape_literal;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::{Effects, is_custom_setting};

use super::{ConnectionKey, Connections};
use crate::session::client::Client;
use crate::shards::connection::{Result, ServerConnection};
use crate::shards::pool::SettingValues as Values;

/// Always read, because some statements change them without naming them.
const USUAL: &str = "role search_path timezone datestyle intervalstyle extra_float_digits bytea_output row_security \
    default_transaction_isolation default_transaction_read_only default_transaction_deferrable statement_timeout \
    lock_timeout";

pub(crate) const NAMES_MAX: usize = 1000;

const HOLDS_LOCKS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks \
    WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())";

pub(super) const CHANGED: &str = "SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings \
    WHERE source = 'session' AND name !~ '^transaction_(isolation|read_only|deferrable)' AND name <> 'backtrace_functions'";
const DEFAULTS: &str = "SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings WHERE source <> 'session'";

/// Not sent when a connection is opened, so that clients with different names can share it.
pub(crate) const APPLICATION_NAME: &str = "application_name";

pub(crate) const IDLE_SESSION: &str = "idle_session_timeout";

#[derive(Default)]
pub(crate) struct SessionSettings {
    /// The session's settings, as they were last read outside of a transaction.
    values: Arc<Values>,
    /// The name that the client has connected with. RESET returns to it.
    application_name: Option<String>,
    /// Increases when the values change.
    version: u64,
    /// Increases whenever a setting may have changed, also inside a transaction.
    epoch: u64,

    /// It holds advisory locks that last until the end of the session.
    pub(crate) holds_locks: bool,
    /// It has had an `idle_session_timeout`, which the shards must not apply.
    pub(crate) limits_idle_time: bool,
}

/// What must be read back when a transaction ends.
#[derive(Default)]
pub(crate) struct Changes {
    /// Each with the connection of the last statement that has named it.
    names: BTreeMap<String, ConnectionKey>,
    /// Where settings were changed, the last change last.
    pub(crate) connections: Vec<ConnectionKey>,
    pub(crate) locks: bool,
    /// The effects of all code that may have changed settings, and may go on doing so in a cursor or a deferred trigger.
    pub(crate) effects: Effects,
}

impl Changes {
    pub(crate) fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    pub(crate) fn add(&mut self, connection: ConnectionKey, names: impl IntoIterator<Item = String>) {
        let names = names.into_iter().map(|name| name.to_lowercase());
        let names = names.filter(|name| {
            name != "seed"
                && (!name.starts_with("quartet.") || quartet_plan::KEY_SETTINGS.contains(&&name[..]))
                && !name.contains('\0')
        });
        self.names.extend(names.map(|name| (name, connection)));
        self.connections.retain(|it| *it != connection);
        self.connections.push(connection);
    }
}

impl SessionSettings {
    pub(crate) fn new(application_name: Option<String>) -> Self {
        let values: Values =
            application_name.iter().map(|name| (APPLICATION_NAME.to_owned(), name.clone())).collect();
        Self { values: Arc::new(values), version: 1, application_name, ..Self::default() }
    }

    pub(crate) fn values(&self) -> &Arc<Values> {
        &self.values
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(crate) fn note_change(&mut self) {
        self.epoch += 1;
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// The statement that gives a connection the session's settings, if it has any.
    pub(crate) fn sql(&self) -> Option<String> {
        (!self.values.is_empty()).then(|| set_sql(&self.values, false))
    }

    /// Outside of a transaction: gives a connection the session's settings.
    pub(super) async fn apply(&self, instance: &mut ServerConnection) -> Result<()> {
        if instance.keeps_session() != self.limits_idle_time {
            instance.keep_session(self.limits_idle_time).await;
        }
        if instance.settings != self.version
            && let Some(sql) = self.sql()
        {
            instance.query(&sql).await?;
        }
        instance.settings = self.version;
        Ok(())
    }

    /// Whether [`Self::read`] could fail for the number of settings.
    pub(crate) fn may_be_too_many(&self, changes: &Changes) -> bool {
        USUAL.split_whitespace().count() + self.values.len() + changes.names.len() > NAMES_MAX
    }

    /// The values on this connection of the usual settings, the session's, and those in `changes`.
    pub(crate) async fn read(&self, instance: &mut ServerConnection, changes: &Changes) -> Result<Values> {
        let names = USUAL
            .split_whitespace()
            .chain(self.values.keys().chain(changes.names.keys()).map(String::as_str));
        let names: BTreeSet<String> = names.map(escape_literal).collect();
        let unnamed = if changes.effects.has_any(Effects::DYNAMIC) {
            format!(" || ARRAY({CHANGED})")
        } else {
            String::new()
        };
        let sql = format!(
            "SELECT * FROM pg_catalog.unnest(ARRAY[{}]{unnamed}) AS name, pg_catalog.current_setting(name, true) AS value \
             WHERE value IS NOT NULL",
            Vec::from_iter(names).join(", ")
        );

        let rows = instance.query(&sql).await?;
        let values: Values =
            rows.into_iter().filter_map(|row| <[String; 2]>::try_from(row).ok()).map(Into::into).collect();
        if values.len() > NAMES_MAX {
            return Err(SqlError::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                format!("a session can change at most {NAMES_MAX} settings"),
            )
            .into());
        }
        Ok(values)
    }
}

/// The words that may be names of an application's own settings. PostgreSQL cannot list those.
pub(crate) fn custom_settings(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_.$".contains(letter));
    words.filter(|word| is_custom_setting(word)).map(str::to_owned)
}

/// The role is last, because it decides what may be set.
pub(crate) fn set_sql(values: &Values, local: bool) -> String {
    let (role, others): (Vec<_>, Vec<_>) = values.iter().partition(|(name, _)| *name == "role");
    let rows = others
        .iter()
        .chain(&role)
        .map(|(name, value)| format!("({}, {})", escape_literal(name), escape_literal(value)));
    format!(
        "SELECT pg_catalog.set_config(name, value, {local}) FROM (VALUES {}) AS wanted (name, value) \
         WHERE pg_catalog.current_setting(name, true) IS DISTINCT FROM value",
        rows.collect::<Vec<_>>().join(", ")
    )
}

/// Rejects settings that change how statements are parsed, because the router's parser supports only the defaults.
pub(crate) fn check_parameters(parameters: &[(String, String)]) -> Result<(), SqlError> {
    for (name, value) in parameters {
        let hint = match (&name[..], &value[..]) {
            ("client_encoding", "UTF8" | "UNICODE" | "SQL_ASCII") => continue,
            ("client_encoding", _) => "Use UTF8.",
            ("standard_conforming_strings", "off") => "Write backslashes with E'…'.",
            _ => continue,
        };
        return Err(SqlError::unsupported(
            format!("{name} = {value} is not supported by ShardedDatabase"),
            hint,
        ));
    }
    Ok(())
}

pub(crate) fn locks_lost() -> SqlError {
    SqlError::fatal(
        SqlState::ADMIN_SHUTDOWN,
        "terminating connection because its advisory locks were lost with a primary",
    )
    .hint("Connect again and take the locks again.")
}

impl Connections {
    /// From now on, no shard closes a connection of the session for being idle.
    pub(crate) async fn stop_idle_timers(&mut self) {
        self.settings.limits_idle_time = true;
        for instance in self.all() {
            instance.keep_session(true).await;
        }
    }

    /// Outside of a transaction: finds out what is left of the changes.
    pub(crate) async fn read_back(&mut self, client: &mut Client, changes: Changes) -> Result<()> {
        if changes.locks {
            let home = ConnectionKey::primary(self.context.home());
            self.settings.holds_locks = self.get(home)?.value(HOLDS_LOCKS).await? == "t";
        }
        let Some((last, others)) = changes.connections.split_last() else { return Ok(()) };

        let mut values = Values::clone(&self.settings.values);
        // Settings whose value comes from the connection that has last named them.
        let mut decided = BTreeSet::new();
        for connection in &changes.connections {
            let (instance, settings) = self.with_settings(*connection)?;
            // One shard's default must not replace another shard's change.
            let defaults =
                if others.is_empty() { Vec::new() } else { instance.query(DEFAULTS).await?.concat() };
            let read = settings.read(instance, &changes).await?;

            // A library that is loaded removes unknown settings with its prefix, and rejects them from then on.
            values.retain(|name, _| read.contains_key(name) || !others.is_empty());
            for (name, value) in read {
                let is_default = defaults.contains(&name) || matches!(&value[..], "" | "none");
                let is_change = self.settings.values.get(&name).map_or(!is_default, |known| *known != value);
                let is_of_transaction = name.starts_with("transaction_") && name != "transaction_timeout";
                if decided.contains(&name) || is_of_transaction {
                    continue;
                }
                if is_change && changes.names.get(&name) == Some(connection) {
                    decided.insert(name.clone());
                }
                if is_change || !values.contains_key(&name) {
                    values.insert(name, value);
                }
            }
        }

        if values.get(IDLE_SESSION).is_some_and(|value| value != "0") {
            self.stop_idle_timers().await;
        }

        self.settings.note_change();
        let version = self.settings.version;
        let was_reset = values.get(APPLICATION_NAME).is_some_and(String::is_empty);
        let first_name = self.settings.application_name.clone().filter(|_| was_reset);
        values.extend(first_name.clone().map(|name| (APPLICATION_NAME.to_owned(), name)));
        if values != *self.settings.values || first_name.is_some() {
            self.settings.values = Arc::new(values);
            self.settings.version += 1;
        }

        let (instance, settings) = self.with_settings(*last)?;
        if !others.is_empty() || first_name.is_some() {
            settings.apply(instance).await?;
        } else if instance.settings == version {
            instance.settings = settings.version;
        }
        client.report(&instance.parameters);
        Ok(())
    }

    pub(crate) async fn discard_state(&mut self, client: &mut Client) -> Result<()> {
        // Taken first, so that it has the names of the session's own settings.
        let first = self.any().await?;
        for instance in self.all() {
            instance.prepared.clear();
            instance.described.clear();
            if !instance.topology.has_role(&instance.target) || instance.query("DISCARD ALL").await.is_err() {
                instance.abandon().await;
            }
        }

        // Custom settings stay defined, with an empty value.
        let names = Arc::unwrap_or_clone(std::mem::take(&mut self.settings.values)).into_keys();
        self.settings.holds_locks = false;

        let mut changes = Changes::default();
        let is_open = self.get(first)?.is_open();
        changes.add(if is_open { first } else { self.any().await? }, names);
        self.read_back(client, changes).await
    }
}
