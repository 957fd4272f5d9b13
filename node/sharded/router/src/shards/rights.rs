//! Keeps a restricted user away from instances that have not applied the user's level, such as those with an older manager.

use std::io;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::{Access, ExtraRights, MONITOR_ROLE, UserAccess};
use quartet_pgwire::{SqlError, SqlState};

use crate::shards::Shards;
use crate::shards::connection::{Credentials, QueryError, ServerConnection};
use crate::shards::topology::Target;

/// Opens a connection for a client.
pub(crate) async fn connect(
    shards: &Shards,
    target: &Target,
    login: &Credentials,
) -> Result<ServerConnection, QueryError> {
    let rights = shards.users.access(&login.user)?;
    let mut instance = ServerConnection::connect(target, &shards.topology, login).await?;
    if let Some(rights) = rights {
        let databases = shards.users.additions()?.extra_rights_of(&login.user).databases(&rights.database);
        let case = |name: &String| {
            format!("WHEN {} THEN {}", escape_literal(name), has_level(&login.user, rights.access, name))
        };
        let sql = format!(
            "SET LOCAL statement_timeout = 0; SET LOCAL search_path = pg_catalog, pg_temp; \
             SELECT current_database(), CASE current_database() {} ELSE false END",
            databases.iter().map(case).collect::<Vec<_>>().join(" ")
        );
        match &instance.query(&sql).await?.concat()[..] {
            [database, _] if !databases.contains(database) => {
                let why = format!("permission denied for database \"{database}\"");
                return Err(SqlError::fatal(SqlState::INSUFFICIENT_PRIVILEGE, why)
                    .hint("This user can connect only to its database and alsoDatabases in spec.users.")
                    .into());
            }
            [_, applied] if applied == "t" => {}
            _ => return Err(io::Error::other(not_applied(&login.user)).into()),
        }
    }
    Ok(instance)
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
