//! The locks that clients wait for on this member. Pure.

use quartet_findings::{Finding, FindingKind};

use super::ServerFacts;
use super::replication::{is_client, runs_long_ddl};
use super::sample::{RowWait, Sample, ServerSession};

const TABLE_WAITS: [&str; 2] = ["Waiting for table metadata lock", "Waiting for table level lock"];

/// A sample for [`quartet_findings::Blockers`].
pub(super) fn of(facts: &ServerFacts, sample: &Sample) -> Vec<(String, Finding)> {
    let mut found: Vec<_> = sample.row_waits.iter().filter_map(|wait| of_row(sample, wait)).collect();

    // DDL holds up all writes by design, and so may the end of a backup.
    if !facts.backup_runs && !facts.is_copied && !sample.sessions.iter().any(runs_long_ddl) {
        found.extend(sample.sessions.iter().filter_map(of_table));
    }
    found
}

fn of_row(sample: &Sample, wait: &RowWait) -> Option<(String, Finding)> {
    let client = |id| sample.sessions.iter().find(|session| session.id == id && is_client(session));
    let (_, holder) = client(wait.waiter).zip(client(wait.holder))?;

    let cause = format!(
        "clients keep waiting for rows that a transaction of the user {}{} has locked",
        holder.user,
        in_database(holder)
    );
    Some((format!("transaction {} {}", holder.id, wait.holder_began), blocked(cause)))
}

/// The server does not say who holds the lock of a table. But while the same statement waits, its queue does not advance.
fn of_table(session: &ServerSession) -> Option<(String, Finding)> {
    if !is_client(session) || session.may_be_ddl || !TABLE_WAITS.contains(&session.state.as_str()) {
        return None;
    }

    let cause =
        format!("clients{} keep waiting for a table that another session has locked", in_database(session));
    Some((format!("statement {}", session.statement), blocked(cause)))
}

fn in_database(session: &ServerSession) -> String {
    session.database.as_ref().map_or_default(|name| format!(" in the database {name}"))
}

fn blocked(cause: String) -> Finding {
    Finding::new(FindingKind::SessionsBlocked, cause)
        .with_remedy("Let the session that holds the lock finish, or end it with KILL on this member.")
}
