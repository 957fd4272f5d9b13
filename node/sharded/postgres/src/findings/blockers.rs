//! Finds a transaction that clients keep waiting behind, whether it works or is idle.

use std::time::Instant;

use quartet_findings::{Blockers, Finding, FindingKind, Findings};

use crate::sql::{Session, SqlError};

pub(super) const CHECK: &str = "blockers";

pub(super) async fn check(
    blockers: &mut Blockers,
    session: &Session,
    findings: &Findings,
) -> Result<(), SqlError> {
    let mut sample = Vec::new();
    for row in session.query(include_str!("blockers.sql"), &[]).await? {
        let database: Option<&str> = row.try_get("database")?;
        sample.push((
            row.try_get("transaction")?,
            blocked_by(row.try_get("user")?, database.unwrap_or_default()),
        ));
    }

    findings.set(CHECK, blockers.observe(Instant::now(), sample));
    Ok(())
}

/// Only the server's own processes have no user. Of these, a vacuum against wraparound keeps its lock while others wait.
fn blocked_by(user: Option<&str>, database: &str) -> Finding {
    let holder =
        user.map_or("a process of the server".to_owned(), |user| format!("a transaction of the user {user}"));
    let cause = format!("clients keep waiting for locks behind {holder} in the database {database}");
    Finding::new(FindingKind::SessionsBlocked, cause)
        .with_remedy("Let it finish, or end it or the statement that waits for it. quartet.activity shows them in blocked_by.")
}
