//! Speaks the protocol with one client, and keeps its prepared statements and portals.
//!
//! [`serve`] logs the client in. [`Session::run`] then waits for a message and answers it, until the session ends. An error
//! goes to the client through [`Session::fail`], and [`Session::ready`] ends the answer.
//!
//! | file | job |
//! |---|---|
//! | `startup` | the login |
//! | `simple` | a Query message, which has the text of one or more statements |
//! | `extended` | Parse, Bind, Describe, Execute and Close, in groups that end with Sync |
//! | `portals` | a portal, which is a statement with its parameters: from Bind to its last row |
//! | `batch` | finds the executions of a group that one shard can get together |
//! | `dispatch` | passes a statement to the part of the session that runs it |
//! | `named` | PREPARE and EXECUTE in SQL |
//! | `new_shards` | takes the session to the new shards of a move |
//! | `extensions` | waits until dropped extensions are back |

mod batch;
mod dispatch;
mod extended;
mod extensions;
mod named;
mod new_shards;
mod portals;
mod simple;
mod startup;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::BufMut;
use quartet_pgwire::{Backend, Field, Frame, Frontend, SqlError, SqlState, code_of, field_of};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};

use self::portals::Portal;
use super::client::Client;
use super::connections::settings::locks_lost;
use super::connections::termination::Termination;
use super::context::Context;
use super::execute::commands::large_objects::call_function;
use super::execute::request::prepared::Prepared;
use super::execute::request::{Requester, ShardPortal};
use super::execute::routing::Executor;
use super::shared::Shared;
use super::transaction::Transaction;
use crate::control::interrupts::Interrupt;
use crate::schema::guard;
use crate::shards::connection::{QueryError, Result, transaction_lost};
use crate::shards::metrics::Counted;
use crate::shards::pool::Usage;

struct Session {
    context: Arc<Context>,
    client: Client,
    transaction: Transaction,
    /// The prepared statements, by name. The unnamed statement has an empty name.
    statements: BTreeMap<String, Arc<Prepared>>,
    portals: BTreeMap<String, Box<Portal>>,
    /// The portals that the running statement has left open on the shards. The client's portal then takes them.
    shard_portals: Vec<ShardPortal>,
    /// Names of the temporary relations that the session may have on shard 0.
    temporary: BTreeSet<String>,
    /// After an error, messages are skipped until Sync.
    skipping: bool,
    /// A move waits while the session holds this pass: until its connections are returned, or it is known to need them.
    pass: Option<crate::control::pause::Pass>,
    /// See [`new_shards::reads_types`].
    knows_types: bool,
    /// The client has run DDL after which extensions of the spec may be missing.
    may_lack_extensions: bool,
    /// When a timeout for idle sessions ends the session, unless a message arrives.
    idle_until: Option<Instant>,
}

/// What has ended the wait for the client's next message.
enum Event {
    Message(Frame<Frontend>),
    /// The session has done other work, and waits again.
    OtherWork,
    /// The client has ended the session.
    Closed,
    /// The session ends with this error.
    Fatal(SqlError),
}

/// Serves one client until it disconnects.
///
/// `direct` is the shard of a client with direct access. Without a `slot`, the login is refused. It is not the pool's slot.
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

async fn idle_timeout(until: Option<Instant>, is_in_transaction: bool) -> SqlError {
    let Some(until) = until else { return std::future::pending().await };
    tokio::time::sleep_until(until.into()).await;

    if is_in_transaction {
        let why = "terminating connection due to idle-in-transaction timeout";
        SqlError::fatal(SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, why)
    } else {
        SqlError::fatal(SqlState::IDLE_SESSION_TIMEOUT, "terminating connection due to idle-session timeout")
    }
}

impl Session {
    fn executor(&mut self) -> Executor<'_> {
        Executor::new(self.requester())
    }

    fn requester(&mut self) -> Requester<'_> {
        let Self { context, client, transaction, temporary, shard_portals, .. } = self;
        Requester { context, client, transaction, temporary, shard_portals, attempt: None }
    }

    /// Answers messages until the session ends. Returns the client if it has ended the session itself.
    async fn run(mut self, mut stops: watch::Receiver<u32>) -> io::Result<Option<Client>> {
        let _client = self.context.is_measured().then(|| Counted::new(&self.context.router.metrics.clients));
        let mut stop = std::pin::pin!(stopped(&mut stops));
        let termination = self.transaction.connections.termination.clone();

        let fatal_error = loop {
            if let Some(error) = self.transaction.take_fatal_error() {
                break error;
            }
            let frame = match self.next_event(stop.as_mut(), &termination).await? {
                Event::Message(frame) => frame,
                Event::OtherWork => continue,
                Event::Closed => return Ok(Some(self.client)),
                Event::Fatal(error) => break error,
            };

            self.idle_until = None;
            // As in PostgreSQL, a request to cancel has no effect on an idle session.
            self.context.handle.interrupts.take();
            if let Err(error) = self.enter().await {
                break error;
            }
            self.context.handle.activity().begin_message();
            self.transaction.connections.set_usage(Usage::Active);
            self.transaction.follow_client_check();

            let answered = match frame.tag {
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
            match answered {
                Ok(()) => {}
                Err(QueryError::Client(error)) => return Err(error),
                Err(QueryError::Router(error)) if error.fatal => break error,
                Err(other) => return Err(io::Error::other(other.describe())),
            }
        };

        fatal_error.write(&mut self.client.out);
        self.client.close().await.map(|()| None)
    }

    /// Waits for the client's next message, and for everything else that a waiting session must react to.
    async fn next_event(
        &mut self,
        stop: Pin<&mut impl Future<Output = ()>>,
        termination: &Termination,
    ) -> io::Result<Event> {
        let is_idle = !self.transaction.is_open();
        let clock_due = self.transaction.clock_due();
        // To give way is to return the connections that the idle session has kept, because another session needs them.
        let can_give_way = is_idle && self.transaction.connections.become_idle();
        self.leave(can_give_way);

        let context = &self.context;
        let may_end = is_idle && self.may_end_with_move();
        let kept_until = self.transaction.connections.kept_for_currval_until();
        let connections = &mut self.transaction.connections;
        let at_once = can_give_way
            && (connections.has_reserve() || connections.all().any(|instance| instance.is_outdated()));
        let connections_wanted = context.router.until_wanted(kept_until, at_once);

        let received = tokio::select! {
            biased;
            error = termination.found() => return Ok(Event::Fatal(error)),
            connected = self.transaction.connections.until_connected(clock_due) => {
                if let Err(error) = connected {
                    return Ok(Event::Fatal(error));
                }
                // If this fails, the transaction's first statement reports the error.
                Box::pin(self.transaction.start_clock()).await.ok();
                return Ok(Event::OtherWork);
            }
            () = stop, if is_idle => {
                let why = "terminating connection because the router is shutting down";
                return Ok(Event::Fatal(SqlError::fatal(SqlState::ADMIN_SHUTDOWN, why)));
            }
            () = connections_wanted, if can_give_way => {
                Box::pin(self.transaction.connections.give_way(&mut self.client)).await;
                return Ok(Event::OtherWork);
            }
            _ = context.router.successor.wait(), if may_end => match self.enter().await {
                Ok(()) => return Ok(Event::OtherWork),
                Err(error) => return Ok(Event::Fatal(error)),
            },
            notifications = self.transaction.listening.next(), if is_idle => {
                match notifications {
                    Ok(notifications) => self.client.forward(&notifications),
                    Err(error) => return Ok(Event::Fatal(error)),
                }
                self.client.flush().await.map_err(|error| io::Error::other(error.describe()))?;
                return Ok(Event::OtherWork);
            }
            received = self.client.receive() => received,
            error = idle_timeout(self.idle_until, !is_idle) => return Ok(Event::Fatal(error)),
        };

        match received {
            Ok(Some(frame)) if frame.tag != Frontend::Terminate => Ok(Event::Message(frame)),
            Ok(_) => {
                if can_give_way {
                    Box::pin(self.transaction.connections.give_way(&mut self.client)).await;
                }
                Ok(Event::Closed)
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Ok(Event::Fatal(SqlError::fatal(SqlState::PROTOCOL_VIOLATION, error.to_string())))
            }
            Err(error) => Err(error),
        }
    }

    async fn call_function(&mut self, frame: Frame<Frontend>) -> Result<()> {
        if let Err(error) = call_function(&mut self.requester(), frame).await {
            self.fail(error).await?;
        }
        self.ready().await
    }

    /// Sends an error to the client. The current transaction has then failed. Returns errors that end the session.
    async fn fail(&mut self, error: QueryError) -> Result<()> {
        self.transaction.connections.check_terminated().await?;
        let home = self.context.home();
        if self.transaction.connections.settings.holds_locks && self.transaction.connections.is_lost(home) {
            return Err(locks_lost().into());
        }

        let interrupt = self.context.handle.interrupts.take();
        let error = for_client(error, interrupt);
        let is_lost = matches!(error, QueryError::ConnectionLost(_));
        let code = if is_lost { transaction_lost("").code } else { error.code() };
        if self.context.is_measured() {
            self.context.router.metrics.record_error(&code);
        }
        // The connections report the errors of their shards.
        if matches!(error, QueryError::Router(_)) {
            self.context.router.reporter.statement_failed(home, &error);
        }
        if interrupt == Some(Interrupt::Deadlock) && code == SqlState::T_R_DEADLOCK_DETECTED {
            self.context.router.metrics.deadlocks.inc();
        }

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

    /// Tells the client that it can send its next request.
    async fn ready(&mut self) -> Result<()> {
        if !self.transaction.is_open() && std::mem::take(&mut self.may_lack_extensions) {
            Box::pin(extensions::wait(&self.context)).await;
        }

        let status = self.transaction.status();
        Backend::ReadyForQuery.write_with(&mut self.client.out, |out| out.put_u8(status.into()));
        self.client.flush().await?;

        let timers = self.transaction.timers();
        let timeout = if self.transaction.is_open() { timers.idle } else { timers.idle_session };
        self.idle_until = timeout.map(|timeout| Instant::now() + timeout);
        Ok(())
    }
}

/// Replaces the errors of shards that would not tell the client their real cause.
fn for_client(error: QueryError, interrupt: Option<Interrupt>) -> QueryError {
    match error {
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
    }
}
