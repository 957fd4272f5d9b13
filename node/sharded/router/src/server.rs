//! Accepts clients, and holds the state that their sessions share.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quartet_client::sharding::Settings;
use quartet_security::Security;
use quartet_topology::view::View;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::broadcast::{self, Message};
use crate::catalog::{self, Catalogs};
use crate::commit::{gate, recovery};
use crate::deadlock::{self, Waiters};
use crate::metrics::Metrics;
use crate::notifications::Notifications;
use crate::plan::Parsed;
use crate::session::{self, SequenceReaders};
use crate::sessions::{CancelKey, Sessions};
use crate::shards::{Pool, Shards, Topology, pool};
use crate::users::Users;

/// Requests to cancel that are passed on to other routers at the same time. They need no password.
const CANCELS: usize = 2;
const CANCEL_WITHIN: Duration = Duration::from_secs(2);
/// Logins that use one of the router's own connections at the same time.
const LOGINS: usize = 2;

#[derive(Clone, Debug)]
pub struct Options {
    /// Directory that contains a password file for each user, and for the internal superuser.
    pub passwords: PathBuf,
    /// More clients of one listener are rejected with the same error as PostgreSQL returns.
    pub max_connections: usize,
    /// How long a statement waits for a primary, and for a free connection.
    pub primary_within: Duration,
    pub security: Security,
}

/// Serves clients until it is stopped.
pub struct Router {
    /// Random.
    pub(crate) id: u64,
    pub(crate) settings: watch::Receiver<Arc<Settings>>,
    pub(crate) shards: Shards,
    pub(crate) pool: Arc<Pool>,
    pub(crate) metrics: Metrics,
    pub(crate) sequence_readers: SequenceReaders,
    pub(crate) login_turns: Semaphore,
    pub(crate) parsed: Parsed,
    pub(crate) catalogs: Catalogs,
    pub(crate) sessions: Sessions,
    pub(crate) notifications: Notifications,
    pub(crate) waiters: Waiters,
    pub(crate) gate_turns: Semaphore,
    /// Not all shards have been restored yet.
    pub(crate) restoring: AtomicBool,
    cancel_turns: Semaphore,
    max_connections: usize,
}

pub(crate) async fn stopped(stops: &mut watch::Receiver<u32>) {
    let _ = stops.wait_for(|stops| *stops > 0).await;
}

impl Router {
    pub fn new(
        options: Options,
        settings: watch::Receiver<Arc<Settings>>,
        view: watch::Receiver<View>,
    ) -> Arc<Self> {
        let topology = Topology { view, patience: options.primary_within, security: options.security };
        let (shards, pool) = (settings.borrow().shards, Pool::default());
        pool.resize(None, settings.borrow().routers);
        Arc::new(Self {
            id: uuid::Uuid::new_v4().as_u64_pair().1,
            settings,
            shards: Shards::new(topology, Users::new(options.passwords), shards),
            pool: Arc::new(pool),
            metrics: Metrics::default(),
            sequence_readers: SequenceReaders::default(),
            login_turns: Semaphore::new(LOGINS),
            parsed: Parsed::default(),
            catalogs: Catalogs::default(),
            sessions: Sessions::default(),
            notifications: Notifications::default(),
            waiters: Waiters::default(),
            gate_turns: Semaphore::new(gate::READERS),
            restoring: AtomicBool::default(),
            cancel_turns: Semaphore::new(CANCELS),
            max_connections: options.max_connections,
        })
    }

    /// Serves the whole database until the first stop signal. Sessions end after their statement or transaction, at the
    /// latest after `drain`.
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        stops: watch::Receiver<u32>,
        drain: Duration,
    ) -> io::Result<()> {
        let (mut tasks, shards) = (JoinSet::new(), self.settings.borrow().shards);
        tasks.spawn(catalog::maintain(self.clone()));
        tasks.spawn(pool::maintain(self.clone()));
        for shard in 0..shards {
            tasks.spawn(broadcast::listen(self.clone(), shard));
        }
        if shards > 1 {
            tasks.spawn(deadlock::watch(self.clone()));
            tasks.spawn(recovery::clean_up(self.clone()));
        }
        // Shard 0 is never prepared: it decides whenever it was written.
        for shard in 1..shards {
            tasks.spawn(recovery::watch(self.clone(), shard));
        }
        self.accept(listener, None, stops, drain).await;
        Ok(())
    }

    /// Like [`Self::serve`], which must run too, but gives clients direct access to the primary of one shard.
    pub async fn serve_shard(
        self: Arc<Self>,
        shard: u16,
        listener: TcpListener,
        stops: watch::Receiver<u32>,
        drain: Duration,
    ) -> io::Result<()> {
        self.accept(listener, Some(shard), stops, drain).await;
        Ok(())
    }

    async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        direct: Option<u16>,
        mut stops: watch::Receiver<u32>,
        drain: Duration,
    ) {
        let (mut sessions, stop) = (JoinSet::new(), stops.clone());
        let slots = Arc::new(Semaphore::new(self.max_connections));
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let (stream, _) = match accepted {
                        Ok(accepted) => accepted,
                        // For example, there are too many open files. Other sessions may close theirs.
                        Err(error) => {
                            tracing::warn!(%error, "cannot accept a client");
                            tokio::time::sleep(Duration::from_millis(100)).await;
                            continue;
                        }
                    };
                    let slot = slots.clone().try_acquire_owned().ok();
                    sessions.spawn(session::serve(self.clone(), stream, direct, slot, stop.clone()));
                }
                Some(_) = sessions.join_next() => {}
                () = stopped(&mut stops) => break,
            }
        }
        drop(listener);
        let ended = async { while sessions.join_next().await.is_some() {} };
        if tokio::time::timeout(drain, ended).await.is_err() {
            tracing::warn!("clients are still connected, closing their connections");
        }
    }

    /// A Service sends the request to any router.
    pub(crate) async fn cancel(&self, key: CancelKey) {
        if !self.sessions.cancel(key)
            && let Ok(_turn) = tokio::time::timeout(CANCEL_WITHIN, self.cancel_turns.acquire()).await
        {
            self.broadcast(&Message::Cancel(key)).await;
        }
    }
}
