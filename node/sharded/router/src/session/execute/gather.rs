//! Runs a SELECT on multiple shards, in one of three ways:
//!
//! - `Rows`: the client gets the rows of one shard after the other.
//! - `Merged`: each shard computes a partial result, and one PostgreSQL combines them.
//! - `Fetched`: shard 0 runs the statement with rows of the others (`fetch`). This also replaces a merge that is refused.

use std::sync::Arc;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{Backend, Frame, SqlError};
use quartet_plan::catalog::Oids;
use quartet_plan::{Column, Merge, Statement, Stored, Strategy, shared_time};

use super::arrays::arrays;
use super::prepared::Description;
use super::replan::may_lock_targets;
use super::response::{
    BUFFER_LIMIT, Describe, Request, buffer, is_changed_result, is_refusal, is_undefined, put_columns, relay,
    rows_of, without_position,
};
use super::sources::can_read_twice;
use super::together::Spread;
use super::{Execution, Executor, Planned};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::Kind;
use crate::shards::connection::QueryError;

/// Larger results are read again as fetched rows, which the router does not hold. Not all rows can be locked that way.
const MERGED_BYTES_MAX: usize = 16 << 20;

impl Executor<'_> {
    /// Runs the query. A read outside of a transaction is repeated on the primaries if an instance fails.
    pub(super) async fn gather(
        &mut self,
        planned: Planned<'_>,
        mut strategy: &Strategy,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let description = self.describe_to_client(planned.execution).await?;
        let is_own = !self.transaction.is_open();
        let mark = self.client.mark();
        let mut run_on = self.run_on(planned.plan.reads);

        self.check_cursor_on_statistics(planned, strategy)?;
        if self.must_fetch_instead(planned, strategy, &description) {
            strategy = &Strategy::Fetched;
        }
        if planned.execution.statement.adds_data() {
            self.context.check_space(&[0])?;
        }

        let mut tables = self.tables_for_snapshot(planned);
        let mut tries = 0;
        loop {
            let is_fetched = matches!(strategy, Strategy::Fetched);
            let may_write = is_fetched && !planned.plan.reads;
            self.transaction.begin(if may_write { Kind::Statement } else { Kind::Read(run_on) });
            let missing_home = (is_fetched && shards.first() != Some(&0)).then_some(0);
            let shards: Vec<u16> = missing_home.into_iter().chain(shards.iter().copied()).collect();

            let read =
                self.gather_once(planned, strategy, &description, &shards, run_on, tables.as_deref()).await;
            let has_locked = std::mem::take(&mut self.has_locked);
            let error = match read {
                // LOCK needs a privilege on the whole table, and the query only on its columns.
                Err(error) if is_fetched && !has_locked && tables.is_some() && is_undefined(&error) => {
                    self.transaction.roll_back(self.client).await;
                    tables = None;
                    continue;
                }
                // The results cannot be merged. None of them was sent.
                Err(error)
                    if matches!(strategy, Strategy::Merged(_))
                        && (is_refusal(&error) || self.is_cautious()) =>
                {
                    if is_own {
                        self.transaction.roll_back(self.client).await;
                    } else {
                        for instance in self.transaction.connections.all() {
                            instance.skip_responses().await?;
                        }
                    }
                    strategy = &Strategy::Fetched;
                    continue;
                }
                Err(error) if is_own && !may_write => without_position(error),
                read => return read.map_err(without_position),
            };

            tries += 1;
            if !self.may_repeat(&error, tries) || !self.client.withdraw(mark) {
                return Err(error);
            }
            self.transaction.roll_back(self.client).await;
            run_on = RunOn::Primary;
        }
    }

    /// One attempt of [`Self::gather`]. `tables` are from [`Self::tables_for_snapshot`].
    async fn gather_once(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        description: &Description,
        shards: &[u16],
        run_on: RunOn,
        tables: Option<&str>,
    ) -> Result<String, QueryError> {
        let is_fetched = matches!(strategy, Strategy::Fetched);
        if let Some(tables) = tables.filter(|_| is_fetched) {
            self.transaction.lock_for_snapshot(shards, run_on, tables).await?;
            self.has_locked = true;
        }

        let connections = self.transaction.enter(shards, run_on, planned.needs()).await?;
        if !may_lock_targets(planned) && (is_fetched || !self.checks_at_start(planned)) {
            self.confirm_catalog(planned, &connections).await?;
        }
        self.confirm_replicas(planned, strategy, &connections).await?;

        self.transaction.before_code(
            &connections,
            planned.execution.statement,
            planned.execution.bind,
            planned.catalog,
            planned.plan.effects,
        );
        let settings = self.transaction.settings_before(&connections, planned.plan.effects).await?;

        let tag = match strategy {
            Strategy::Merged(merge) => self.try_merge(planned, merge, description, &connections).await?,
            Strategy::Fetched => self.run_fetched(planned, &description.parameters, &connections).await?,
            _ => self.stream(planned, description, &connections).await?,
        };

        if planned.plan.effects.changes_session() {
            self.transaction.share_changes(self.client, &connections, &settings).await?;
        }
        Ok(tag)
    }

    fn check_cursor_on_statistics(&self, planned: Planned<'_>, strategy: &Strategy) -> Result<(), SqlError> {
        if self.opening.is_some()
            && matches!(strategy, Strategy::Rows)
            && planned.execution.statement.reads_statistics()
        {
            let why = "a cursor cannot call this function for quartet.activity or quartet.tables";
            return Err(SqlError::unsupported(why, "Run the query without a cursor."));
        }
        Ok(())
    }

    /// A merge moves each column in an array, and a cursor over several shards cannot scroll.
    fn must_fetch_instead(
        &self,
        planned: Planned<'_>,
        strategy: &Strategy,
        description: &Description,
    ) -> bool {
        let has_array_type = |column: &Column| planned.catalog.snapshot.arrays.contains_key(&column.oid);
        match strategy {
            Strategy::Merged(_) => !description.columns.iter().all(has_array_type),
            Strategy::Rows => self.opening.as_ref().is_some_and(|(_, cursor)| cursor.scroll),
            _ => false,
        }
    }

    /// Whether a read that has failed this often can succeed on other connections.
    fn may_repeat(&self, error: &QueryError, tries: u32) -> bool {
        match error {
            QueryError::ConnectionLost(_) => tries < 3,
            QueryError::Postgres(_) => {
                self.transaction.uses_replica() && self.context.handle.interrupts.reason().is_none()
            }
            QueryError::Router(_) => is_changed_result(error) && self.transaction.uses_replica(),
            QueryError::Client(_) => false,
        }
    }

    /// Sends the columns of a statement on multiple shards, if the client expects them.
    pub(super) async fn describe_to_client(
        &mut self,
        execution: Execution<'_>,
    ) -> Result<Arc<Description>, QueryError> {
        let description = self.describe(execution.prepared).await?;
        self.expect_columns(execution);

        let Execution { describe, bind, .. } = execution;
        if describe == Describe::All || (describe == Describe::RowsOnly && description.rows.is_some()) {
            put_columns(&mut self.client.out, description.rows.as_ref(), &bind.results)?;
        }
        Ok(description)
    }

    /// A function that makes SQL for a shard read the same time on all shards.
    pub(super) fn with_shared_time(&self, statement: &Statement) -> impl Fn(String) -> String + use<> {
        let is_alone = self.transaction.is_single_statement();
        let sent =
            escape_literal(&if is_alone { "-infinity".into() } else { jiff::Timestamp::now().to_string() });
        let timed = statement.scan.timed;
        move |sql| timed.then(|| shared_time(&sql, Some(&sent))).flatten().unwrap_or(sql)
    }

    /// Starts the statement on all connections. One that locks rows waits for [`Self::take_turn`].
    async fn start(
        &mut self,
        planned: Planned<'_>,
        request: Request<'_>,
        connections: &[ConnectionKey],
    ) -> Result<(), QueryError> {
        let requests = vec![request; connections.len()];
        let unchecked = self.checks_at_start(planned).then_some(planned);
        let spread = Spread { unchecked, ..Spread::new(planned.catalog, &requests, connections) };
        self.bind_together(spread, !planned.execution.statement.scan.locks).await
    }

    /// Whether [`Self::start`] checks the catalog of a query whose rows are not fetched. That saves a round trip.
    fn checks_at_start(&self, planned: Planned<'_>) -> bool {
        let is_plain = self.opening.is_none()
            && self.analysis.is_none()
            && !planned.execution.statement.reads_statistics()
            && !self.is_in_parts(planned);
        is_plain && !may_lock_targets(planned) && !self.transaction.uses_replica()
    }

    /// Rows are locked in the order of the shards, so that equal statements do not deadlock.
    async fn take_turn(&mut self, planned: Planned<'_>, connection: ConnectionKey) -> Result<(), QueryError> {
        if planned.execution.statement.scan.locks {
            Request::execute(self.transaction.connections.get(connection)?).await?;
        }
        Ok(())
    }

    /// Passes on the rows of one shard after the other.
    async fn stream(
        &mut self,
        planned: Planned<'_>,
        description: &Description,
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        let Execution { statement, bind, .. } = planned.execution;
        let sql = self.with_shared_time(statement)(statement.text.clone());
        let request = Request { number: None, sql: &sql, types: &description.parameters, bind };

        if self.opening.is_some() {
            return self.open_cursor(planned.catalog, request, connections).await;
        }
        if self.analysis.is_some() || statement.reads_statistics() {
            return Box::pin(self.one_by_one(planned, request, connections)).await;
        }
        if self.is_in_parts(planned) {
            return self.open_parts(planned, request, connections).await;
        }

        for connection in &connections[1..] {
            // Its rows wait unread for as long as those of the shards before it take.
            self.transaction.connections.get(*connection)?.queue("SET LOCAL tcp_user_timeout = 0")?;
        }
        self.start(planned, request, connections).await?;

        let mut count = 0;
        for connection in connections {
            self.take_turn(planned, *connection).await?;
            let oids = self.context.oids(planned.catalog, connection.shard).await?;
            let instance = self.transaction.connections.get(*connection)?;
            count += rows_of(&relay(self.client, instance, &oids, None, Describe::Nothing).await?);
        }
        Ok(format!("SELECT {count}"))
    }

    /// Runs a query that needs no common snapshot.
    async fn one_by_one(
        &mut self,
        planned: Planned<'_>,
        request: Request<'_>,
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        self.set_reporting(planned, connections, true)?;

        let mut count = 0;
        for connection in connections {
            if self.analysis.is_some() {
                let rows = self.analyze_last(planned.catalog, *connection, request).await?;
                self.count_moved(rows);
                continue;
            }
            let oids = self.context.oids(planned.catalog, connection.shard).await?;
            let instance = self.transaction.connections.get(*connection)?;
            request.send(instance, &oids, false).await?;
            count += rows_of(&relay(self.client, instance, &oids, None, Describe::Nothing).await?);
        }

        self.set_reporting(planned, connections, false)?;
        Ok(format!("SELECT {count}"))
    }

    /// Like [`Self::merge`]. The statement becomes cautious after an error that may concern a row outside of its result.
    async fn try_merge(
        &mut self,
        planned: Planned<'_>,
        merge: &Merge,
        description: &Description,
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        let is_trial = merge.computes_unused_rows() && self.begin_trial(planned, connections)?;
        let merged = self.merge(planned, merge, description, connections).await;
        if is_trial {
            self.end_trial(connections, merged.as_ref().err()).await?;
        }
        merged
    }

    /// Lets one PostgreSQL instance combine the rows of all shards.
    async fn merge(
        &mut self,
        planned: Planned<'_>,
        merge: &Merge,
        description: &Description,
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        let Planned { execution: Execution { statement, bind, .. }, catalog, .. } = planned;
        let timed = self.with_shared_time(statement);
        let mut types = description.parameters.clone();

        // Each shard computes a partial result.
        let sql = timed(statement.depth.with_stack(|| merge.partial(&description.columns))?);
        let binary = bind.with_results(vec![1]);
        let partial = Request { number: None, sql: &sql, types: &types, bind: &binary };
        self.start(planned, partial, connections).await?;

        let mut space_left = if statement.scan.locks { BUFFER_LIMIT } else { MERGED_BYTES_MAX };
        let mut responses = Vec::new();
        for connection in connections {
            self.take_turn(planned, *connection).await?;
            let instance = self.transaction.connections.get(*connection)?;
            responses.push(buffer(&mut self.client.out, instance, &Oids::default(), &mut space_left).await?);
        }
        if self.analysis.is_some() {
            self.count_moved(responses.iter().map(|response| response.rows.len()).sum());
            self.note_line(format!("  Merge from each shard: {sql}"));
            for connection in connections.iter().filter(|_| can_read_twice(planned)) {
                Box::pin(self.analyze_again(catalog, *connection, partial)).await?;
            }
        }

        // The first shard combines the partial results. It gets each of their columns as an array parameter.
        let (Some(connection), Some(first)) = (connections.first(), responses.first()) else {
            return Ok(String::new());
        };
        let columns = first.columns.clone();
        let oids = self.context.oids(catalog, connection.shard).await?;
        let sql = timed(statement.depth.with_stack(|| {
            merge.combined(&description.columns, &columns, types.len() + 1, Stored::default())
        })?);
        for column in &columns {
            let unknown = || SqlError::unsupported("a column cannot move in an array", "");
            types.push(catalog.array_of(oids.to_client(column.oid)).ok_or_else(unknown)?);
        }
        let bind = bind.and(arrays(responses, &columns)?);
        let request = Request { number: None, sql: &sql, types: &types, bind: &bind };

        if self.analysis.is_some() {
            return Box::pin(self.analyze_last(catalog, *connection, request)).await.map(|_| String::new());
        }
        if self.opening.is_some() {
            check_column_types(&self.ask_at(*connection, &sql, &types, catalog).await?.columns, description)?;
            let names: Vec<_> =
                description.columns.iter().map(|column| escape_identifier(&column.name)).collect();
            let sql = format!("SELECT * FROM ({sql}) AS merged ({})", names.join(", "));
            return self.open_cursor(catalog, Request { sql: &sql, ..request }, &[*connection]).await;
        }

        let instance = self.transaction.connections.get(*connection)?;
        request.send(instance, &oids, false).await?;
        space_left = BUFFER_LIMIT;
        let combined = buffer(&mut self.client.out, instance, &oids, &mut space_left).await?;
        check_column_types(&combined.columns, description)?;
        for body in combined.rows {
            Frame { tag: Backend::DataRow, body }.write(&mut self.client.out);
        }
        Ok(combined.tag)
    }
}

/// The combined result must have the types with which the client's statement was described.
fn check_column_types(combined: &[Column], description: &Description) -> Result<(), SqlError> {
    let described = description.columns.iter().map(|column| column.oid);
    if combined.iter().map(|column| column.oid).eq(described) {
        return Ok(());
    }

    let why = "an expression has a different result type on multiple shards";
    Err(SqlError::unsupported(why, "Cast it to the type that you need."))
}
