//! Access levels and replication users, as privileges of PostgreSQL.
//!
//! Each level has a role per database. A user becomes its member last, when all other rights are gone. Routers accept
//! the user only after that. `pg_read_all_data` would not do: it includes other databases and the hashes of passwords.

use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::Level;
use tokio::sync::watch;

use crate::inputs::Inputs;
use crate::sql::{Local, Session, SqlError};

const INTERVAL: Duration = Duration::from_secs(5);
/// About this long, a readOnly user can hold up the commits of others.
const BLOCKERS_INTERVAL: Duration = Duration::from_millis(250);

/// The users `$1` who are not members of exactly their roles `$2`, or who own the database.
const LOWERED: &str = "SELECT ARRAY(SELECT name FROM unnest($1::text[], $2::text[]) AS users (name, role) \
    JOIN pg_roles ON rolname = name \
    WHERE ARRAY(SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = pg_roles.oid) <> ARRAY[role] \
    OR oid = (SELECT datdba FROM pg_database WHERE datname = current_database()))";
/// The users `$1`, and those whose sessions have one of them as their role.
const AFFECTED: &str = "SELECT $1::text[] || ARRAY(SELECT pg_get_userbyid(member)::text FROM pg_auth_members \
    WHERE pg_get_userbyid(roleid) = ANY ($1))";
/// A session keeps a role that it has set, also after its user has lost the membership.
const END_SESSIONS: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = ANY ($1::text[])";
/// Those of the databases `$1` in which a session has waited for a lock for a while.
const WITH_WAITS: &str = "SELECT DISTINCT datname::text FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE waitstart < now() - interval '100 ms' AND datname = ANY ($1::text[])";

/// The restricted users of a database that have been created.
pub(crate) fn restricted<'a>(inputs: &'a Inputs, database: &str) -> Vec<(&'a str, Level)> {
    let users = inputs.rights.iter().filter(|(name, rights)| {
        rights.database == database && rights.access != Level::Owner && inputs.passwords.contains_key(*name)
    });
    users.map(|(name, rights)| (name.as_str(), rights.access)).collect()
}

/// The members of a level's role. Besides restricted users, these are the readers in the settings, such as the console.
fn members<'a>(inputs: &'a Inputs, database: &str, level: Level) -> Vec<&'a str> {
    let users = restricted(inputs, database).into_iter().filter(|(_, own)| *own == level);
    let readers = inputs.settings.users.iter().filter(|user| {
        let is_reader = user.reads_only && user.database.as_deref() == Some(database);
        level == Level::ReadOnly && is_reader && inputs.passwords.contains_key(&user.name)
    });
    users.map(|(name, _)| name).chain(readers.map(|user| user.name.as_str())).collect()
}

/// Creates a role that cannot log in, unless it exists.
pub(crate) async fn ensure_role(session: &Session, name: &str) -> Result<(), SqlError> {
    if session.query_opt("SELECT FROM pg_roles WHERE rolname = $1", &[&name]).await?.is_none() {
        session.batch_execute(&format!("CREATE ROLE {}", escape_identifier(name))).await?;
    }
    Ok(())
}

/// Gives the attribute `REPLICATION` to the replication users, and takes it from all other users.
pub(crate) async fn apply_replication(session: &Session, inputs: &Inputs) -> Result<(), SqlError> {
    let wanted: Vec<_> =
        inputs.rights.iter().filter(|(_, it)| it.replication).map(|(name, _)| name).collect();
    let wrong = "SELECT rolname::text, rolreplication FROM pg_roles \
        WHERE NOT rolsuper AND rolname !~ '^quartet ' AND rolreplication <> (rolname = ANY ($1::text[]))";
    for row in session.query(wrong, &[&wanted]).await? {
        let (name, has): (&str, bool) = (row.try_get(0)?, row.try_get(1)?);
        let attribute = if has { "NOREPLICATION" } else { "REPLICATION" };
        session.batch_execute(&format!("ALTER ROLE {} {attribute}", escape_identifier(name))).await?;
        // Also the sessions in other databases, which must not use the new attribute.
        session.execute(END_SESSIONS, &[&vec![name]]).await?;
    }
    Ok(())
}

/// Takes their earlier level from users who become owners. Their sessions end, because routers would otherwise keep
/// connections that they have checked for that level.
pub(crate) async fn remove_levels_of_owners(session: &Session, inputs: &Inputs) -> Result<(), SqlError> {
    let owners: Vec<_> =
        inputs.settings.users.iter().filter(|user| !user.reads_only).map(|user| &user.name).collect();
    let levels = "SELECT pg_get_userbyid(member)::text, format('REVOKE %s FROM %s', roleid::regrole, member::regrole) \
        FROM pg_auth_members \
        WHERE pg_get_userbyid(member) = ANY ($1::text[]) AND pg_get_userbyid(roleid) ~ '^read(Only|Write):'";
    for row in session.query(levels, &[&owners]).await? {
        let (name, revoke): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        session.batch_execute(revoke).await?;
        session.execute(END_SESSIONS, &[&vec![name]]).await?;
    }
    Ok(())
}

/// Lets a reader without a database see the queries of all users. Takes such rights from the internal roles in whose sessions
/// users' code runs. Earlier versions have granted them.
pub(crate) async fn apply_predefined_roles(session: &Session, inputs: &Inputs) -> Result<(), SqlError> {
    let observers = inputs.settings.users.iter().filter(|user| user.reads_only && user.database.is_none());
    let observers: Vec<_> = observers.map(|user| &user.name).collect();
    let changes = "SELECT format('REVOKE %s FROM %s', roleid::regrole, member::regrole) FROM pg_auth_members \
        WHERE pg_get_userbyid(roleid) IN ('pg_read_all_data', 'pg_read_all_stats') \
        AND pg_get_userbyid(member) ~ '^quartet( guard |-console$)' AND pg_get_userbyid(member) <> ALL ($1::text[]) \
        UNION ALL SELECT format('GRANT pg_read_all_stats TO %I', rolname) FROM pg_roles \
        WHERE rolname = ANY ($1::text[]) AND NOT pg_has_role(oid, 'pg_read_all_stats', 'MEMBER')";
    for row in session.query(changes, &[&observers]).await? {
        session.batch_execute(row.try_get(0)?).await?;
    }
    Ok(())
}

/// Gives the database and the objects of its previous owner to `owner`, and takes all rights from users with a new level.
pub(crate) async fn transfer(
    local: &Local,
    inputs: &Inputs,
    database: &str,
    owner: &str,
) -> Result<(), SqlError> {
    let session = connect(local, database).await?;
    let (names, roles): (Vec<_>, Vec<_>) =
        restricted(inputs, database).into_iter().map(|(name, level)| (name, level.role(database))).unzip();
    let lowered: Vec<String> = session.query_one(LOWERED, &[&names, &roles]).await?.try_get(0)?;
    let affected: Vec<String> = session.query_one(AFFECTED, &[&lowered]).await?.try_get(0)?;
    let arguments = "SELECT set_config('quartet.owner', $1, false), set_config('quartet.lowered', $2::text[]::text, false)";
    session.execute(arguments, &[&owner, &lowered]).await?;
    // The first time releases their locks.
    session.execute(END_SESSIONS, &[&affected]).await?;
    session.batch_execute(&format!("DO {}", escape_literal(include_str!("transfer.sql")))).await?;
    session.execute(END_SESSIONS, &[&affected]).await?;
    Ok(())
}

/// Gives the restricted users of a database their privileges. [`transfer`] must have succeeded.
pub(crate) async fn grant(local: &Local, inputs: &Inputs, database: &str) -> Result<(), SqlError> {
    for level in [Level::ReadOnly, Level::ReadWrite] {
        let names = members(inputs, database, level);
        if names.is_empty() {
            continue;
        }
        let (session, role) = (connect(local, database).await?, level.role(database));
        ensure_role(&session, &role).await?;
        let mut missing =
            session.query(include_str!("missing.sql"), &[&role, &(level == Level::ReadWrite)]).await?;
        let members = "SELECT format('GRANT %I TO %I', $1::text, name) FROM unnest($2::text[]) AS name \
            WHERE NOT pg_has_role(name, $1, 'MEMBER')";
        missing.extend(session.query(members, &[&role, &names]).await?);
        for row in missing {
            session.batch_execute(row.try_get(0)?).await?;
        }
    }
    Ok(())
}

/// Repeats [`grant`] for tables that default privileges miss, such as imported ones. Runs on a primary.
pub(crate) async fn keep(local: Local, inputs: Inputs) -> Result<(), SqlError> {
    loop {
        tokio::time::sleep(INTERVAL).await;
        for database in &inputs.settings.databases {
            grant(&local, &inputs, &database.name).await?;
        }
    }
}

/// Ends the sessions of readOnly users that hold up others with a lock on one of Quartet's objects. Runs on a primary.
pub(crate) async fn end_blockers(local: Local, inputs: watch::Receiver<Inputs>) -> Result<(), SqlError> {
    let server = local.connect("postgres").await?;
    loop {
        tokio::time::sleep(BLOCKERS_INTERVAL).await;
        let databases: Vec<String> = {
            let inputs = inputs.borrow();
            let readers = inputs.rights.values().filter(|rights| rights.access == Level::ReadOnly);
            readers.map(|rights| rights.database.clone()).collect()
        };
        if databases.is_empty() {
            continue;
        }

        for row in server.query(WITH_WAITS, &[&databases]).await? {
            // Only the database itself knows which tables are ours.
            let database: &str = row.try_get(0)?;
            for ended in connect(&local, database).await?.query(include_str!("blockers.sql"), &[]).await? {
                let user: &str = ended.try_get(0)?;
                tracing::warn!(user, database, "ended a readOnly session that held a lock of Quartet");
            }
        }
    }
}

async fn connect(local: &Local, database: &str) -> Result<Session, SqlError> {
    let session = local.connect(database).await?;
    // Clients queue behind a statement that waits for a lock.
    let settings = "SET standard_conforming_strings = on; SET jit = off; SET lock_timeout = '2s'";
    session.batch_execute(settings).await?;
    Ok(session)
}
