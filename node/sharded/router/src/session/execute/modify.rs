//! Runs INSERT, UPDATE or DELETE on multiple shards.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quartet_pgwire::{Backend, Field, Frame, Reader, SqlError, SqlState, field_of};
use quartet_plan::catalog::Oids;
use quartet_plan::{Route, Strategy};

use super::fetch::{Filled, not_rewritable};
use super::response::{
    BUFFER_LIMIT, Buffered, Request, buffer, changed_result, note_tag, rows_of, with_rows, without_position,
};
use super::together::Spread;
use super::{Execution, Executor, Planned};
use crate::session::connections::RunOn;
use crate::session::transaction::Kind;
use crate::shards::connection::{QueryError, ServerConnection};

/// The triggers of reference tables accept changes, and add them to the digest.
pub(super) const BEGIN_COPIES: &str = "SET LOCAL quartet.scope = 'copies'; SET LOCAL quartet.digest = ''";
pub(super) const END_COPIES: &str = "SET LOCAL quartet.scope = ''; SHOW quartet.digest";

/// What one shard runs.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) shard: u16,
    pub(super) filled: Filled,
    /// For INSERT: the original position of each of its rows.
    pub(super) rows: Vec<usize>,
}

impl Executor<'_> {
    /// Gives each shard its part of the statement. `shards`: the shards to use; for INSERT, the shard of each row.
    pub(super) async fn modify(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let Execution { statement, bind, .. } = planned.execution;
        let types = &self.describe_to_client(planned.execution).await?.parameters;
        self.transaction.begin(Kind::Statement);
        let timed = self.with_shared_time(statement);

        if let Strategy::Split(insert) = strategy {
            let mut by_shard: BTreeMap<u16, Vec<usize>> = BTreeMap::new();
            for (row, shard) in shards.iter().enumerate() {
                by_shard.entry(*shard).or_default().push(row);
            }

            let part = |(shard, rows): (u16, Vec<usize>)| {
                let sql = timed(statement.depth.with_stack(|| insert.with_rows(&rows))?);
                Ok(Part { shard, filled: Filled::new(sql, types, bind), rows })
            };
            let parts = by_shard.into_iter().map(part).collect::<Result<_, SqlError>>()?;
            return self.change(planned, parts).await;
        }

        let sql = timed(statement.text.clone());
        if !is_broadcast_with_rows(planned, strategy) {
            return self.change_each(planned, &Filled::new(sql, types, bind), shards).await;
        }
        self.broadcast(planned, &sql, types, shards).await
    }

    /// Runs an INSERT whose query returns only rows of its own shard.
    /// The shards work at the same time. The gate stays closed until all have their snapshots.
    pub(super) async fn insert_locally(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let Planned { execution: Execution { statement, bind, .. }, catalog, plan } = planned;
        let types = &self.describe_to_client(planned.execution).await?.parameters;
        self.context.check_space(shards)?;
        self.transaction.begin(Kind::Statement);

        let filled = Filled::new(self.with_shared_time(statement)(self.last_step(sql)), types, bind);
        let connections = self.transaction.enter(shards, RunOn::Primary, planned.needs()).await?;
        self.transaction.before_code(&connections, statement, bind, catalog, plan.effects);

        let router = self.context.router.clone();
        let requests = vec![filled.request(); shards.len()];
        let (gate, oids) = self
            .bind_and_close_gate(&router, Spread::new(catalog, &requests, &connections))
            .await
            .map_err(without_position)?;
        let mut instances = self.transaction.connections.several(&connections);
        let starts =
            instances.iter_mut().zip(&oids).map(|(instance, oids)| start(instance, requests[0], oids));
        let started = futures::future::join_all(starts.collect::<Vec<_>>()).await;
        gate.open().await?;

        let mut space_left = BUFFER_LIMIT;
        let mut responses = Vec::new();
        for ((instance, oids), ended) in instances.into_iter().zip(&oids).zip(started) {
            responses.push(match ended? {
                Some(response) => response,
                None => buffer(&mut self.client.out, instance, oids, &mut space_left).await?,
            });
        }

        if let Some(analysis) = &mut self.analysis {
            for (shard, response) in shards.iter().zip(&mut responses) {
                analysis.add_plan("", *shard, response)?;
            }
        }
        Ok(self.send_rows(responses, Vec::new()))
    }

    /// Runs the same statement on each of the shards.
    pub(super) async fn change_each(
        &mut self,
        planned: Planned<'_>,
        filled: &Filled,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let parts =
            shards.iter().map(|shard| Part { shard: *shard, filled: filled.clone(), rows: Vec::new() });
        self.change(planned, parts.collect()).await.map_err(not_rewritable)
    }

    /// Runs the parts, which must be in the order of their shards, in the current transaction.
    pub(super) async fn change(
        &mut self,
        planned: Planned<'_>,
        parts: Vec<Part>,
    ) -> Result<String, QueryError> {
        let Planned { execution, catalog, plan } = planned;
        let shards: Vec<u16> = parts.iter().map(|part| part.shard).collect();
        if execution.statement.adds_data() {
            self.context.check_space(&shards)?;
        }

        let connections = self.transaction.enter(&shards, RunOn::Primary, planned.needs()).await?;
        self.transaction.before_code(
            &connections,
            execution.statement,
            execution.bind,
            catalog,
            plan.effects,
        );
        let settings = self.transaction.settings_before(&connections, plan.effects).await?;
        let is_reference_table = matches!(plan.route, Route::AllShards(_));
        if is_reference_table {
            self.transaction.note_change_of_copies(catalog);
        }

        let mut space_left = BUFFER_LIMIT;
        let mut responses = Vec::new();
        let mut digests = Vec::new();
        // In the order of the shards, so that a deadlock occurs on one shard, where PostgreSQL detects it.
        for (connection, part) in connections.iter().zip(&parts) {
            let oids = self.context.oids(catalog, connection.shard).await?;
            self.context.handle.interrupts.check()?;
            let sql = self.last_step(&part.filled.sql);
            let instance = self.transaction.connections.get(*connection)?;

            // All copies of a reference table give the same response, so the client gets only the first.
            let is_repetition = is_reference_table && !responses.is_empty();
            let discarded = &mut BytesMut::new();
            let notices = if is_repetition { discarded } else { &mut self.client.out };
            if is_reference_table {
                instance.queue(BEGIN_COPIES)?;
                space_left = BUFFER_LIMIT;
            }

            Request { sql: &sql, ..part.filled.request() }.send(instance, &oids, false).await?;
            let mut response =
                buffer(notices, instance, &oids, &mut space_left).await.map_err(without_position)?;
            if let Some(analysis) = &mut self.analysis {
                analysis.add_plan("", part.shard, &mut response)?;
            }
            if !response.rows.is_empty()
                && !self.client.can_read(response.columns.iter().map(|column| column.oid))
            {
                return Err(changed_result().into());
            }

            note_tag(instance, catalog, &response.tag);
            if is_reference_table {
                digests.push((response.tag.clone(), instance.value(END_COPIES).await?));
            }
            if !is_repetition {
                responses.push(response);
            }
        }

        if digests.iter().any(|digest| *digest != digests[0]) {
            let same_count = digests.iter().all(|(tag, _)| *tag == digests[0].0);
            return Err(copies_differ(same_count).into());
        }
        if plan.effects.changes_session() {
            self.transaction.share_changes(self.client, &connections, &settings).await?;
        }
        Ok(self.send_rows(responses, parts.into_iter().flat_map(|part| part.rows).collect()))
    }

    /// Sends the rows of RETURNING to the client, and returns the tag with the sum of the row counts.
    /// `positions`: the original position of each row.
    fn send_rows(&mut self, responses: Vec<Buffered>, positions: Vec<usize>) -> String {
        let count = responses.iter().map(|response| rows_of(&response.tag)).sum();
        let tag = with_rows(responses.first().map_or("", |response| &response.tag), count);

        let mut rows: Vec<Bytes> = responses.into_iter().flat_map(|response| response.rows).collect();
        if positions.len() == rows.len() {
            let mut sorted: Vec<_> = positions.into_iter().zip(rows).collect();
            sorted.sort_by_key(|(position, _)| *position);
            rows = sorted.into_iter().map(|(_, row)| row).collect();
        }

        for body in rows {
            Frame { tag: Backend::DataRow, body }.write(&mut self.client.out);
        }
        tag
    }
}

/// Whether the shards need fetched rows for their change.
pub(super) fn is_broadcast_with_rows(planned: Planned<'_>, strategy: &Strategy) -> bool {
    matches!(strategy, Strategy::Broadcast) && planned.execution.statement.scan.relations.len() > 1
}

/// Sends the request, and returns `None` when `quartet.started` has run. If the statement ends without that, returns its response.
async fn start(
    instance: &mut ServerConnection,
    request: Request<'_>,
    oids: &Oids,
) -> Result<Option<Buffered>, QueryError> {
    request.send(instance, oids, false).await?;

    let mut response = Buffered::default();
    while let Some(frame) = instance.next_message().await? {
        match frame.tag {
            Backend::NoticeResponse if field_of(&frame.body, Field::Constraint) == "quartet_started" => {
                return Ok(None);
            }
            Backend::DataRow => response.rows.push(frame.body),
            Backend::CommandComplete => response.tag = Reader::new(frame.body).text()?,
            _ => {}
        }
    }
    Ok(Some(response))
}

/// Another number of rows comes from a concurrent transaction, other values from the statement itself.
pub(super) fn copies_differ(same_count: bool) -> SqlError {
    let why = "the statement would change this reference table differently on different shards";
    if same_count {
        return SqlError::unsupported(
            why,
            "The statement and its triggers must compute the same values on each shard.",
        );
    }
    SqlError::new(SqlState::T_R_SERIALIZATION_FAILURE, why)
        .hint("Another transaction may have changed the table at the same time. Try again.")
}
