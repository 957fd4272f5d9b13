//! Keeps a restricted user away from instances that have not applied the user's level, such as those with an older manager.

use std::io;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::{Access, UserAccess};
use quartet_pgwire::{SqlError, SqlState};

use crate::instance::{Credentials, Instance, QueryError};
use crate::shards::Shards;
use crate::topology::Target;

/// Opens a connection for a client.
pub(crate) async fn connect(
    shards: &Shards,
    target: &Target,
    login: &Credentials,
) -> Result<Instance, QueryError> {
    let rights = shards.users.access(&login.user)?;
    let mut instance = Instance::connect(target, &shards.topology, login).await?;
    if let Some(rights) = rights {
        let sql = format!(
            "SET LOCAL statement_timeout = 0; SET LOCAL search_path = pg_catalog, pg_temp; SELECT current_database(), {}",
            are_applied(&login.user, &rights)
        );
        match &instance.query(&sql).await?.concat()[..] {
            [database, _] if *database != rights.database => {
                let why = format!("permission denied for database \"{database}\"");
                return Err(SqlError::fatal(SqlState::INSUFFICIENT_PRIVILEGE, why)
                    .hint("This user can connect only to the database that spec.users names.")
                    .into());
            }
            [_, applied] if applied == "t" => {}
            _ => return Err(io::Error::other(not_applied(&login.user)).into()),
        }
    }
    Ok(instance)
}

/// An SQL expression that is true if the user has exactly the level of these rights.
pub(crate) fn are_applied(user: &str, rights: &UserAccess) -> String {
    let oid = |name: &str| format!("to_regrole({})", escape_literal(&escape_identifier(name)));
    let user = oid(user);
    let is_no_owner = match rights.access {
        Access::Owner => return "true".into(),
        // An import may have made it a member of the owner.
        Access::Granted => format!("datdba <> {user}"),
        Access::ReadWrite | Access::ReadOnly => format!("NOT pg_has_role({user}, datdba, 'MEMBER')"),
    };

    format!(
        "(SELECT EXISTS (SELECT FROM pg_auth_members WHERE member = {user} AND roleid = {}) AND {is_no_owner} \
         FROM pg_database WHERE datname = {})",
        oid(&rights.access.role(&rights.database)),
        escape_literal(&rights.database),
    )
}

pub(crate) fn not_applied(user: &str) -> String {
    format!("the instance has not applied the settings of user {user} yet")
}
