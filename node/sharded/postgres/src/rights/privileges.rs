//! Gives the role of `readOnly` or `readWrite` its privileges, except on the relations that go around row security.
//!
//! DDL revokes those in its own transaction. But an open transaction and a `GRANT` do not see each other, and both commit.
//! So a user may have a new privilege only if no such transaction was open when it was granted, or if that has ended and
//! the privileges were checked again. All DDL locks `quartet.changes` before it looks for privileges to revoke.

use quartet_archive::superuser::DETOURS;
use tokio_postgres::error::SqlState;

use crate::sql::{Session, SqlError};

const HAS_MEMBERS: &str = "SELECT EXISTS (SELECT FROM pg_auth_members WHERE pg_get_userbyid(roleid) = $1)";
/// With several shards, routers lock `quartet.definitions` before a command begins. A command that changes the same row
/// of `pg_class` as our `GRANT` would otherwise fail. The timeout comes before a deadlock is detected.
const EXCLUDE_DDL: &str =
    "SET LOCAL lock_timeout = '200ms'; LOCK quartet.definitions, quartet.changes IN SHARE MODE;";
/// A committed table or view that an open transaction with DDL has altered. Each command that changes row security,
/// inheritance or a view takes one of these locks.
const ALTERED: &str = "WITH locks AS MATERIALIZED (SELECT virtualtransaction, relation, mode FROM pg_locks \
    WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())) \
    SELECT oid::regclass::text FROM locks JOIN pg_class ON oid = relation \
    WHERE mode IN ('ShareUpdateExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
    AND relkind IN ('r', 'p', 'v', 'm', 'f') AND relpersistence <> 't' AND relnamespace <> to_regnamespace('quartet') \
    AND virtualtransaction IN (SELECT virtualtransaction FROM locks \
        WHERE relation = to_regclass('quartet.changes') AND mode = 'RowExclusiveLock') LIMIT 1";

/// After this, the role may get new members.
pub(super) async fn apply(session: &Session, role: &str, writes: bool) -> Result<(), SqlError> {
    if !session.query_one(HAS_MEMBERS, &[&role]).await?.try_get::<_, bool>(0)? {
        // Nobody can use these privileges yet, so they need not wait for a migration that only creates objects.
        for change in changes(session, role, writes).await? {
            session.batch_execute(&change.statement).await?;
        }
        if let Some(altered) = session.query_opt(ALTERED, &[]).await? {
            return Err(SqlError::OpenDdl(altered.try_get(0)?));
        }
    }

    for Change { statement, conflicts_with_ddl } in changes(session, role, writes).await? {
        if !conflicts_with_ddl {
            session.batch_execute(&statement).await?;
            continue;
        }
        match session.batch_execute(&format!("{EXCLUDE_DDL} {statement}")).await {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                // The manager's next round grants the rest.
                tracing::info!(role, "missing privileges wait for an open transaction with DDL");
                break;
            }
            result => result?,
        }
    }
    Ok(())
}

struct Change {
    statement: String,
    /// It grants a relation in a database that routers have begun to use.
    conflicts_with_ddl: bool,
}

/// Those that conflict with DDL come last.
async fn changes(session: &Session, role: &str, writes: bool) -> Result<Vec<Change>, SqlError> {
    let detours: Vec<u32> = session.query_one(&format!("SELECT ARRAY({DETOURS})"), &[]).await?.try_get(0)?;
    let rows = session.query(include_str!("missing.sql"), &[&role, &writes, &detours]).await?;
    rows.iter()
        .map(|row| Ok(Change { statement: row.try_get(0)?, conflicts_with_ddl: row.try_get(1)? }))
        .collect()
}
