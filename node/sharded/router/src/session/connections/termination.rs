//! Ends a session when `pg_terminate_backend` has ended one of its server processes, or its client has gone during a statement.
//!
//! A server that shuts down sends the same error, and a session outlives that. So the router checks that the server is
//! still running and accepts clients.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use quartet_pgwire::{SqlError, SqlState};
use tokio::sync::{SetOnce, watch};

use super::Connections;
use crate::control::interrupts::Interrupt;
use crate::session::client::ClientFrames;
use crate::session::context::Context;
use crate::shards::connection::{Incoming, QueryError, ServerConnection};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A terminated session has this many intervals to send its error. Its client may have stopped reading.
const LAST_INTERVALS: usize = 25;

pub(crate) struct Termination {
    /// The connections that the session holds.
    held: watch::Sender<(Arc<Context>, Vec<Weak<Incoming>>)>,
    /// `client_connection_check_interval`.
    client_check: Mutex<Option<Duration>>,
    /// The error that ends the session.
    cause: SetOnce<SqlError>,
}

impl Termination {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            held: watch::Sender::new((context, Vec::new())),
            client_check: Mutex::default(),
            cause: SetOnce::new(),
        }
    }

    pub(crate) fn check_client_after(&self, interval: Option<Duration>) {
        *self.client_check.lock().unwrap_or_else(PoisonError::into_inner) = interval;
    }

    pub(super) fn follow<'a>(
        &self,
        context: &Arc<Context>,
        instances: impl Iterator<Item = &'a ServerConnection>,
    ) {
        self.held.send_if_modified(|held| {
            held.0.clone_from(context);
            held.1.clear();
            held.1.extend(instances.map(|instance| Arc::downgrade(&instance.incoming)));
            // `watch` waits only for this.
            !held.1.is_empty()
        });
    }

    /// Runs beside the session, in its task. Cancels its statements once it is terminated, and returns if it does not end.
    pub(crate) async fn watch(&self, client: &ClientFrames) {
        let mut held = self.held.subscribe();
        while !self.cause.initialized() {
            held.wait_for(|(_, connections)| !connections.is_empty()).await.ok();
            tokio::time::sleep(CHECK_INTERVAL).await;
            Box::pin(self.look()).await;
            self.look_at_client(client);
        }
        for _ in 0..LAST_INTERVALS {
            held.borrow().0.handle.interrupts.raise(Interrupt::Canceled);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until the session is terminated, and returns the error for its client.
    pub(crate) async fn found(&self) -> SqlError {
        self.cause.wait().await.clone()
    }

    fn look_at_client(&self, client: &ClientFrames) {
        let interval = *self.client_check.lock().unwrap_or_else(PoisonError::into_inner);
        let busy_since = self.held.borrow().0.handle.activity().busy_since;
        let is_due = interval.zip(busy_since).is_some_and(|(interval, since)| since.elapsed() >= interval);

        if is_due && client.try_lock().is_ok_and(|mut frames| frames.is_seen_closed()) {
            self.cause.set(SqlError::fatal(SqlState::CONNECTION_FAILURE, "connection to client lost")).ok();
        }
    }

    async fn look(&self) {
        let (context, connections) = self.held.borrow().clone();
        for connection in connections {
            if let Some(connection) = connection.upgrade().filter(|incoming| incoming.has_ended())
                && *connection.was_terminated.get_or_init(|| has_ended_alone(&context, &connection)).await
            {
                let why = "terminating connection due to administrator command";
                self.cause.set(SqlError::fatal(SqlState::ADMIN_SHUTDOWN, why)).ok();
            }
        }
    }
}

impl Connections {
    /// Fails if the session has been terminated. Its statements on the other shards are then canceled.
    pub(crate) async fn check_terminated(&mut self) -> Result<(), SqlError> {
        if self.all().any(|instance| instance.incoming.has_ended()) {
            Box::pin(self.termination.look()).await;
        }
        if !self.termination.cause.initialized() {
            return Ok(());
        }

        for mut pooled in std::mem::take(&mut self.held) {
            Box::pin(pooled.instance.cancel_statement()).await;
        }
        Err(self.termination.found().await)
    }
}

/// Whether the server of an ended connection still runs, and has not restarted since the connection was opened.
async fn has_ended_alone(context: &Context, connection: &Incoming) -> bool {
    let shards = &context.router.shards;
    let age = connection.opened.elapsed().as_secs_f64();
    if !shards.topology.has_role(&connection.target) || connection.is_outdated(&shards.topology.security) {
        return false;
    }

    let sql = format!("SELECT pg_catalog.now() - pg_catalog.pg_postmaster_start_time() > '{age:.3} s'");
    match super::obtain::log_in(context, &connection.target, &context.credentials).await {
        Ok(mut instance) => instance.value(&sql).await.is_ok_and(|is_same_server| is_same_server == "t"),
        // The server runs, but the user may not log in any more. A move closes a database with a limit of connections.
        Err(error @ QueryError::Postgres(_)) => error.code() != SqlState::TOO_MANY_CONNECTIONS,
        Err(_) => false,
    }
}
