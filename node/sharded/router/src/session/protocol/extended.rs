//! The extended query protocol: separate messages to parse, bind and execute, in groups that end with Sync.

use std::sync::Arc;

use bytes::BufMut;
use quartet_pgwire::{Backend, Bind, Frame, Frontend, Reader, SqlError, SqlState, Subject, put_list};
use quartet_plan::{Action, Statement};

use super::Session;
use super::portals::no_portal;
use crate::session::execute::commands::cursors::describe_cursor;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::put_columns;
use crate::shards::connection::{QueryError, Result};

/// Limits the memory of clients that never close their statements or portals.
pub(super) const OPEN_LIMIT: usize = 10_000;
/// Bytes that a client may send before Sync.
const GROUP_LIMIT: usize = 256 << 20;

/// What is known about a message's group.
#[derive(Clone, Copy)]
pub(super) struct Group {
    /// The number of its Execute messages.
    pub(super) executions: usize,
    /// Its last message is Sync.
    pub(super) synced: bool,
}

impl Session {
    /// Reads all messages up to Sync or Flush first, to know whether several statements form one transaction.
    pub(super) async fn extended(&mut self, first: Frame<Frontend>) -> Result<()> {
        let mut frames = vec![first];
        let mut bytes = 0;
        // Any other message ends the group, also the data of a COPY.
        let goes_on =
            [Frontend::Parse, Frontend::Bind, Frontend::Describe, Frontend::Execute, Frontend::Close];
        while frames.last().is_some_and(|frame| goes_on.contains(&frame.tag)) {
            let frame = self.client.next().await?;
            bytes += frame.body.len() + size_of::<Frame>();
            if bytes > GROUP_LIMIT {
                let why = format!("more than {} MiB of messages without Sync", GROUP_LIMIT >> 20);
                return Err(SqlError::fatal(SqlState::PROGRAM_LIMIT_EXCEEDED, why).into());
            }
            frames.push(frame);
        }

        let executions = frames.iter().filter(|frame| frame.tag == Frontend::Execute).count();
        let synced = matches!(frames.last(), Some(Frame { tag: Frontend::Sync, .. }));
        let group = Group { executions, synced };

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

    /// Ends a group, and commits its transaction unless the client has begun that with BEGIN.
    async fn sync(&mut self) -> Result<()> {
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

    /// Runs a batch if one begins with this message. Otherwise handles only the message.
    async fn message_or_batch(&mut self, frame: Frame<Frontend>, group: Group) -> Result<()> {
        if group.executions > 1 && matches!(frame.tag, Frontend::Parse | Frontend::Bind) {
            self.client.pending.push_front(frame.clone());
            if Box::pin(self.run_batch()).await? {
                return Ok(());
            }
            self.client.pending.pop_front();
        }
        self.message(frame, group).await
    }

    async fn message(&mut self, frame: Frame<Frontend>, group: Group) -> Result<()> {
        let mut body = Reader::new(frame.body.clone());
        if frame.tag == Frontend::Execute {
            return self.run_portal(body.text()?, body.u32()?, group).await;
        }

        self.send_description().await?;
        match frame.tag {
            Frontend::Parse => self.parse(body.text()?, &body.text()?, body.list(Reader::u32)?, group).await,
            Frontend::Bind => Ok(self.bind(Bind::read(frame.body)?)?),
            Frontend::Describe => {
                let kind = Subject::from(body.u8()?);
                let name = body.text()?;
                if kind == Subject::Statement {
                    return self.describe_statement(&name).await;
                }
                if self.transaction.cursors.has(&name) {
                    return Box::pin(describe_cursor(&mut self.requester(), &name)).await;
                }
                // Usually the next message is Execute, which returns the description together with the rows.
                self.portals.get_mut(&name).ok_or_else(|| no_portal(&name))?.describe = true;
                Ok(())
            }
            Frontend::Close => {
                let kind = Subject::from(body.u8()?);
                let name = body.text()?;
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

    async fn parse(&mut self, name: String, text: &str, types: Vec<u32>, group: Group) -> Result<()> {
        if name.is_empty() {
            self.statements.remove("");
        }

        // Several executions may form a batch, which needs the syntax tree.
        let mut statements = if name.is_empty() && group.executions == 1 {
            self.requester().read_unnamed(text).await?
        } else {
            self.requester().read(text).await?
        };
        if statements.len() > 1 {
            let why = "cannot insert multiple commands into a prepared statement";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, why).into());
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

        // The description fixes the statement's columns. A statement that is used only once is checked when it runs.
        if prepared.named || group.executions == 0 {
            Box::pin(self.description(&prepared)).await?;
            self.requester().share_number(&mut prepared);
        }

        self.add_statement(name, prepared)?;
        Backend::ParseComplete.write(&mut self.client.out);
        Ok(())
    }

    pub(super) fn add_statement(&mut self, name: String, prepared: Arc<Prepared>) -> Result<()> {
        if self.statements.len() >= OPEN_LIMIT {
            return Err(SqlError::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                "too many prepared statements",
            )
            .hint("Close unused prepared statements.")
            .into());
        }
        if self.statements.contains_key(&name) {
            let why = format!("prepared statement \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_PSTATEMENT, why).into());
        }

        self.statements.insert(name, prepared);
        Ok(())
    }

    pub(super) fn statement(&self, name: &str) -> Result<Arc<Prepared>, SqlError> {
        self.statements.get(name).cloned().ok_or_else(|| no_statement(name))
    }

    async fn describe_statement(&mut self, name: &str) -> Result<()> {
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
}

/// Gives the statement the whole text of its message, so that positions in errors are right.
pub(super) fn with_whole_text(statement: Statement, text: &str) -> Statement {
    if text.contains(&statement.text) { Statement { text: text.to_owned(), ..statement } } else { statement }
}

pub(super) fn no_statement(name: &str) -> SqlError {
    let why = format!("prepared statement \"{name}\" does not exist");
    SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, why)
}
