//! EXPLAIN ANALYZE over several shards. The statement runs as usual, but its last step returns plans instead of rows.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quartet_pgwire::{Reader, SqlError};
use quartet_plan::catalog::Catalog;
use quartet_plan::{Action, Fetch, explained, read_one};

use super::explain::{numbers, source_line};
use super::prepared::Prepared;
use super::response::{BUFFER_LIMIT, Buffered, Describe, Request, buffer, without_position};
use super::{Execution, Executor, Planned};
use crate::session::connections::ConnectionKey;
use crate::shards::connection::QueryError;

#[derive(Default)]
pub(super) struct Analysis {
    /// EXPLAIN with the client's options.
    command: String,
    lines: Vec<String>,
    /// The rows that the router has read from the shards.
    moved: usize,
    /// The time of the queries that have run a second time to show their plans.
    repeated: Duration,
}

impl Analysis {
    /// Takes the lines of a plan out of the response. Its tag gets the number of rows that the plan has returned.
    pub(super) fn add_plan(
        &mut self,
        indent: &str,
        shard: u16,
        response: &mut Buffered,
    ) -> Result<(), SqlError> {
        response.tag = format!("EXPLAIN {}", returned_rows(response));
        self.lines.push(format!("{indent}  On shard {shard}:"));
        for row in response.rows.drain(..) {
            let line = Reader::new(row).list(Reader::value)?.pop().flatten().unwrap_or_default();
            self.lines.push(format!("{indent}    {}", String::from_utf8_lossy(&line)));
        }
        Ok(())
    }
}

impl Executor<'_> {
    /// Returns the lines that follow the route.
    pub(super) async fn analyze(
        &mut self,
        planned: Planned<'_>,
        types: &[u32],
    ) -> Result<Vec<String>, QueryError> {
        let (command, text) = explained(&planned.execution.statement.text).unwrap_or_default();
        let statement = &read_one(text)?;
        if statement.action != Action::Query {
            let why = "EXPLAIN ANALYZE of this command is not supported on multiple shards";
            return Err(SqlError::unsupported(why, "Explain its query.").into());
        }
        let prepared = &Prepared::new(Some(statement.clone()), types.to_vec(), false);
        let bind = &planned.execution.bind.with_results(Vec::new());
        let execution = Execution { prepared, statement, bind, describe: Describe::Nothing };
        self.analysis = Some(Box::new(Analysis { command: command.to_owned(), ..Analysis::default() }));
        let began = Instant::now();
        let done = Box::pin(self.run_planned(Planned { execution, ..planned })).await;
        let Analysis { mut lines, moved, repeated, .. } = *self.analysis.take().unwrap_or_default();
        done.map_err(without_position)?;
        lines.push(format!("Rows moved: {moved}"));
        lines.push(format!(
            "Execution Time: {:.3} ms",
            began.elapsed().saturating_sub(repeated).as_secs_f64() * 1e3
        ));
        Ok(lines)
    }

    /// The SQL of a last step: with EXPLAIN, if the statement is analyzed.
    pub(super) fn last_step(&self, sql: &str) -> String {
        [self.analysis.as_ref().map_or("", |it| &it.command), sql].concat()
    }

    pub(super) fn count_moved(&mut self, rows: usize) {
        self.analysis.iter_mut().for_each(|it| it.moved += rows);
    }

    pub(super) fn note_line(&mut self, line: String) {
        if let Some(analysis) = &mut self.analysis {
            analysis.lines.push(line);
        }
    }

    pub(super) fn note_source(
        &mut self,
        plan: &Fetch,
        source: usize,
        drivers: &BTreeSet<usize>,
        rows: usize,
    ) {
        self.note_line(source_line(plan, source));
        let restricted =
            if drivers.is_empty() { String::new() } else { format!(", restricted by {}", numbers(drivers)) };
        self.note_line(format!("    Rows: {rows}{restricted}"));
    }

    /// Runs the last step, and returns the number of rows in its result.
    pub(super) async fn analyze_last(
        &mut self,
        catalog: &Catalog,
        connection: ConnectionKey,
        request: Request<'_>,
    ) -> Result<usize, QueryError> {
        let mut response = self.explain_at(catalog, connection, request).await?;
        let rows = returned_rows(&response);
        self.analysis.iter_mut().try_for_each(|it| it.add_plan("", connection.shard, &mut response))?;
        Ok(rows)
    }

    /// Repeats a query whose rows were needed.
    pub(super) async fn analyze_again(
        &mut self,
        catalog: &Catalog,
        connection: ConnectionKey,
        request: Request<'_>,
    ) -> Result<(), QueryError> {
        let began = Instant::now();
        let mut response = self.explain_at(catalog, connection, request).await?;
        if let Some(analysis) = &mut self.analysis {
            analysis.repeated += began.elapsed();
            analysis.add_plan("  ", connection.shard, &mut response)?;
        }
        Ok(())
    }

    async fn explain_at(
        &mut self,
        catalog: &Catalog,
        connection: ConnectionKey,
        request: Request<'_>,
    ) -> Result<Buffered, QueryError> {
        let (sql, oids) = (self.last_step(request.sql), self.context.oids(catalog, connection.shard).await?);
        let instance = self.transaction.connections.get(connection)?;
        Request { sql: &sql, ..request }.send(instance, &oids, false).await?;
        buffer(&mut BytesMut::new(), instance, &oids, &mut BUFFER_LIMIT.clone()).await
    }
}

/// The first line of a plan ends with `rows=N loops=1`.
fn returned_rows(plan: &Buffered) -> usize {
    let top = plan.rows.first().map(|row| String::from_utf8_lossy(row)).unwrap_or_default();
    top.rsplit("rows=").next().and_then(|rest| rest.split([' ', '.']).next()?.parse().ok()).unwrap_or(0)
}
