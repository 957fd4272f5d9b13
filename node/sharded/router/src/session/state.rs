//! The state of a session that must be the same on all its connections: settings, and whether it holds advisory locks.
//!
//! It is read back from PostgreSQL after everything that may have changed it, and then applied to other connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_literal;

use super::Session;
use super::connections::{Access, Connection};
use super::execute::Execution;
use crate::catalog::Catalog;
use crate::instance::{Instance, QueryError};
use crate::plan::{Action, Effects, Statement, is_custom_setting};
use crate::shards::SettingValues as Values;
use crate::wire::{Bind, SqlError, SqlState};

/// Always read, because some statements change them without naming them.
const USUAL: &str = "role search_path timezone datestyle intervalstyle extra_float_digits bytea_output row_security \
    default_transaction_isolation default_transaction_read_only default_transaction_deferrable statement_timeout \
    lock_timeout";

const NAMES_MAX: usize = 1000;

const HOLDS_LOCKS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks \
    WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())";

pub(super) const CHANGED: &str = "SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings \
    WHERE source = 'session' AND name !~ '^transaction_(isolation|read_only|deferrable)'";
const DEFAULTS: &str = "SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings WHERE source <> 'session'";

/// Not sent when a connection is opened, so that clients with different names can share it.
pub(super) const APPLICATION_NAME: &str = "application_name";

#[derive(Default)]
pub(super) struct State {
    /// As they were last read outside of a transaction.
    values: Arc<Values>,
    /// The name that the client has connected with. RESET returns to it.
    application_name: Option<String>,
    /// Increases when the values change.
    version: u64,
    /// Increases whenever a setting may have changed, also inside a transaction.
    pub(super) changes: u64,
    /// The value of `changes` when the default isolation level was last found to be READ COMMITTED.
    pub(super) read_committed_at: Option<u64>,
    /// It holds advisory locks that last until the end of the session.
    pub(super) holds_locks: bool,
}

/// What must be read back when a transaction ends.
#[derive(Default)]
pub(super) struct Touched {
    /// Each with the connection of the last statement that has named it.
    names: BTreeMap<String, Connection>,
    /// Where settings were changed, the last change last.
    connections: Vec<Connection>,
    locks: bool,
    /// Of all code that may have changed settings, and may go on doing so in a cursor or a deferred trigger.
    effects: Effects,
}

impl Touched {
    pub(super) fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    fn add(&mut self, connection: Connection, names: impl IntoIterator<Item = String>) {
        let names = names.into_iter().map(|name| name.to_lowercase());
        let names =
            names.filter(|name| name != "seed" && !name.starts_with("quartet.") && !name.contains('\0'));
        self.names.extend(names.map(|name| (name, connection)));
        self.connections.retain(|it| *it != connection);
        self.connections.push(connection);
    }
}

impl State {
    pub(super) fn new(application_name: Option<String>) -> Self {
        let values: Values =
            application_name.iter().map(|name| (APPLICATION_NAME.to_owned(), name.clone())).collect();
        Self { values: Arc::new(values), version: 1, application_name, ..Self::default() }
    }

    pub(super) fn values(&self) -> &Arc<Values> {
        &self.values
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// The statement that gives a connection the session's settings, if it has any.
    pub(super) fn sql(&self) -> Option<String> {
        (!self.values.is_empty()).then(|| set_sql(&self.values, false))
    }

    /// Outside of a transaction: gives a connection the session's settings.
    pub(super) async fn apply(&self, instance: &mut Instance) -> Result<(), QueryError> {
        if instance.settings != self.version
            && let Some(sql) = self.sql()
        {
            instance.query(&sql).await?;
        }
        instance.settings = self.version;
        Ok(())
    }

    async fn read(&self, instance: &mut Instance, touched: &Touched) -> Result<Values, QueryError> {
        let names = USUAL
            .split_whitespace()
            .chain(self.values.keys().chain(touched.names.keys()).map(String::as_str));
        let names: BTreeSet<String> = names.map(escape_literal).collect();
        let unnamed = if touched.effects.has_any(Effects::DYNAMIC) {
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
pub(super) fn custom_settings(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_.$".contains(letter));
    words.filter(|word| is_custom_setting(word)).map(str::to_owned)
}

/// The role is last, because it decides what may be set.
fn set_sql(values: &Values, local: bool) -> String {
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
pub(super) fn check_parameters(parameters: &[(String, String)]) -> Result<(), SqlError> {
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

pub(super) fn locks_lost() -> SqlError {
    SqlError::fatal(
        SqlState::ADMIN_SHUTDOWN,
        "terminating connection because its advisory locks were lost with a primary",
    )
    .hint("Connect again and take the locks again.")
}

impl Session {
    /// Runs SET, RESET or SET CONSTRAINTS.
    pub(super) async fn set(
        &mut self,
        statement: &Statement,
        name: Option<&String>,
    ) -> Result<String, QueryError> {
        self.state.changes += 1;
        let connection = match &self.transaction {
            None => self.connection(self.any_shard(), Access::Read).await?,
            Some(_) if statement.text.to_ascii_lowercase().contains("transaction") => {
                self.for_options().await?
            }
            Some(_) => self.any_participant().await?,
        };
        let instance = self.connections.get(connection)?;
        instance.notices.clear();
        let tag = instance.command(&statement.text).await;
        self.client.forward(&instance.notices);
        let tag = tag?;
        if let Err(error) = check_parameters(&instance.parameters) {
            if self.transaction.is_none() {
                instance.query("SET client_encoding = 'UTF8'; SET standard_conforming_strings = on").await?;
            }
            return Err(error.into());
        }
        self.client.report(&instance.parameters);
        let deferred = self.transaction.as_ref().and_then(|it| it.touched.connections.last().copied());
        let mut own = Touched::default();
        self.transaction.as_mut().map_or(&mut own, |it| &mut it.touched).add(connection, name.cloned());
        if self.transaction.is_some() {
            self.repeat(&statement.text, connection).await?;
            // It may have fired deferred triggers.
            if let Some(deferred) =
                deferred.filter(|_| matches!(statement.node, NodeEnum::ConstraintsSetStmt(_)))
            {
                self.share_settings_of_code(deferred).await?;
            }
        } else {
            self.read_back(own).await?;
        }
        Ok(tag)
    }

    /// Before a statement that may run stored code. If that may change the session, notes where to look afterwards, also
    /// if it fails.
    pub(super) fn touch(
        &mut self,
        connections: &[Connection],
        execution: Execution<'_>,
        catalog: &Catalog,
        effects: Effects,
    ) {
        if execution.statement.action != Action::FirstShard && self.direct.is_none() {
            for connection in connections {
                self.connections
                    .get(*connection)
                    .iter_mut()
                    .for_each(|it| it.forget_old_plans(catalog.snapshot.fingerprint));
            }
        }
        self.note_effects(connections, execution.statement, execution.bind, catalog, effects);
    }

    pub(super) fn note_effects(
        &mut self,
        connections: &[Connection],
        statement: &Statement,
        bind: &Bind,
        catalog: &Catalog,
        effects: Effects,
    ) {
        let Some(transaction) = &mut self.transaction else { return };
        if effects.has_any(Effects::SESSION_LOCK) {
            (transaction.touched.locks, self.state.holds_locks) = (true, true);
        }
        if !effects.has_any(Effects::SETTING | Effects::DYNAMIC) {
            return;
        }
        self.state.changes += 1;
        transaction.touched.effects |= effects;
        let parameters = (1..).zip(&bind.values).filter_map(|(number, value)| {
            let text = std::str::from_utf8(value.as_ref()?).ok()?;
            (is_custom_setting(text) || statement.scan.setting_parameters.contains(&number))
                .then(|| text.to_owned())
        });
        let mut names: Vec<String> =
            parameters.chain(statement.scan.settings.union(&catalog.settings).cloned()).collect();
        if effects.has_any(Effects::DYNAMIC) {
            let values = bind.values.iter().flatten().filter_map(|value| std::str::from_utf8(value).ok());
            names.extend(
                [&statement.text[..]].into_iter().chain(values).flat_map(custom_settings).take(NAMES_MAX),
            );
        }
        for connection in connections {
            transaction.touched.add(*connection, names.clone());
        }
    }

    /// Before code that may change settings on several shards: their values, if they must be told from changed ones.
    pub(super) async fn settings_before(
        &mut self,
        connections: &[Connection],
        effects: Effects,
    ) -> Result<Values, QueryError> {
        match (&self.transaction, connections) {
            (Some(transaction), [first, _, ..])
                if effects.changes_session() && !transaction.is_single_statement() =>
            {
                self.state.read(self.connections.get(*first)?, &transaction.touched).await
            }
            _ => Ok(Values::new()),
        }
    }

    /// After such a statement: gives the transaction's other shards the settings of this one.
    pub(super) async fn share_settings(&mut self, connection: Connection) -> Result<(), QueryError> {
        self.share_changes(&[connection], &Values::new()).await
    }

    /// Gives all shards of the transaction what has changed on any of these. The last change counts.
    pub(super) async fn share_changes(
        &mut self,
        connections: &[Connection],
        before: &Values,
    ) -> Result<(), QueryError> {
        let Some(transaction) = &self.transaction else { return Ok(()) };
        let mut changed = Values::new();
        for connection in connections.iter().filter(|it| transaction.touched.connections.contains(it)) {
            let instance = self.connections.get(*connection)?;
            check_parameters(&instance.parameters)?;
            if !transaction.is_single_statement() {
                let values = self.state.read(instance, &transaction.touched).await?;
                changed.extend(values.into_iter().filter(|(name, value)| before.get(name) != Some(value)));
            }
        }
        let Some(first) = connections.first().filter(|_| !changed.is_empty()) else { return Ok(()) };
        let (sql, instance) = (set_sql(&changed, true), self.connections.get(*first)?);
        if connections.len() > 1 {
            instance.query(&sql).await?;
        }
        self.client.report(&instance.parameters);
        self.repeat(&sql, *first).await
    }

    /// After a statement that may have continued earlier code.
    pub(super) async fn share_settings_of_code(&mut self, connection: Connection) -> Result<(), QueryError> {
        if self.transaction.as_ref().is_some_and(|it| it.touched.effects.changes_session()) {
            self.state.changes += 1;
            self.share_settings(connection).await?;
        }
        Ok(())
    }

    /// Outside of a transaction: finds out what is left of the changes.
    pub(super) async fn read_back(&mut self, touched: Touched) -> Result<(), QueryError> {
        if touched.locks {
            let home = Connection::primary(self.home());
            self.state.holds_locks = self.connections.get(home)?.value(HOLDS_LOCKS).await? == "t";
        }
        let Some((last, others)) = touched.connections.split_last() else { return Ok(()) };
        let (mut values, mut decided) = (Values::clone(&self.state.values), BTreeSet::new());
        for connection in &touched.connections {
            let instance = self.connections.get(*connection)?;
            // One shard's default must not replace another shard's change.
            let defaults =
                if others.is_empty() { Vec::new() } else { instance.query(DEFAULTS).await?.concat() };
            for (name, value) in self.state.read(instance, &touched).await? {
                let is_default = defaults.contains(&name) || matches!(&value[..], "" | "none");
                let is_change = self.state.values.get(&name).map_or(!is_default, |known| *known != value);
                if decided.contains(&name)
                    || (name.starts_with("transaction_") && name != "transaction_timeout")
                {
                    continue;
                }
                if is_change && touched.names.get(&name) == Some(connection) {
                    decided.insert(name.clone());
                }
                if is_change || !values.contains_key(&name) {
                    values.insert(name, value);
                }
            }
        }
        self.state.changes += 1;
        let was_reset = values.get(APPLICATION_NAME).is_some_and(String::is_empty);
        let first_name = self.state.application_name.clone().filter(|_| was_reset);
        values.extend(first_name.clone().map(|name| (APPLICATION_NAME.to_owned(), name)));
        if values != *self.state.values || first_name.is_some() {
            (self.state.values, self.state.version) = (Arc::new(values), self.state.version + 1);
        }
        let instance = self.connections.get(*last)?;
        if !others.is_empty() || first_name.is_some() {
            self.state.apply(instance).await?;
        }
        self.client.report(&instance.parameters);
        Ok(())
    }

    /// Adopts the values that these settings have on a connection.
    pub(super) async fn read_back_names(
        &mut self,
        connection: Connection,
        names: Vec<String>,
    ) -> Result<(), QueryError> {
        if names.is_empty() {
            return Ok(());
        }
        let mut touched = Touched::default();
        touched.add(connection, names);
        self.read_back(touched).await
    }

    pub(super) async fn discard_all(&mut self) -> Result<String, QueryError> {
        if self.transaction.is_some() {
            return Err(SqlError::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                "DISCARD ALL cannot run inside a transaction block",
            )
            .into());
        }
        // Taken first, so that it has the names of the session's own settings.
        let first = self.connection(self.any_shard(), Access::Read).await?;
        for instance in self.connections.all() {
            instance.prepared.clear();
            if !instance.topology.has_role(&instance.target) || instance.query("DISCARD ALL").await.is_err() {
                instance.abandon().await;
            }
        }
        self.statements.clear();
        self.portals.clear();
        self.cursors = super::cursors::Cursors::default();
        self.listening = super::listen::Listening::default();
        // Custom settings stay defined, with an empty value.
        let names = Arc::unwrap_or_clone(std::mem::take(&mut self.state.values)).into_keys();
        self.state.holds_locks = false;
        let mut touched = Touched::default();
        let is_open = self.connections.get(first)?.is_open();
        touched
            .add(if is_open { first } else { self.connection(self.any_shard(), Access::Read).await? }, names);
        self.read_back(touched).await?;
        Ok("DISCARD ALL".into())
    }
}
