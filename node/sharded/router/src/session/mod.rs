//! The session of one client: prepared statements, settings, transaction and connections to instances.
//!
//! Sessions share connections between transactions. `sharing` keeps them from seeing each other's state.

mod arrays;
mod client;
mod connections;
mod copy;
mod cursors;
mod defaults;
mod define;
mod execute;
mod explain;
mod extended;
mod fetch;
mod filter;
mod gather;
mod insert;
mod introspect;
mod listen;
mod modify;
mod named;
mod now;
mod participants;
mod parts;
mod prepared;
mod response;
mod sharing;
mod startup;
mod state;
mod temporary;
mod transaction;
mod views;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::BufMut;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::guard;
use crate::instance::{Credentials, QueryError, transaction_lost};
use crate::metrics::{Counted, Reach};
use crate::server::{Router, stopped};
use crate::sessions::{Handle, Interrupt};
use crate::shards::Usage;
use crate::wire::{
    Backend, Bind, Delivery, Field, Frame, Frontend, Reader, SqlError, SqlState, TransactionStatus, code_of,
    field_of, with_position,
};
use client::Client;
use connections::Connections;
use extended::Portal;
use prepared::Prepared;
use response::Describe;
use sharing::Residue;
pub(crate) use sharing::SequenceReaders;
use state::State;
use transaction::{Kind, Transaction};

pub(crate) struct Session {
    router: Arc<Router>,
    /// The only shard of a client with direct access.
    direct: Option<u16>,
    client: Client,
    credentials: Credentials,
    database: String,
    connections: Connections,
    /// By name. The unnamed statement has an empty name.
    statements: HashMap<String, Arc<Prepared>>,
    portals: HashMap<String, Portal>,
    /// The portals of shards that the current execution has opened.
    opened: Vec<parts::Source>,
    transaction: Option<Transaction>,
    state: State,
    /// Names of the temporary relations that it may have on shard 0.
    temporary: std::collections::BTreeSet<String>,
    residue: Residue,
    /// Of the current statement.
    reach: Reach,
    cursors: cursors::Cursors,
    listening: listen::Listening,
    /// Last number of a statement or savepoint.
    counter: u64,
    /// WAL position of the client's last write to each shard. It reads only from replicas that have reached it.
    written: HashMap<u16, u64>,
    handle: Arc<Handle>,
    /// After an error, messages are skipped until Sync.
    skipping: bool,
    /// The session has lost a part of its state, and ends with this error.
    doomed: Option<SqlError>,
}

/// Serves one client until it disconnects.
pub(crate) async fn serve(
    router: Arc<Router>,
    stream: TcpStream,
    direct: Option<u16>,
    slot: Option<OwnedSemaphorePermit>,
    stops: watch::Receiver<u32>,
) {
    let ended = match Box::pin(startup::start_session(router, stream, direct, slot.is_some())).await {
        Ok(Some(session)) => Box::pin(session.run(stops)).await,
        Ok(None) => Ok(None),
        Err(error) => Err(error),
    };
    match ended {
        Ok(Some(client)) => Box::pin(client.linger()).await,
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "client disconnected"),
    }
}

impl Session {
    /// Returns the client if it has ended the session itself.
    async fn run(mut self, mut stops: watch::Receiver<u32>) -> io::Result<Option<Client>> {
        let (pool, _client) = (self.router.pool.clone(), Counted::new(&self.router.metrics.clients));
        let mut stop = std::pin::pin!(stopped(&mut stops));
        let last = loop {
            if let Some(error) = self.doomed.take() {
                break error;
            }
            let (home, can_give_way, grace) = (self.home(), self.rest(), self.grace());
            let is_outdated = can_give_way && self.connections.all().any(|it| it.is_outdated());
            let wanted = async {
                if let Some(until) = grace {
                    tokio::time::sleep_until(until.into()).await;
                }
                if !is_outdated {
                    pool.until_wanted().await;
                }
            };
            let frame = tokio::select! {
                biased;
                () = self.connections.until_lost(home), if self.state.holds_locks => break state::locks_lost(),
                () = &mut stop, if self.transaction.is_none() => {
                    break SqlError::fatal(SqlState::ADMIN_SHUTDOWN, "terminating connection because the router is shutting down");
                }
                () = wanted, if can_give_way => {
                    Box::pin(self.give_way()).await;
                    continue;
                }
                notifications = self.listening.next(), if self.transaction.is_none() => {
                    match notifications {
                        Ok(notifications) => self.client.forward(&notifications),
                        Err(error) => break error,
                    }
                    self.client.flush().await.map_err(|error| io::Error::other(error.describe()))?;
                    continue;
                }
                frame = self.client.frames.next() => frame,
            };
            let frame = match frame {
                Ok(Some(frame)) if frame.tag != Frontend::Terminate => frame,
                Ok(_) => {
                    if can_give_way {
                        Box::pin(self.give_way()).await;
                    }
                    return Ok(Some(self.client));
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    break SqlError::fatal(SqlState::PROTOCOL_VIOLATION, error.to_string());
                }
                Err(error) => return Err(error),
            };
            // As in PostgreSQL, a request to cancel has no effect on an idle session.
            self.handle.interrupts.take();
            self.handle.activity().busy_since = Some(Instant::now());
            self.connections.set_usage(Usage::Active);
            let ended = match frame.tag {
                Frontend::Query if self.skipping => Ok(()),
                Frontend::Query => self.simple(frame).await,
                Frontend::Parse
                | Frontend::Bind
                | Frontend::Describe
                | Frontend::Execute
                | Frontend::Close
                | Frontend::Flush
                | Frontend::Sync => self.extended(frame).await,
                // Remaining messages of a COPY that was rejected.
                Frontend::CopyData | Frontend::CopyDone | Frontend::CopyFail => Ok(()),
                _ => break SqlError::fatal(SqlState::PROTOCOL_VIOLATION, "invalid frontend message type"),
            };
            self.handle.activity().busy_since = None;
            self.client.shrink();
            match ended {
                Ok(()) => {}
                Err(QueryError::Client(error)) => return Err(error),
                Err(QueryError::Router(error)) if error.fatal => break error,
                Err(other) => return Err(io::Error::other(other.describe())),
            }
        };
        last.write(&mut self.client.out);
        self.client.close().await.map(|()| None)
    }

    /// The shard that has the unsharded tables, the sequences and the advisory locks.
    fn home(&self) -> u16 {
        self.direct.unwrap_or(0)
    }

    /// Runs a simple query. Several statements form one transaction, unless they contain transaction commands.
    async fn simple(&mut self, frame: Frame<Frontend>) -> Result<(), QueryError> {
        self.statements.remove("");
        self.portals.remove("");
        if let Err(error) = self.simple_statements(frame).await {
            self.fail(error).await?;
        }
        self.ready().await
    }

    async fn simple_statements(&mut self, frame: Frame<Frontend>) -> Result<(), QueryError> {
        let text = Reader::new(frame.body).text()?;
        if let Some(prepared) = self.prepare_by_template(&text).await? {
            let mut bind = Bind::default();
            // Without a backslash, no setting can make PostgreSQL see more than one statement.
            bind.delivery = if text.contains('\\') { Delivery::Whole } else { Delivery::Simple };
            let tag = self.run_statement(&prepared, &bind, Describe::RowsOnly).await?;
            self.end_implicit().await?;
            self.client.complete(&tag);
            return Ok(());
        }
        let statements = self.read(&text).await?;
        if statements.is_empty() {
            Backend::EmptyQueryResponse.write(&mut self.client.out);
        }
        let count = statements.len();
        for (number, statement) in (1..).zip(statements) {
            if count > 1 {
                self.begin(Kind::Message);
            }
            let offset = statement.offset;
            let prepared = self.prepare(Some(statement), Vec::new(), false);
            let tag = self.run_statement(&prepared, &Bind::default(), Describe::RowsOnly).await.map_err(
                |error| match error {
                    QueryError::Postgres(body) => QueryError::Postgres(with_position(&body, Some(offset))),
                    other => other,
                },
            )?;
            if number == count {
                self.end_implicit().await?;
            }
            self.client.complete(&tag);
        }
        Ok(())
    }

    /// Like [`Self::execute`], for a statement of the client itself.
    async fn run_statement(
        &mut self,
        prepared: &Prepared,
        bind: &Bind,
        describe: Describe,
    ) -> Result<String, QueryError> {
        let (began, outer) = (Instant::now(), std::mem::take(&mut self.reach));
        if let Some(statement) = &prepared.statement {
            self.note_statement(statement);
        }
        let tag = self.execute(prepared, bind, describe).await;
        self.router.metrics.record_statement(std::mem::replace(&mut self.reach, outer), began.elapsed());
        tag
    }

    /// Sends an error to the client. The current transaction has then failed. Returns errors that end the session.
    async fn fail(&mut self, error: QueryError) -> Result<(), QueryError> {
        let home = self.home();
        if self.state.holds_locks && self.connections.is_lost(home) {
            return Err(state::locks_lost().into());
        }
        let interrupt = self.handle.interrupts.take();
        let error = match error {
            QueryError::Postgres(_)
                if interrupt == Some(Interrupt::Deadlock) && error.code() == SqlState::QUERY_CANCELED =>
            {
                Interrupt::Deadlock.error().into()
            }
            // A manager cancels statements that would fill its volume.
            QueryError::Postgres(body)
                if interrupt.is_none() && field_of(&body, Field::Message).ends_with("user request") =>
            {
                let shards = 0..self.router.settings.borrow().shards;
                self.check_space(&shards.collect::<Vec<_>>())
                    .err()
                    .map_or(QueryError::Postgres(body), Into::into)
            }
            QueryError::Postgres(body)
                if field_of(&body, Field::Message).ends_with("not yet defined in this session") =>
            {
                let hint = "If the router's pool is full, the value can be lost when its transaction ends. Use RETURNING.";
                SqlError::new(code_of(&body), field_of(&body, Field::Message)).hint(hint).into()
            }
            other => guard::as_refusal(other),
        };
        let is_lost = matches!(error, QueryError::ConnectionLost(_));
        self.router.metrics.record_error(&if is_lost { transaction_lost("").code } else { error.code() });
        match error {
            QueryError::Router(error) if !error.fatal => error.write(&mut self.client.out),
            QueryError::Postgres(body) => {
                Frame { tag: Backend::ErrorResponse, body }.write(&mut self.client.out);
            }
            // A connection that is lost during a commit is another error.
            QueryError::ConnectionLost(error) => {
                transaction_lost(&error.to_string()).write(&mut self.client.out);
            }
            QueryError::Router(_) | QueryError::Client(_) => return Err(error),
        }
        self.abort().await;
        Ok(())
    }

    async fn ready(&mut self) -> Result<(), QueryError> {
        let status = match &self.transaction {
            Some(transaction) if transaction.failed => TransactionStatus::Failed,
            Some(_) => TransactionStatus::Open,
            None => TransactionStatus::Idle,
        };
        Backend::ReadyForQuery.write_with(&mut self.client.out, |out| out.put_u8(status.into()));
        self.client.flush().await
    }
}
