//! Gives the role of `readOnly` or `readWrite` its privileges, except on the relations that go around row security.
//!
//! DDL revokes those in its own transaction. But an open transaction and a `GRANT` do not see each other, and both commit.
//! So a user may have a new privilege only if no such transaction was open when it was granted, or if that has ended and
//! the privileges were checked again. All DDL locks `quartet.changes` before it looks for privileges to revoke.

use quartet_archive::superuser::DETOURS;
use tokio_postgres::error::SqlState;

use crate::sql::{Session, SqlError};

const HAS_MEMBERS: &str = "SELECT EXISTS (SELECT FROM pg_auth_members WHERE pg_get_userbyid(roleid) = $1)";
/// A command fails if it changes the same row of the catalog as our statement. So DDL locks one of these tables before it
/// begins (`guard/levels.sql` of the router). The timeout comes before a deadlock is detected.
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
        run_at_once(session, &changes(session, role, writes).await?).await?;
        if let Some(altered) = session.query_opt(ALTERED, &[]).await? {
            return Err(SqlError::OpenDdl(altered.try_get(0)?));
        }
    }

    let (grants, others): (Vec<_>, Vec<_>) =
        changes(session, role, writes).await?.into_iter().partition(|change| change.grants_relation);
    run_at_once(session, &others).await?;
    if !run_between_ddl(session, &grants).await?.is_empty() {
        // The manager's next round grants the rest.
        tracing::info!(role, "missing privileges wait for an open transaction with DDL");
    }
    Ok(())
}

struct Change {
    statement: String,
    grants_relation: bool,
    /// The statements that keep commands away from it. Empty until routers have begun to use the database.
    locks: String,
}

/// Between DDL if that is possible, and otherwise beside it.
async fn run_at_once(session: &Session, changes: &[Change]) -> Result<(), SqlError> {
    for change in run_between_ddl(session, changes).await? {
        session.batch_execute(&change.statement).await?;
    }
    Ok(())
}

/// Returns those that are left when one does not get its locks.
async fn run_between_ddl<'a>(session: &Session, changes: &'a [Change]) -> Result<&'a [Change], SqlError> {
    for (at, Change { statement, locks, .. }) in changes.iter().enumerate() {
        match session.batch_execute(&format!("{locks} {statement}")).await {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => return Ok(&changes[at..]),
            result => result?,
        }
    }
    Ok(&[])
}

async fn changes(session: &Session, role: &str, writes: bool) -> Result<Vec<Change>, SqlError> {
    let detours: Vec<u32> = session.query_one(&format!("SELECT ARRAY({DETOURS})"), &[]).await?.try_get(0)?;
    let rows = session.query(include_str!("missing.sql"), &[&role, &writes, &detours, &EXCLUDE_DDL]).await?;
    rows.iter()
        .map(|row| {
            Ok(Change {
                statement: row.try_get(0)?,
                grants_relation: row.try_get(1)?,
                locks: row.try_get(2)?,
            })
        })
        .collect()
}
