//! Asks PostgreSQL for the parameters and columns of a statement.

use std::sync::Arc;

use bytes::BytesMut;
use pg_query::NodeEnum;
use postgres_protocol::message::frontend;
use quartet_pgwire::Subject;
use quartet_plan::catalog::Catalog;
use quartet_plan::{Action, Statement};

use super::prepared::{Described, Description, Prepared};
use super::response::{Describe, changed_result, may_be_from_delay, put_columns};
use super::{Execution, Requester, lacks_types};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::cursors::Cursor;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::{QueryError, Result};
use crate::shards::topology::Role;

impl Requester<'_> {
    /// The statement's parameters and columns. As in PostgreSQL, it is an error if the columns have changed.
    pub(crate) async fn describe(&mut self, prepared: &Prepared) -> Result<Arc<Description>> {
        let Some(statement) = prepared.statement.as_ref().filter(|statement| statement.returns_result())
        else {
            return Ok(Arc::new(Description { parameters: prepared.types(), ..Description::default() }));
        };
        if let NodeEnum::FetchStmt(fetch) = &statement.node {
            return Box::pin(self.describe_fetch(&fetch.portalname, &statement.text)).await.map(Arc::new);
        }

        let catalog = self.catalog().await?;
        let settings = self.transaction.connections.settings.epoch();
        let known = prepared.described().clone();
        if let Some(known) = &known
            && Arc::ptr_eq(&known.catalog, &catalog)
            && known.settings == settings
        {
            return Ok(known.description.clone());
        }

        self.allow_reserve_for(statement);
        let description = Arc::new(if self.may_use_temporary(statement) {
            let home = self.enter_primary(self.context.home(), Needs::SNAPSHOT).await?;
            self.ask_at(home, &statement.text, &prepared.types(), &catalog).await?
        } else {
            self.ask(statement, &prepared.types(), &catalog).await?
        });
        if known.is_some_and(|known| known.description.columns != description.columns) {
            return Err(changed_result().into());
        }

        let described = Described { description: description.clone(), catalog, settings };
        *prepared.described() = Some(described);
        Ok(description)
    }

    /// Asks a shard that the transaction already uses, so that it does not spread to another one.
    async fn ask(&mut self, statement: &Statement, types: &[u32], catalog: &Catalog) -> Result<Description> {
        let sql = &statement.text;
        if let Some(first) = self.transaction.first_participant() {
            // Parse locks the tables. DDL may have them on the first shards, and wait for this transaction on a later one.
            let distributed = statement.scan.relations.iter().map(|(_, name)| name.clone());
            let distributed: Vec<_> =
                distributed.filter(|name| catalog.schema.table(name).is_some()).collect();
            let shard = self.transaction.first_shard_with(&distributed).unwrap_or(first.shard);
            let connection = self.enter_primary(shard, Needs::SNAPSHOT).await?;
            return self.ask_at(connection, sql, types, catalog).await;
        }

        let mut run_on = self.run_on(!self.transaction.is_open());
        let mut tries = 0;
        loop {
            let shard = self.transaction.connections.nearest_shard();
            let connection = self.transaction.connections.connection(shard, run_on).await?;
            if connection.role == Role::Replica && !self.may_describe_on(connection, catalog).await {
                run_on = RunOn::Primary;
                continue;
            }

            match self.ask_at(connection, sql, types, catalog).await {
                Err(error) if connection.role == Role::Replica && may_be_from_delay(&error) => {
                    run_on = RunOn::Primary;
                }
                Err(QueryError::ConnectionLost(_)) if tries < 2 => tries += 1,
                described => return described,
            }
        }
    }

    /// A replica that lacks DDL of the catalog would describe other columns than a primary returns.
    async fn may_describe_on(&mut self, replica: ConnectionKey, catalog: &Catalog) -> bool {
        let has_primary = self.context.router.shards.topology.primary(replica.shard).is_some();
        !has_primary || self.has_replayed(replica, catalog).await.unwrap_or(false)
    }

    /// Lets the instance of this connection describe `sql`.
    pub(crate) async fn ask_at(
        &mut self,
        connection: ConnectionKey,
        sql: &str,
        types: &[u32],
        catalog: &Catalog,
    ) -> Result<Description> {
        let oids = self.context.oids(catalog, connection.shard).await?;
        let mut request = BytesMut::new();
        frontend::parse("", sql, types.iter().map(|oid| oids.to_shard(*oid)), &mut request)?;
        frontend::describe(Subject::Statement.into(), "", &mut request)?;
        frontend::sync(&mut request);

        let instance = self.transaction.connections.get(connection)?;
        // Reading a literal can run the check of a domain. The statement may still be rejected, so that must have no effect.
        let must_undo = !instance.is_busy()
            && catalog.has_code()
            && catalog.snapshot.types.iter().any(|data_type| data_type.base != 0);
        if must_undo {
            instance.queue("BEGIN")?;
        }
        instance.send(&request).await?;
        let description = Description::read(instance, &oids).await;
        if must_undo && instance.query("ROLLBACK").await.is_err() {
            instance.abandon().await;
        }
        description
    }

    /// A cursor that the router does not know may come from a function.
    pub(crate) fn cursor(&self, name: &str) -> Cursor {
        let unknown = || Cursor { shards: vec![self.context.home()], ..Cursor::default() };
        self.transaction.cursors.get(name).cloned().unwrap_or_else(unknown)
    }

    pub(crate) async fn cursor_connection(&mut self, cursor: &Cursor, shard: u16) -> Result<ConnectionKey> {
        self.enter_primary(shard, Needs { snapshot: false, time: cursor.timed }).await
    }

    pub(crate) async fn describe_fetch(&mut self, name: &str, sql: &str) -> Result<Description> {
        let cursor = self.cursor(name);
        let catalog = self.catalog().await?;
        let connection = self.cursor_connection(&cursor, cursor.shards[cursor.position]).await?;
        self.ask_at(connection, sql, &[], &catalog).await
    }

    /// Sends the columns of a statement on multiple shards, if the client expects them.
    pub(crate) async fn describe_to_client(&mut self, execution: Execution<'_>) -> Result<Arc<Description>> {
        let description = self.describe(execution.prepared).await?;
        self.expect_columns(execution);

        let Execution { describe, bind, .. } = execution;
        if describe == Describe::All || (describe == Describe::RowsOnly && description.rows.is_some()) {
            put_columns(&mut self.client.out, description.rows.as_ref(), &bind.results)?;
        }
        Ok(description)
    }

    /// From here on, rows must have the columns with which the statement was described.
    pub(crate) fn expect_columns(&mut self, execution: Execution<'_>) {
        let is_query = execution.statement.action == Action::Query;
        self.client.column_types = execution.prepared.column_types().filter(|_| is_query);
    }

    /// The types of the parameters, as far as they are needed to read the values.
    pub(crate) async fn parameter_types(&mut self, execution: Execution<'_>) -> Result<Vec<u32>> {
        if lacks_types(execution) {
            return Ok(Box::pin(self.describe(execution.prepared)).await?.parameters.clone());
        }
        Ok(execution.prepared.types())
    }
}
