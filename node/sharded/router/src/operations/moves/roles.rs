//! The roles that work on users' tables in moves and imports.
//!
//! PostgreSQL runs the code of a table's owner whenever it plans a query of the table, stores a row, or parses its
//! definition. That code can undo `SET ROLE`. So each owner has a role for each job, which logs in by itself, is a member of
//! only that owner, and works on only that owner's tables.
//!
//! An owner may have revoked its own privileges, and no role may be a member of a superuser. In these cases, the role gets
//! privileges on the tables themselves. That happens only while the database is frozen or imported, whose end revokes them.

use std::collections::HashMap;

use futures::future::try_join_all;
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::run::{SETTINGS, number, rows};
use super::subscriptions::version;
use crate::schema::unprivileged::{self, NO_USERS};
use crate::shards::Shards;
use crate::shards::connection::{QueryError, ServerConnection};

/// The tables and materialized views that move, with the name of each `owner`.
pub(super) const RELATIONS: &str = "SELECT *, pg_get_userbyid(relowner)::text AS owner FROM pg_class AS t \
    WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm') AND relpersistence <> 't' AND relnamespace <> 'quartet'::regnamespace \
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = t.oid AND deptype = 'e')";

/// The settings for both ends of a stream. They override what is meant for applications and for replicas.
const STREAM_SETTINGS: [&str; 11] = [
    "role = none",
    "statement_timeout = 0",
    "lock_timeout = 0",
    "idle_in_transaction_session_timeout = 0",
    "idle_session_timeout = 0",
    "default_transaction_read_only = off",
    "default_transaction_isolation = 'read committed'",
    "xmloption = content",
    "array_nulls = on",
    "wal_sender_timeout = 60000",
    "tcp_user_timeout = 0",
];

/// The writer parses rows that another session has printed.
const WRITER_SETTINGS: [&str; 3] =
    ["session_replication_role = replica", "array_nulls = on", "xmloption = content"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// Reads rows for a preview, which may run beside a move.
    Preview,
    /// Checks and compares rows.
    Reader,
    /// Writes rows without triggers and foreign keys, as a subscription does.
    Writer,
    /// Computes statistics and materialized views.
    Refresher,
    Restorer,
    Sender,
    Receiver,
}

impl Job {
    fn name(self) -> &'static str {
        match self {
            Self::Preview => "preview",
            Self::Reader => "move reader",
            Self::Writer => "move writer",
            Self::Refresher => "move refresher",
            Self::Restorer => "move restorer",
            Self::Sender => "move sender",
            Self::Receiver => "move receiver",
        }
    }

    fn attributes(self) -> &'static str {
        match self {
            Self::Sender => "REPLICATION",
            // Workers need no password.
            Self::Receiver => "VALID UNTIL 'epoch'",
            _ => "",
        }
    }

    fn needs_all_rows(self) -> bool {
        !matches!(self, Self::Refresher | Self::Restorer)
    }

    /// The privileges that it needs on the owner's tables. None if it must not be granted anything.
    fn privileges(self) -> Option<&'static str> {
        match self {
            Self::Preview | Self::Restorer => None,
            Self::Refresher => Some("{}"),
            Self::Reader | Self::Sender => Some("{SELECT}"),
            Self::Writer => Some("{SELECT,INSERT,UPDATE,DELETE}"),
            Self::Receiver => Some("{SELECT,INSERT,UPDATE,DELETE,TRUNCATE}"),
        }
    }
}

/// The name of the owner of each of the [`RELATIONS`], by its OID.
pub(super) async fn owners(admin: &mut ServerConnection) -> Result<HashMap<u32, String>, QueryError> {
    let found = rows(admin, &format!("SELECT oid, owner FROM ({RELATIONS}) AS relations")).await?;
    found.into_iter().map(|[oid, owner]| Ok((number(&oid)?, owner))).collect()
}

/// The quoted name of the user whose rights an owner has. None for superusers and other roles that are no users.
pub(super) async fn user_of(admin: &mut ServerConnection, owner: &str) -> Result<Option<String>, QueryError> {
    let owner = escape_literal(owner);
    let sql = format!(
        "SELECT pg_roles.oid::regrole FROM pg_roles, pg_database WHERE datname = current_database() \
         AND (rolname = {owner} OR {owner} = 'pg_database_owner' AND pg_roles.oid = datdba) \
         AND NOT rolsuper AND rolname !~ {NO_USERS}"
    );
    Ok(admin.query(&sql).await?.concat().pop())
}

/// Whether a move has frozen the schema of the connection's database.
pub(super) async fn is_frozen(admin: &mut ServerConnection) -> Result<bool, QueryError> {
    Ok(!admin.value("SELECT to_regclass('quartet.move_undo')").await?.is_empty())
}

/// Creates or renews the role for an owner in the connection's database. Returns its name, which needs quotes.
pub(super) async fn create(
    admin: &mut ServerConnection,
    job: Job,
    owner: &str,
) -> Result<String, QueryError> {
    let user = user_of(admin, owner).await?;
    let digest = admin.value(&format!("SELECT left(md5({}), 16)", escape_literal(owner))).await?;
    let purpose = format!("{} {digest}", job.name());

    // An owner can turn off the row security of its own tables. `privileges.sql` checks those of others.
    let bypasses = job.needs_all_rows() && (user.is_none() || forces_row_security(admin, owner).await?);
    let attributes = format!("{} {}", if bypasses { "BYPASSRLS" } else { "NOBYPASSRLS" }, job.attributes());
    let name = unprivileged::create_role(admin, &purpose, &attributes, user.as_slice()).await?;

    let mut settings = Vec::new();
    match job {
        Job::Sender | Job::Receiver => {
            settings.extend(STREAM_SETTINGS);
            if version(admin).await? >= 17 {
                settings.push("transaction_timeout = 0");
            }
        }
        Job::Writer => settings.extend(WRITER_SETTINGS),
        _ => {}
    }
    let role = escape_identifier(&name);
    let statements: Vec<_> =
        settings.iter().map(|setting| format!("ALTER ROLE {role} SET {setting}")).collect();
    run_locally(admin, &statements).await?;

    grant_missing(admin, job, owner, &name).await?;
    Ok(name)
}

/// Gives the role for an owner the privileges that it lacks on that owner's tables, if something revokes them later.
pub(super) async fn grant_missing(
    admin: &mut ServerConnection,
    job: Job,
    owner: &str,
    role: &str,
) -> Result<(), QueryError> {
    let Some(privileges) = job.privileges() else { return Ok(()) };
    if !is_frozen(admin).await? && admin.value("SELECT to_regproc('quartet.import_rows')").await?.is_empty() {
        return Ok(());
    }

    let arguments =
        format!("SELECT {}::name, {}, '{privileges}'::text[]", escape_literal(role), escape_literal(owner));
    let missing = format!(
        "WITH relations AS ({RELATIONS}), arguments (role, owner, privileges) AS ({arguments})\n{}",
        include_str!("grants.sql")
    );
    let grants = admin.query(&missing).await?.concat();
    run_locally(admin, &grants).await
}

/// Runs statements in one transaction, also in a frozen database, and waits for no replica.
async fn run_locally(admin: &mut ServerConnection, statements: &[String]) -> Result<(), QueryError> {
    if statements.is_empty() {
        return Ok(());
    }
    let settings = "SET LOCAL synchronous_commit = local; SET LOCAL quartet.moving = on";
    admin.query(&format!("{settings}; {}", statements.join(";"))).await.map(drop)
}

/// Whether row security hides rows of an owner's tables from that owner. The guard `quartet_open` hides none.
async fn forces_row_security(admin: &mut ServerConnection, owner: &str) -> Result<bool, QueryError> {
    let sql = format!(
        "SELECT FROM ({RELATIONS}) AS own WHERE owner = {} AND relrowsecurity AND relforcerowsecurity \
         AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = own.oid AND polname = 'quartet_open')",
        escape_literal(owner)
    );
    Ok(!admin.query(&sql).await?.is_empty())
}

/// A session of the role for an owner. It has the server, the database and the application name of `admin`.
pub(super) async fn log_in(
    shards: &Shards,
    admin: &mut ServerConnection,
    job: Job,
    owner: &str,
) -> Result<ServerConnection, QueryError> {
    let own = "SELECT current_database(), current_setting('application_name')";
    let [database, application] = rows(admin, own).await?.pop().unwrap_or_default();
    let name = create(admin, job, owner).await?;

    let session = shards.log_in(&name, &database, &admin.target).await;
    forbid_login(admin, &name).await?;

    let mut session = session?;
    let application = escape_literal(&application);
    session
        .query(&format!("SET application_name = {application}; SET synchronous_commit = off; {SETTINGS}"))
        .await?;
    Ok(session)
}

/// Like [`log_in`], on each of these servers.
pub(super) async fn log_in_all(
    shards: &Shards,
    admins: &mut [ServerConnection],
    job: Job,
    owner: &str,
) -> Result<Vec<ServerConnection>, QueryError> {
    try_join_all(admins.iter_mut().map(|admin| log_in(shards, admin, job, owner))).await
}

/// Code that runs as a role can change its password.
pub(super) async fn forbid_login(admin: &mut ServerConnection, name: &str) -> Result<(), QueryError> {
    let role = escape_identifier(name);
    admin.query(&format!("SET LOCAL synchronous_commit = local; ALTER ROLE {role} NOLOGIN")).await.map(drop)
}
