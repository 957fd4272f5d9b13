//! The extended query protocol: separate messages to parse, bind and execute, in groups that end with Sync.

use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use quartet_pgwire::{
    Backend, Bind, Delivery, Frame, Frontend, Reader, SqlError, SqlState, Subject, put_list,
};
use quartet_plan::{Action, Command, Statement};

use super::Session;
use crate::instance::QueryError;
use crate::session::execute::parts::Source;
use crate::session::execute::prepared::Prepared;
use crate::session::execute::response::{Describe, put_columns, with_rows};
use crate::session::transaction::Kind;

/// Limits the memory of clients that never close their statements or portals.
const OPEN_LIMIT: usize = 10_000;
/// Bytes that a client may send before Sync.
const GROUP_LIMIT: usize = 256 << 20;

pub(super) struct Portal {
    prepared: Arc<Prepared>,
    bind: Bind,
    /// The client has requested a description, which is sent together with the rows.
    pub(super) describe: bool,
    stage: Stage,
    /// The session's counter when it was bound. A rollback to an earlier savepoint closes it.
    pub(super) number: u64,
}

impl Portal {
    /// The client has got all its rows.
    pub(super) fn completed(prepared: Arc<Prepared>, bind: Bind, tag: String, number: u64) -> Self {
        Self { prepared, bind, describe: false, stage: Stage::Started(BytesMut::new(), tag), number }
    }
}

enum Stage {
    Bound,
    /// With the messages that the client has not fetched yet, and the command tag.
    Started(BytesMut, String),
    /// A portal that has rows left, with the messages that come before the rows.
    Open(BytesMut, Vec<Source>),
    Failed,
}

/// What is known about a message's group.
#[derive(Clone, Copy)]
struct Group {
    executions: usize,
    synced: bool,
}

impl Session {
    /// Reads all messages up to Sync or Flush first, to know whether several statements form one transaction.
    pub(super) async fn extended(&mut self, first: Frame<Frontend>) -> Result<(), QueryError> {
        let (mut frames, mut bytes) = (vec![first], 0);
        // It also ends at the data of a COPY.
        let goes_on =
            [Frontend::Parse, Frontend::Bind, Frontend::Describe, Frontend::Execute, Frontend::Close];
        while frames.last().is_some_and(|frame| goes_on.contains(&frame.tag)) {
            let frame = self.client.next().await?;
            bytes += frame.body.len() + size_of::<Frame>();
            if bytes > GROUP_LIMIT {
                return Err(SqlError::fatal(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    format!("more than {} MiB of messages without Sync", GROUP_LIMIT >> 20),
                )
                .into());
            }
            frames.push(frame);
        }
        let executions = frames.iter().filter(|frame| frame.tag == Frontend::Execute).count();
        let group =
            Group { executions, synced: matches!(frames.last(), Some(Frame { tag: Frontend::Sync, .. })) };
        self.client.pending = frames.into();
        while let Some(frame) = self.client.pending.pop_front() {
            match frame.tag {
                Frontend::Sync => self.sync().await?,
                Frontend::Terminate => {
                    return Err(QueryError::Client(std::io::ErrorKind::UnexpectedEof.into()));
                }
                _ if self.skipping => {}
                Frontend::Query => Box::pin(self.simple(frame)).await?,
                Frontend::FunctionCall => Box::pin(self.call_function(frame)).await?,
                _ => {
                    if let Err(error) = self.message_or_batch(frame, group).await {
                        self.skipping = true;
                        self.portals.values_mut().for_each(|portal| portal.describe = false);
                        Box::pin(self.fail(error)).await?;
                    }
                }
            }
        }
        if self.client.out.is_empty() { Ok(()) } else { self.client.flush().await }
    }

    async fn sync(&mut self) -> Result<(), QueryError> {
        let ended = async {
            self.send_description().await?;
            self.transaction.end_implicit(&mut self.client).await
        };
        if let Err(error) = ended.await {
            Box::pin(self.fail(error)).await?;
        }
        self.skipping = false;
        if !self.transaction.is_open() {
            self.portals.clear();
        }
        self.ready().await
    }

    async fn message_or_batch(&mut self, frame: Frame<Frontend>, group: Group) -> Result<(), QueryError> {
        if group.executions > 1 && matches!(frame.tag, Frontend::Parse | Frontend::Bind) {
            self.client.pending.push_front(frame.clone());
            if Box::pin(self.run_batch()).await? {
                return Ok(());
            }
            self.client.pending.pop_front();
        }
        self.message(frame, group).await
    }

    async fn message(&mut self, frame: Frame<Frontend>, group: Group) -> Result<(), QueryError> {
        let mut body = Reader::new(frame.body.clone());
        if frame.tag == Frontend::Execute {
            return self.run_portal(body.text()?, body.u32()?, group).await;
        }
        self.send_description().await?;
        match frame.tag {
            Frontend::Parse => self.parse(body.text()?, &body.text()?, body.list(Reader::u32)?, group).await,
            Frontend::Bind => Ok(self.bind(Bind::read(frame.body)?)?),
            Frontend::Describe => {
                let (kind, name) = (Subject::from(body.u8()?), body.text()?);
                if kind == Subject::Statement {
                    return self.describe_statement(&name).await;
                }
                if self.transaction.cursors.has(&name) {
                    return Box::pin(self.executor().describe_cursor(&name)).await;
                }
                // Usually the next message is Execute, which returns the description together with the rows.
                self.portals.get_mut(&name).ok_or_else(|| no_portal(&name))?.describe = true;
                Ok(())
            }
            Frontend::Close => {
                let (kind, name) = (Subject::from(body.u8()?), body.text()?);
                if kind == Subject::Statement {
                    self.close_statement(&name);
                } else {
                    self.portals.remove(&name);
                }
                Backend::CloseComplete.write(&mut self.client.out);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    async fn parse(
        &mut self,
        name: String,
        text: &str,
        types: Vec<u32>,
        group: Group,
    ) -> Result<(), QueryError> {
        if name.is_empty() {
            self.statements.remove("");
        }
        let mut statements = self.executor().read(text).await?;
        if statements.len() > 1 {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "cannot insert multiple commands into a prepared statement",
            )
            .into());
        }
        let statement = statements.pop().map(|statement| with_whole_text(statement, text));
        let mut prepared = Prepared::new(statement, types, !name.is_empty());
        self.check_not_failed(&prepared)?;
        if let Some(statement) = &prepared.statement {
            self.context.check_support(statement)?;
            if matches!(statement.action, Action::Query | Action::Explain) {
                self.transaction.note_query();
            }
        }
        // This fixes its columns. A statement that is used only once is checked when it runs.
        if prepared.named || group.executions == 0 {
            Box::pin(self.description(&prepared)).await?;
            self.executor().share_number(&mut prepared);
        }
        self.add_statement(name, prepared)?;
        Backend::ParseComplete.write(&mut self.client.out);
        Ok(())
    }

    pub(super) fn add_statement(&mut self, name: String, prepared: Arc<Prepared>) -> Result<(), QueryError> {
        if self.statements.len() >= OPEN_LIMIT {
            return Err(SqlError::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                "too many prepared statements",
            )
            .hint("Close unused prepared statements.")
            .into());
        }
        if self.statements.contains_key(&name) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_PSTATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            )
            .into());
        }
        self.statements.insert(name, prepared);
        Ok(())
    }

    pub(super) fn statement(&self, name: &str) -> Result<Arc<Prepared>, SqlError> {
        let missing = || {
            SqlError::new(
                SqlState::INVALID_SQL_STATEMENT_NAME,
                format!("prepared statement \"{name}\" does not exist"),
            )
        };
        self.statements.get(name).cloned().ok_or_else(missing)
    }

    fn bind(&mut self, bind: Bind) -> Result<(), SqlError> {
        let prepared = self.statement(&bind.statement)?;
        check_parameter_count(&prepared, &bind)?;
        self.check_not_failed(&prepared)?;
        if prepared.statement.is_none() {
            self.transaction.check_usable()?;
        }
        if !bind.portal.is_empty() && self.portals.contains_key(&bind.portal) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{}\" already exists", bind.portal),
            ));
        }
        if self.portals.len() >= OPEN_LIMIT {
            return Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many portals")
                .hint("Close unused portals."));
        }
        self.portals.insert(
            bind.portal.clone(),
            Portal {
                prepared,
                bind,
                describe: false,
                stage: Stage::Bound,
                number: self.transaction.savepoints_made(),
            },
        );
        Backend::BindComplete.write(&mut self.client.out);
        Ok(())
    }

    async fn describe_statement(&mut self, name: &str) -> Result<(), QueryError> {
        let prepared = self.statement(name)?;
        if prepared.statement.as_ref().is_some_and(Statement::returns_result) {
            self.check_not_failed(&prepared)?;
        }
        let description = Box::pin(self.description(&prepared)).await?;
        let out = &mut self.client.out;
        Backend::ParameterDescription
            .write_with(out, |out| put_list(out, &description.parameters, |out, oid| out.put_u32(*oid)));
        Ok(put_columns(out, description.rows.as_ref(), &[])?)
    }

    /// Describes the portal that was not executed after the request.
    async fn send_description(&mut self) -> Result<(), QueryError> {
        let Some(portal) = self.portals.values_mut().find(|portal| portal.describe) else { return Ok(()) };
        portal.describe = false;
        let (prepared, formats) = (portal.prepared.clone(), portal.bind.results.clone());
        if prepared.statement.as_ref().is_some_and(Statement::returns_result) {
            self.check_not_failed(&prepared)?;
        }
        let description = Box::pin(self.description(&prepared)).await?;
        Ok(put_columns(&mut self.client.out, description.rows.as_ref(), &formats)?)
    }

    /// `limit`: maximum number of rows to return; 0 for all.
    async fn run_portal(&mut self, name: String, limit: u32, group: Group) -> Result<(), QueryError> {
        if !self
            .portals
            .get(&name)
            .is_some_and(|portal| portal.describe && matches!(portal.stage, Stage::Bound))
        {
            self.send_description().await?;
        }
        let prepared = self.portals.get(&name).ok_or_else(|| no_portal(&name))?.prepared.clone();
        self.check_not_failed(&prepared)?;
        let action = prepared.statement.as_ref().map(|statement| &statement.action);
        let stands_alone =
            matches!(action, Some(Action::DiscardAll | Action::AllShards(Command::Maintenance)));
        // A result in parts may be too large, and must then have no effect.
        let in_parts = limit > 0 && prepared.statement.as_ref().is_some_and(Statement::returns_result);
        if (!group.synced || group.executions > 1 || in_parts) && !stands_alone {
            self.transaction.begin(Kind::Pipeline);
        }
        let is_first = self.start_portal(&name, in_parts).await?;
        if self.send_open(&name, limit).await? {
            return Ok(());
        }
        // As in PostgreSQL, only a portal with rows can be run again.
        let can_run = is_first || prepared.statement.is_none() || self.has_rows(&name, &prepared).await?;
        let portal = self.portals.get_mut(&name).filter(|_| can_run);
        let Some(Portal { stage: Stage::Started(rest, tag), .. }) = portal else {
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("portal \"{name}\" cannot be run"),
            )
            .into());
        };
        let rows = send_part(&mut self.client.out, rest, (limit > 0).then_some(limit));
        if limit > 0 && rows == limit {
            Backend::PortalSuspended.write(&mut self.client.out);
        } else if tag.is_empty() {
            Backend::EmptyQueryResponse.write(&mut self.client.out);
        } else {
            // The count is that of the last part.
            self.client.complete(&if is_first { tag.clone() } else { with_rows(tag, rows.into()) });
        }
        if !prepared.statement.as_ref().is_none_or(Statement::returns_result) {
            self.portals.remove(&name);
        }
        Ok(())
    }

    async fn has_rows(&mut self, name: &str, prepared: &Prepared) -> Result<bool, QueryError> {
        match self.portals.get(name).map(|portal| &portal.stage) {
            Some(Stage::Started(rest, _)) if rest.is_empty() => {
                Ok(self.description(prepared).await?.rows.is_some())
            }
            _ => Ok(true),
        }
    }

    /// Fetches the next rows from the shards. False if the portal is not open there.
    async fn send_open(&mut self, name: &str, limit: u32) -> Result<bool, QueryError> {
        let Some(portal) = self.portals.get_mut(name) else { return Ok(false) };
        let Stage::Open(before, sources) = &mut portal.stage else { return Ok(false) };
        self.client.out.extend_from_slice(before);
        let mut sources = std::mem::take(sources);
        portal.stage = Stage::Failed;
        let rows = Box::pin(self.executor().send_from(&mut sources, limit)).await?;
        if sources.is_empty() {
            self.client.complete(&format!("SELECT {rows}"));
        } else {
            Backend::PortalSuspended.write(&mut self.client.out);
        }
        if let Some(portal) = self.portals.get_mut(name) {
            portal.stage = Stage::Open(BytesMut::new(), sources);
        }
        Ok(true)
    }

    /// Executes the portal's statement. False if that has happened before. With `in_parts`, the result stays on the shards
    /// or is buffered.
    async fn start_portal(&mut self, name: &str, in_parts: bool) -> Result<bool, QueryError> {
        let Some((name, mut portal)) = self.portals.remove_entry(name) else { return Ok(false) };
        if !matches!(portal.stage, Stage::Bound) {
            self.portals.insert(name, portal);
            return Ok(false);
        }
        let describe = if std::mem::take(&mut portal.describe) { Describe::All } else { Describe::Nothing };
        let only_selects = |it: &Statement| it.action == Action::Query && it.scan.changes == 0;
        if in_parts && portal.prepared.statement.as_ref().is_some_and(only_selects) {
            portal.bind.delivery = Delivery::PartsWanted;
        }
        let before = in_parts.then(|| std::mem::take(&mut self.client.out));
        let was_in_parts = std::mem::replace(&mut self.client.in_parts, in_parts);
        let tag = self.run_statement(&portal.prepared, &portal.bind, describe).await;
        self.client.in_parts = was_in_parts;
        let mut rest =
            before.map(|before| std::mem::replace(&mut self.client.out, before)).unwrap_or_default();
        portal.stage = match (&tag, std::mem::take(&mut self.opened)) {
            (Ok(tag), sources) if sources.is_empty() => Stage::Started(rest, tag.clone()),
            (Ok(_), sources) => Stage::Open(rest, sources),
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
    pub(super) async fn start_bound_reads(&mut self) -> Result<(), QueryError> {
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

/// With what is before the statement, so that positions in errors are right.
pub(super) fn with_whole_text(statement: Statement, text: &str) -> Statement {
    if text.contains(&statement.text) { Statement { text: text.to_owned(), ..statement } } else { statement }
}

pub(super) fn check_parameter_count(prepared: &Prepared, bind: &Bind) -> Result<(), SqlError> {
    let highest =
        prepared.statement.as_ref().filter(|it| it.returns_result()).map_or(0, |it| it.scan.parameters);
    let (given, needed) = (bind.values.len(), prepared.types().len().max(highest.into()));
    if given != needed {
        let why = format!("bind message supplies {given} parameters, but the statement requires {needed}");
        return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, why));
    }
    Ok(())
}

/// Sends messages with up to `limit` rows. Returns the number of rows.
fn send_part(out: &mut BytesMut, rest: &mut BytesMut, limit: Option<u32>) -> u32 {
    let mut rows = 0;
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

fn no_portal(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}
