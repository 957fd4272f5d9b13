//! The shared state of a member, and its implementation of [`Role`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use prometheus_client::registry::Registry;
use quartet_backup::Backups;
use quartet_client::admin::MemberReport;
use quartet_client::storage::admin::VOTERS_MAX;
use quartet_client::storage::{NodeRole, NodeState, NodeStatus, node_name};
use quartet_member::{Role, Shell, Snapshots};
use quartet_replica::engine::Report;
use quartet_serve::server::{Bounded, Server};
use tokio::sync::watch;

use crate::blocks::{BlockError, BlockStore, Journal, blocking};
use crate::exchange::{self, DiskSpace, Peers};
use crate::join::{Identity, keep_registered};
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::names::{NamingClient, NamingError, now_ms, timestamp};
use crate::naming::View;
use crate::naming::message::NodeSummary;
use crate::pins::Pins;
use crate::repair::Repair;
use crate::upload::Paces;
use crate::{Settings, absence, backup, leader, mysql, s3, scrub, service, sweep, usage};

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The member that receives an upload ends it if its client is too slow. The slowest client that it accepts needs
/// 70 minutes for the largest signed chunk, and the other members get nothing meanwhile.
const CHUNK_PAUSE_MAX: Duration = Duration::from_mins(90);

pub(crate) struct Storage {
    pub(crate) settings: Settings,
    pub(crate) blocks_port: u16,
    pub(crate) shell: Shell,
    pub(crate) names: NamingClient,
    pub(crate) view: Arc<View>,
    pub(crate) store: BlockStore,
    pub(crate) peers: Peers,
    pub(crate) identity: watch::Sender<Option<Identity>>,
    pub(crate) pins: Pins,
    pub(crate) paces: Paces,
    pub(crate) repair: Repair,
    pub(crate) backup: backup::State,
    pub(crate) metrics: Metrics,
    pub(crate) memory: Memory,
    pub(crate) journal: Journal,
    pub(crate) mysql: mysql::Status,
    pub(crate) created_buckets: s3::CreatedBuckets,
    was_ready: AtomicBool,
    /// Taken when they are served.
    members_port: Mutex<Option<Bounded>>,
    s3_port: Mutex<Option<(Bounded, s3::Exposure)>>,
}

/// What is opened before the replica starts.
pub(crate) struct Opened {
    pub(crate) view: Arc<View>,
    pub(crate) store: BlockStore,
    pub(crate) journal: Journal,
    pub(crate) peers: Peers,
    pub(crate) members_port: Bounded,
    pub(crate) s3_port: Option<(Bounded, s3::Exposure)>,
}

impl Storage {
    pub(crate) fn new(settings: Settings, shell: Shell, opened: Opened) -> Arc<Self> {
        let Opened { view, store, journal, peers, members_port, s3_port } = opened;
        store.reporter().report_to(shell.findings().clone());

        Arc::new(Self {
            memory: Memory::new(settings.memory_bytes, shell.limits()),
            backup: backup::State::default(),
            settings,
            blocks_port: members_port.port(),
            names: NamingClient(shell.clone()),
            shell,
            view,
            store,
            peers,
            identity: watch::Sender::new(None),
            pins: Pins::default(),
            paces: Paces::default(),
            repair: Repair::default(),
            metrics: Metrics::default(),
            journal,
            mysql: mysql::Status::default(),
            created_buckets: s3::CreatedBuckets::default(),
            was_ready: AtomicBool::new(false),
            members_port: Mutex::new(Some(members_port)),
            s3_port: Mutex::new(s3_port),
        })
    }

    /// Copies of a new file.
    pub(crate) fn copies(&self) -> u32 {
        let layout = self.view.layout();
        let staying = layout.staying(self.view.nodes().iter().map(|node| node.ordinal));
        layout.wanted_copies(staying).unwrap_or(self.settings.copies.min(layout.members.unwrap_or(u32::MAX)))
    }

    /// Checks all members, including the free space of this one.
    pub(crate) async fn check_members(&self) {
        let own = async {
            let space = self.disk_space().await.unwrap_or_default();
            self.peers.health.record_response(self.view.node, space, Duration::ZERO, now_ms());
        };
        tokio::join!(own, self.peers.check_all());
    }

    pub(crate) async fn node_statuses(&self) -> Result<Vec<NodeStatus>, NamingError> {
        let own = self.disk_space().await.unwrap_or_default();
        let summary = self.names.summary().await?;
        let layout = summary.layout.unwrap_or_default();
        let status = |NodeSummary { node, pending, copies }| {
            let ordinal = u16::try_from(node?.ordinal).ok()?;
            let seen = self.peers.health.of(ordinal).unwrap_or_default();
            let is_own = ordinal == self.view.node;
            let (up, space) = if is_own { (true, own) } else { (seen.up, seen.space) };
            let last_ms = if is_own { now_ms() } else { seen.last_heartbeat_ms };
            Some(NodeStatus {
                id: node_name(ordinal),
                role: NodeRole::of(ordinal),
                status: if up { NodeState::Up } else { NodeState::Down },
                last_heartbeat: (last_ms > 0).then(|| timestamp(last_ms)),
                free_bytes: space.free_bytes,
                total_bytes: space.total_bytes,
                pending,
                copies,
                zone: layout.zone(ordinal).map(str::to_owned),
                leaving: layout.is_leaving(ordinal),
            })
        };
        Ok(summary.nodes.into_iter().filter_map(status).collect())
    }

    pub(crate) async fn disk_space(&self) -> Result<DiskSpace, BlockError> {
        let store = self.store.clone();
        let space = blocking(move || {
            store.disk_space().map_err(|source| BlockError::Io { operation: "get free space for", source })
        });
        space.await.map(|(free_bytes, total_bytes)| DiskSpace { free_bytes, total_bytes })
    }

    /// Whether this incarnation is registered with the naming service.
    pub(crate) fn is_registered(&self) -> bool {
        let own = *self.identity.borrow();
        own.is_some_and(|own| {
            let nodes = self.view.nodes();
            nodes.iter().any(|node| node.ordinal == self.view.node && node.incarnation == own.incarnation)
        })
    }

    /// The fourth member stays a learner as long as only the first three vote.
    async fn must_vote(&self) -> bool {
        const FOURTH: u16 = 3;
        if self.view.node != FOURTH {
            return self.view.node < VOTERS_MAX;
        }

        let report = self.shell.report().await;
        report.groups.iter().flat_map(|group| &group.configuration.voters).any(|id| id.ordinal >= FOURTH)
    }

    /// Raft also works over connections that the other members open. Uploads need connections from this one.
    fn reaches_nobody(&self) -> bool {
        let nodes = self.view.nodes();
        let connected = self.shell.versions().into_keys().map(|id| id.ordinal);
        let others: Vec<_> =
            connected.filter(|other| nodes.iter().any(|node| node.ordinal == *other)).collect();

        let was_reached = |other: &u16| self.peers.health.of(*other).is_some_and(|health| health.was_reached);
        !others.is_empty() && !others.iter().any(was_reached)
    }

    /// A new member checks the others at once, so that they know of each other.
    async fn keep_checking_members(&self) {
        let mut nodes = self.view.subscribe();
        loop {
            // The next snapshot is written beside the last one, and the log grows by as much before that.
            self.store.reserve_for_records(2 * self.view.counts.snapshot_bytes());
            self.check_members().await;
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

    fn other_ports(self: Arc<Self>) -> Vec<(Bounded, Router)> {
        let port = self.s3_port.lock().unwrap_or_else(PoisonError::into_inner).take();
        let settings = self.settings.s3.clone();
        let serve = |((port, exposure), settings)| (port, s3::router(self, settings, exposure));
        port.zip(settings).map(serve).into_iter().collect()
    }

    fn admin_routes(self: Arc<Self>) -> Router {
        service::admin_routes(self)
    }

    fn backup_routes(self: Arc<Self>, backups: &Backups, snapshots: Snapshots) -> Router {
        backups.routes(backup::Backup { storage: self, snapshots })
    }

    async fn complete_report(&self, report: &mut MemberReport) {
        report.storage = service::report(self).await;
    }

    fn openapi(&self) -> Option<&'static str> {
        Some(include_str!("../../../docs/clients/storagecluster.openapi.json"))
    }

    fn operation(&self, path: &str) -> Option<&'static str> {
        service::operation(path)
    }

    fn register(&self, _: &Report, registry: &mut Registry) {
        self.metrics.register(&self.view, &self.memory, registry);
        usage::register(&self.store, registry);
        self.mysql.register(registry);
    }

    async fn ready(&self, shell: &Shell) -> Result<(), String> {
        // An emptied member serves clients until it is removed.
        if !self.is_registered() && !self.view.layout().is_leaving(self.view.node) {
            return Err("the member has not joined the cluster yet".into());
        }
        if self.view.layout().restoring {
            return Err("the cluster is being restored from a backup".into());
        }
        if self.must_vote().await {
            shell.serves_and_votes(self.group_word()).await?;
        } else {
            shell.serves(self.group_word()).await?;
        }

        if !self.was_ready.load(Ordering::Relaxed) && self.reaches_nobody() {
            return Err(
                "the member cannot connect to the other members; check DNS and network policies".into()
            );
        }
        self.was_ready.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Copies that keep failing do not block a rolling restart, because a restart may fix them. Nor do those that
    /// uploads keep queueing for a slow member, as long as it keeps up.
    fn hold(&self) -> Option<String> {
        let counts = &self.view.counts;
        let missing = if self.repair.keeps_up() { &counts.own_refill } else { &counts.own_pending };
        match missing.load(Ordering::Relaxed) {
            0 => None,
            1 => Some("1 copy of a file is missing.".to_owned()),
            copies => Some(format!("{copies} copies of files are missing.")),
        }
    }

    async fn work(self: Arc<Self>) {
        let port = self.members_port.lock().unwrap_or_else(PoisonError::into_inner).take();
        // Dropped together with this future when the member stops.
        let _server = port
            .map(|port| Server::start_relayed(port, exchange::router(Arc::clone(&self)), CHUNK_PAUSE_MAX));
        tokio::join!(
            keep_registered(Arc::clone(&self)),
            self.keep_checking_members(),
            self.repair.keep_repairing(&self),
            absence::keep_counting(&self),
            sweep::keep_sweeping(&self),
            scrub::keep_scrubbing(&self),
            leader::raise_level(&self),
            leader::keep_leading(&self),
            s3::keep_expiring(&self),
            mysql::keep_copying(&self),
            backup::report_restore(&self),
        );
    }
}
