//! Takes a session to the new shards of a move, between two of its transactions.
//!
//! It keeps its settings and prepared statements. It ends if it has state on a server, or if its client may have remembered
//! the OID of one of the database's own types, which is another one now.

use std::sync::Arc;

use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::Statement;

use super::Session;

/// Lower OIDs are the same in every database.
const FIRST_OWN_OID: u32 = 16384;

/// Whether a driver may learn from the statement what the OID of a type means.
pub(super) fn reads_types(statement: &Statement) -> bool {
    statement.scan.relations.iter().any(|(_, name)| name == "pg_type")
}

impl Session {
    /// Waits while a move holds the sessions, and follows a move that has ended. Runs before the session answers a message.
    pub(super) async fn enter(&mut self) -> Result<(), SqlError> {
        if self.pass.is_none() {
            self.pass = Some(self.context.router.pause.pass().await);
        }
        self.context.handle.activity().working_since.get_or_insert_with(std::time::Instant::now);
        if self.context.router.successor.initialized() && !self.transaction.is_open() {
            Box::pin(self.follow_move()).await?;
        }
        Ok(())
    }

    /// After each request. A session that `can_give_way` does not know yet whether it has state on its connections.
    pub(super) fn leave(&mut self, can_give_way: bool) {
        if !self.transaction.is_open() && self.portals.is_empty() {
            self.context.handle.activity().working_since = None;
            self.pass.take_if(|_| !can_give_way);
        }
    }

    /// Such a session does not wait for its client's next statement, so that a pool can replace it in time.
    pub(super) fn may_end_with_move(&self) -> bool {
        self.knows_types || self.pass.is_none() && self.transaction.connections.has_slot()
    }

    async fn follow_move(&mut self) -> Result<(), SqlError> {
        let mut router = self.context.router.clone();
        while let Some(next) = router.successor.get() {
            router = next.clone();
        }

        let mut statements = self.statements.iter().filter(|(name, _)| !name.is_empty());
        let mut must_end = self.transaction.connections.has_slot()
            || self.context.direct.is_some()
            || statements.any(|(_, prepared)| prepared.highest_type() >= FIRST_OWN_OID);
        if self.knows_types {
            must_end |= router.catalogs.get(&self.context.database).await.ok().is_none_or(|catalog| {
                let tables: std::collections::HashSet<_> =
                    catalog.snapshot.relations.iter().map(|relation| &relation.path).collect();
                catalog.snapshot.types.iter().any(|own| own.category != 'A' && !tables.contains(&own.path))
            });
        }

        if must_end {
            let why = "terminating connection because the database has moved to new shards";
            return Err(SqlError::fatal(SqlState::ADMIN_SHUTDOWN, why)
                .hint("Connect again. No statement was interrupted."));
        }

        // Several shards cannot plan a statement from a template.
        if let Some(unnamed) = self.statements.get_mut("")
            && let Some(parsed) = unnamed.with_syntax_tree()?
        {
            *unnamed = parsed;
        }

        self.context = Arc::new(self.context.on(router));
        self.transaction.move_to(self.context.clone());
        Ok(())
    }
}
