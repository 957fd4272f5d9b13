//! The connections that sessions share.
//!
//! A session first takes a slot, which allows it one connection to every instance of one shard, or of all. So it never
//! waits for the pool while it holds a connection or a lock, and the pool cannot be part of a deadlock.

mod slots;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use quartet_pgwire::{SqlError, SqlState};
use tokio::sync::{Notify, oneshot};

pub(crate) use self::slots::Scope;
use self::slots::{Limits, Slots};
use crate::control::interrupts::Interrupts;
use crate::shards::connection::ServerConnection;
use crate::shards::metrics::{Labeled, durations, signed};
use crate::shards::topology::Target;
use crate::shards::{ADMINS_MAX, Shards};

/// Unused connections are closed after this time.
const IDLE_MAX: Duration = Duration::from_mins(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Connections of an instance that are left to its manager, and to processes that are about to exit.
const RESERVED: usize = 7;
/// PostgreSQL's default, until an instance has reported its own limit.
const ASSUMED_LIMIT: usize = 97;

/// A digest of all that PostgreSQL has checked and applied when a connection was opened.
pub(crate) type LoginId = [u8; 32];

/// Values of settings, by their names.
pub(crate) type SettingValues = BTreeMap<String, String>;

pub(crate) struct Pool {
    slots: Mutex<Slots>,
    /// The connections that an instance accepts from all routers, and this router's share.
    server_limit: AtomicUsize,
    share: AtomicUsize,
    /// The number of sessions for each [`Usage`].
    sessions: [AtomicI64; 4],
    /// Wakes sessions that keep a slot without using it.
    wanted: Notify,
    /// The pool of each instance, by address.
    instances: Mutex<BTreeMap<String, InstancePool>>,
    waits: Histogram,
    timeouts: Counter,
}

#[derive(Default)]
struct InstancePool {
    shard: u16,
    /// The most recently used last.
    idle: Vec<(Instant, Box<Pooled>)>,
    /// Each open connection has a clone.
    open: Arc<()>,
}

pub(crate) struct Pooled {
    pub(crate) instance: ServerConnection,
    pub(crate) login: LoginId,
    /// The settings of its last session.
    pub(crate) settings: Arc<SettingValues>,
    /// It has exactly these settings, and no other state.
    pub(crate) is_clean: bool,
    /// The fingerprint of the router's catalog when the connection was opened or last reset.
    pub(crate) reset_with: Option<u64>,
    pub(crate) _open: Arc<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Waiting,
    Active,
    /// Between transactions. It returns its slot when another session needs it.
    Idle,
    /// Between transactions, with state that exists only on its connections.
    Pinned,
}

pub(crate) struct Slot {
    pool: Arc<Pool>,
    scope: Scope,
    usage: Usage,
}

/// A place in the queue for slots.
struct Ticket<'a> {
    pool: &'a Pool,
    granted: oneshot::Receiver<Scope>,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            slots: Mutex::default(),
            server_limit: ASSUMED_LIMIT.into(),
            share: 0.into(),
            sessions: Default::default(),
            wanted: Notify::new(),
            instances: Mutex::default(),
            waits: durations(),
            timeouts: Counter::default(),
        }
    }
}

impl Pool {
    /// Waits for a slot, in the order of arrival.
    pub(crate) async fn slot(
        self: &Arc<Self>,
        scope: Scope,
        may_use_reserve: bool,
        within: Duration,
        interrupts: &Interrupts,
    ) -> Result<Slot, SqlError> {
        if self.slots().try_take(scope) {
            return Ok(Slot::new(self, scope));
        }
        let mut ticket = Ticket::new(self, scope, may_use_reserve);
        if let Ok(scope) = ticket.granted.try_recv() {
            return Ok(Slot::new(self, scope));
        }

        let began = Instant::now();
        self.ask_for_slot();
        let granted = tokio::select! {
            granted = tokio::time::timeout(within, &mut ticket.granted) => granted,
            error = interrupts.raised() => return Err(error),
        };
        self.waits.observe(began.elapsed().as_secs_f64());
        let Ok(Ok(scope)) = granted else { return Err(self.exhausted(within)) };
        Ok(Slot::new(self, scope))
    }

    fn exhausted(&self, within: Duration) -> SqlError {
        self.timeouts.inc();
        let why = format!(
            "no connection to the shards became free within {within:?}: the router's pool has {}, and {} are kept by idle \
             sessions",
            self.size(),
            self.count(Usage::Pinned)
        );
        SqlError::new(SqlState::TOO_MANY_CONNECTIONS, why).hint(
            "The statement was not sent. End open transactions, close sessions that have temporary tables, advisory locks, \
             held cursors or LISTEN, or increase max_connections.",
        )
    }

    /// Wakes the session that has been idle for the longest time.
    pub(crate) fn ask_for_slot(&self) {
        self.wanted.notify_one();
    }

    /// Returns when a session waits for a slot.
    pub(crate) async fn until_wanted(&self) {
        loop {
            let mut asked = std::pin::pin!(self.wanted.notified());
            asked.as_mut().enable();
            if self.count(Usage::Waiting) > 0 {
                return;
            }
            asked.await;
        }
    }

    /// An unused connection, if possible one that has these settings.
    pub(crate) fn take(
        &self,
        target: &Target,
        login: &LoginId,
        settings: &Arc<SettingValues>,
    ) -> Option<Box<Pooled>> {
        let mut instances = self.instances();
        let idle = &mut instances.get_mut(&target.address)?.idle;
        let fits = |it: &Pooled| it.login == *login && it.instance.target == *target;
        // PostgreSQL never forgets the name of an application's own setting, and `current_setting` would show that.
        let hides_nothing =
            |it: &Pooled| it.settings.keys().all(|name| !name.contains('.') || settings.contains_key(name));
        loop {
            let same = idle.iter().rposition(|(_, it)| fits(it) && it.is_clean && it.settings == *settings);
            let at = same.or_else(|| idle.iter().rposition(|(_, it)| fits(it) && hides_nothing(it)))?;
            let (_, mut pooled) = idle.remove(at);
            if pooled.instance.is_reusable() {
                return Some(pooled);
            }
        }
    }

    /// Counts a connection that is about to be opened. Closes the oldest unused ones if there are too many.
    pub(crate) fn make_room(&self, target: &Target) -> Arc<()> {
        let mut instances = self.instances();
        let pool = instances.entry(target.address.clone()).or_default();
        pool.shard = target.shard;
        let open = pool.open.clone();
        pool.shrink_to(self.share.load(SeqCst));
        open
    }

    pub(crate) fn put(&self, pooled: Box<Pooled>) {
        if let Some(pool) = self.instances().get_mut(&pooled.instance.target.address) {
            pool.idle.push((Instant::now(), pooled));
        }
    }

    /// `server_limit`: the connections that an instance accepts, if it has just reported them.
    pub(crate) fn resize(&self, server_limit: Option<usize>, routers: u16) {
        let _one_at_a_time = self.instances();
        self.server_limit.store(server_limit.unwrap_or(self.server_limit.load(SeqCst)), SeqCst);
        let (share, size) = share_and_size(self.server_limit.load(SeqCst), routers);
        self.share.store(share, SeqCst);
        // The last connection is the reserve. A tiny pool has none left, and borrows one of the router's own.
        self.slots().set_limits(Limits { all: size, per_shard: size.max(share - 1) });
    }

    pub(crate) fn size(&self) -> usize {
        self.slots().limits().all
    }

    /// How many waits for a slot have timed out.
    pub(crate) fn timeouts(&self) -> u64 {
        self.timeouts.get()
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, usage: Usage) -> i64 {
        self.sessions[usage as usize].load(SeqCst)
    }

    fn sessions(&self) -> [(&'static str, i64); 4] {
        [
            ("waiting", Usage::Waiting),
            ("active", Usage::Active),
            ("idle", Usage::Idle),
            ("pinned", Usage::Pinned),
        ]
        .map(|(name, usage)| (name, self.count(usage)))
    }

    /// The shard and the open connections of each instance.
    fn connections(&self) -> Vec<(u16, usize)> {
        self.instances().values().map(|pool| (pool.shard, pool.count())).collect()
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let help = "Sessions that can use the shards at the same time";
        registry.register("pool_size", help, ConstGauge::new(signed(self.size())));
        let (sessions, connections) = (Labeled::<Gauge>::default(), Labeled::<Gauge>::default());
        for (state, count) in self.sessions() {
            sessions.get_or_create(&[("state", state.to_owned())]).set(count);
        }
        for (shard, count) in self.connections() {
            connections.get_or_create(&[("shard", shard.to_string())]).inc_by(signed(count));
        }
        registry.register("pool_sessions", "Sessions that have or wait for connections", sessions);
        registry.register("pool_connections", "Open connections to the instances of a shard", connections);
        registry.register("pool_wait_seconds", "Waits for a full pool", self.waits.clone());
        registry.register("pool_timeouts", "Waits for a full pool that timed out", self.timeouts.clone());
    }

    fn instances(&self) -> MutexGuard<'_, BTreeMap<String, InstancePool>> {
        self.instances.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl InstancePool {
    fn count(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    fn shrink_to(&mut self, share: usize) {
        let excess = self.count().saturating_sub(share);
        self.idle.drain(..excess.min(self.idle.len()));
    }
}

impl<'a> Ticket<'a> {
    fn new(pool: &'a Pool, scope: Scope, may_use_reserve: bool) -> Self {
        pool.sessions[Usage::Waiting as usize].fetch_add(1, SeqCst);
        Self { pool, granted: pool.slots().queue(scope, may_use_reserve) }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.pool.sessions[Usage::Waiting as usize].fetch_sub(1, SeqCst);
        self.pool.slots().withdraw(&mut self.granted);
    }
}

impl Slot {
    fn new(pool: &Arc<Pool>, scope: Scope) -> Self {
        pool.sessions[Usage::Active as usize].fetch_add(1, SeqCst);
        Self { pool: pool.clone(), scope, usage: Usage::Active }
    }

    pub(crate) fn scope(&self) -> Scope {
        self.scope
    }

    /// Makes it a slot for all shards, if there is room or `by_force`. Returns whether it has.
    pub(crate) fn widen(&mut self, by_force: bool) -> bool {
        let is_widened = self.pool.slots().widen(self.scope, by_force);
        if is_widened {
            self.scope = Scope::All;
        }
        is_widened
    }

    pub(crate) fn set(&mut self, usage: Usage) {
        if usage != self.usage {
            self.pool.sessions[self.usage as usize].fetch_sub(1, SeqCst);
            self.pool.sessions[usage as usize].fetch_add(1, SeqCst);
            self.usage = usage;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.pool.sessions[self.usage as usize].fetch_sub(1, SeqCst);
        let mut slots = self.pool.slots();
        slots.give_back(self.scope);

        // It may have been for another shard than the one that they wait for.
        if slots.has_waiters() {
            self.pool.ask_for_slot();
        }
    }
}

/// The connections of one router to one instance, and its slots for all shards. An eighth of the connections is left to
/// slots for one shard, and to unused connections, so that a full pool still has one for most users.
fn share_and_size(server_limit: usize, routers: u16) -> (usize, usize) {
    let share = (server_limit.saturating_sub(RESERVED) / usize::from(routers.max(1)))
        .saturating_sub(ADMINS_MAX)
        .max(1);
    (share, share - share / 8)
}

/// Closes unused connections, and follows the number of routers. Runs as long as the router.
pub(crate) async fn maintain(all: Arc<Pool>, shards: Arc<Shards>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        all.resize(None, shards.settings.borrow().routers);
        all.instances().retain(|_, pool| {
            pool.idle.retain_mut(|(since, it)| since.elapsed() < IDLE_MAX && it.instance.is_reusable());
            pool.shrink_to(all.share.load(SeqCst));
            pool.count() > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_of_all_routers_fit_an_instance() {
        for (limit, routers) in (200..2000).flat_map(|limit| (1..=16).map(move |routers| (limit, routers))) {
            let (share, size) = share_and_size(limit, routers);
            assert!((share + ADMINS_MAX) * usize::from(routers) + RESERVED <= limit);
            assert!((1..=share).contains(&size));
        }
        assert_eq!(share_and_size(297, 3), (86, 76));
    }

    #[tokio::test]
    async fn a_pool_shrinks_when_its_slots_are_returned() {
        let (pool, interrupts) = (Arc::new(Pool::default()), Interrupts::default());
        pool.resize(Some(RESERVED + 2 * (ADMINS_MAX + 1)), 1);
        let mut slots = Vec::new();
        while let Ok(slot) = pool.slot(Scope::All, false, Duration::ZERO, &interrupts).await {
            slots.push(slot);
        }
        assert_eq!(slots.len(), 11);
        pool.resize(None, 2);
        slots.truncate(1);
        assert!(pool.slot(Scope::All, false, Duration::ZERO, &interrupts).await.is_err());
        slots.clear();
        assert!(pool.slot(Scope::All, false, Duration::ZERO, &interrupts).await.is_ok());
    }
}
