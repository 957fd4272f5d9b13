//! Keeps users out of the databases of others, and a restricted user away from instances that have not applied the user's
//! level, such as those with an older manager.

use std::io;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::{Access, ExtraRights, MONITOR_ROLE, UserAccess};
use quartet_pgwire::{SqlError, SqlState};

use crate::shards::Shards;
use crate::shards::connection::{Credentials, QueryError, ServerConnection};
use crate::shards::topology::Target;

/// The routers' settings list them among the owners. Only the console has their passwords, and it chooses their database.
const CONSOLE_USERS: [&str; 2] = ["quartet-console", "quartet-console-activity"];
/// A check runs in the user's session, whose settings must not change its result.
const BEFORE_CHECK: &str = "SET LOCAL statement_timeout = 0; SET LOCAL search_path = pg_catalog, pg_temp";

/// Opens a connection for a client.
pub(crate) async fn connect(
    shards: &Shards,
    target: &Target,
    login: &Credentials,
) -> Result<ServerConnection, QueryError> {
    let rights = shards.users.access(&login.user)?;
    let mut instance = ServerConnection::connect(target, &shards.topology, login).await?;
    match rights {
        Some(rights) => check_level(shards, &mut instance, &login.user, &rights).await?,
        None if CONSOLE_USERS.contains(&login.user.as_str()) => {}
        None => check_owner(&mut instance).await?,
    }
    Ok(instance)
}

/// An SQL expression that is true if a plain owner may connect. `role`: its OID. `database`: a row of `pg_database`.
///
/// The owner of a listed database is a member of `datdba`. `pg_shdepend` has the roles that own objects or have grants.
/// Tools connect to `postgres` and `template1` to find the other databases, and no user can store anything in them.
pub(crate) fn admits_owner(role: &str, database: &str) -> String {
    format!(
        "CASE WHEN {database}.datname IN ('postgres', 'template1') OR pg_has_role({role}, {database}.datdba, 'MEMBER') THEN true \
         ELSE EXISTS (SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass \
           AND (dbid = {database}.oid OR classid = 'pg_database'::regclass AND objid = {database}.oid) \
           AND pg_has_role({role}, refobjid, 'MEMBER')) END"
    )
}

async fn check_owner(instance: &mut ServerConnection) -> Result<(), QueryError> {
    let sql = format!(
        "{BEFORE_CHECK}; SELECT datname, {} FROM pg_database WHERE datname = current_database()",
        admits_owner("session_user", "pg_database")
    );
    match &instance.query(&sql).await?.concat()[..] {
        [_, is_admitted] if is_admitted == "t" => Ok(()),
        row => Err(denied(row.first().map_or("", String::as_str))
            .hint("Add the database to this user's alsoDatabases in spec.users, or let its owner grant CONNECT to the user.")
            .into()),
    }
}

async fn check_level(
    shards: &Shards,
    instance: &mut ServerConnection,
    user: &str,
    rights: &UserAccess,
) -> Result<(), QueryError> {
    let databases = shards.users.additions()?.extra_rights_of(user).databases(&rights.database);
    let case = |name: &String| {
        format!("WHEN {} THEN {}", escape_literal(name), has_level(user, rights.access, name))
    };
    let sql = format!(
        "{BEFORE_CHECK}; SELECT current_database(), CASE current_database() {} ELSE false END",
        databases.iter().map(case).collect::<Vec<_>>().join(" ")
    );
    match &instance.query(&sql).await?.concat()[..] {
        [database, _] if !databases.contains(database) => Err(denied(database)
            .hint("This user can connect only to its database and alsoDatabases in spec.users.")
            .into()),
        [_, applied] if applied == "t" => Ok(()),
        _ => Err(io::Error::other(not_applied(user)).into()),
    }
}

fn denied(database: &str) -> SqlError {
    SqlError::fatal(
        SqlState::INSUFFICIENT_PRIVILEGE,
        format!("permission denied for database \"{database}\""),
    )
}

/// An SQL expression that is true if the user has all these rights. A login needs only the level in its own database, so
/// an older manager that ignores `extra` locks nobody out.
pub(crate) fn are_applied(user: &str, rights: &UserAccess, extra: &ExtraRights) -> String {
    let databases = extra.databases(&rights.database);
    let mut conditions: Vec<_> = databases.iter().map(|name| has_level(user, rights.access, name)).collect();
    if rights.access != Access::Owner {
        conditions.push(format!("{} = {}", is_member(user, MONITOR_ROLE), extra.monitor));
    }
    conditions.join(" AND ")
}

/// An SQL expression that is true if the user has exactly this level in the database.
fn has_level(user: &str, access: Access, database: &str) -> String {
    let is_no_owner = match access {
        Access::Owner => return "true".into(),
        // An import may have made it a member of the owner.
        Access::Granted => format!("datdba <> {}", oid(user)),
        Access::ReadWrite | Access::ReadOnly => format!("NOT pg_has_role({}, datdba, 'MEMBER')", oid(user)),
    };

    format!(
        "(SELECT {} AND {is_no_owner} FROM pg_database WHERE datname = {})",
        is_member(user, &access.role(database)),
        escape_literal(database),
    )
}

fn is_member(user: &str, role: &str) -> String {
    format!("EXISTS (SELECT FROM pg_auth_members WHERE member = {} AND roleid = {})", oid(user), oid(role))
}

fn oid(role: &str) -> String {
    format!("to_regrole({})", escape_literal(&escape_identifier(role)))
}

pub(crate) fn not_applied(user: &str) -> String {
    format!("the instance has not applied the settings of user {user} yet")
}
