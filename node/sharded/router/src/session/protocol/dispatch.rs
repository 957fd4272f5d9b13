//! Passes each kind of statement to the part of the session that runs it.

use std::time::Instant;

use pg_query::NodeEnum;
use quartet_pgwire::{Backend, Bind, SqlError, SqlState, code_of};
use quartet_plan::{Action, Statement, Step};

use super::Session;
use crate::instance::QueryError;
use crate::session::context::Context;
use crate::session::execute::Execution;
use crate::session::execute::prepared::Prepared;
use crate::session::execute::response::Describe;

impl Session {
    /// Like [`Self::execute`], for a statement of the client itself.
    pub(super) async fn run_statement(
        &mut self,
        prepared: &Prepared,
        bind: &Bind,
        describe: Describe,
    ) -> Result<String, QueryError> {
        self.transaction.connections.check_terminated().await?;
        self.transaction.follow_client_check();
        let (began, outer) = (Instant::now(), std::mem::take(&mut self.transaction.reach));
        if let Some(statement) = &prepared.statement {
            self.transaction.connections.note_statement(statement);
            self.knows_types |= super::new_shards::reads_types(statement);
        }
        let tag = self.execute(prepared, bind, describe).await;
        self.context
            .router
            .metrics
            .record_statement(std::mem::replace(&mut self.transaction.reach, outer), began.elapsed());
        tag.map_err(|error| self.with_cause(error, prepared.statement.as_ref()))
    }

    /// Sends the rows, and returns the command tag. It is empty for an empty statement.
    pub(super) async fn execute(
        &mut self,
        prepared: &Prepared,
        bind: &Bind,
        describe: Describe,
    ) -> Result<String, QueryError> {
        self.check_not_failed(prepared)?;
        self.client.column_types = None;
        if describe == Describe::All && !prepared.statement.as_ref().is_some_and(Statement::returns_result) {
            Backend::NoData.write(&mut self.client.out);
        }
        let Some(statement) = &prepared.statement else { return Ok(String::new()) };
        let execution = Execution { prepared, statement, bind, describe };
        let shards = self.context.router.shards.count();
        self.context.check_support(statement)?;
        if let Some(name) = statement.needs_block().filter(|_| self.transaction.is_pipeline()) {
            let why = format!("{name} can only be used in transaction blocks");
            if matches!(statement.action, Action::AllShards(_)) {
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
            }
            self.client.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, &why);
        }
        if (statement.scan.changes > 0 || is_import(statement)) && !self.portals.is_empty() {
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
                let is_portal = matches!(&statement.node, NodeEnum::DeclareCursorStmt(it) if self.portals.contains_key(&it.portalname));
                Box::pin(self.executor().declare(execution, is_portal)).await?
            }
            Action::Fetch => Box::pin(self.executor().fetch_cursor(execution)).await?,
            Action::Close => {
                if let NodeEnum::ClosePortalStmt(close) = &statement.node
                    && self.portals.remove(&close.portalname).is_none()
                {
                    Box::pin(self.executor().close_cursor(&close.portalname)).await?;
                }
                "CLOSE CURSOR".into()
            }
            Action::CloseAll => {
                self.portals.clear();
                Box::pin(self.executor().close_all()).await?
            }
            Action::Deallocate(Some(name)) if self.close_statement(name) => "DEALLOCATE".into(),
            Action::Deallocate(Some(name)) => {
                return Err(SqlError::new(
                    SqlState::INVALID_SQL_STATEMENT_NAME,
                    format!("prepared statement \"{name}\" does not exist"),
                )
                .into());
            }
            Action::Deallocate(None) => {
                for name in
                    self.statements.keys().filter(|name| !name.is_empty()).cloned().collect::<Vec<_>>()
                {
                    self.close_statement(&name);
                }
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
                    && let Some(tag) = Box::pin(self.executor().cancel(execution)).await? =>
            {
                tag
            }
            Action::Query | Action::Explain => self.executor().run_query(execution).await?,
        };
        self.may_lack_extensions |= statement.concerns_extensions();
        self.record_sample(prepared, bind);
        if shards == 1 {
            self.transaction.follow_definitions().await?;
        }
        self.transaction.end_statement(&mut self.client).await?;
        Ok(tag)
    }

    pub(super) fn record_sample(&self, prepared: &Prepared, bind: &Bind) {
        let Context { router, database, direct, .. } = &*self.context;
        if let Some(statement) =
            prepared.statement.as_ref().filter(|_| router.samples.is_on() && direct.is_none())
        {
            let has_key = self.transaction.may_have_key();
            router.samples.record(database, &statement.text, bind, prepared.types(), has_key);
        }
    }

    pub(super) fn check_not_failed(&self, prepared: &Prepared) -> Result<(), SqlError> {
        match &prepared.statement {
            Some(statement) if !statement.ends_failure() => self.transaction.check_usable(),
            _ => Ok(()),
        }
    }

    pub(super) fn close_statement(&mut self, name: &str) -> bool {
        let Some(prepared) = self.statements.remove(name) else { return false };
        if let Some(number) = prepared.own_number() {
            self.transaction.connections.all().for_each(|instance| instance.close(number));
        }
        true
    }

    /// Portals end with their transaction or savepoint.
    async fn run_step(&mut self, step: &Step, statement: &Statement) -> Result<String, QueryError> {
        if matches!(step, Step::Commit | Step::Rollback | Step::Prepare) {
            self.portals.clear();
        }
        let tag = self.transaction.step(&mut self.client, step, statement).await?;
        if let (Step::RollbackTo(_), Some(number)) = (step, self.transaction.innermost_savepoint()) {
            self.portals.retain(|_, portal| portal.number < number);
        }
        Ok(tag)
    }

    /// A manager cancels statements that would fill its volume.
    pub(super) fn with_cause(&self, error: QueryError, statement: Option<&Statement>) -> QueryError {
        let is_canceled =
            matches!(&error, QueryError::Postgres(body) if code_of(body) == SqlState::QUERY_CANCELED);
        let adds_data = statement.is_some_and(|it| it.adds_data() || is_import(it));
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
