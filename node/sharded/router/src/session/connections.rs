//! Chooses the instance for a statement, and takes a connection to it from the pool.

use std::io;
use std::time::{Duration, Instant};

use quartet_client::sharding::Source;

use super::defaults::Defaults;
use super::sharing::reset_sql;
use super::{Session, state};
use crate::instance::{Credentials, Instance, QueryError};
use crate::shards::{LoginId, Pooled, RETRY_INTERVAL, Role, Slot, Target, Usage, unreachable};
use crate::wire::SqlState;

/// How often an idle session checks that it still has its advisory locks.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// A replica is sufficient.
    Read,
    Write,
}

/// Identifies one of the session's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Connection {
    pub(super) shard: u16,
    pub(super) role: Role,
}

impl Connection {
    pub(super) fn primary(shard: u16) -> Self {
        Self { shard, role: Role::Primary }
    }

    fn to(target: &Target) -> Self {
        Self { shard: target.shard, role: target.role }
    }
}

/// The connections that the session has taken from the pool.
#[derive(Default)]
pub(super) struct Connections {
    pub(super) login: LoginId,
    /// Those of the session's start.
    pub(super) defaults: Option<Defaults>,
    /// In the order of the shards. Closed before the slot is returned.
    #[allow(clippy::vec_box, reason = "they move to the pool and back for each transaction")]
    held: Vec<Box<Pooled>>,
    slot: Option<Slot>,
}

impl Connections {
    fn position(&self, connection: Connection) -> Option<usize> {
        self.held.iter().position(|it| Connection::to(&it.instance.target) == connection)
    }

    pub(super) fn get(&mut self, connection: Connection) -> io::Result<&mut Instance> {
        let closed = || io::Error::new(io::ErrorKind::NotConnected, "the connection was closed");
        let at = self.position(connection).ok_or_else(closed)?;
        Ok(&mut self.held[at].instance)
    }

    /// In the order of the shards.
    pub(super) fn several(&mut self, wanted: &[Connection]) -> Vec<&mut Instance> {
        self.all().filter(|instance| wanted.contains(&Connection::to(&instance.target))).collect()
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Instance> {
        self.held.iter_mut().map(|it| &mut it.instance)
    }

    pub(super) fn list(&self) -> Vec<Connection> {
        self.held.iter().map(|it| Connection::to(&it.instance.target)).collect()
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
        let instance = self.get(Connection::primary(shard));
        !instance.is_ok_and(|instance| instance.is_open() && instance.topology.has_role(&instance.target))
    }

    pub(super) async fn until_lost(&mut self, shard: u16) {
        while !self.is_lost(shard) {
            tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
        }
    }
}

impl Session {
    /// Returns a connection with the session's settings. It must not be in a transaction.
    pub(super) async fn connection(&mut self, shard: u16, access: Access) -> Result<Connection, QueryError> {
        self.handle.interrupts.check()?;
        if access == Access::Read && self.direct.is_none() {
            for target in self.replicas(shard) {
                self.take_slot().await?;
                match self.connect(&target).await {
                    Ok(connection) => return Ok(connection),
                    Err(error) => {
                        tracing::debug!(why = error.describe(), target.address, "cannot read from a replica");
                    }
                }
            }
        }
        let deadline = Instant::now() + self.router.shards.topology.patience;
        loop {
            let target = tokio::select! {
                biased;
                target = self.router.shards.topology.wait_for_primary(shard, deadline) => target?,
                error = self.handle.interrupts.raised() => return Err(error.into()),
            };
            self.take_slot().await?;
            match self.connect(&target).await {
                // The instance and this router get a new password at different times.
                Err(error)
                    if matches!(error.code(), SqlState::CONNECTION_FAILURE | SqlState::INVALID_PASSWORD) =>
                {
                    if self.connections.held.is_empty() {
                        self.connections.slot = None;
                    }
                    if Instant::now() >= deadline {
                        return Err(unreachable(shard, &error.describe()).into());
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    self.handle.interrupts.check()?;
                }
                connected => return connected,
            }
        }
    }

    /// The first shard that has a primary, for what every shard can answer.
    pub(super) fn any_shard(&self) -> u16 {
        let (topology, count) = (&self.router.shards.topology, self.router.settings.borrow().shards);
        self.direct.or_else(|| (0..count).find(|shard| topology.primary(*shard).is_some())).unwrap_or(0)
    }

    /// The replicas that are current enough, the preferred one first. None if reads go to primaries.
    fn replicas(&self, shard: u16) -> Vec<Target> {
        let reads = self.router.settings.borrow().reads.clone();
        if reads.from != Source::Replica {
            return Vec::new();
        }
        let needed = self.written.get(&shard).copied().unwrap_or(0);
        let mut targets: Vec<Target> = self.router.shards.topology.shard(shard, |known| {
            let near = known.replicas.iter().filter(|replica| {
                replica.lag <= Duration::from_millis(reads.max_lag_ms) && replica.replayed >= needed
            });
            near.map(|it| Target {
                shard,
                role: Role::Replica,
                term: known.term,
                address: it.address.clone(),
            })
            .collect()
        });
        // Prefers the connected replica. New sessions start with different ones, to distribute the load.
        let connected = self.connections.position(Connection { shard, role: Role::Replica });
        let connected = connected.map(|at| &self.connections.held[at].instance);
        let position =
            connected.and_then(|it| targets.iter().position(|target| target.address == it.target.address));
        let first = position.unwrap_or(self.handle.key.1 as usize % targets.len().max(1));
        targets.rotate_left(first);
        targets
    }

    async fn take_slot(&mut self) -> Result<(), QueryError> {
        if self.connections.slot.is_none() {
            let within = self.router.shards.topology.patience;
            self.connections.slot = Some(self.router.pool.slot(within, &self.handle.interrupts).await?);
        }
        Ok(())
    }

    async fn connect(&mut self, target: &Target) -> Result<Connection, QueryError> {
        let connection = Connection::to(target);
        if !self.connections.get(connection).is_ok_and(|it| it.target == *target && it.is_open()) {
            if self.state.holds_locks && connection == Connection::primary(self.home()) {
                return Err(state::locks_lost().into());
            }
            self.connections.held.retain(|it| Connection::to(&it.instance.target) != connection);
            let pooled = match self.reuse(target).await {
                Some(pooled) => pooled,
                None => Box::pin(self.open_connection(target)).await?,
            };
            let at = self.connections.held.partition_point(|it| it.instance.target.shard < target.shard);
            self.connections.held.insert(at, pooled);
            self.publish_processes();
        }
        self.state.apply(self.connections.get(connection)?).await?;
        Ok(connection)
    }

    /// An unused connection, without the state of its last session.
    async fn reuse(&mut self, target: &Target) -> Option<Box<Pooled>> {
        let mut pooled = self.router.pool.take(target, &self.connections.login, self.state.values())?;
        pooled.instance.interrupts = self.handle.interrupts.clone();
        if !pooled.is_clean || pooled.settings != *self.state.values() {
            let catalog = self.router.catalogs.get(&self.database);
            if catalog.as_ref().is_some_and(|it| it.snapshot.keeps_results) {
                return None;
            }
            let sql = [reset_sql(catalog.is_none_or(|it| it.has_code()))]
                .into_iter()
                .chain(self.state.sql())
                .collect::<Vec<_>>()
                .join("; ");
            pooled.instance.query(&sql).await.ok()?;
            pooled.instance.notices.clear();
        }
        pooled.instance.settings = self.state.version();
        Some(pooled)
    }

    async fn open_connection(&mut self, target: &Target) -> Result<Box<Pooled>, QueryError> {
        let open = self.router.pool.make_room(target);
        let mut instance = self.log_in(target, &self.credentials).await?;
        let current = Defaults::read(&mut instance).await?;
        let own = self.connections.defaults.get_or_insert_with(|| current.clone());
        if *own != current {
            instance.abandon().await;
            let login = own
                .restoring(
                    &current,
                    &self.credentials,
                    &mut *self.router.shards.at("postgres", target).await?,
                )
                .await?;
            instance = self.log_in(target, &login).await?;
        }
        state::check_parameters(&instance.parameters)?;
        instance.interrupts = self.handle.interrupts.clone();
        let (login, settings) = (self.connections.login, self.state.values().clone());
        Ok(Box::new(Pooled { instance, login, settings, is_clean: false, _open: open }))
    }

    /// `is_clean`: the session has left nothing on them but its settings.
    pub(super) fn return_connections(&mut self, is_clean: bool) {
        for mut pooled in self.connections.held.drain(..).filter(|it| it.instance.can_be_shared()) {
            pooled.is_clean = is_clean && pooled.instance.settings == self.state.version();
            pooled.settings.clone_from(self.state.values());
            pooled.instance.notices.clear();
            self.router.pool.put(pooled);
        }
        self.publish_processes();
        self.connections.slot = None;
    }

    /// For the detection of deadlocks.
    fn publish_processes(&mut self) {
        let primaries = self.connections.all().filter(|it| it.target.role == Role::Primary);
        let mut activity = self.handle.activity();
        activity.backends.clear();
        activity.backends.extend(primaries.map(|it| (it.target.shard, it.process.0)));
    }

    /// As on one server, a session outlives a change of its password.
    async fn log_in(&self, target: &Target, login: &Credentials) -> Result<Instance, QueryError> {
        let shards = &self.router.shards;
        let connected = Instance::connect(target, &shards.topology, login).await;
        let is_wrong = connected.as_ref().is_err_and(|error| error.code() == SqlState::INVALID_PASSWORD);
        let current = is_wrong.then(|| shards.users.password(&login.user)).flatten();
        let Some(password) = current.filter(|it| *it != login.password) else { return connected };
        Instance::connect(target, &shards.topology, &Credentials { password, ..login.clone() }).await
    }

    /// For `readYourWrites`: records the WAL position that a replica must reach before this client reads from it.
    pub(super) async fn record_position(&mut self, connection: Connection) {
        if !self.router.settings.borrow().reads.read_your_writes {
            return;
        }
        let position =
            async { self.connections.get(connection)?.value("SELECT pg_current_wal_lsn() - '0/0'").await };
        let position = position.await.ok().and_then(|position| position.parse().ok());
        self.written.insert(connection.shard, position.unwrap_or(u64::MAX));
    }
}
