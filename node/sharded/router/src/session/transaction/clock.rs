//! Gives a transaction the time of its BEGIN.
//!
//! `now()` is the time at which the first shard joins. With several shards, the router waits a moment for the first
//! statement, so that a transaction for one key needs no other shard.

use std::time::{Duration, Instant};

use super::{Kind, Transaction};
use crate::instance::QueryError;

const FIRST_STATEMENT_WAIT: Duration = Duration::from_millis(10);

impl Transaction {
    /// When [`Self::start_clock`] is due, if the transaction has no time yet.
    pub(in crate::session) fn clock_due(&self) -> Option<Instant> {
        let open =
            self.open.as_ref().filter(|it| it.kind == Kind::Block && !it.failed && it.clock.is_none())?;
        Some(open.untimed_since? + FIRST_STATEMENT_WAIT)
    }

    /// Begins the transaction on a shard, whose time then counts. It takes no snapshot.
    pub(in crate::session) async fn start_clock(&mut self) -> Result<(), QueryError> {
        self.open.iter_mut().for_each(|open| open.untimed_since = None);
        let connection = self.any_participant().await?;
        // Sends a BEGIN that is still queued.
        self.connections.get(connection)?.query("").await?;
        self.open.iter_mut().for_each(|open| open.begun_on = Some(connection));
        Ok(())
    }

    /// A session that has only one shard need not wait for its first statement.
    pub(super) async fn start_only_clock(&mut self) -> Result<(), QueryError> {
        if self.clock_due().is_some()
            && (self.context.direct.is_some() || self.context.router.shards.count() == 1)
        {
            Box::pin(self.start_clock()).await?;
        }
        Ok(())
    }

    /// Whether a statement of the open transaction has used a shard.
    pub(in crate::session) fn has_used_shard(&self) -> bool {
        self.open.as_ref().is_some_and(|it| it.clock.is_some())
    }
}
