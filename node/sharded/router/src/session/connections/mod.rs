//! Chooses the instance for a statement, and takes a connection to it from the pool.
//!
//! [`Connections::connection_for`] has the steps:
//!
//! 1. It chooses the shard's primary, or for a read maybe a replica that is current enough.
//! 2. The session takes a *slot*, its permission to use the pool (`slot.rs`).
//! 3. Unless it holds a connection to that instance, it reuses one of the pool or opens one (`obtain.rs`). A new one gets
//!    the defaults that the session has begun with (`defaults.rs`).
//! 4. The connection gets the session's settings (`settings.rs`).
//!
//! `sharing.rs` decides when the connections return to the pool. `termination.rs` ends the session when one of its server
//! processes is terminated.

mod defaults;
mod obtain;
pub(super) mod settings;
mod sharing;
mod slot;
pub(super) mod termination;

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quartet_client::sharding::Source;
use quartet_pgwire::{SqlError, SqlState};

use self::defaults::Defaults;
use self::settings::{SessionSettings, locks_lost};
use self::sharing::Leftovers;
use self::termination::Termination;
use super::context::Context;
use crate::shards::connection::{Result, ServerConnection};
use crate::shards::pool::{LoginId, Pooled, Scope, Slot, Usage};
use crate::shards::topology::{Role, Target};
use crate::shards::{RETRY_INTERVAL, unreachable};

/// How often an idle session checks that it still has its advisory locks.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunOn {
    ReplicaAllowed,
    Primary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ConnectionKey {
    pub(super) shard: u16,
    pub(super) role: Role,
}

impl ConnectionKey {
    pub(super) fn primary(shard: u16) -> Self {
        Self { shard, role: Role::Primary }
    }

    pub(super) fn to(target: &Target) -> Self {
        Self { shard: target.shard, role: target.role }
    }
}

/// The connections that the session has taken from the pool.
pub(crate) struct Connections {
    context: Arc<Context>,
    pub(super) settings: SessionSettings,
    pub(super) termination: Arc<Termination>,
    leftovers: Leftovers,
    /// WAL position of the client's last write to each shard. It reads only from replicas that have reached it.
    written: HashMap<u16, u64>,
    /// Only sessions with the same login share connections.
    login: LoginId,
    /// The settings of the role and the database at the session's start.
    defaults: OnceLock<Defaults>,
    /// The connections in use, in the order of the shards. Closed before the slot is returned.
    #[allow(clippy::vec_box, reason = "they move to the pool and back for each transaction")]
    held: Vec<Box<Pooled>>,
    slot: Option<Slot>,
    may_use_reserve: bool,
}

impl Connections {
    pub(super) fn new(context: Arc<Context>, application_name: Option<String>) -> Self {
        Self {
            termination: Arc::new(Termination::new(context.clone())),
            context,
            settings: SessionSettings::new(application_name),
            leftovers: Leftovers::default(),
            written: HashMap::new(),
            login: LoginId::default(),
            defaults: OnceLock::new(),
            held: Vec::new(),
            slot: None,
            may_use_reserve: false,
        }
    }

    /// Positions of other shards say nothing here, so a client that has written reads from primaries until it writes again.
    pub(super) fn move_to(&mut self, context: Arc<Context>) {
        if !self.written.is_empty() {
            self.written = (0..context.router.shards.count()).map(|shard| (shard, u64::MAX)).collect();
        }
        self.context = context;
        self.publish_processes();
    }

    fn position(&self, connection: ConnectionKey) -> Option<usize> {
        self.held.iter().position(|pooled| ConnectionKey::to(&pooled.instance.target) == connection)
    }

    pub(super) fn get(&mut self, connection: ConnectionKey) -> io::Result<&mut ServerConnection> {
        self.with_settings(connection).map(|(instance, _)| instance)
    }

    pub(super) fn with_settings(
        &mut self,
        connection: ConnectionKey,
    ) -> io::Result<(&mut ServerConnection, &SessionSettings)> {
        let closed = || io::Error::new(io::ErrorKind::NotConnected, "the connection was closed");
        let at = self.position(connection).ok_or_else(closed)?;
        Ok((&mut self.held[at].instance, &self.settings))
    }

    /// The wanted connections, in the order of the shards.
    pub(super) fn several(&mut self, wanted: &[ConnectionKey]) -> Vec<&mut ServerConnection> {
        self.all().filter(|instance| wanted.contains(&ConnectionKey::to(&instance.target))).collect()
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut ServerConnection> {
        self.held.iter_mut().map(|pooled| &mut pooled.instance)
    }

    fn list(&self) -> Vec<ConnectionKey> {
        self.held.iter().map(|pooled| ConnectionKey::to(&pooled.instance.target)).collect()
    }

    pub(super) fn has_slot(&self) -> bool {
        self.slot.is_some()
    }

    pub(super) fn set_usage(&mut self, usage: Usage) {
        if let Some(slot) = &mut self.slot {
            slot.set(usage);
        }
    }

    /// Whether the connection to the shard's primary is closed, or another instance may be the primary.
    pub(super) fn is_lost(&mut self, shard: u16) -> bool {
        let instance = self.get(ConnectionKey::primary(shard));
        !instance.is_ok_and(|instance| instance.is_open() && instance.topology.has_role(&instance.target))
    }

    /// Runs while the session waits for its client. Fails if its advisory locks are lost. From the time `due` on, it
    /// returns as soon as it has a connection.
    pub(super) async fn until_connected(&mut self, due: Option<Instant>) -> Result<(), SqlError> {
        if let Some(due) = due {
            tokio::time::sleep_until(due.into()).await;
            // If this fails, the transaction's first statement reports the error.
            if self.all().any(|instance| instance.is_busy())
                || Box::pin(self.connection_for(Scope::All, self.context.any_shard(), RunOn::Primary))
                    .await
                    .is_ok()
            {
                return Ok(());
            }
        }

        if !self.settings.holds_locks {
            return std::future::pending().await;
        }
        while !self.is_lost(self.context.home()) {
            tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
        }
        self.check_terminated().await.and(Err(locks_lost()))
    }

    /// Returns a connection with the session's settings, for work on this shard alone. It must not be in a transaction.
    pub(super) async fn connection(&mut self, shard: u16, run_on: RunOn) -> Result<ConnectionKey> {
        self.connection_for(Scope::Shard(shard), shard, run_on).await
    }

    /// Like [`Self::connection`], for what every instance can answer.
    pub(super) async fn any(&mut self) -> Result<ConnectionKey> {
        self.connection(self.context.any_shard(), RunOn::ReplicaAllowed).await
    }

    /// Like [`Self::connection`]. `scope`: the shards that the work may need.
    pub(super) async fn connection_for(
        &mut self,
        scope: Scope,
        shard: u16,
        run_on: RunOn,
    ) -> Result<ConnectionKey> {
        self.check_terminated().await?;
        self.context.handle.interrupts.check()?;

        if run_on == RunOn::ReplicaAllowed && self.context.direct.is_none() {
            for target in self.replicas(shard) {
                self.take_slot(scope).await?;
                match self.connect(&target).await {
                    Ok(connection) => return Ok(connection),
                    Err(error) => {
                        tracing::debug!(why = error.describe(), target.address, "cannot read from a replica");
                    }
                }
            }
        }

        let deadline = Instant::now() + self.context.router.shards.topology.primary_timeout;
        loop {
            let target = tokio::select! {
                biased;
                target = self.context.router.shards.topology.wait_for_primary(shard, deadline) => target?,
                error = self.context.handle.interrupts.raised() => return Err(error.into()),
            };

            self.take_slot(scope).await?;
            match self.connect(&target).await {
                // The instance and this router get a new password at different times.
                Err(error)
                    if matches!(error.code(), SqlState::CONNECTION_FAILURE | SqlState::INVALID_PASSWORD) =>
                {
                    if self.held.is_empty() {
                        self.slot = None;
                    }
                    if Instant::now() >= deadline {
                        self.context.router.reporter.primary_unreachable(shard);
                        return Err(unreachable(shard, &error.describe()).into());
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    self.context.handle.interrupts.check()?;
                }
                Err(error) => {
                    self.context.router.reporter.statement_failed(shard, &error);
                    return Err(error);
                }
                connected => return connected,
            }
        }
    }

    /// Does the work of [`Self::connection_for`] for these shards at the same time. That must follow, and reports errors.
    pub(super) async fn connect_ahead(&mut self, shards: &[u16], run_on: RunOn) -> Result<()> {
        let preferred = |shard: &u16| {
            let replica = (run_on == RunOn::ReplicaAllowed).then(|| self.replicas(*shard).into_iter().next());
            replica.flatten().or_else(|| self.context.router.shards.topology.primary(*shard))
        };
        let Some(targets) = shards.iter().map(preferred).collect::<Option<Vec<Target>>>() else {
            return Ok(());
        };
        self.check_terminated().await?;
        self.take_slot(Scope::All).await?;

        let mut obtaining = Vec::new();
        for target in targets.iter().filter(|target| self.position(ConnectionKey::to(target)).is_none()) {
            obtaining.push(self.obtain(target));
        }
        for pooled in join_all(obtaining).await.into_iter().flatten() {
            self.hold(pooled);
        }

        let mut applying = Vec::new();
        for pooled in &mut self.held {
            if targets.contains(&pooled.instance.target) && pooled.instance.is_open() {
                applying.push(self.settings.apply(&mut pooled.instance));
            }
        }
        join_all(applying).await;
        Ok(())
    }

    /// The replicas that are current enough, the preferred one first. None if reads go to primaries.
    fn replicas(&self, shard: u16) -> Vec<Target> {
        let reads = self.context.router.shards.settings.borrow().reads.clone();
        if reads.from != Source::Replica {
            return Vec::new();
        }

        let needed = self.written.get(&shard).copied().unwrap_or(0);
        let mut targets: Vec<Target> = self.context.router.shards.topology.shard(shard, |known| {
            let near = known.replicas.iter().enumerate().filter(|(position, replica)| {
                match self.context.observed_replica() {
                    Some(observed) => *position == observed,
                    None => {
                        replica.lag <= Duration::from_millis(reads.max_lag_ms) && replica.replayed >= needed
                    }
                }
            });
            near.map(|(_, replica)| Target {
                shard,
                role: Role::Replica,
                term: known.term,
                address: replica.address.clone(),
            })
            .collect()
        });

        // Prefers the connected replica. New sessions start with different ones, to distribute the load.
        let connected = self.position(ConnectionKey { shard, role: Role::Replica });
        let connected = connected.map(|at| &self.held[at].instance);
        let position = connected
            .and_then(|instance| targets.iter().position(|target| target.address == instance.target.address));
        let first = position.unwrap_or(self.context.handle.key.1 as usize % targets.len().max(1));
        targets.rotate_left(first);
        targets
    }

    /// Makes sure that the session holds an open connection to the target, with its settings.
    async fn connect(&mut self, target: &Target) -> Result<ConnectionKey> {
        let connection = ConnectionKey::to(target);
        let is_connected =
            self.get(connection).is_ok_and(|instance| instance.target == *target && instance.is_open());
        if !is_connected {
            if self.settings.holds_locks && connection == ConnectionKey::primary(self.context.home()) {
                return Err(locks_lost().into());
            }
            self.held.retain(|pooled| ConnectionKey::to(&pooled.instance.target) != connection);
            let pooled = self.obtain(target).await?;
            self.hold(pooled);
        }

        let (instance, settings) = self.with_settings(connection)?;
        settings.apply(instance).await?;
        Ok(connection)
    }

    fn hold(&mut self, pooled: Box<Pooled>) {
        let at = self.held.partition_point(|held| held.instance.target.shard < pooled.instance.target.shard);
        self.held.insert(at, pooled);
        self.publish_processes();
    }

    /// Returns the connections and the slot to the pool. `is_clean`: the session has left nothing on them but its settings.
    fn return_connections(&mut self, is_clean: bool) {
        for mut pooled in self.held.drain(..).filter(|pooled| pooled.instance.can_be_shared()) {
            pooled.is_clean = is_clean && pooled.instance.settings == self.settings.version();
            pooled.settings.clone_from(self.settings.values());
            pooled.instance.notices.clear();
            self.context.router.pool.put(pooled);
        }
        self.publish_processes();
        self.slot = None;
    }

    /// Lets the checks for deadlocks and for termination see the connections.
    fn publish_processes(&mut self) {
        self.termination.follow(&self.context, self.held.iter().map(|pooled| &pooled.instance));

        let instances = self.held.iter().map(|pooled| &pooled.instance);
        let primaries = instances.filter(|instance| instance.target.role == Role::Primary);
        let mut activity = self.context.handle.activity();
        activity.has_connections = !self.held.is_empty();
        activity.backends.clear();
        activity.backends.extend(primaries.map(|instance| (instance.target.shard, instance.process.0)));
    }

    /// For `readYourWrites`: records the WAL positions that replicas must reach before this client reads from them.
    pub(super) async fn record_positions(&mut self, connections: &[ConnectionKey]) {
        if !self.context.router.shards.settings.borrow().reads.read_your_writes {
            return;
        }
        self.written.extend(connections.iter().map(|connection| (connection.shard, u64::MAX)));

        let mut shards = Vec::new();
        let mut reads = Vec::new();
        for instance in self.several(connections) {
            shards.push(instance.target.shard);
            reads.push(instance.value("SELECT pg_current_wal_lsn() - '0/0'"));
        }
        for (shard, position) in shards.into_iter().zip(join_all(reads).await) {
            self.written.extend(position.ok().and_then(|position| Some((shard, position.parse().ok()?))));
        }
    }
}
