//! Passes each kind of statement to the part of the session that runs it.

use std::time::Instant;

use pg_query::NodeEnum;
use quartet_pgwire::{Backend, Bind, SqlError, SqlState, code_of};
use quartet_plan::{Action, Statement, Step};

use super::Session;
use super::extended::no_statement;
use crate::session::context::Context;
use crate::session::execute::commands::cancel::cancel;
use crate::session::execute::commands::cursors::{close_all, close_cursor, fetch_cursor};
use crate::session::execute::request::Execution;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::Describe;
use crate::shards::connection::{QueryError, Result};

impl Session {
    /// Runs a statement that the client has sent, and counts it in the metrics. Returns the command tag.
    pub(super) async fn run_statement(
        &mut self,
        prepared: &Prepared,
        bind: &Bind,
        describe: Describe,
    ) -> Result<String> {
        self.transaction.connections.check_terminated().await?;
        self.transaction.follow_client_check();

        let began = Instant::now();
        let outer_reach = std::mem::take(&mut self.transaction.reach);
        if let Some(statement) = &prepared.statement {
            self.transaction.connections.note_statement(statement);
            self.knows_types |= super::new_shards::reads_types(statement);
        }

        let tag = self.execute(prepared, bind, describe).await;

        let reach = std::mem::replace(&mut self.transaction.reach, outer_reach);
        if self.context.is_measured() {
            self.context.router.metrics.record_statement(reach, began.elapsed());
        }
        // A client that retries a failed statement also runs BEGIN and ROLLBACK, which prove nothing.
        let is_query =
            prepared.statement.as_ref().is_some_and(|statement| matches!(statement.action, Action::Query));
        if is_query && tag.is_ok() {
            self.context.router.reporter.statement_succeeded(reach, &self.context.router.shards);
        }
        tag.map_err(|error| self.with_cause(error, prepared.statement.as_ref()))
    }

    /// Runs a statement and sends its rows. Returns the command tag, which is empty for an empty statement.
    ///
    /// SQL's EXECUTE calls this again for the prepared statement, so the metrics are in [`Self::run_statement`].
    pub(super) async fn execute(
        &mut self,
        prepared: &Prepared,
        bind: &Bind,
        describe: Describe,
    ) -> Result<String> {
        self.check_not_failed(prepared)?;
        self.client.column_types = None;
        if describe == Describe::All && !prepared.statement.as_ref().is_some_and(Statement::returns_result) {
            Backend::NoData.write(&mut self.client.out);
        }
        let Some(statement) = &prepared.statement else { return Ok(String::new()) };

        let execution = Execution { prepared, statement, bind, describe };
        let shards = self.context.router.shards.count();
        self.context.check_support(statement)?;
        self.check_block(statement)?;

        let changes_rows = statement.scan.changes > 0 || is_import(statement);
        if changes_rows && !self.portals.is_empty() {
            self.start_bound_reads().await?;
        }
        if matches!(
            statement.action,
            Action::Deallocate(_) | Action::Prepare | Action::Close | Action::CloseAll
        ) {
            self.transaction.note_query();
        }

        let tag = match &statement.action {
            _ if shards == 1
                && let Some(name) = statement.inner_execute() =>
            {
                let inner = self.statement(name)?;
                Box::pin(self.executor().run_with_prepared(execution, name, &inner)).await?
            }
            Action::Transaction(step) => return self.run_step(step, statement).await,
            Action::Set(name) => {
                Box::pin(self.transaction.set(&mut self.client, statement, name.as_ref())).await?
            }
            Action::DiscardAll => {
                Box::pin(self.transaction.discard_all(&mut self.client)).await?;
                self.statements.clear();
                self.portals.clear();
                "DISCARD ALL".into()
            }
            Action::Declare => {
                let is_portal = self.declares_name_of_portal(statement);
                Box::pin(self.executor().declare(execution, is_portal)).await?
            }
            Action::Fetch => Box::pin(fetch_cursor(&mut self.requester(), execution)).await?,
            Action::Close => {
                if let NodeEnum::ClosePortalStmt(close) = &statement.node
                    && self.portals.remove(&close.portalname).is_none()
                {
                    Box::pin(close_cursor(&mut self.requester(), &close.portalname)).await?;
                }
                "CLOSE CURSOR".into()
            }
            Action::CloseAll => {
                self.portals.clear();
                Box::pin(close_all(&mut self.requester())).await?
            }
            Action::Deallocate(Some(name)) if self.close_statement(name) => "DEALLOCATE".into(),
            Action::Deallocate(Some(name)) => return Err(no_statement(name).into()),
            Action::Deallocate(None) => {
                self.close_named_statements();
                "DEALLOCATE ALL".into()
            }
            Action::Copy => Box::pin(self.executor().copy(execution)).await?,
            Action::Prepare => Box::pin(self.prepare_named(statement)).await?,
            Action::Execute => Box::pin(self.execute_named(execution)).await?,
            Action::Listen => Box::pin(self.transaction.listen(statement)).await?,
            Action::Refused(error) => return Err(error.clone().into()),
            Action::AllShards(command) => Box::pin(self.executor().run_command(execution, *command)).await?,
            Action::FirstShard => self.executor().run_at_home(execution).await?,
            Action::Query
                if statement.only_cancels()
                    && let Some(tag) = Box::pin(cancel(&mut self.requester(), execution)).await? =>
            {
                tag
            }
            Action::Query | Action::Explain => self.executor().run_query(execution).await?,
        };

        self.may_lack_extensions |= statement.concerns_extensions();
        self.record_sample(prepared, bind);
        if shards == 1 {
            self.transaction.follow_definitions(Some(statement)).await;
        }
        self.transaction.end_statement(&mut self.client).await?;
        Ok(tag)
    }

    /// Outside of a transaction block, PostgreSQL rejects some statements and warns about others. The shards cannot do so
    /// in a pipeline, because that is a block there.
    fn check_block(&mut self, statement: &Statement) -> Result<(), SqlError> {
        if let Some(name) = statement.needs_block().filter(|_| self.transaction.is_pipeline()) {
            let why = format!("{name} can only be used in transaction blocks");
            if matches!(statement.action, Action::AllShards(_)) {
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why));
            }
            self.client.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, &why);
        }
        Ok(())
    }

    fn declares_name_of_portal(&self, statement: &Statement) -> bool {
        let NodeEnum::DeclareCursorStmt(declare) = &statement.node else { return false };
        self.portals.contains_key(&declare.portalname)
    }

    pub(super) fn record_sample(&self, prepared: &Prepared, bind: &Bind) {
        let Context { router, database, direct, .. } = &*self.context;
        if let Some(statement) =
            prepared.statement.as_ref().filter(|_| router.samples.is_on() && direct.is_none())
            && self.context.is_measured()
        {
            let has_key = self.transaction.may_have_key();
            router.samples.record(database, &statement.text, bind, prepared.types(), has_key);
        }
    }

    /// A failed transaction accepts only the statements that end the failure.
    pub(super) fn check_not_failed(&self, prepared: &Prepared) -> Result<(), SqlError> {
        match &prepared.statement {
            Some(statement) if !statement.ends_failure() => self.transaction.check_usable(),
            _ => Ok(()),
        }
    }

    /// Returns false if there is no prepared statement with this name.
    pub(super) fn close_statement(&mut self, name: &str) -> bool {
        let Some(prepared) = self.statements.remove(name) else { return false };
        if let Some(number) = prepared.own_number() {
            self.transaction.connections.all().for_each(|instance| instance.close(number));
        }
        true
    }

    fn close_named_statements(&mut self) {
        let names: Vec<String> = self.statements.keys().filter(|name| !name.is_empty()).cloned().collect();
        for name in names {
            self.close_statement(&name);
        }
    }

    /// Runs BEGIN, COMMIT, SAVEPOINT and the like. Portals end with their transaction or savepoint.
    async fn run_step(&mut self, step: &Step, statement: &Statement) -> Result<String> {
        if matches!(step, Step::Commit | Step::Rollback | Step::Prepare) {
            self.portals.clear();
        }
        let tag = self.transaction.step(&mut self.client, step, statement).await?;
        if let (Step::RollbackTo(_), Some(number)) = (step, self.transaction.innermost_savepoint()) {
            self.portals.retain(|_, portal| portal.number < number);
        }
        Ok(tag)
    }

    /// A manager cancels statements that would fill its volume. The client then gets an error that names the volume.
    pub(super) fn with_cause(&self, error: QueryError, statement: Option<&Statement>) -> QueryError {
        let is_canceled =
            matches!(&error, QueryError::Postgres(body) if code_of(body) == SqlState::QUERY_CANCELED);
        let adds_data = statement.is_some_and(|statement| statement.adds_data() || is_import(statement));
        if !is_canceled || !adds_data || self.context.handle.interrupts.reason().is_some() {
            return error;
        }

        let shards: Vec<u16> = (0..self.context.router.shards.count()).collect();
        self.context.check_space(&shards).err().map_or(error, Into::into)
    }
}

fn is_import(statement: &Statement) -> bool {
    matches!(&statement.node, NodeEnum::CopyStmt(copy) if copy.is_from)
}
