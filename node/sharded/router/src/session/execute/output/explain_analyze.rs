//! EXPLAIN ANALYZE over several shards. The statement runs as usual, but its last step returns plans instead of rows.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quartet_pgwire::{Reader, SqlError};
use quartet_plan::Fetch;
use quartet_plan::catalog::Catalog;

use super::Output;
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::Requester;
use crate::session::execute::request::response::{BUFFER_LIMIT, Buffered, Request, buffer};
use crate::shards::connection::Result;

#[derive(Default)]
pub(crate) struct Analysis {
    /// EXPLAIN with the client's options.
    command: String,
    lines: Vec<String>,
    /// The rows that the router has read from the shards.
    moved: usize,
    /// The time of the queries that have run a second time to show their plans.
    repeated: Duration,
}

impl Analysis {
    pub(crate) fn new(command: &str) -> Self {
        Self { command: command.to_owned(), ..Self::default() }
    }

    pub(crate) fn finish(mut self, elapsed: Duration) -> Vec<String> {
        let time_ms = elapsed.saturating_sub(self.repeated).as_secs_f64() * 1e3;
        self.lines
            .extend([format!("Rows moved: {}", self.moved), format!("Execution Time: {time_ms:.3} ms")]);
        self.lines
    }

    pub(crate) fn add_merge(&mut self, sql: &str, responses: &[Buffered]) {
        self.moved += responses.iter().map(|response| response.rows.len()).sum::<usize>();
        self.lines.push(format!("  Merge from each shard: {sql}"));
    }

    /// Takes the lines of a plan out of the response. Its tag gets the number of rows that the plan has returned.
    pub(crate) fn add_plan(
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

    /// Runs the last step, and returns the number of rows in its result.
    pub(crate) async fn analyze_last(
        &mut self,
        requester: &mut Requester<'_>,
        catalog: &Catalog,
        connection: ConnectionKey,
        request: Request<'_>,
    ) -> Result<usize> {
        let mut response = self.explain_at(requester, catalog, connection, request).await?;
        let rows = returned_rows(&response);
        self.add_plan("", connection.shard, &mut response)?;
        Ok(rows)
    }

    /// Repeats a query whose rows were needed.
    pub(crate) async fn analyze_again(
        &mut self,
        requester: &mut Requester<'_>,
        catalog: &Catalog,
        connection: ConnectionKey,
        request: Request<'_>,
    ) -> Result<()> {
        let began = Instant::now();
        let mut response = self.explain_at(requester, catalog, connection, request).await?;
        self.repeated += began.elapsed();
        self.add_plan("  ", connection.shard, &mut response)?;
        Ok(())
    }

    async fn explain_at(
        &self,
        requester: &mut Requester<'_>,
        catalog: &Catalog,
        connection: ConnectionKey,
        request: Request<'_>,
    ) -> Result<Buffered> {
        let sql = [&self.command, request.sql].concat();
        let oids = requester.send(catalog, connection, Request { sql: &sql, ..request }).await?;
        buffer(&mut BytesMut::new(), requester.instance(connection)?, &oids, &mut BUFFER_LIMIT.clone()).await
    }
}

impl Output {
    /// The SQL of a last step: with EXPLAIN, if the statement is analyzed.
    pub(crate) fn last_step(&self, sql: &str) -> String {
        if let Self::Analysis(analysis) = self { [&analysis.command, sql].concat() } else { sql.to_owned() }
    }

    pub(crate) fn count_moved(&mut self, rows: usize) {
        if let Self::Analysis(analysis) = self {
            analysis.moved += rows;
        }
    }

    pub(crate) fn note_line(&mut self, line: String) {
        if let Self::Analysis(analysis) = self {
            analysis.lines.push(line);
        }
    }

    pub(crate) fn note_source(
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
}

/// The first line of a plan ends with `rows=N loops=1`.
fn returned_rows(plan: &Buffered) -> usize {
    let top = plan.rows.first().map_or_default(|row| String::from_utf8_lossy(row));
    top.rsplit("rows=").next().and_then(|rest| rest.split([' ', '.']).next()?.parse().ok()).unwrap_or(0)
}

pub(crate) fn source_line(plan: &Fetch, at: usize) -> String {
    let from = if plan.sources[at].is_sharded { "each shard" } else { "one shard" };
    format!("  Fetch from {from}: {}  -- #{}", plan.sources[at].shown(), at + 1)
}

pub(crate) fn numbers(sources: &BTreeSet<usize>) -> String {
    sources.iter().map(|at| format!("#{}", at + 1)).collect::<Vec<_>>().join(", ")
}
