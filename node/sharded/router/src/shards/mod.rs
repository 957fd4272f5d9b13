//! Finds the shards' instances, and connects to them.
//!
//! [`Shards`] has the router's own connections, as the internal superuser. Clients' statements run only on those of `pool`.

pub(crate) mod connection;
pub(crate) mod findings;
pub(crate) mod metrics;
pub(crate) mod pool;
pub(crate) mod rights;
pub(crate) mod router_messages;
pub(crate) mod slot_records;
pub(crate) mod topology;
pub(crate) mod users;

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use quartet_archive::superuser::{LOG_ONLY_DDL, UNDO_USERS_SETTINGS};
use quartet_client::database::INTERNAL_USER;
use quartet_client::sharding::Settings;
use quartet_pgwire::{SqlError, SqlState};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::control::interrupts::Interrupts;
use crate::shards::connection::{Credentials, QueryError, ServerConnection};
use crate::shards::topology::{Target, Topology};
use crate::shards::users::Users;

/// Interval of connection attempts to a primary that is starting.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Unused connections are closed after this time.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// Open connections to one shard. The gate needs up to four of them, and messages between routers one.
pub(crate) const ADMINS_MAX: usize = 10;

/// Readers of one router that hold the gate at the same time. Each needs a connection to each of its shards.
const GATE_READERS: usize = 4;

/// They override what a database's owner has set, from the start of the session on.
pub(crate) const OPTIONS: &str = "-c search_path=pg_catalog,pg_temp -c role=none -c application_name=quartet-router -c jit=off \
    -c client_encoding=UTF8 -c standard_conforming_strings=on -c client_min_messages=warning -c DateStyle=ISO \
    -c IntervalStyle=postgres -c extra_float_digits=3 -c check_function_bodies=off -c synchronous_commit=on \
    -c default_transaction_isolation=read\\ committed -c default_transaction_read_only=off -c statement_timeout=0 \
    -c lock_timeout=10s -c idle_in_transaction_session_timeout=1min -c idle_session_timeout=0 \
    -c local_preload_libraries= -c plpgsql.extra_errors=none";

/// Idle connections by database and shard, the most recently used last.
type Idle = HashMap<(String, u16), Vec<(Instant, ServerConnection)>>;

pub(crate) struct Shards {
    pub(crate) generation: u32,
    pub(crate) topology: Topology,
    pub(crate) users: Users,
    pub(crate) settings: watch::Receiver<Arc<Settings>>,
    pub(crate) gate_turns: Semaphore,
    /// Metrics of commits in two phases.
    pub(crate) commits: Counter,
    pub(crate) open_commits: Gauge,
    idle: Mutex<Idle>,
    /// One semaphore for each shard.
    turns: Vec<Semaphore>,
}

/// Returns to the pool when it is dropped outside of a transaction. Otherwise it is closed.
pub(crate) struct Admin<'a> {
    shards: &'a Shards,
    database: String,
    /// Empty only while it is dropped.
    instance: Vec<ServerConnection>,
    _turn: SemaphorePermit<'a>,
}

impl Shards {
    pub(crate) fn new(
        generation: u32,
        topology: Topology,
        users: Users,
        settings: watch::Receiver<Arc<Settings>>,
    ) -> Self {
        let turns = (0..settings.borrow().shards).map(|_| Semaphore::new(ADMINS_MAX)).collect();
        Self {
            generation,
            topology,
            users,
            settings,
            gate_turns: Semaphore::new(GATE_READERS),
            commits: Counter::default(),
            open_commits: Gauge::default(),
            idle: Mutex::default(),
            turns,
        }
    }

    pub(crate) fn count(&self) -> u16 {
        self.settings.borrow().shards
    }

    pub(crate) fn terms(&self) -> Vec<u64> {
        self.topology.view.borrow().shards.iter().map(|shard| shard.term).collect()
    }

    /// A connection to the shard's primary. Waits for one.
    pub(crate) async fn admin(&self, database: &str, shard: u16) -> Result<Admin<'_>, QueryError> {
        let deadline = Instant::now() + self.topology.primary_timeout;
        loop {
            let target = self.topology.wait_for_primary(shard, deadline).await?;
            match self.at(database, &target).await {
                Err(QueryError::ConnectionLost(_)) if Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(QueryError::ConnectionLost(error)) => {
                    return Err(unreachable(shard, &error.to_string()).into());
                }
                other => return other,
            }
        }
    }

    /// A connection to the primary, or to a replica while there is none.
    pub(crate) async fn reader(&self, database: &str, shard: u16) -> Result<Admin<'_>, QueryError> {
        let replica = self.topology.first_replica(shard);
        match (self.admin(database, shard).await, replica) {
            (Err(QueryError::Router(_)), Some(replica)) => self.at(database, &replica).await,
            (admin, _) => admin,
        }
    }

    /// A connection to this instance, with one attempt.
    pub(crate) async fn at(&self, database: &str, target: &Target) -> Result<Admin<'_>, QueryError> {
        let busy = || unreachable(target.shard, "the router's own connections are all in use");
        let turns = self.turns.get(usize::from(target.shard)).ok_or_else(busy)?;
        let turn = tokio::time::timeout(self.topology.primary_timeout, turns.acquire()).await;
        let turn = turn.ok().and_then(Result::ok).ok_or_else(busy)?;
        let admin = |instance| Admin {
            shards: self,
            database: database.to_owned(),
            instance: vec![instance],
            _turn: turn,
        };
        let pop = || self.idle().get_mut(&(database.to_owned(), target.shard))?.pop();
        while let Some((_, mut instance)) = pop() {
            if instance.target == *target && instance.is_reusable() {
                return Ok(admin(instance));
            }
        }
        self.make_room(target.shard, turns.available_permits());
        self.log_in(INTERNAL_USER, database, target).await.map(admin)
    }

    /// As the superuser, or as a role that has its password. All of the router's own sessions begin here.
    pub(crate) async fn log_in(
        &self,
        user: &str,
        database: &str,
        target: &Target,
    ) -> Result<ServerConnection, QueryError> {
        let missing = || {
            SqlError::new(
                SqlState::CONFIG_FILE_ERROR,
                format!("the router has no password file for the user {INTERNAL_USER}"),
            )
        };
        let password = self.users.password(INTERNAL_USER).ok_or_else(missing)?;
        let options = vec![("database".into(), database.to_owned()), ("options".into(), OPTIONS.into())];
        let credentials = Credentials { user: user.into(), password, options };

        let mut instance = ServerConnection::connect(target, &self.topology, &credentials).await?;
        let quiet = if user == INTERNAL_USER { LOG_ONLY_DDL } else { "" };
        instance.query(&format!("{UNDO_USERS_SETTINGS}; {quiet}")).await?;
        Ok(instance)
    }

    /// Closes the shard's oldest unused connection if it has more than `room` of them.
    fn make_room(&self, shard: u16, room: usize) {
        let mut idle = self.idle();
        let lists: Vec<_> =
            idle.iter_mut().filter(|(key, it)| key.1 == shard && !it.is_empty()).map(|(_, it)| it).collect();
        if lists.iter().map(|list| list.len()).sum::<usize>() > room
            && let Some(oldest) = lists.into_iter().min_by_key(|list| list[0].0)
        {
            oldest.remove(0);
        }
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn unreachable(shard: u16, why: &str) -> SqlError {
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, format!("cannot connect to shard {shard}: {why}"))
        .hint("The statement was not sent. Try again.")
}

impl Admin<'_> {
    /// For long use: the connection does not count as one of the pool.
    pub(crate) fn detach(mut self) -> ServerConnection {
        self.instance.remove(0)
    }
}

impl Deref for Admin<'_> {
    type Target = ServerConnection;

    fn deref(&self) -> &ServerConnection {
        &self.instance[0]
    }
}

impl DerefMut for Admin<'_> {
    fn deref_mut(&mut self) -> &mut ServerConnection {
        &mut self.instance[0]
    }
}

impl Drop for Admin<'_> {
    fn drop(&mut self) {
        let Some(mut instance) = self.instance.pop().filter(|instance| !instance.is_busy()) else { return };
        instance.notices.clear();
        instance.interrupts = Interrupts::default();
        let mut idle = self.shards.idle();
        idle.retain(|_, instances| {
            instances.retain(|(since, _)| since.elapsed() < IDLE_MAX);
            !instances.is_empty()
        });
        let key = (std::mem::take(&mut self.database), instance.target.shard);
        idle.entry(key).or_default().push((Instant::now(), instance));
    }
}
