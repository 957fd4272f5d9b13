//! Access levels and replication users, as privileges of PostgreSQL.
//!
//! Each level has a role per database. A user becomes its member last, when all other rights are gone. Routers accept
//! the user only after that. `pg_read_all_data` would not do: it includes other databases and the hashes of passwords.
//!
//! The roles of `readOnly` and `readWrite` have privileges on all relations, except for those that go around row security.
//! The role of `granted` has none, and its users keep what SQL has given them.

mod blockers;
mod extra;
mod privileges;

use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::Access;

use crate::inputs::Inputs;
use crate::sql::{Local, Session, SqlError};
pub(crate) use blockers::end_blockers;
pub(crate) use extra::{Revocations, grant_monitors, mark_databases, revoke_removed, unmark_if_own};

const INTERVAL: Duration = Duration::from_secs(5);

/// Those of the `granted` users `$1` who had another level than `$2` lists. A role that cannot log in has had none.
const NEWLY_GRANTED: &str = "SELECT ARRAY(SELECT rolname::text FROM pg_roles, LATERAL (SELECT ARRAY(\
    SELECT format('%s %s', rolname, pg_get_userbyid(roleid)) FROM pg_auth_members \
    WHERE member = pg_roles.oid AND pg_get_userbyid(roleid) ~ '^(readOnly|readWrite|granted):')) AS has (levels) \
    WHERE rolname = ANY ($1::text[]) AND (rolcanlogin AND (levels = '{}' OR NOT levels <@ $2::text[]) \
    OR oid = (SELECT datdba FROM pg_database WHERE datname = current_database())))";
/// Those of the users `$1` who have the rights of this database's owner, unless that is `$2`.
const LEAVING: &str = "SELECT ARRAY(SELECT rolname::text FROM pg_roles, pg_database WHERE datname = current_database() \
    AND rolname = ANY ($1::text[]) AND NOT rolsuper AND pg_get_userbyid(datdba) <> $2::text \
    AND pg_has_role(pg_roles.oid, datdba, 'MEMBER'))";
/// The users `$1`, and those whose sessions have one of them as their role.
const AFFECTED: &str = "SELECT $1::text[] || ARRAY(SELECT pg_get_userbyid(member)::text FROM pg_auth_members \
    WHERE pg_get_userbyid(roleid) = ANY ($1))";
/// A session keeps a role that it has set, also after its user has lost the membership.
const END_SESSIONS: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = ANY ($1::text[])";
/// The sessions of the users `$1`, and those of the users `$2` in this database.
const END_SESSIONS_HERE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE usename = ANY ($1::text[]) OR usename = ANY ($2::text[]) AND datname = current_database()";
/// The statements that add the users `$2` to the role `$1`.
const ADD_MEMBERS: &str = "SELECT format('GRANT %I TO %I', $1::text, rolname) FROM pg_roles WHERE rolname = ANY ($2::text[]) \
    AND NOT EXISTS (SELECT FROM pg_auth_members WHERE member = pg_roles.oid AND pg_get_userbyid(roleid) = $1)";

/// The restricted users of a database that have been created.
pub(crate) fn restricted(inputs: &Inputs, database: &str) -> Vec<(String, Access)> {
    let users = inputs.special_users().into_iter().filter_map(|(name, entry)| {
        let user = entry.known().filter(|user| user.access != Access::Owner)?;
        let databases = inputs.additions.extra_rights_of(&name).databases(&user.database);
        let is_here = databases.iter().any(|own| own == database);
        (is_here && inputs.passwords.contains_key(&name)).then_some((name, user.access))
    });
    users.collect()
}

/// The members of a level's role. Besides restricted users, these are the readers in the settings, such as the console.
fn members(inputs: &Inputs, database: &str, level: Access) -> Vec<String> {
    let users = restricted(inputs, database).into_iter().filter(|(_, own)| *own == level);
    let readers = inputs.settings.users.iter().filter(|user| {
        let is_reader = user.reads_only && user.database.as_deref() == Some(database);
        level == Access::ReadOnly && is_reader && inputs.passwords.contains_key(&user.name)
    });
    users.map(|(name, _)| name).chain(readers.map(|user| user.name.clone())).collect()
}

/// Runs the statements that a query has returned.
async fn run_all(session: &Session, statements: Vec<tokio_postgres::Row>) -> Result<(), SqlError> {
    for row in statements {
        session.batch_execute(row.try_get(0)?).await?;
    }
    Ok(())
}

/// A user's role may exist without `LOGIN`, for example after an import.
async fn allow_login(session: &Session, users: &[String]) -> Result<(), SqlError> {
    let missing = "SELECT format('ALTER ROLE %I LOGIN', rolname) FROM pg_roles \
        WHERE rolname = ANY ($1::text[]) AND NOT rolcanlogin";
    run_all(session, session.query(missing, &[&users]).await?).await
}

/// Removes the passwords of users whose settings this version does not understand.
pub(crate) async fn lock_out_refused(session: &Session, inputs: &Inputs) -> Result<(), SqlError> {
    let refused = inputs.additions.users.iter().filter(|(_, entry)| entry.known().is_none());
    let refused: Vec<_> = refused.map(|(name, _)| name).collect();
    let remove = "UPDATE pg_authid SET rolpassword = NULL \
        WHERE rolname = ANY ($1::text[]) AND rolpassword IS NOT NULL AND NOT rolsuper";
    session.execute(remove, &[&refused]).await?;
    session.execute(END_SESSIONS, &[&refused]).await?;
    Ok(())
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
    let mut wanted = inputs.special_users();
    wanted.retain(|_, entry| entry.known().is_some_and(|user| user.replication));
    let wanted: Vec<_> = wanted.into_keys().collect();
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
    let owners = inputs.settings.users.iter().filter(|user| !user.reads_only);
    let owners: Vec<_> = owners.map(|user| user.name.clone()).collect();
    allow_login(session, &owners).await?;

    let levels = "SELECT pg_get_userbyid(member)::text, format('REVOKE %s FROM %s', roleid::regrole, member::regrole) \
        FROM pg_auth_members \
        WHERE pg_get_userbyid(member) = ANY ($1::text[]) AND pg_get_userbyid(roleid) ~ '^(readOnly|readWrite|granted):'";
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
    run_all(session, session.query(changes, &[&observers]).await?).await
}

/// Gives the database and the objects of its previous owner to `owner`, and takes their earlier rights from users with a new level.
/// `is_marked`: see [`mark_databases`]. The previous owners of such a database also lose their sessions and their role in it.
pub(crate) async fn transfer(
    local: &Local,
    inputs: &Inputs,
    database: &str,
    owner: &str,
    is_marked: bool,
) -> Result<(), SqlError> {
    let session = connect(local, database).await?;
    let with_privileges =
        restricted(inputs, database).into_iter().filter(|(_, level)| *level != Access::Granted);
    let (names, roles): (Vec<_>, Vec<_>) =
        with_privileges.map(|(name, level)| (name, level.role(database))).unzip();
    let kept = extra::memberships(inputs);
    let (mut lowered, mut changed) = (Vec::<String>::new(), Vec::<String>::new());
    for row in session.query(include_str!("lowered.sql"), &[&names, &roles, &kept]).await? {
        lowered.push(row.try_get(0)?);
        if row.try_get(1)? {
            changed.push(row.try_get(0)?);
        }
    }

    let granted = members(inputs, database, Access::Granted);
    let newly_granted: Vec<String> =
        session.query_one(NEWLY_GRANTED, &[&granted, &kept]).await?.try_get(0)?;

    let is_owner = |name: &str| {
        let mut owners = inputs.settings.users.iter().filter(|user| !user.reads_only);
        owners.any(|user| user.name == name && user.database.as_deref() == Some(database))
    };
    let others: Vec<_> = inputs.passwords.keys().filter(|name| is_marked && !is_owner(name)).collect();
    let leaving: Vec<String> = session.query_one(LEAVING, &[&others, &owner]).await?.try_get(0)?;

    changed.extend_from_slice(&newly_granted);
    let affected: Vec<String> = session.query_one(AFFECTED, &[&changed]).await?.try_get(0)?;
    let arguments = "SELECT set_config('quartet.owner', $1, false), set_config('quartet.lowered', $2::text[]::text, false), \
        set_config('quartet.granted', $3::text[]::text, false), set_config('quartet.kept', $4::text[]::text, false), \
        set_config('quartet.marked', $5::bool::text, false)";
    session.execute(arguments, &[&owner, &lowered, &newly_granted, &kept, &is_marked]).await?;

    // The first time releases their locks.
    session.execute(END_SESSIONS_HERE, &[&affected, &leaving]).await?;
    session.batch_execute(&format!("DO {}", escape_literal(include_str!("transfer.sql")))).await?;
    session.execute(END_SESSIONS_HERE, &[&affected, &leaving]).await?;
    Ok(())
}

/// Gives the restricted users of a database their privileges. [`transfer`] must have succeeded.
pub(crate) async fn grant(local: &Local, inputs: &Inputs, database: &str) -> Result<(), SqlError> {
    for level in [Access::ReadOnly, Access::ReadWrite, Access::Granted] {
        let names = members(inputs, database, level);
        if names.is_empty() {
            continue;
        }
        let session = connect(local, database).await?;
        let role = level.role(database);
        ensure_role(&session, &role).await?;

        if level != Access::Granted {
            privileges::apply(&session, &role, level == Access::ReadWrite).await?;
        }
        run_all(&session, session.query(ADD_MEMBERS, &[&role, &names]).await?).await?;
        allow_login(&session, &names).await?;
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
    // Clients queue behind a statement that waits for a lock.
    let settings = "SET standard_conforming_strings = on; SET jit = off; SET lock_timeout = '2s'";
    session.batch_execute(settings).await?;
    Ok(session)
}
