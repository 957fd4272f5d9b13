//! Access levels and replication users, as privileges of PostgreSQL.
//!
//! Each level has a role per database. A user becomes its member last, when all other rights are gone. Routers accept
//! the user only after that. `pg_read_all_data` would not do: it includes other databases and the hashes of passwords.

use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::Level;

use crate::inputs::Inputs;
use crate::sql::{Local, Session, SqlError};

const INTERVAL: Duration = Duration::from_secs(5);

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

/// The restricted users of a database that have been created.
pub(crate) fn restricted<'a>(inputs: &'a Inputs, database: &str) -> Vec<(&'a str, Level)> {
    let users = inputs.rights.iter().filter(|(name, rights)| {
        rights.database == database && rights.access != Level::Owner && inputs.passwords.contains_key(*name)
    });
    users.map(|(name, rights)| (name.as_str(), rights.access)).collect()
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
    let owners: Vec<_> = inputs.settings.users.iter().map(|user| &user.name).collect();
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
    let users = restricted(inputs, database);
    for level in [Level::ReadOnly, Level::ReadWrite] {
        let names: Vec<_> = users.iter().filter(|user| user.1 == level).map(|user| user.0).collect();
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

async fn connect(local: &Local, database: &str) -> Result<Session, SqlError> {
    let session = local.connect(database).await?;
    // The owner chooses the defaults. Clients queue behind a statement that waits for a lock.
    let settings = "SET search_path = pg_catalog, pg_temp; SET standard_conforming_strings = on; SET jit = off; \
        SET lock_timeout = '2s'";
    session.batch_execute(settings).await?;
    Ok(session)
}
