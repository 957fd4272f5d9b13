//! The router's own connections to the shards, as the internal superuser. Clients' statements never run on them.

mod topology;

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quartet_client::database::INTERNAL_USER;
pub(crate) use topology::{Role, Target, Topology};

use crate::instance::{Credentials, Instance, QueryError};
use crate::sessions::Interrupts;
use crate::users::Users;
use crate::wire::{SqlError, SqlState};

/// Interval of connection attempts to a primary that is starting.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Unused connections are closed after this time.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// They override what a database's owner has set.
const OPTIONS: &str = "-c search_path=pg_catalog,pg_temp -c role=none -c application_name=quartet-router -c jit=off \
    -c client_encoding=UTF8 -c standard_conforming_strings=on -c client_min_messages=warning -c DateStyle=ISO \
    -c IntervalStyle=postgres -c extra_float_digits=3 -c check_function_bodies=off -c synchronous_commit=on \
    -c default_transaction_isolation=read\\ committed -c default_transaction_read_only=off -c statement_timeout=0 \
    -c lock_timeout=10s -c idle_in_transaction_session_timeout=1min -c idle_session_timeout=0";

/// By database and shard, the most recently used last.
type Idle = HashMap<(String, u16), Vec<(Instant, Instance)>>;

pub(crate) struct Shards {
    pub(crate) topology: Topology,
    pub(crate) users: Users,
    idle: Mutex<Idle>,
}

/// Returns to the pool when it is dropped outside of a transaction. Otherwise it is closed.
pub(crate) struct Admin<'a> {
    shards: &'a Shards,
    database: String,
    /// Empty only while it is dropped.
    instance: Vec<Instance>,
}

impl Shards {
    pub(crate) fn new(topology: Topology, users: Users) -> Self {
        Self { topology, users, idle: Mutex::default() }
    }

    pub(crate) fn terms(&self) -> Vec<u64> {
        self.topology.view.borrow().shards.iter().map(|shard| shard.term).collect()
    }

    /// A connection to the shard's primary. Waits for one.
    pub(crate) async fn admin(&self, database: &str, shard: u16) -> Result<Admin<'_>, QueryError> {
        let deadline = Instant::now() + self.topology.patience;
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
        let replica = self.topology.shard(shard, |known| {
            let address = known.replicas.first()?.address.clone();
            Some(Target { shard, role: Role::Replica, term: known.term, address })
        });
        match (self.admin(database, shard).await, replica) {
            (Err(QueryError::Router(_)), Some(replica)) => self.at(database, &replica).await,
            (admin, _) => admin,
        }
    }

    /// A connection to this instance, with one attempt.
    pub(crate) async fn at(&self, database: &str, target: &Target) -> Result<Admin<'_>, QueryError> {
        let admin =
            |instance| Admin { shards: self, database: database.to_owned(), instance: vec![instance] };
        let pop = || self.idle().get_mut(&(database.to_owned(), target.shard))?.pop();
        while let Some((_, mut instance)) = pop() {
            if instance.target == *target && instance.is_open() {
                return Ok(admin(instance));
            }
        }
        let missing = || {
            SqlError::new(
                SqlState::CONFIG_FILE_ERROR,
                format!("the router has no password file for the user {INTERNAL_USER}"),
            )
        };
        let password = self.users.password(INTERNAL_USER).ok_or_else(missing)?;
        let options = vec![("database".into(), database.to_owned()), ("options".into(), OPTIONS.into())];
        let credentials = Credentials { user: INTERNAL_USER.into(), password, options };
        Instance::connect(target, &self.topology, &credentials).await.map(admin)
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn unreachable(shard: u16, why: &str) -> SqlError {
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, format!("cannot connect to shard {shard}: {why}"))
        .hint("The statement was not sent. Try again.")
}

impl Deref for Admin<'_> {
    type Target = Instance;

    fn deref(&self) -> &Instance {
        &self.instance[0]
    }
}

impl DerefMut for Admin<'_> {
    fn deref_mut(&mut self) -> &mut Instance {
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
