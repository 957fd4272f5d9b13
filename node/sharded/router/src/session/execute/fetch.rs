//! Fetches the rows that a statement needs from several shards, and runs the statement with them.

use bytes::{Bytes, BytesMut};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Bind, Field, Reader, SqlError, SqlState, Type, field_of};
use quartet_plan::catalog::Oids;
use quartet_plan::{Fetch, Site};

use super::arrays::Array;
use super::response::{BUFFER_LIMIT, Describe, Request, relay};
use super::{Executor, Planned};
use crate::instance::{Instance, QueryError};
use crate::session::connections::Connection;

/// Rows per request, so that a table beyond the limit is not read to its end.
const BATCH_ROWS: i32 = 10_000;

/// A statement with the rows that it reads among its parameters.
#[derive(Clone)]
pub(super) struct Filled {
    pub(super) sql: String,
    pub(super) types: Vec<u32>,
    pub(super) bind: Bind,
}

impl Filled {
    /// PostgreSQL infers the types of the arrays from the statement.
    pub(in crate::session) fn new(sql: String, types: &[u32], bind: &Bind, arrays: Vec<Array>) -> Self {
        let types = types.iter().copied().chain(arrays.iter().map(|_| 0)).collect();
        Self { sql, types, bind: bind.and(arrays.into_iter().map(|array| Some(array.finish())).collect()) }
    }

    pub(super) fn request(&self) -> Request<'_> {
        Request { number: None, sql: &self.sql, types: &self.types, bind: &self.bind }
    }
}

impl Executor<'_> {
    /// Runs the statement on shard 0, which must be the first connection.
    pub(super) async fn run_fetched(
        &mut self,
        planned: Planned<'_>,
        types: &[u32],
        connections: &[Connection],
    ) -> Result<String, QueryError> {
        let statement = planned.execution.statement;
        let sql = self.with_shared_time(statement)(statement.text.clone());
        let filled = self.fetch(planned, &sql, types, connections, true).await?;
        self.secure_sequences(planned.plan.effects, connections[0])?;
        if self.opening.is_some() {
            return self
                .open_cursor(planned.catalog, filled.request(), &connections[..1])
                .await
                .map_err(not_rewritable);
        }
        let instance = self.transaction.connections.get(connections[0])?;
        filled.request().send(instance, &Oids::default(), false).await?;
        let tag = relay(self.client, instance, &Oids::default(), None, Describe::Nothing).await;
        tag.map_err(not_rewritable)
    }

    /// Reads the rows for `sql` in the current transaction. `on_first_shard`: it will run only on shard 0.
    pub(super) async fn fetch(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        types: &[u32],
        connections: &[Connection],
        on_first_shard: bool,
    ) -> Result<Filled, QueryError> {
        let has_snapshot = self.transaction.has_snapshot();
        let site = Site {
            parameters: types.len(),
            sees_first_shard: on_first_shard && has_snapshot,
            temporary: self.temporary,
        };
        let (fetch, bind) = (Fetch::new(&planned.catalog.schema, sql, site)?, planned.execution.bind);
        if !fetch.changed.is_empty() && !fetch.sources.is_empty() && !has_snapshot {
            // The statement gets a later snapshot. It must not judge new rows of its target by old rows of its sources.
            let lock = format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", fetch.changed.join(", "));
            for connection in if on_first_shard { &connections[..1] } else { connections } {
                self.transaction.connections.get(*connection)?.query(&lock).await?;
            }
        }
        let (connections, queries): (Vec<Connection>, Vec<String>) =
            connections.iter().filter_map(|it| Some((*it, fetch.query(*it == connections[0])?))).unzip();
        let in_binary = bind.with_results(vec![1]);
        let requests: Vec<_> =
            queries.iter().map(|sql| Request { number: None, sql, types, bind: &in_binary }).collect();
        self.bind_together(planned.catalog, &requests, &connections).await.map_err(not_rewritable)?;
        // Rows are locked in the order of the shards, so that equal statements do not deadlock.
        let locks = planned.execution.statement.scan.locks;
        for connection in connections.iter().filter(|_| !locks) {
            request_batch(self.transaction.connections.get(*connection)?).await?;
        }
        let mut arrays: Vec<Array> = fetch.sources.iter().map(|_| Array::new(Type::RECORD.oid())).collect();
        let mut fetched_bytes = 0;
        for connection in connections {
            if locks {
                request_batch(self.transaction.connections.get(connection)?).await?;
            }
            let oids = self.context.oids(planned.catalog, connection.shard).await?;
            let add = |source: Option<Bytes>, row: Bytes| {
                let source = Reader::new(source.unwrap_or_default()).u32()? as usize;
                let row = oids.record(row)?;
                arrays.get_mut(source).into_iter().for_each(|array| array.push(Some(&row)));
                Ok(())
            };
            read_batches(
                &mut self.client.out,
                self.transaction.connections.get(connection)?,
                &mut fetched_bytes,
                add,
            )
            .await?;
        }
        Ok(Filled::new(fetch.sql, types, bind, arrays))
    }
}

/// Asks for the next rows of the bound query.
pub(super) async fn request_batch(instance: &mut Instance) -> Result<(), QueryError> {
    let mut out = BytesMut::new();
    frontend::execute("", BATCH_ROWS, &mut out)?;
    frontend::sync(&mut out);
    Ok(instance.send(&out).await?)
}

/// Reads the requested batch and all later ones of a query that returns a label and a row. `size` counts their bytes.
pub(super) async fn read_batches(
    notices: &mut BytesMut,
    instance: &mut Instance,
    size: &mut usize,
    mut add: impl FnMut(Option<Bytes>, Bytes) -> Result<(), SqlError>,
) -> Result<(), QueryError> {
    loop {
        let mut has_more = false;
        while let Some(frame) = instance.next_message().await.map_err(not_rewritable)? {
            *size += frame.body.len();
            match frame.tag {
                _ if *size > BUFFER_LIMIT => {}
                Backend::DataRow => {
                    let mut body = Reader::new(frame.body);
                    body.u16()?;
                    add(body.value()?, body.value()?.unwrap_or_default())?;
                }
                Backend::NoticeResponse => frame.write(notices),
                Backend::PortalSuspended => has_more = true,
                _ => {}
            }
        }
        if *size > BUFFER_LIMIT {
            let why = format!(
                "the statement needs more than {} MiB of rows from other shards, the most that the router fetches",
                BUFFER_LIMIT >> 20
            );
            let hint = "Add conditions that compare the columns of one table with constants, or use fewer columns. \
                        EXPLAIN shows what is fetched.";
            return Err(SqlError::unsupported(why, hint).into());
        }
        if !has_more {
            return Ok(());
        }
        request_batch(instance).await?;
    }
}

/// PostgreSQL has accepted the statement as the client wrote it. If it rejects the rewritten one, the statement uses
/// something that only a real table has.
pub(super) fn not_rewritable(error: QueryError) -> QueryError {
    let is_in_function =
        matches!(&error, QueryError::Postgres(body) if !field_of(body, Field::Where).is_empty());
    let codes = [SqlState::SYNTAX_ERROR, SqlState::GROUPING_ERROR, SqlState::UNDEFINED_COLUMN];
    // Such as `aclitem`.
    let lacks_format = matches!(&error, QueryError::Postgres(body) if ["getTypeBinaryOutputInfo", "array_send"].contains(&&field_of(body, Field::Routine)[..]));
    if is_in_function || !(lacks_format || codes.contains(&error.code())) {
        return error;
    }
    let why = format!("this statement is not supported with rows of several shards: {}", error.describe());
    SqlError::unsupported(why, "Restrict every sharded table to one value of its sharding column.").into()
}
