//! Fetches the rows that a statement needs from several shards, and runs the statement with them.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use bytes::Bytes;
use quartet_pgwire::{Bind, Field, Reader, SqlError, SqlState, field_of};
use quartet_plan::catalog::Oids;
use quartet_plan::{Column, Fetch, Site, Stored, only_reads};

use super::response::{Describe, Request, relay};
use super::spool::{HELD_BYTES_MAX, Spool, in_portal, read_rows, request_rows};
use super::{Execution, Executor, Planned};
use crate::instance::QueryError;
use crate::session::connections::Connection;

/// PostgreSQL has no statistics of fetched rows, and may take many for one. Above this product of the two largest sources,
/// it must not join them in a nested loop.
const PAIRS_MAX: usize = 1_000_000;

/// A statement with the rows that it reads among its parameters.
#[derive(Clone)]
pub(super) struct Filled {
    pub(super) sql: String,
    pub(super) types: Vec<u32>,
    pub(super) bind: Bind,
    /// The shards keep stored rows as long as these names exist.
    pub(super) cursors: Vec<Arc<str>>,
    /// The number of rows of each source.
    pub(super) rows: Vec<usize>,
}

/// A statement whose rows are to be fetched.
pub(super) struct Fetching<'a> {
    planned: Planned<'a>,
    sql: &'a str,
    types: &'a [u32],
    /// Of the statement's shards. The first has the tables that are not sharded.
    connections: &'a [Connection],
    /// Those that will run the statement.
    readers: &'a [Connection],
    described: HashMap<String, Vec<Column>>,
    pub(super) plan: Fetch,
}

impl Filled {
    pub(super) fn new(sql: String, types: &[u32], bind: &Bind) -> Self {
        Self { sql, types: types.to_vec(), bind: bind.and(Vec::new()), cursors: Vec::new(), rows: Vec::new() }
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
        let (filled, home) =
            (self.fetch_to_home(planned, &sql, types, connections).await?, &connections[..1]);
        self.secure_sequences(planned.plan.effects, home[0])?;
        let restore = self.avoid_loops(planned, &filled, home[0]).await?;
        let is_held = self.opening.as_ref().is_some_and(|(_, cursor)| cursor.hold);
        let tag = if is_held && !filled.cursors.is_empty() {
            self.open_computed_cursor(planned.catalog, filled.request(), home[0]).await
        } else if self.opening.is_some() {
            self.transaction.keep(&filled.cursors);
            self.open_cursor(planned.catalog, filled.request(), home).await
        } else if self.is_in_parts(planned) {
            self.transaction.keep(&filled.cursors);
            let execution = Execution { describe: Describe::Nothing, ..planned.execution };
            self.open_parts(Planned { execution, ..planned }, filled.request(), home).await
        } else {
            let instance = self.transaction.connections.get(home[0])?;
            filled.request().send(instance, &Oids::default(), false).await?;
            relay(self.client, instance, &Oids::default(), None, Describe::Nothing).await
        }
        .map_err(not_rewritable)?;
        if let Some(sql) = restore {
            self.transaction.connections.get(home[0])?.queue(&sql)?;
        }
        Ok(tag)
    }

    /// Changes settings of PostgreSQL's planner if that is needed. Returns the statement that restores them.
    pub(super) async fn avoid_loops(
        &mut self,
        planned: Planned<'_>,
        filled: &Filled,
        reader: Connection,
    ) -> Result<Option<String>, QueryError> {
        let mut rows = filled.rows.clone();
        rows.sort_unstable();
        // The settings would apply to the statements of a function, too.
        let is_plain = planned.execution.statement.scan.functions.iter().all(|name| only_reads(name));
        if !is_plain || !matches!(rows[..], [.., second, first] if first.saturating_mul(second) > PAIRS_MAX) {
            return Ok(None);
        }
        let sql = "SHOW enable_nestloop; SHOW jit; SET LOCAL enable_nestloop = off; SET LOCAL jit = off";
        let before = self.transaction.connections.get(reader)?.query(sql).await?.concat();
        Ok(before
            .first()
            .zip(before.last())
            .map(|(loops, jit)| format!("SET LOCAL enable_nestloop = {loops}; SET LOCAL jit = {jit}")))
    }

    /// Reads the rows for `sql`, which will run on shard 0, the first connection.
    pub(super) async fn fetch_to_home(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        types: &[u32],
        connections: &[Connection],
    ) -> Result<Filled, QueryError> {
        let fetching = self.plan_fetch(planned, sql, types, connections, &connections[..1]).await?;
        self.lock_targets(&fetching).await?;
        Ok(self.fetch(&fetching).await?.0)
    }

    pub(super) async fn plan_fetch<'a>(
        &mut self,
        planned: Planned<'a>,
        sql: &'a str,
        types: &'a [u32],
        connections: &'a [Connection],
        readers: &'a [Connection],
    ) -> Result<Fetching<'a>, QueryError> {
        let mut fetching = Fetching {
            planned,
            sql,
            types,
            connections,
            readers,
            described: HashMap::new(),
            plan: Fetch::default(),
        };
        loop {
            fetching.plan = self.plan_with(&fetching, &[])?;
            if fetching.plan.undescribed.is_empty() {
                return Ok(fetching);
            }
            for query in &fetching.plan.undescribed {
                let description = self
                    .ask_at(connections[0], query, types, planned.catalog)
                    .await
                    .map_err(not_rewritable)?;
                fetching.described.insert(query.clone(), description.columns);
            }
        }
    }

    fn plan_with(&self, fetching: &Fetching<'_>, stored: &[Stored]) -> Result<Fetch, SqlError> {
        let catalog = fetching.planned.catalog;
        let site = Site {
            parameters: fetching.types.len(),
            sees_first_shard: fetching.readers.len() == 1 && self.transaction.has_snapshot(),
            temporary: self.temporary,
            described: &fetching.described,
            array_of: &|oid| catalog.array_of(oid),
            stored,
        };
        Fetch::new(&catalog.schema, fetching.sql, site)
    }

    /// The statement gets a later snapshot. It must not judge new rows of its target by old rows of its sources.
    pub(super) async fn lock_targets(&mut self, fetching: &Fetching<'_>) -> Result<(), QueryError> {
        if !fetching.plan.changed.is_empty()
            && !fetching.plan.sources.is_empty()
            && !self.transaction.has_snapshot()
        {
            let lock = format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", fetching.plan.changed.join(", "));
            for reader in fetching.readers {
                self.transaction.connections.get(*reader)?.query(&lock).await?;
            }
        }
        Ok(())
    }

    /// Reads the rows in the current transaction. Also returns a hash of them that does not depend on their order.
    pub(super) async fn fetch(&mut self, fetching: &Fetching<'_>) -> Result<(Filled, u64), QueryError> {
        let Fetching { planned: Planned { execution, catalog, .. }, types, connections, readers, .. } =
            *fetching;
        let (mut open, queries): (Vec<Connection>, Vec<String>) = connections
            .iter()
            .filter_map(|it| Some((*it, fetching.plan.query(*it == connections[0])?)))
            .unzip();
        let bind = &in_portal(execution.bind.with_results(vec![1]));
        let requests: Vec<_> = queries.iter().map(|sql| Request { number: None, sql, types, bind }).collect();
        self.bind_together(catalog, &requests, &open).await.map_err(not_rewritable)?;
        let mut spools: Vec<Spool> =
            fetching.plan.sources.iter().map(|source| Spool::new(&source.carriers)).collect();
        let (portal, mut hash) = (bind.server_portal(), 0_u64);
        while !open.is_empty() {
            self.context.handle.interrupts.check()?;
            // Rows are locked in the order of the shards, so that equal statements do not deadlock.
            let asked = open[..if execution.statement.scan.locks { 1 } else { open.len() }].to_vec();
            for connection in &asked {
                request_rows(self.transaction.connections.get(*connection)?, portal, asked.len()).await?;
            }
            for connection in asked {
                let oids = self.context.oids(catalog, connection.shard).await?;
                let add = |source: Option<Bytes>, row: Bytes| {
                    let source = Reader::new(source.unwrap_or_default()).u32()?;
                    hash = hash
                        .wrapping_add(BuildHasherDefault::<DefaultHasher>::new().hash_one((source, &row)));
                    spools.get_mut(source as usize).map_or(Ok(()), |spool| spool.push(oids.record(row)?))
                };
                if !read_rows(
                    &mut self.client.out,
                    self.transaction.connections.get(connection)?,
                    portal,
                    add,
                )
                .await?
                {
                    open.retain(|it| *it != connection);
                }
            }
            let is_full = spools.iter().map(|spool| spool.held_bytes).sum::<usize>() > HELD_BYTES_MAX;
            for spool in &mut spools {
                if is_full || (open.is_empty() && spool.stored.batches > 0) {
                    self.store(spool, catalog, readers).await?;
                }
            }
        }
        let stored: Vec<Stored> = spools.iter().map(|spool| spool.stored).collect();
        let sql = if stored.iter().all(|it| it.batches == 0) {
            fetching.plan.sql.clone()
        } else {
            self.plan_with(fetching, &stored)?.sql
        };
        let mut filled = Filled::new(sql, types, execution.bind);
        for spool in spools {
            spool.fill(&mut filled);
        }
        Ok((filled, hash))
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
