//! Keeps a restricted user away from instances that have not applied the user's level, such as those with an older manager.

use std::io;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::rights::{Level, Rights};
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
    let rights = shards.users.rights()?.remove(&login.user);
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
pub(crate) fn are_applied(user: &str, rights: &Rights) -> String {
    if rights.access == Level::Owner {
        return "true".into();
    }
    let oid = |name: &str| format!("to_regrole({})", escape_literal(&escape_identifier(name)));
    format!(
        "(SELECT pg_has_role({user}, {}, 'MEMBER') AND NOT pg_has_role({user}, datdba, 'MEMBER') \
         FROM pg_database WHERE datname = {})",
        oid(&rights.access.role(&rights.database)),
        escape_literal(&rights.database),
        user = oid(user)
    )
}

pub(crate) fn not_applied(user: &str) -> String {
    format!("the instance has not applied the settings of user {user} yet")
}
