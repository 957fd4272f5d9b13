//! A portal is a prepared statement with its parameters. Bind creates it, and Execute runs it.
//!
//! A client can ask for the rows in parts. The first Execute runs the statement. The remaining rows wait on the shards
//! ([`Stage::Open`]) or in the router ([`Stage::Started`]).

use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use quartet_pgwire::{Backend, Bind, Delivery, SqlError, SqlState};
use quartet_plan::{Action, Command, Statement};

use super::Session;
use super::extended::{Group, OPEN_LIMIT};
use crate::session::execute::output::parts::send_from;
use crate::session::execute::request::ShardPortal;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::{Describe, put_columns, with_rows};
use crate::session::transaction::Kind;
use crate::shards::connection::Result;

pub(super) struct Portal {
    prepared: Arc<Prepared>,
    bind: Bind,
    /// The client has requested a description, which is sent together with the rows.
    pub(super) describe: bool,
    stage: Stage,
    /// How many savepoints the session had made at Bind. A rollback to one of these closes the portal.
    pub(super) number: u64,
}

impl Portal {
    /// A portal that has sent all its rows to the client.
    pub(super) fn completed(prepared: Arc<Prepared>, bind: Bind, tag: String, number: u64) -> Self {
        Self { prepared, bind, describe: false, stage: Stage::Started(BytesMut::new(), tag), number }
    }
}

enum Stage {
    /// The statement has not run yet.
    Bound,
    /// The statement has run. Has the messages that the client has not fetched yet, and the command tag.
    Started(BytesMut, String),
    /// The rows are fetched from portals on the shards. Has the messages that come before the rows.
    Open(BytesMut, Vec<ShardPortal>),
    Failed,
}

impl Session {
    pub(super) fn bind(&mut self, bind: Bind) -> Result<(), SqlError> {
        let prepared = self.statement(&bind.statement)?;
        check_parameter_count(&prepared, &bind)?;
        self.check_not_failed(&prepared)?;
        if prepared.statement.is_none() {
            self.transaction.check_usable()?;
        }

        if !bind.portal.is_empty() && self.portals.contains_key(&bind.portal) {
            let why = format!("cursor \"{}\" already exists", bind.portal);
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, why));
        }
        if self.portals.len() >= OPEN_LIMIT {
            return Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many portals")
                .hint("Close unused portals."));
        }

        let name = bind.portal.clone();
        let number = self.transaction.savepoints_made();
        let portal = Portal { prepared, bind, describe: false, stage: Stage::Bound, number };
        self.portals.insert(name, Box::new(portal));
        Backend::BindComplete.write(&mut self.client.out);
        Ok(())
    }

    /// Answers a Describe of a portal that was not followed by its Execute.
    pub(super) async fn send_description(&mut self) -> Result<()> {
        let Some(portal) = self.portals.values_mut().find(|portal| portal.describe) else { return Ok(()) };
        portal.describe = false;
        let prepared = portal.prepared.clone();
        let formats = portal.bind.results.clone();

        if prepared.statement.as_ref().is_some_and(Statement::returns_result) {
            self.check_not_failed(&prepared)?;
        }
        let description = Box::pin(self.description(&prepared)).await?;
        Ok(put_columns(&mut self.client.out, description.rows.as_ref(), &formats)?)
    }

    /// Answers an Execute message. `limit` is the maximum number of rows to return, or 0 for all.
    pub(super) async fn run_portal(&mut self, name: String, limit: u32, group: Group) -> Result<()> {
        let describes_with_rows = self
            .portals
            .get(&name)
            .is_some_and(|portal| portal.describe && matches!(portal.stage, Stage::Bound));
        if !describes_with_rows {
            self.send_description().await?;
        }
        let prepared = self.portals.get(&name).ok_or_else(|| no_portal(&name))?.prepared.clone();
        self.check_not_failed(&prepared)?;

        let action = prepared.statement.as_ref().map(|statement| &statement.action);
        let stands_alone =
            matches!(action, Some(Action::DiscardAll | Action::AllShards(Command::Maintenance)));
        // A result in parts may be too large to buffer. Its statement needs a transaction, so that it can then be undone.
        let in_parts = limit > 0 && prepared.statement.as_ref().is_some_and(Statement::returns_result);
        let is_only_execution = group.synced && group.executions <= 1;
        if (!is_only_execution || in_parts) && !stands_alone {
            self.transaction.begin(Kind::Pipeline);
        }

        let is_first = self.start_portal(&name, in_parts).await?;
        if self.send_open(&name, limit).await? {
            return Ok(());
        }

        // As in PostgreSQL, only a portal with rows can be run again.
        let can_run = is_first || prepared.statement.is_none() || self.has_rows(&name, &prepared).await?;
        let portal = self.portals.get_mut(&name).filter(|_| can_run);
        let Some(Stage::Started(rest, tag)) = portal.map(|portal| &mut portal.stage) else {
            let why = format!("portal \"{name}\" cannot be run");
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, why).into());
        };

        let rows = send_part(&mut self.client.out, rest, (limit > 0).then_some(limit));
        if limit > 0 && rows == limit {
            Backend::PortalSuspended.write(&mut self.client.out);
        } else if tag.is_empty() {
            Backend::EmptyQueryResponse.write(&mut self.client.out);
        } else if is_first {
            self.client.complete(tag);
        } else {
            // The count is that of the last part.
            self.client.complete(&with_rows(tag, rows.into()));
        }

        if !prepared.statement.as_ref().is_none_or(Statement::returns_result) {
            self.portals.remove(&name);
        }
        Ok(())
    }

    async fn has_rows(&mut self, name: &str, prepared: &Prepared) -> Result<bool> {
        match self.portals.get(name).map(|portal| &portal.stage) {
            Some(Stage::Started(rest, _)) if rest.is_empty() => {
                Ok(self.description(prepared).await?.rows.is_some())
            }
            _ => Ok(true),
        }
    }

    /// Fetches the next rows from the shards. False if the portal is not open there.
    async fn send_open(&mut self, name: &str, limit: u32) -> Result<bool> {
        let Some(portal) = self.portals.get_mut(name) else { return Ok(false) };
        let Stage::Open(before, on_shards) = &mut portal.stage else { return Ok(false) };
        self.client.out.extend_from_slice(before);
        let mut on_shards = std::mem::take(on_shards);
        portal.stage = Stage::Failed;

        let rows = Box::pin(send_from(&mut self.requester(), &mut on_shards, limit)).await?;
        if on_shards.is_empty() {
            self.client.complete(&format!("SELECT {rows}"));
        } else {
            Backend::PortalSuspended.write(&mut self.client.out);
        }

        if let Some(portal) = self.portals.get_mut(name) {
            portal.stage = Stage::Open(BytesMut::new(), on_shards);
        }
        Ok(true)
    }

    /// Executes the portal's statement. False if that has happened before. With `in_parts`, the result stays on the shards
    /// or is buffered.
    async fn start_portal(&mut self, name: &str, in_parts: bool) -> Result<bool> {
        let Some((name, mut portal)) = self.portals.remove_entry(name) else { return Ok(false) };
        if !matches!(portal.stage, Stage::Bound) {
            self.portals.insert(name, portal);
            return Ok(false);
        }

        let describe = if std::mem::take(&mut portal.describe) { Describe::All } else { Describe::Nothing };
        let only_selects =
            |statement: &Statement| statement.action == Action::Query && statement.scan.changes == 0;
        if in_parts && portal.prepared.statement.as_ref().is_some_and(only_selects) {
            portal.bind.delivery = Delivery::PartsWanted;
        }

        // For a result in parts, the statement writes to an empty buffer, which the portal then keeps.
        let earlier_output = in_parts.then(|| std::mem::take(&mut self.client.out));
        let held_output = std::mem::replace(&mut self.client.holds_output, in_parts);
        let tag = self.run_statement(&portal.prepared, &portal.bind, describe).await;
        self.client.holds_output = held_output;
        let mut rest =
            earlier_output.map_or_default(|output| std::mem::replace(&mut self.client.out, output));

        portal.stage = match (&tag, std::mem::take(&mut self.shard_portals)) {
            (Ok(tag), on_shards) if on_shards.is_empty() => Stage::Started(rest, tag.clone()),
            (Ok(_), on_shards) => Stage::Open(rest, on_shards),
            (Err(_), _) => {
                // The description and the notices come before the error.
                send_part(&mut self.client.out, &mut rest, Some(0));
                Stage::Failed
            }
        };
        self.portals.insert(name, portal);
        tag.map(|_| true)
    }

    /// Before a write: runs the reads that were bound earlier, because they must not see it.
    pub(super) async fn start_bound_reads(&mut self) -> Result<()> {
        let is_read = |statement: &Statement| statement.action == Action::Query && !statement.scan.writes;
        let bound = self.portals.iter().filter(|(_, portal)| {
            matches!(portal.stage, Stage::Bound) && portal.prepared.statement.as_ref().is_some_and(is_read)
        });

        for name in bound.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            Box::pin(self.start_portal(&name, true)).await?;
        }
        Ok(())
    }
}

pub(super) fn check_parameter_count(prepared: &Prepared, bind: &Bind) -> Result<(), SqlError> {
    let query = prepared.statement.as_ref().filter(|statement| statement.returns_result());
    let highest = query.map_or(0, |statement| statement.scan.parameters);
    let given = bind.values.len();
    let needed = prepared.types().len().max(highest.into());

    if given != needed {
        let why = format!("bind message supplies {given} parameters, but the statement requires {needed}");
        return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, why));
    }
    Ok(())
}

/// Moves messages with up to `limit` rows from `rest` to `out`. Returns the number of rows.
fn send_part(out: &mut BytesMut, rest: &mut BytesMut, limit: Option<u32>) -> u32 {
    let mut rows = 0;
    // A message begins with its tag, and four bytes for its length without the tag.
    while let [tag, a, b, c, d, ..] = rest[..] {
        let is_row = Backend::from(tag) == Backend::DataRow;
        if is_row && limit == Some(rows) {
            break;
        }
        rows += u32::from(is_row);
        let length = (1 + u32::from_be_bytes([a, b, c, d]) as usize).min(rest.len());
        out.put_slice(&rest[..length]);
        rest.advance(length);
    }
    rows
}

pub(super) fn no_portal(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}
