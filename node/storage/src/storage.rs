//! The shared state of a member, and its implementation of [`Role`].

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use prometheus_client::registry::Registry;
use quartet_member::{Role, Shell};
use quartet_replica::engine::Report;
use quartet_serve::server::{Bounded, Server};
use tokio::sync::watch;

use crate::blocks::{BlockError, BlockStore, blocking};
use crate::exchange::{self, DiskSpace, Peers};
use crate::join::{Identity, keep_registered};
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::names::NamingClient;
use crate::naming::View;
use crate::repair::Repair;
use crate::{Settings, service, sweep};

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Storage {
    pub(crate) settings: Settings,
    pub(crate) blocks_port: u16,
    pub(crate) shell: Shell,
    pub(crate) names: NamingClient,
    pub(crate) view: Arc<View>,
    pub(crate) store: BlockStore,
    pub(crate) peers: Peers,
    pub(crate) identity: watch::Sender<Option<Identity>>,
    pub(crate) repair: Repair,
    pub(crate) metrics: Metrics,
    pub(crate) memory: Memory,
    /// Taken when `work` starts.
    members_port: Mutex<Option<Bounded>>,
}

impl Storage {
    pub(crate) fn new(
        settings: Settings,
        shell: Shell,
        view: Arc<View>,
        store: BlockStore,
        peers: Peers,
        members_port: Bounded,
    ) -> Arc<Self> {
        Arc::new(Self {
            memory: Memory::new(settings.memory_bytes),
            settings,
            blocks_port: members_port.port(),
            names: NamingClient(shell.clone()),
            shell,
            view,
            store,
            peers,
            identity: watch::Sender::new(None),
            repair: Repair::default(),
            metrics: Metrics::default(),
            members_port: Mutex::new(Some(members_port)),
        })
    }

    pub(crate) async fn disk_space(&self) -> Result<DiskSpace, BlockError> {
        let store = self.store.clone();
        let space = blocking(move || {
            store.disk_space().map_err(|source| BlockError::Io { operation: "get free space for", source })
        });
        space.await.map(|(free_bytes, total_bytes)| DiskSpace { free_bytes, total_bytes })
    }

    /// Whether this incarnation is registered with the naming service.
    fn is_registered(&self) -> bool {
        let own = *self.identity.borrow();
        own.is_some_and(|own| {
            let nodes = self.view.nodes();
            nodes.iter().any(|node| node.ordinal == self.view.node && node.incarnation == own.incarnation)
        })
    }

    /// A new member checks the others at once, so that they know of each other.
    async fn keep_checking_members(&self) {
        let mut nodes = self.view.subscribe();
        loop {
            // The next snapshot is written beside the last one, and the log grows by as much before that.
            self.store.reserve_for_records(2 * self.view.counts.snapshot_bytes());
            self.peers.check_all().await;
            tokio::select! {
                () = tokio::time::sleep(HEALTH_CHECK_INTERVAL) => {}
                _ = nodes.changed() => {}
            }
        }
    }
}

#[async_trait]
impl Role for Storage {
    fn routes(self: Arc<Self>) -> Router {
        service::router(self)
    }

    fn openapi(&self) -> Option<&'static str> {
        Some(include_str!("../../../docs/clients/storagecluster.openapi.json"))
    }

    fn operation(&self, path: &str) -> Option<&'static str> {
        service::operation(path)
    }

    fn register(&self, _: &Report, registry: &mut Registry) {
        self.metrics.register(&self.view, &self.memory, registry);
    }

    async fn ready(&self, shell: &Shell) -> Result<(), String> {
        if !self.is_registered() {
            return Err("the member has not joined the cluster yet".into());
        }
        shell.serves_and_votes(self.group_word()).await
    }

    /// Copies that keep failing do not block a rolling restart, because a restart may fix them.
    fn hold(&self) -> Option<String> {
        match self.view.counts.pending() {
            0 => None,
            1 => Some("1 copy of a file is missing.".to_owned()),
            copies => Some(format!("{copies} copies of files are missing.")),
        }
    }

    async fn work(self: Arc<Self>) {
        let port = self.members_port.lock().unwrap_or_else(PoisonError::into_inner).take();
        // Dropped together with this future when the member stops.
        let _server = port.map(|port| Server::start(port, exchange::router(Arc::clone(&self))));
        tokio::join!(
            keep_registered(Arc::clone(&self)),
            self.keep_checking_members(),
            self.repair.keep_repairing(&self),
            sweep::keep_sweeping(&self),
        );
    }
}
