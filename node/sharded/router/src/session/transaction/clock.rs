//! Gives a transaction the time of its BEGIN.
//!
//! `now()` is the time at which the first shard joins. With several shards, the router waits a moment for the first
//! statement, so that a transaction for one key needs no other shard. The other shards get that time in `quartet.now`.

use std::time::{Duration, Instant};

use postgres_protocol::escape::escape_literal;

use super::{Kind, Transaction};
use crate::session::connections::ConnectionKey;
use crate::shards::connection::Result;

const FIRST_STATEMENT_WAIT: Duration = Duration::from_millis(10);
/// Proves that the router has set the time, because the request begins with that. A replica may lack the function.
const CONFIRM_TIME: &str = "DO $$ BEGIN IF pg_catalog.to_regproc('quartet.confirm_time') IS NOT NULL \
    THEN PERFORM quartet.confirm_time(); END IF; END $$";

impl Transaction {
    /// When [`Self::start_clock`] is due, if the transaction has no time yet.
    pub(crate) fn clock_due(&self) -> Option<Instant> {
        let open = self
            .open
            .as_ref()
            .filter(|open| open.kind == Kind::Block && !open.failed && open.clock.is_none())?;
        Some(open.untimed_since? + FIRST_STATEMENT_WAIT)
    }

    /// Begins the transaction on a shard, whose time then counts. It takes no snapshot.
    pub(crate) async fn start_clock(&mut self) -> Result<()> {
        self.open.iter_mut().for_each(|open| open.untimed_since = None);
        let connection = self.any_participant().await?;
        self.connections.get(connection)?.send_begin().await?;
        self.open.iter_mut().for_each(|open| open.begun_on = Some(connection));
        Ok(())
    }

    /// A session that has only one shard need not wait for its first statement.
    pub(super) async fn start_only_clock(&mut self) -> Result<()> {
        if self.clock_due().is_some() && self.context.has_one_shard() {
            Box::pin(self.start_clock()).await?;
        }
        Ok(())
    }

    /// Whether a statement of the open transaction has used a shard.
    pub(crate) fn has_used_shard(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.clock.is_some())
    }

    /// Sets `quartet.now` on those of these connections that do not have the time of the transaction.
    pub(super) async fn share_time(&mut self, connections: &[ConnectionKey]) -> Result<()> {
        for connection in connections {
            let mut participants = self.open.iter().flat_map(|open| &open.participants);
            if self.has_own_time(*connection)
                || participants
                    .any(|participant| participant.connection == *connection && participant.has_time)
            {
                continue;
            }

            let time = escape_literal(&self.transaction_time().await?);
            self.connections
                .get(*connection)?
                .queue(&format!("SET LOCAL quartet.now = {time}; {CONFIRM_TIME}"))?;
            for participant in self.open.iter_mut().flat_map(|open| &mut open.participants) {
                participant.has_time |= participant.connection == *connection;
            }
        }
        Ok(())
    }

    /// The time at which the transaction began, in the format of ISO 8601. Empty before the first statement.
    pub(crate) async fn transaction_time(&mut self) -> Result<String> {
        let Some((clock, time)) = self.open.as_mut().and_then(|open| open.clock.as_mut()) else {
            return Ok(String::new());
        };
        let now = "SELECT pg_catalog.to_json(pg_catalog.now()) OPERATOR(pg_catalog.#>>) '{}'";
        match time {
            Some(time) => Ok(time.clone()),
            None => Ok(time.insert(self.connections.get(*clock)?.value(now).await?).clone()),
        }
    }

    /// Whether PostgreSQL's own `now()` is the time of the transaction on this connection.
    pub(crate) fn has_own_time(&self, connection: ConnectionKey) -> bool {
        self.open.as_ref().and_then(|open| open.clock.as_ref()).is_none_or(|(clock, _)| *clock == connection)
    }
}
