//! Roles that work on users' tables in place of the superuser.
//!
//! PostgreSQL runs an owner's code even to plan a query or to parse a definition. That code could undo `SET ROLE`, so an unprivileged role
//! logs in by itself. It has the superuser's password, and the rights of the one owner whose objects it works on.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::superuser::LOCK_KEY;
use sha2::{Digest, Sha256};

use crate::shards::Shards;
use crate::shards::connection::{Result, ServerConnection};

/// Matches the names of unprivileged roles. The spec allows no space in the name of a user.
pub(crate) const NAMES: &str = "'^quartet '";
/// Matches the predefined roles and ours, whose rights no unprivileged role gets. A monitor can give its objects to the
/// roles that it has, so those count as users: its code must not run with the rights of another owner.
pub(crate) const NO_USERS: &str =
    "'^(?!(pg_read_all_stats|pg_signal_backend|quartet monitor)$)(pg_|quartet )'";
/// The second key of an advisory lock.
const LOCK: i32 = -1;
/// Without temporary objects, which every user can create.
const OWNERS: &str = "WITH schemas AS (SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_') \
    SELECT oid::regrole FROM pg_roles WHERE NOT rolsuper AND rolname !~ {NO_USERS} AND oid IN ( \
    SELECT datdba FROM pg_database WHERE datname = current_database() \
    UNION SELECT nspowner FROM pg_namespace WHERE oid IN (TABLE schemas) \
    UNION SELECT typowner FROM pg_type WHERE typnamespace IN (TABLE schemas) \
    UNION SELECT relowner FROM pg_class WHERE relnamespace IN (TABLE schemas) \
    UNION SELECT proowner FROM pg_proc WHERE pronamespace IN (TABLE schemas)) \
    ORDER BY oid <> (SELECT datdba FROM pg_database WHERE datname = current_database())";

/// Quoted names of roles, for the connection's database. Its own owner is first.
pub(crate) async fn owners(admin: &mut ServerConnection) -> Result<Vec<String>> {
    Ok(admin.query(&OWNERS.replace("{NO_USERS}", NO_USERS)).await?.concat())
}

/// The quoted name of a table's owner. `None` for a superuser, and if the table no longer exists.
pub(crate) async fn owner(admin: &mut ServerConnection, table: u32) -> Result<Option<String>> {
    let sql = format!(
        "SELECT oid::regrole FROM pg_roles WHERE NOT rolsuper AND oid = ( \
         SELECT CASE WHEN pg_get_userbyid(relowner) ~ {NO_USERS} THEN datdba ELSE relowner END \
         FROM pg_class, pg_database WHERE pg_class.oid = {table} AND datname = current_database())"
    );
    Ok(admin.query(&sql).await?.concat().pop())
}

/// Creates or renews the unprivileged role for a job in the connection's database. Returns its name, which needs quotes.
pub(crate) async fn create_role(
    admin: &mut ServerConnection,
    job: &str,
    attributes: &str,
    member_of: &[String],
) -> Result<String> {
    let name = format!("quartet {job} {}", admin.value("SELECT left(md5(current_database()), 12)").await?);
    let role = escape_identifier(&name);
    let renew = escape_literal(&format!(
        "DECLARE earlier regrole; BEGIN \
         IF to_regrole('{role}') IS NULL THEN CREATE ROLE {role}; END IF; \
         FOR earlier IN SELECT roleid FROM pg_auth_members WHERE member = to_regrole('{role}') LOOP \
         EXECUTE format('REVOKE %s FROM {role}', earlier); END LOOP; END"
    ));
    // ALTER ROLE would need the hash in its text, which may be logged.
    let copy_password = format!(
        "UPDATE pg_authid SET rolpassword = (SELECT rolpassword FROM pg_authid WHERE rolname = current_user) \
         WHERE rolname = {}",
        escape_literal(&name)
    );
    let grants: Vec<_> = member_of.iter().map(|other| format!("GRANT {other} TO {role}")).collect();
    admin
        .query(&format!(
            "SET LOCAL synchronous_commit = local; DO {renew}; {copy_password}; ALTER ROLE {role} RESET ALL; \
             ALTER ROLE {role} LOGIN {attributes}; {}",
            grants.join(";")
        ))
        .await?;
    Ok(name)
}

/// A connection to the shard's primary with the rights of one owner, whose name is quoted.
pub(crate) async fn connect_for(
    shards: &Shards,
    owner: &str,
    database: &str,
    shard: u16,
) -> Result<ServerConnection> {
    // The lock ends with this connection.
    let admin = &mut shards.admin(database, shard).await?.detach();
    admin
        .query(&format!("SET synchronous_commit = local; SELECT pg_advisory_lock({LOCK_KEY}, {LOCK})"))
        .await?;

    // The owner's name may be too long to be a part of another.
    let digest = hex::encode(Sha256::digest(owner));
    let job = format!("guard {digest:.16}");
    let name = create_role(admin, &job, "", &[owner.to_owned()]).await?;
    let unprivileged = shards.log_in(&name, database, &admin.target).await;

    // Code that runs as the unprivileged role can change its password.
    admin.query(&format!("ALTER ROLE {} NOLOGIN", escape_identifier(&name))).await?;
    unprivileged
}
