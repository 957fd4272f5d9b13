//! Speaks the protocol with one client, and keeps its prepared statements and portals.

mod batch;
mod dispatch;
mod extended;
mod extensions;
mod named;
mod new_shards;
mod startup;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::BufMut;
use quartet_pgwire::{
    Backend, Bind, Delivery, Field, Frame, Frontend, Reader, SqlError, SqlState, code_of, field_of,
    with_position,
};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};

use self::extended::Portal;
use super::client::Client;
use super::connections::settings::locks_lost;
use super::context::Context;
use super::execute::Executor;
use super::execute::parts::Source;
use super::execute::prepared::Prepared;
use super::execute::response::Describe;
use super::shared::Shared;
use super::transaction::{Kind, Transaction};
use crate::guard;
use crate::instance::{QueryError, transaction_lost};
use crate::interrupts::Interrupt;
use crate::metrics::Counted;
use crate::pool::Usage;

struct Session {
    context: Arc<Context>,
    client: Client,
    transaction: Transaction,
    /// The prepared statements, by name. The unnamed statement has an empty name.
    statements: HashMap<String, Arc<Prepared>>,
    portals: HashMap<String, Portal>,
    /// The portals of shards that the current execution has opened.
    opened: Vec<Source>,
    /// Names of the temporary relations that it may have on shard 0.
    temporary: BTreeSet<String>,
    /// After an error, messages are skipped until Sync.
    skipping: bool,
    /// Until it has returned its connections, or is known to need them.
    pass: Option<crate::pause::Pass>,
    /// See [`new_shards::reads_types`].
    knows_types: bool,
    /// The client has run DDL after which extensions of the spec may be missing.
    may_lack_extensions: bool,
    /// When `idle_in_transaction_session_timeout` ends the session, unless a message arrives.
    idle_until: Option<Instant>,
}

/// Serves one client until it disconnects.
pub(crate) async fn serve(
    router: Arc<Shared>,
    stream: TcpStream,
    direct: Option<u16>,
    slot: Option<OwnedSemaphorePermit>,
    stops: watch::Receiver<u32>,
) {
    let ended = match Box::pin(startup::start_session(router, stream, direct, slot.is_some())).await {
        Ok(Some(session)) => {
            let termination = session.transaction.connections.termination.clone();
            let frames = session.client.frames.clone();
            tokio::select! {
                biased;
                ended = Box::pin(session.run(stops)) => ended,
                () = termination.watch(&frames) => Ok(None),
            }
        }
        Ok(None) => Ok(None),
        Err(error) => Err(error),
    };
    match ended {
        Ok(Some(client)) => Box::pin(client.linger()).await,
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "client disconnected"),
    }
}

pub(crate) async fn stopped(stops: &mut watch::Receiver<u32>) {
    let _ = stops.wait_for(|stops| *stops > 0).await;
}

async fn idle_timeout(until: Option<Instant>) -> SqlError {
    let Some(until) = until else { return std::future::pending().await };
    tokio::time::sleep_until(until.into()).await;

    let why = "terminating connection due to idle-in-transaction timeout";
    SqlError::fatal(SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, why)
}

impl Session {
    fn executor(&mut self) -> Executor<'_> {
        Executor::new(
            &self.context,
            &mut self.client,
            &mut self.transaction,
            &mut self.temporary,
            &mut self.opened,
        )
    }

    /// Returns the client if it has ended the session itself.
    async fn run(mut self, mut stops: watch::Receiver<u32>) -> io::Result<Option<Client>> {
        let _client = Counted::new(&self.context.router.metrics.clients);
        let mut stop = std::pin::pin!(stopped(&mut stops));
        let termination = self.transaction.connections.termination.clone();
        let last = loop {
            if let Some(error) = self.transaction.take_fatal_error() {
                break error;
            }
            let (is_idle, clock_due) = (!self.transaction.is_open(), self.transaction.clock_due());
            let can_give_way = is_idle && self.transaction.connections.become_idle();
            self.leave(can_give_way);
            let (context, may_end) = (&self.context, is_idle && self.may_end_with_move());
            let kept_until = self.transaction.connections.kept_for_currval_until();
            let connections = &mut self.transaction.connections;
            let at_once =
                can_give_way && (connections.has_reserve() || connections.all().any(|it| it.is_outdated()));
            let wanted = context.router.until_wanted(kept_until, at_once);
            let frame = tokio::select! {
                biased;
                error = termination.found() => break error,
                connected = self.transaction.connections.until_connected(clock_due) => {
                    if let Err(error) = connected {
                        break error;
                    }
                    // The first statement reports an error.
                    Box::pin(self.transaction.start_clock()).await.ok();
                    continue;
                }
                () = &mut stop, if is_idle => {
                    break SqlError::fatal(SqlState::ADMIN_SHUTDOWN, "terminating connection because the router is shutting down");
                }
                () = wanted, if can_give_way => {
                    Box::pin(self.transaction.connections.give_way(&mut self.client)).await;
                    continue;
                }
                _ = context.router.successor.wait(), if may_end => match self.enter().await {
                    Ok(()) => continue,
                    Err(error) => break error,
                },
                notifications = self.transaction.listening.next(), if is_idle => {
                    match notifications {
                        Ok(notifications) => self.client.forward(&notifications),
                        Err(error) => break error,
                    }
                    self.client.flush().await.map_err(|error| io::Error::other(error.describe()))?;
                    continue;
                }
                frame = self.client.receive() => frame,
                error = idle_timeout(self.idle_until) => break error,
            };
            let frame = match frame {
                Ok(Some(frame)) if frame.tag != Frontend::Terminate => frame,
                Ok(_) => {
                    if can_give_way {
                        Box::pin(self.transaction.connections.give_way(&mut self.client)).await;
                    }
                    return Ok(Some(self.client));
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    break SqlError::fatal(SqlState::PROTOCOL_VIOLATION, error.to_string());
                }
                Err(error) => return Err(error),
            };
            self.idle_until = None;
            // As in PostgreSQL, a request to cancel has no effect on an idle session.
            self.context.handle.interrupts.take();
            if let Err(error) = self.enter().await {
                break error;
            }
            self.context.handle.activity().busy_since = Some(Instant::now());
            self.transaction.connections.set_usage(Usage::Active);
            self.transaction.follow_client_check();
            let ended = match frame.tag {
                Frontend::Query | Frontend::FunctionCall if self.skipping => Ok(()),
                Frontend::FunctionCall => Box::pin(self.call_function(frame)).await,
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
            self.context.handle.activity().busy_since = None;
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

    /// Runs a simple query. Several statements form one transaction, unless they contain transaction commands.
    async fn simple(&mut self, frame: Frame<Frontend>) -> Result<(), QueryError> {
        self.statements.remove("");
        self.portals.remove("");
        if let Err(error) = self.simple_statements(frame).await {
            self.fail(error).await?;
        }
        self.ready().await
    }

    async fn call_function(&mut self, frame: Frame<Frontend>) -> Result<(), QueryError> {
        if let Err(error) = self.executor().call_function(frame).await {
            self.fail(error).await?;
        }
        self.ready().await
    }

    async fn simple_statements(&mut self, frame: Frame<Frontend>) -> Result<(), QueryError> {
        let text = Reader::new(frame.body).text()?;
        if let Some(prepared) = self.executor().prepare_by_template(&text).await? {
            let mut bind = Bind::default();
            // Without a backslash, no setting can make PostgreSQL see more than one statement.
            bind.delivery = if text.contains('\\') { Delivery::Whole } else { Delivery::Simple };
            let tag = self.run_statement(&prepared, &bind, Describe::RowsOnly).await?;
            self.transaction.end_implicit(&mut self.client).await?;
            self.client.complete(&tag);
            return Ok(());
        }
        let statements = self.executor().read(&text).await?;
        if statements.is_empty() {
            Backend::EmptyQueryResponse.write(&mut self.client.out);
        }
        let count = statements.len();
        for (number, statement) in (1..).zip(statements) {
            if count > 1 {
                self.transaction.begin(Kind::Message);
            }
            let offset = statement.offset;
            let prepared = Prepared::new(Some(statement), Vec::new(), false);
            let tag = self.run_statement(&prepared, &Bind::default(), Describe::RowsOnly).await.map_err(
                |error| match error {
                    QueryError::Postgres(body) => QueryError::Postgres(with_position(&body, Some(offset))),
                    other => other,
                },
            )?;
            if number == count {
                self.transaction.end_implicit(&mut self.client).await?;
            }
            self.client.complete(&tag);
        }
        Ok(())
    }

    /// Sends an error to the client. The current transaction has then failed. Returns errors that end the session.
    async fn fail(&mut self, error: QueryError) -> Result<(), QueryError> {
        self.transaction.connections.check_terminated().await?;
        let home = self.context.home();
        if self.transaction.connections.settings.holds_locks && self.transaction.connections.is_lost(home) {
            return Err(locks_lost().into());
        }
        let interrupt = self.context.handle.interrupts.take();
        let error = match error {
            QueryError::Postgres(_)
                if interrupt == Some(Interrupt::Deadlock) && error.code() == SqlState::QUERY_CANCELED =>
            {
                Interrupt::Deadlock.error().into()
            }
            QueryError::Postgres(body)
                if code_of(&body) == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
                    && matches!(&field_of(&body, Field::Routine)[..], "currval_oid" | "lastval") =>
            {
                let hint = "If the router's pool is full, the value can be lost when its transaction ends. Use RETURNING.";
                SqlError::new(code_of(&body), field_of(&body, Field::Message)).hint(hint).into()
            }
            other => guard::as_refusal(other),
        };
        let is_lost = matches!(error, QueryError::ConnectionLost(_));
        self.context.router.metrics.record_error(&if is_lost {
            transaction_lost("").code
        } else {
            error.code()
        });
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
        self.transaction.abort(&mut self.client).await;
        Ok(())
    }

    async fn ready(&mut self) -> Result<(), QueryError> {
        if !self.transaction.is_open() && std::mem::take(&mut self.may_lack_extensions) {
            Box::pin(extensions::wait(&self.context)).await;
        }

        let status = self.transaction.status();
        Backend::ReadyForQuery.write_with(&mut self.client.out, |out| out.put_u8(status.into()));
        self.client.flush().await?;

        if self.transaction.is_open() {
            self.idle_until = self.transaction.timers().idle.map(|timeout| Instant::now() + timeout);
        }
        Ok(())
    }
}
