//! Accepts clients, and runs the router's background work.

pub mod inputs;
mod reachability;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use quartet_client::sharding::Settings;
use quartet_findings::{Finding, FindingKind, Findings};
use quartet_security::Security;
use quartet_topology::view::View;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::background::deadlock::{self, Waiters};
use crate::background::{idle_holders, recovery};
use crate::schema::catalogs;
use crate::session::{self, Shared, stopped};
use crate::shards::Shards;
use crate::shards::pool;
use crate::shards::router_messages::{self, Message};
use crate::shards::topology::Topology;
use crate::shards::users::Users;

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

impl Options {
    pub(crate) fn shards(
        &self,
        generation: u32,
        settings: watch::Receiver<Arc<Settings>>,
        view: watch::Receiver<View>,
    ) -> Arc<Shards> {
        let topology =
            Topology { view, primary_timeout: self.primary_within, security: self.security.clone() };
        Arc::new(Shards::new(generation, topology, Users::new(self.passwords.clone()), settings))
    }
}

/// Serves clients until it is stopped.
pub struct Router {
    /// The shared state of the shards that serve.
    current: watch::Sender<Arc<Shared>>,
    waiters: Waiters,
    max_connections: usize,
}

impl Router {
    /// Creates a router for shards that never move. See [`crate::Mover`].
    #[expect(clippy::needless_pass_by_value, reason = "a public signature")]
    pub fn new(
        options: Options,
        settings: watch::Receiver<Arc<Settings>>,
        view: watch::Receiver<View>,
    ) -> Arc<Self> {
        Self::of(options.shards(0, settings, view), &options)
    }

    pub(crate) fn of(shards: Arc<Shards>, options: &Options) -> Arc<Self> {
        let current = watch::Sender::new(Arc::new(Shared::new(shards)));
        Arc::new(Self { current, waiters: Waiters::default(), max_connections: options.max_connections })
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.current.borrow().clone()
    }

    pub(crate) fn shards(&self) -> Arc<Shards> {
        self.current.borrow().shards.clone()
    }

    pub(crate) fn switch_to(&self, shards: Arc<Shards>) {
        self.current.send_modify(|shared| *shared = shared.hand_over(shards));
    }

    /// Reports the router's faults there. It has no effect once the router serves.
    pub fn report_to(&self, findings: &Findings) {
        self.shared().reporter.report_to(findings);
    }

    /// Adds the current values of the router's metrics.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("router");
        self.shared().metrics.register(registry, &self.shards());
        self.shared().pool.register_metrics(registry);
    }

    /// Serves the whole database until the first stop signal. Sessions end after their statement or transaction, at the
    /// latest after `drain`.
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        stops: watch::Receiver<u32>,
        drain: Duration,
    ) -> io::Result<()> {
        let (mut tasks, router) = (JoinSet::new(), self.clone());
        tasks.spawn(async move {
            let mut current = router.current.subscribe();
            loop {
                let _tasks = router.start_tasks();
                if current.changed().await.is_err() {
                    return;
                }
            }
        });
        self.accept(listener, None, stops, drain).await
    }

    /// Like [`Self::serve`], which must run too, but gives clients direct access to the primary of one shard.
    pub async fn serve_shard(
        self: Arc<Self>,
        shard: u16,
        listener: TcpListener,
        stops: watch::Receiver<u32>,
        drain: Duration,
    ) -> io::Result<()> {
        self.accept(listener, Some(shard), stops, drain).await
    }

    /// They end when the set is dropped.
    fn start_tasks(self: &Arc<Self>) -> JoinSet<()> {
        let (mut tasks, count, shared) = (JoinSet::new(), self.shards().count(), self.shared());
        tasks.spawn(async move { catalogs::maintain(&shared.catalogs).await });
        tasks.spawn(pool::maintain(self.shared().pool.clone(), self.shards()));
        let shared = self.shared();
        tasks.spawn(async move {
            idle_holders::watch(&shared.shards, &shared.sessions, &shared.pool, &shared.reporter).await;
        });
        let shared = self.shared();
        tasks.spawn(async move { shared.slot_records.maintain(&shared.shards, &shared.restoring).await });
        for shard in 0..count {
            let router = self.clone();
            tasks.spawn(router_messages::listen(self.shards(), shard, move |message| router.handle(message)));
        }
        if count > 1 {
            let (router, shared) = (self.clone(), self.shared());
            tasks.spawn(async move {
                deadlock::watch(&router.shards(), &router.shared().sessions, &router.waiters).await;
            });
            tasks.spawn(async move { recovery::clean_up(&shared.shards, &shared.catalogs).await });
            for shard in 0..count {
                let shared = self.shared();
                tasks.spawn(async move {
                    recovery::watch(&shared.shards, &shared.catalogs, &shared.metrics, shard).await;
                });
            }
        }
        tasks
    }

    fn handle(&self, message: Message) -> Option<Message> {
        match message {
            Message::Cancel(key) => drop(self.shared().sessions.cancel(key)),
            Message::CancelProcess { request, process, user } => {
                let verdict = self.shared().sessions.cancel_process(process, &user)?;
                return Some(Message::Verdict { request, verdict });
            }
            Message::Verdict { request, verdict } => self.shared().sessions.record_verdict(request, verdict),
            Message::Definitions(_, from) if from == self.shared().id => {}
            Message::Definitions(database, _) => self.shared().catalogs.forget(&database),
            Message::Waiting(waiter) => self.waiters.record(waiter),
            Message::Hold(hold) => self.shared().sessions.holds.record(hold),
        }
        None
    }

    fn too_many_clients(&self) -> Finding {
        let cause =
            format!("it has reached its limit of {} clients, and refuses logins", self.max_connections);
        Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(
            "Close the connections that your applications do not use, or add routers with spec.router.replicas.",
        )
    }

    async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        direct: Option<u16>,
        mut stops: watch::Receiver<u32>,
        drain: Duration,
    ) -> io::Result<()> {
        // If another runtime has opened it, each new client would wake a thread there first.
        let listener = TcpListener::from_std(listener.into_std()?)?;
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
                    if slot.is_none() {
                        self.shared().reporter.findings().note("clients", self.too_many_clients());
                    }
                    sessions.spawn(session::serve(self.shared(), stream, direct, slot, stop.clone()));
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
        Ok(())
    }
}
