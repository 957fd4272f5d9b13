//! Finds the executions in a group of messages that one shard can get as a batch.
//!
//! It only looks at the messages, and changes the session after the batch has run. So a batch can use only the unnamed
//! portal, and parse only the unnamed statement.

use std::sync::Arc;
use std::time::Instant;

use pg_query::NodeEnum;
use quartet_pgwire::{Bind, Frame, Frontend, Reader};

use super::Session;
use super::extended::with_whole_text;
use super::portals::{Portal, check_parameter_count};
use crate::session::execute::commands::batch::{Batch, Call, add_to_batch, run_batch};
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::Describe;
use crate::shards::connection::Result;

/// These two limit the memory for a batch, and the time for planning it.
const CALLS_MAX: usize = 1000;
const BYTES_MAX: usize = 4 << 20;

const DESCRIBE_UNNAMED_PORTAL: &[u8] = b"P\0";

impl Session {
    /// Runs the next messages as a batch. Returns false if they do not form one.
    pub(super) async fn run_batch(&mut self) -> Result<bool> {
        let (mut batch, frames) = self.next_batch().await;
        if batch.len() < 2 {
            return Ok(false);
        }
        self.transaction.connections.check_terminated().await?;

        let began = Instant::now();
        let outer_reach = std::mem::take(&mut self.transaction.reach);
        let tag = run_batch(&mut self.requester(), &mut batch).await;
        let reach = std::mem::replace(&mut self.transaction.reach, outer_reach);

        let mut calls = batch.into_started();
        let took = began.elapsed() / u32::try_from(calls.len().max(1)).unwrap_or(u32::MAX);
        for call in &calls {
            if call.has_parse {
                self.statements.insert(String::new(), call.prepared.clone());
            }
            self.context.router.metrics.record_statement(reach, took);
        }
        let last = calls.last().and_then(|call| call.prepared.statement.as_ref());
        // After an error, the messages are skipped.
        let Some(tag) = tag.map_err(|error| self.with_cause(error, last))? else { return Ok(false) };
        self.client.pending.drain(..frames);
        self.context.router.reporter.statement_succeeded(reach, &self.context.router.shards);

        for call in &calls {
            self.record_sample(&call.prepared, &call.bind);
        }
        if self.context.router.shards.count() == 1 {
            self.transaction.follow_definitions(None).await;
        }
        self.client.complete(&tag);
        if let Some(Call { prepared, bind, .. }) = calls.pop() {
            let portal = Portal::completed(prepared, bind, tag, self.transaction.savepoints_made());
            self.portals.insert(String::new(), Box::new(portal));
        }
        Ok(true)
    }

    /// The batch at the start of the pending messages, and the number of its messages.
    async fn next_batch(&mut self) -> (Batch, usize) {
        let mut batch = Batch::default();
        let has_other_work = self.portals.iter().any(|(name, portal)| !name.is_empty() || portal.describe);
        if has_other_work || self.transaction.check_usable().is_err() {
            return (batch, 0);
        }

        let mut frames = 0;
        let mut bytes = 0;
        let mut unnamed = self.statements.get("").cloned();
        while batch.len() < CALLS_MAX
            && bytes < BYTES_MAX
            && let Some((call, end)) = self.call_at(frames, &mut unnamed)
        {
            if !add_to_batch(&mut self.requester(), &mut batch, call).await {
                break;
            }
            bytes += self.client.pending.range(frames..end).map(|frame| frame.body.len()).sum::<usize>();
            frames = end;
        }
        (batch, frames)
    }

    /// The call that begins at this position of the group, and its end. `None` for other messages, and for all errors.
    fn call_at(&self, start: usize, unnamed: &mut Option<Arc<Prepared>>) -> Option<(Call, usize)> {
        let mut at = start;
        let mut take = |tag: Frontend| {
            let Frame { body, .. } = self.client.pending.get(at).filter(|frame| frame.tag == tag)?;
            at += 1;
            Some(body.clone())
        };
        let parse = take(Frontend::Parse);
        let bind = Bind::read(take(Frontend::Bind)?).ok()?;
        let describe = match take(Frontend::Describe) {
            None => Describe::Nothing,
            Some(body) if body == DESCRIBE_UNNAMED_PORTAL => Describe::All,
            Some(_) => return None,
        };
        let mut execute = Reader::new(take(Frontend::Execute)?);
        let portal = execute.text().ok()?;
        let limit = execute.u32().ok()?;

        let has_parse = parse.is_some();
        if let Some(body) = parse {
            // The batch would not check a statement that it does not run.
            if !bind.statement.is_empty() {
                return None;
            }
            *unnamed = Some(self.parse_unnamed(Reader::new(body))?);
        }
        let prepared = if bind.statement.is_empty() {
            unnamed.clone()?
        } else {
            self.statement(&bind.statement).ok()?
        };
        check_parameter_count(&prepared, &bind).ok()?;

        // JDBC asks for one row of a change that returns none.
        let is_whole = limit == 0 || returns_no_rows(&prepared.statement.as_ref()?.node);
        let is_call = is_whole && portal.is_empty() && bind.portal.is_empty();
        is_call.then_some((Call { prepared, bind, has_parse, describe }, at))
    }

    fn parse_unnamed(&self, mut body: Reader) -> Option<Arc<Prepared>> {
        let name = body.text().ok()?;
        let text = body.text().ok()?;
        let types = body.list(Reader::u32).ok()?;
        if !name.is_empty() {
            return None;
        }

        let [statement] = <[_; 1]>::try_from(self.context.router.parsed.read(&text).ok()?).ok()?;
        Some(Prepared::new(Some(with_whole_text(statement, &text)), types, false))
    }
}

fn returns_no_rows(statement: &NodeEnum) -> bool {
    match statement {
        NodeEnum::InsertStmt(insert) => insert.returning_clause.is_none(),
        NodeEnum::UpdateStmt(update) => update.returning_clause.is_none(),
        NodeEnum::DeleteStmt(delete) => delete.returning_clause.is_none(),
        _ => false,
    }
}
