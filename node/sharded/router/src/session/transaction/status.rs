//! What the other parts of a session can ask about its transaction, and record in it.

use std::sync::Arc;

use quartet_pgwire::{SqlError, SqlState, TransactionStatus};
use quartet_plan::catalog::Catalog;

use super::{Kind, Open, Transaction};
use crate::session::connections::ConnectionKey;
use crate::shards::topology::Role;

impl Transaction {
    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(crate) fn status(&self) -> TransactionStatus {
        match &self.open {
            Some(open) if open.failed => TransactionStatus::Failed,
            Some(_) => TransactionStatus::Open,
            None => TransactionStatus::Idle,
        }
    }

    pub(crate) fn check_usable(&self) -> Result<(), SqlError> {
        if !self.open.as_ref().is_some_and(|transaction| transaction.failed) {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ))
    }

    /// PostgreSQL does not count a pipeline as a transaction block, although it is one on the shards.
    pub(crate) fn is_pipeline(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.kind == Kind::Pipeline)
    }

    pub(crate) fn is_single_statement(&self) -> bool {
        self.open.as_ref().is_some_and(Open::is_single_statement)
    }

    pub(crate) fn has_snapshot(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.has_snapshot)
    }

    pub(crate) fn first_participant(&self) -> Option<ConnectionKey> {
        Some(self.open.as_ref()?.participants.first()?.connection)
    }

    pub(crate) fn uses_replica(&self) -> bool {
        self.open
            .iter()
            .flat_map(|open| &open.participants)
            .any(|participant| participant.connection.role == Role::Replica)
    }

    /// A rollback to a savepoint with this number or a lower one ends what is opened now.
    pub(crate) fn savepoints_made(&self) -> u64 {
        self.counter
    }

    /// The number of the last savepoint that still exists.
    pub(crate) fn innermost_savepoint(&self) -> Option<u64> {
        self.open.as_ref()?.steps.iter().rev().find_map(|step| Some(step.savepoint.as_ref()?.number))
    }

    /// Keeps these cursors open until the transaction has ended.
    pub(crate) fn keep(&mut self, cursors: &[Arc<str>]) {
        self.open.iter_mut().for_each(|open| open.kept.extend_from_slice(cursors));
    }

    pub(crate) fn note_change_of_copies(&mut self, catalog: &Catalog) {
        if let Some(open) = &mut self.open {
            open.copied_triggers = catalog.copied_triggers();
        }
    }

    /// Between transactions, and without connections.
    pub(crate) fn move_to(&mut self, context: Arc<crate::session::context::Context>) {
        self.connections.move_to(context.clone());
        self.context = context;
    }

    pub(crate) fn take_fatal_error(&mut self) -> Option<SqlError> {
        self.fatal_error.take()
    }
}
