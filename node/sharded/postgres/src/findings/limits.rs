//! Finds what keeps other clients out: a limit of the server that is used up, or the lock of a forgotten transaction.

use std::time::Duration;

use quartet_findings::{Finding, FindingKind, Findings};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use super::unchanged::Unchanged;
use crate::sql::SqlError;

const USED_UP: &str = "limits";
const BLOCKER: &str = "locks";
pub(super) const CHECKS: [&str; 2] = [USED_UP, BLOCKER];

/// A busy server can touch a limit for a moment.
const USED_UP_FOR: Duration = Duration::from_secs(15);
/// Stands for the process of a prepared transaction, as in `pg_blocking_pids`.
const PREPARED: i32 = 0;

#[derive(Default)]
pub(super) struct Limits {
    used_up: Unchanged<String>,
    blocker: Option<i32>,
}

impl Limits {
    /// The process whose lock others have waited for. It is reported until its transaction goes on, also if they give up.
    pub(super) fn blocker(&self) -> Option<i32> {
        self.blocker
    }

    pub(super) fn check(&mut self, sample: &Row, findings: &Findings) -> Result<(), SqlError> {
        let name: Option<String> = sample.try_get("used_up")?;
        let has_lasted = self.used_up.observe(name.clone()) >= USED_UP_FOR;
        let used_up = name.zip(sample.try_get::<_, Option<&str>>("used_up_setting")?).filter(|_| has_lasted);
        findings
            .set(USED_UP, used_up.map(|(name, setting)| exhausted(&name, &format!("{name} ({setting})"))));

        self.blocker = sample.try_get("blocker")?;
        let user: Option<&str> = sample.try_get("blocker_user")?;
        let database: Option<&str> = sample.try_get("blocker_database")?;
        let blocked = |process| blocked_by(process, user.unwrap_or_default(), database.unwrap_or_default());
        findings.set(BLOCKER, self.blocker.map(blocked));
        Ok(())
    }
}

/// Some limits fail the check itself. That is the only sign of a full lock table, whose size is not fixed.
pub(super) fn check_error(error: &SqlError, findings: &Findings) {
    let SqlError::Postgres(error) = error else { return };
    let Some(error) = error.as_db_error() else { return };

    if *error.code() == SqlState::TOO_MANY_CONNECTIONS {
        findings.set(USED_UP, Some(exhausted("max_connections", "max_connections")));
    } else if *error.code() == SqlState::OUT_OF_MEMORY && error.file() == Some("lock.c") {
        // The primary is soon replaced, which frees the locks. The finding stays for a while, and explains that.
        let name = "max_locks_per_transaction";
        findings.note("lock table", exhausted(name, &format!("its table of locks ({name})")));
    }
}

fn exhausted(name: &str, limit: &str) -> Finding {
    let remedy = match name {
        "max_connections" => {
            "End the sessions that bypass the routers, or raise spec.parameters.max_connections."
        }
        "max_locks_per_transaction" => {
            "End the session that holds the most locks, or raise spec.parameters.max_locks_per_transaction."
        }
        "max_prepared_transactions" => "This limit is fixed. Finish the transactions in pg_prepared_xacts.",
        "max_wal_senders" => "This limit is fixed. Close the change streams that are not needed.",
        _ => "This limit is fixed. Drop the replication slots that are not needed.",
    };
    let cause = format!("PostgreSQL has used up {limit}, and refuses other clients");
    Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(remedy)
}

fn blocked_by(process: i32, user: &str, database: &str) -> Finding {
    let (holder, remedy) = if process == PREPARED {
        ("a prepared transaction", "Finish that transaction, which pg_prepared_xacts shows.")
    } else {
        (
            "an idle transaction",
            "End its session, which is connected to this pod directly, with pg_terminate_backend.",
        )
    };
    let cause = format!(
        "statements in the database {database} wait for a lock that {holder} of the user {user} holds"
    );
    Finding::new(FindingKind::RequestsFailing, cause).with_remedy(remedy)
}
