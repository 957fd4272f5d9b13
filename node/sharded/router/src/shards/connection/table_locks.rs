//! Tries to lock tables on several instances at once.
//!
//! DDL locks its tables in the order of the shards, so no statement may wait on one shard while it holds locks on a later
//! one. A try runs in a savepoint, and does not wait. If it fails anywhere, it is undone everywhere. The caller then
//! repeats its requests in the order of the shards, which also gives the right error.

use std::io;

use postgres_protocol::message::frontend;
use quartet_pgwire::{Bind, Delivery, Subject};

use super::{QueryError, ServerConnection, on_each};

/// Parse has no NOWAIT.
const WITHOUT_WAITS: &str = "SAVEPOINT quartet_locks; \
    SELECT pg_catalog.set_config('quartet.lock_timeout', pg_catalog.current_setting('lock_timeout'), true), \
    pg_catalog.set_config('lock_timeout', '1', true)";
const WITH_WAITS: &str =
    "SELECT pg_catalog.set_config('lock_timeout', pg_catalog.current_setting('quartet.lock_timeout'), true)";
const RELEASE: &str = "RELEASE quartet_locks";
const UNDO: &str = "ROLLBACK TO quartet_locks; RELEASE quartet_locks";

/// The name of a statement and its portal that are prepared, run and closed at once.
const STEP: &str = "quartet_step";

impl ServerConnection {
    /// In a transaction: the next requests are a try. [`end_try`] must follow.
    pub(crate) fn begin_try(&mut self) -> io::Result<()> {
        self.queue(WITHOUT_WAITS)
    }

    /// Like [`Self::queue`], which would drop the unnamed statement and portal.
    fn queue_named(&mut self, statements: &[&str]) -> io::Result<()> {
        // An error may have kept it from being closed.
        self.close_named(STEP);
        let mut bind = Bind::default();
        bind.delivery = Delivery::Portal(STEP.into());
        for sql in statements {
            frontend::parse(STEP, sql, [], &mut self.queued)?;
            bind.write(&mut self.queued, STEP);
            frontend::execute(STEP, 0, &mut self.queued)?;
            self.close_portal(STEP)?;
            frontend::close(Subject::Statement.into(), STEP, &mut self.queued)?;
        }
        frontend::sync(&mut self.queued);
        self.unread += 1;
        Ok(())
    }
}

/// `outcome`: that of the requests on all instances. Returns whether they hold their locks.
pub(crate) async fn end_try(
    instances: &mut [&mut ServerConnection],
    outcome: Result<(), QueryError>,
) -> Result<bool, QueryError> {
    if let Err(error) = outcome {
        return undo(instances, error).await.map(|()| false);
    }
    for instance in instances {
        instance.queue_named(&[WITH_WAITS, RELEASE])?;
    }
    Ok(true)
}

/// Runs `first` and then the statement `lock`, which is a LOCK. Unlike [`ServerConnection::begin_try`], it takes no snapshot.
pub(crate) async fn lock_on_each(
    instances: &mut [&mut ServerConnection],
    first: &str,
    lock: &str,
) -> Result<(), QueryError> {
    match on_each(instances, &format!("{first}; SAVEPOINT quartet_locks; {lock} NOWAIT")).await {
        Ok(()) => Ok(instances.iter_mut().try_for_each(|instance| instance.queue(RELEASE))?),
        Err(error) => {
            undo(instances, error).await?;
            for instance in instances {
                instance.query(lock).await?;
            }
            Ok(())
        }
    }
}

/// Returns the error if the transaction cannot go on.
async fn undo(instances: &mut [&mut ServerConnection], error: QueryError) -> Result<(), QueryError> {
    let is_canceled = instances.iter().any(|instance| instance.interrupts.reason().is_some());
    if is_canceled || !matches!(error, QueryError::Postgres(_)) {
        return Err(error);
    }

    match on_each(instances, UNDO).await {
        // The error was before the savepoint.
        Err(QueryError::Postgres(_)) => Err(error),
        undone => undone,
    }
}
