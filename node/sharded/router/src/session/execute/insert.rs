//! Runs an INSERT whose rows shard 0 must compute first, and keeps values of sequences from being used twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use quartet_pgwire::{SqlError, Type};
use quartet_plan as plan;
use quartet_plan::catalog::Oids;
use quartet_plan::{Effects, Evaluation, Parameters, Route};

use super::arrays::Array;
use super::fetch::{Filled, not_rewritable, read_batches, request_batch};
use super::modify::Part;
use super::{Execution, Executor, Planned};
use crate::guard;
use crate::instance::QueryError;
use crate::session::connections::Connection;
use crate::session::transaction::Kind;

/// A sequence writes its advance to the WAL once for many values, maybe in another transaction that never commits. This
/// makes the transaction one that has written on shard 0, so its commit waits until all earlier WAL is safe there.
const WRITE_WAL: &str = "SELECT pg_catalog.pg_logical_emit_message(true, 'quartet', '')";

impl Executor<'_> {
    pub(super) async fn insert_evaluated(&mut self, planned: Planned<'_>) -> Result<String, QueryError> {
        let Planned { execution: Execution { statement, bind, .. }, catalog, .. } = planned;
        let (schema, description) = (&catalog.schema, self.describe_to_client(planned.execution).await?);
        let (evaluation, types) = (Evaluation::new(schema, statement)?, &description.parameters);
        self.transaction.begin(Kind::Statement);
        let mut width = 0;
        if let Some(probe) = statement.depth.with_stack(|| evaluation.probe())? {
            let first = self.transaction.enter_for_more(&[0], false).await?[0];
            width = self.ask_at(first, &probe, types, catalog).await?.columns.len();
        }
        let (query, insert) = statement.depth.with_stack(|| evaluation.statements(width, types.len() + 1))?;
        let rows = self.evaluate(planned, &query, types).await?;
        let (table, mut homeless) = (evaluation.table, None);
        let mut arrays: BTreeMap<u16, (Array, Vec<usize>)> = BTreeMap::new();
        for (at, (key, row)) in rows.into_iter().enumerate() {
            // Without a place, the constraint of shard 0 rejects the row.
            let place = table.place(key.as_deref().and_then(|key| std::str::from_utf8(key).ok()));
            let shard = place.map_err(|error| homeless = homeless.take().or(Some(error))).unwrap_or(0);
            let (array, positions) = arrays.entry(shard).or_insert_with(no_rows);
            array.push(Some(&row));
            positions.push(at);
        }
        if arrays.is_empty() {
            arrays.insert(0, no_rows());
        }
        let insert = self.with_shared_time(statement)(insert);
        let part = |(shard, (array, rows))| Part {
            shard,
            filled: Filled::new(insert.clone(), types, bind, vec![array]),
            rows,
        };
        let mut parts: Vec<Part> = arrays.into_iter().map(part).collect();
        if table.placement.sharding.is_none() {
            parts = (0..schema.shards).map(|shard| Part { shard, ..parts[0].clone() }).collect();
        } else if parts.len() > 1 {
            table.check_triggers()?;
        }
        self.change(planned, parts)
            .await
            .map_err(|error| homeless.filter(|_| guard::is_violation(&error)).map_or(error, Into::into))
    }

    /// Before a statement that may use a sequence, on shard 0 and inside a transaction.
    pub(super) fn secure_sequences(&mut self, effects: Effects, first: Connection) -> Result<(), QueryError> {
        if effects.has_any(Effects::SEQUENCE) {
            self.transaction.connections.get(first)?.queue(WRITE_WAL)?;
        }
        Ok(())
    }

    /// Returns the key and the values of each row.
    async fn evaluate(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        types: &[u32],
    ) -> Result<Vec<(Option<Bytes>, Bytes)>, QueryError> {
        let (Planned { execution, catalog, .. }, query) = (planned, plan::read_one(sql)?);
        let plan = plan::with_views_as_tables(&catalog.schema, &query)?;
        if catalog.schema.changes_distributed(&query.scan) {
            let why = "INSERT with computed rows cannot change a sharded or reference table in WITH";
            return Err(SqlError::unsupported(why, "Run the statements separately.").into());
        }
        let mut shards = match &plan.route {
            Route::Sharded { keys, .. } => {
                keys.shards(&catalog.schema, Parameters { bind: execution.bind, types })
            }
            _ => Vec::new(),
        };
        if shards.first() != Some(&0) {
            shards.insert(0, 0);
        }
        let connections = self.transaction.enter_for_more(&shards, query.scan.timed || catalog.timed).await?;
        self.transaction.before_code(
            &connections[..1],
            execution.statement,
            execution.bind,
            catalog,
            plan.effects,
        );
        let sql = self.with_shared_time(&query)(sql.to_owned());
        let mut filled = match shards[..] {
            [_] => Filled::new(sql, types, execution.bind, Vec::new()),
            _ => self.fetch(planned, &sql, types, &connections, true).await?,
        };
        filled.bind.results = vec![1];
        self.secure_sequences(plan.effects, connections[0])?;
        let instance = self.transaction.connections.get(connections[0])?;
        filled.request().parse(instance, &Oids::default()).await.map_err(not_rewritable)?;
        filled.request().bind(instance, &Oids::default()).await?;
        request_batch(instance).await?;
        let mut rows = Vec::new();
        let add = |key, row| {
            rows.push((key, row));
            Ok(())
        };
        read_batches(&mut self.client.out, instance, &mut 0, add).await?;
        if plan.effects.changes_session() {
            self.transaction.share_settings(self.client, connections[0]).await?;
        }
        Ok(rows)
    }
}

fn no_rows() -> (Array, Vec<usize>) {
    (Array::new(Type::RECORD.oid()), Vec::new())
}
