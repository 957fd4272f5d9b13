//! Creates databases and users from the settings, and runs the initial SQL of databases. One member does this for the
//! whole cluster. Databases and users do not wait for initial SQL, which may take long or fail.
//!
//! The database `quartet` stores the progress of initial SQL, and which users were created here and may be dropped.

pub(crate) mod accounts;
mod control;
pub(crate) mod definers;
mod demotion;
pub(crate) mod events;
mod initial;
pub(crate) mod privileged;
pub(crate) mod privileges;
mod reach;
pub(crate) mod repeatable;
pub(crate) mod restored;
pub mod split;
pub(crate) mod statement;
pub(crate) mod tokens;

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::additions::Additions;
use quartet_client::galera::{
    Database, Privileges, SchemaFault, SchemaReport, Settings, User, UserPrivileges,
};
use quartet_client::rights::ExtraRights;
use uuid::Uuid;

use crate::inputs::{Inputs, Password};
use crate::server::sql::{Sql, SqlError, UNLOGGED, UNLOGGED_EVERYWHERE, disconnect, within};
use accounts::Account;
use control::{Catalog, Control};
use initial::{Outcome, initialise};
use statement::{identifier, redact, redact_error};

/// Timeout of the manager's own statements.
const LIMIT: Duration = Duration::from_secs(30);

const OWN_TABLES: [&str; 8] = [
    "CREATE DATABASE IF NOT EXISTS quartet",
    // `sha256`: of the whole text. `run`, `connection`: the session that executes it. `ordinal`: of earlier versions.
    "CREATE TABLE IF NOT EXISTS quartet.initialised (`database` VARCHAR(64) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin \
     PRIMARY KEY, sha256 CHAR(64) NOT NULL, done INT UNSIGNED NOT NULL DEFAULT 0, \
     finished BOOLEAN NOT NULL DEFAULT FALSE, error TEXT, begun VARCHAR(80), ordinal SMALLINT UNSIGNED, run CHAR(36), \
     connection INT UNSIGNED, notes INT UNSIGNED NOT NULL DEFAULT 0, \
     at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP) ENGINE=InnoDB",
    // Completed statements of unfinished texts. `sha256`: of the statement. `nth`: distinguishes equal statements.
    "CREATE TABLE IF NOT EXISTS quartet.statements (`database` VARCHAR(64) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, \
     sha256 CHAR(64), nth INT UNSIGNED, at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, \
     PRIMARY KEY (`database`, sha256, nth)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS quartet.users (name VARCHAR(128) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin PRIMARY KEY, \
     `database` VARCHAR(64)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS quartet.grants (name VARBINARY(512), what VARBINARY(1024), is_done BOOLEAN NOT NULL, \
     PRIMARY KEY (name, what)) ENGINE=InnoDB ROW_FORMAT=DYNAMIC",
    "CREATE TABLE IF NOT EXISTS quartet.revoked (name VARBINARY(512) PRIMARY KEY, microseconds BIGINT NOT NULL) ENGINE=InnoDB",
    privileged::TABLE,
    // A single row with the last applied revision.
    "CREATE TABLE IF NOT EXISTS quartet.revision (id TINYINT UNSIGNED PRIMARY KEY, revision BIGINT UNSIGNED NOT NULL) \
     ENGINE=InnoDB",
];

/// The remaining work has to be retried, by this member or another one.
#[derive(Debug, thiserror::Error)]
pub enum Interrupted {
    /// The connection failed, or the server is temporarily unable to execute statements.
    #[error("cannot apply databases and users")]
    Sql(#[from] SqlError),
    #[error("another member has already applied newer settings of databases and users")]
    OldSettings,
    #[error("another member has taken over the initial SQL")]
    TakenOver,
    #[error("waiting for the interrupted connection {0} to end")]
    StillRuns(u32),
}

/// Why a statement was not executed.
enum Failure {
    Refused { code: u16, message: String },
    Interrupted(Interrupted),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        match error {
            SqlError::Server(Error::Server(server)) if !is_temporary(server.code, &server.message) => {
                Self::Refused { code: server.code, message: server.message }
            }
            other => Self::Interrupted(other.into()),
        }
    }
}

impl From<Interrupted> for Failure {
    fn from(error: Interrupted) -> Self {
        Self::Interrupted(error)
    }
}

/// Deadlock, row changed since it was read, lock timeout, no Primary component, shutdown, interrupted, too many
/// connections, killed. The message matters because a commit that fails without a Primary component has a generic code,
/// and so has a write while the volume is full.
fn is_temporary(code: u16, message: &str) -> bool {
    matches!(code, 1213 | 1020 | 1205 | 1047 | 1053 | 1317 | 1040 | 1927)
        || message.contains("Not connected to Primary Component")
        || (code == 1290 && message.contains("--read-only"))
}

/// Creates databases and users. Reports each statement that the server rejects, and continues. Executes only what is
/// needed, because every DDL statement blocks the whole cluster for a moment.
///
/// `privileges`: those that the settings cannot express. `on_created` gets the names of the new databases, if there are any.
pub(crate) async fn make(
    sql: &Sql,
    inputs: &Inputs,
    privileges: Option<Privileges>,
    additions: &Additions,
    on_created: impl FnOnce(Vec<String>),
) -> Result<SchemaReport, Interrupted> {
    if privileges.as_ref().is_some_and(|it| it.schema != inputs.settings.schema) {
        return Err(Interrupted::OldSettings);
    }
    let privileges = privileges.unwrap_or_default().users;
    let mut session = Session { connection: sql.connect().await?, faults: Vec::new() };
    within(LIMIT, session.connection.query_drop(UNLOGGED)).await?;
    if !session.has_own_tables().await? {
        for table in OWN_TABLES {
            session.execute("", table.to_owned()).await?;
        }
    }
    session.record_revision(inputs.revision).await?;
    Account::Reader.create(sql).await?;
    let settings = &inputs.settings;
    let mut created = Vec::new();
    for (field, name) in session.missing_databases(settings).await? {
        session.forget_database(name).await?;
        if session.execute(&field, format!("CREATE DATABASE IF NOT EXISTS {}", identifier(name))).await? {
            created.push(name.to_owned());
        }
    }
    if !created.is_empty() {
        on_created(created);
    }
    session.limit_code_for_new_users(sql, settings, &privileges, additions).await?;
    for (index, (user, password)) in settings.users.iter().zip(&inputs.passwords).enumerate() {
        let privileges = privileges.iter().find(|it| it.name == user.name);
        let extra = additions.extra_rights_of(&user.name);
        session.apply_user(index, user, password.as_ref(), privileges, &extra).await?;
    }
    session.drop_removed_users(&settings.users).await?;
    Ok(session.finish(settings).await)
}

/// Reports a fault for each database that does not exist, with the field under which [`make`] would report it.
pub(crate) async fn check_databases(sql: &Sql, settings: &Settings) -> Result<SchemaReport, Interrupted> {
    let mut session = Session { connection: sql.connect().await?, faults: Vec::new() };
    for (field, _) in session.missing_databases(settings).await? {
        session.add_fault(field, "", "the database does not exist".to_owned());
    }
    Ok(session.finish(settings).await)
}

/// Runs the initial SQL of the databases that exist, and limits the definers of all stored code.
/// `run`: identifies this run of the manager and its server.
pub async fn fill(sql: &Sql, run: Uuid, inputs: &Inputs) -> Result<SchemaReport, Interrupted> {
    let mut session = Session { connection: sql.connect().await?, faults: Vec::new() };
    session.record_revision(inputs.revision).await?;
    for (index, Database { name, init_sql }) in inputs.settings.databases.iter().enumerate() {
        if !session.has_database(name).await? {
            continue;
        }
        if let Some(text) = init_sql
            && let Outcome::Refused { statement, error } = initialise(sql, run, name, text).await?
        {
            session.add_fault(format!("spec.databases[{index}].initSql"), &statement, error);
        }
    }

    for finding in definers::limit(sql, &Catalog::read(sql).await?).await? {
        let index = inputs.settings.databases.iter().position(|database| database.name == finding.database);
        let field = index.map_or("spec.databases".to_owned(), |index| format!("spec.databases[{index}]"));
        session.add_fault(field, "", finding.message);
    }
    privileged::release(sql).await?;
    Ok(session.finish(&inputs.settings).await)
}

struct Session {
    connection: Conn,
    faults: Vec<SchemaFault>,
}

const FAULTS_MAX: usize = 32;

impl Session {
    fn add_fault(&mut self, field: String, statement: &str, error: String) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(SchemaFault { field, statement: redact(statement), error });
        }
    }

    /// Stored code loses its privileges before a user gets control of what it uses.
    async fn limit_code_for_new_users(
        &mut self,
        sql: &Sql,
        settings: &Settings,
        privileges: &[UserPrivileges],
        additions: &Additions,
    ) -> Result<(), Interrupted> {
        let known = control::of_grants(&mut self.connection).await?;
        let owners = settings.users.iter().map(|user| (&user.name, &user.database, Control::Replace));
        let writers = privileges.iter().filter(|user| user.writes);
        let callers = writers.map(|user| (&user.name, &user.database, Control::Call));

        let mut new = Vec::new();
        for (user, database, control) in callers.chain(owners) {
            let Some(database) = database else { continue };
            let databases = additions.extra_rights_of(user).databases(database);
            new.extend(databases.into_iter().map(|name| (name, control)));
        }
        new.retain(|(name, control)| known.get(name) < Some(control));
        if new.is_empty() {
            return Ok(());
        }

        let mut catalog = Catalog::read(sql).await?;
        for (name, control) in new {
            catalog.databases.insert(name.clone(), control.max(catalog.control(&name)));
        }
        // `fill` reports the problems.
        definers::limit(sql, &catalog).await.map(drop)
    }

    async fn has_own_tables(&mut self) -> Result<bool, Interrupted> {
        let count = "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'quartet' \
                     AND TABLE_NAME IN ('initialised', 'statements', 'users', 'grants', 'revoked', 'revision', 'hold')";
        let found: Option<u8> = within(LIMIT, self.connection.query_first(count)).await?;
        Ok(found == Some(7))
    }

    /// Fails if another member has applied a newer revision. If two members do this at the same moment, the older
    /// settings can still win, so the manager applies new settings twice.
    async fn record_revision(&mut self, revision: Option<u64>) -> Result<(), Interrupted> {
        let revision = revision.unwrap_or_default();
        let look = "SELECT revision FROM quartet.revision";
        let known: Option<u64> = within(LIMIT, self.connection.query_first(look)).await?;
        match known {
            Some(known) if known > revision => Err(Interrupted::OldSettings),
            Some(known) if known == revision => Ok(()),
            _ => {
                let note = "INSERT INTO quartet.revision (id, revision) VALUES (1, ?) \
                            ON DUPLICATE KEY UPDATE revision = GREATEST(revision, VALUES(revision))";
                Ok(within(LIMIT, self.connection.exec_drop(note, (revision,))).await?)
            }
        }
    }

    /// Returns whether the server executed the statement. If the server rejected it, adds a fault.
    async fn execute(&mut self, field: &str, statement: String) -> Result<bool, Interrupted> {
        // Not as a prepared statement, because not all statements support that.
        match within(LIMIT, self.connection.query_drop(&statement)).await.map_err(Failure::from) {
            Ok(()) => Ok(true),
            Err(Failure::Refused { code, message }) => {
                let error = format!("{code}: {}", redact_error(&statement, &message));
                self.add_fault(field.to_owned(), &statement, error);
                Ok(false)
            }
            Err(Failure::Interrupted(error)) => Err(error),
        }
    }

    /// The field and the name of each.
    async fn missing_databases<'a>(
        &mut self,
        settings: &'a Settings,
    ) -> Result<Vec<(String, &'a str)>, Interrupted> {
        let mut missing = Vec::new();
        for (index, Database { name, .. }) in settings.databases.iter().enumerate() {
            if !self.has_database(name).await? {
                missing.push((format!("spec.databases[{index}].name"), name.as_str()));
            }
        }
        Ok(missing)
    }

    async fn has_database(&mut self, database: &str) -> Result<bool, Interrupted> {
        let look = "SELECT 1 FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = ?";
        let found: Option<u8> = within(LIMIT, self.connection.exec_first(look, (database,))).await?;
        Ok(found.is_some())
    }

    /// Deletes the progress of a database that was dropped, so that its initial SQL runs again in the new one. The
    /// condition protects the progress of a database that another member has created in the meantime.
    async fn forget_database(&mut self, database: &str) -> Result<(), Interrupted> {
        for table in ["initialised", "statements"] {
            let forget = format!(
                "DELETE FROM quartet.{table} WHERE `database` = ? AND NOT EXISTS (SELECT 1 FROM \
                 information_schema.SCHEMATA WHERE BINARY SCHEMA_NAME = BINARY {table}.`database`)"
            );
            within(LIMIT, self.connection.exec_drop(forget, (database,))).await?;
        }
        Ok(())
    }

    async fn finish(self, settings: &Settings) -> SchemaReport {
        disconnect(self.connection).await;
        SchemaReport { settings: settings.schema.clone(), faults: self.faults }
    }

    async fn apply_user(
        &mut self,
        index: usize,
        user: &User,
        password: Option<&Password>,
        privileges: Option<&UserPrivileges>,
        extra: &ExtraRights,
    ) -> Result<(), Interrupted> {
        let field = format!("spec.users[{index}]");
        let Some(password) = password else {
            self.add_fault(
                format!("{field}.passwordSecretRef"),
                "",
                "the password is missing or empty".to_owned(),
            );
            return Ok(());
        };
        let name = statement::account(&user.name);
        let hash = statement::password_hash(&password.0);
        let known: Option<(Option<String>,)> = within(
            LIMIT,
            self.connection.exec_first(
                "SELECT JSON_VALUE(Priv, '$.authentication_string') FROM mysql.global_priv \
                 WHERE User = ? AND Host = '%'",
                (&user.name,),
            ),
        )
        .await?;
        if known.is_none() {
            // If the user was dropped manually, its grants are gone, too.
            self.forget_user(&user.name).await?;
        }
        let change = match known {
            Some((Some(known),)) if known == hash => None,
            Some(_) => Some(format!("ALTER USER {name} IDENTIFIED BY PASSWORD '{hash}'")),
            None => Some(format!("CREATE USER IF NOT EXISTS {name} IDENTIFIED BY PASSWORD '{hash}'")),
        };
        if let Some(change) = change
            && !self.execute(&field, format!("{UNLOGGED_EVERYWHERE} {change}")).await?
        {
            return Ok(());
        }
        self.grant(field.clone(), user, &name).await?;
        self.apply_privileges(&field, user, privileges, extra).await
    }

    async fn forget_user(&mut self, name: &str) -> Result<(), Interrupted> {
        within(LIMIT, self.connection.exec_drop("DELETE FROM quartet.grants WHERE name = ?", (name,)))
            .await?;
        let forget = "DELETE FROM quartet.users WHERE name = ?";
        Ok(within(LIMIT, self.connection.exec_drop(forget, (name,))).await?)
    }

    async fn grant(&mut self, field: String, user: &User, name: &str) -> Result<(), Interrupted> {
        let known: Option<(Option<String>,)> = within(
            LIMIT,
            self.connection.exec_first("SELECT `database` FROM quartet.users WHERE name = ?", (&user.name,)),
        )
        .await?;
        if known.as_ref().is_some_and(|(database,)| *database == user.database) {
            return Ok(());
        }
        if let Some((Some(before),)) = known {
            let revoke = format!("REVOKE ALL PRIVILEGES ON {}.* FROM {name}", statement::pattern(&before));
            self.execute(&field, revoke).await?;
            self.note_revoked(&user.name).await?;
        }
        if let Some(database) = &user.database {
            let grant = format!("GRANT ALL PRIVILEGES ON {}.* TO {name}", statement::pattern(database));
            if !self.execute(&field, grant).await? {
                return Ok(());
            }
        }
        let note = "REPLACE INTO quartet.users (name, `database`) VALUES (?, ?)";
        Ok(within(LIMIT, self.connection.exec_drop(note, (&user.name, &user.database))).await?)
    }

    /// Drops users that were created here and have been removed from the settings.
    async fn drop_removed_users(&mut self, users: &[User]) -> Result<(), Interrupted> {
        let known: Vec<(String,)> =
            within(LIMIT, self.connection.query("SELECT name FROM quartet.users")).await?;
        for (name,) in known {
            if users.iter().any(|user| user.name == name) {
                continue;
            }
            let drop = format!("DROP USER IF EXISTS {}", statement::account(&name));
            if self.execute("spec.users", drop).await? {
                self.forget_user(&name).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loss_of_the_primary_component_is_a_temporary_error() {
        let lost = "Error while appending streaming replication fragment(provider status: Not connected to Primary \
                    Component)";
        assert!(is_temporary(1180, lost));
        assert!(!is_temporary(1180, "Got error 90 \"Message too long\" during COMMIT"));
        assert!(is_temporary(1213, "") && is_temporary(1020, "") && !is_temporary(1050, ""));
    }
}
