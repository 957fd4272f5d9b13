//! What all sessions of a router share. Each generation of shards has its own.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quartet_plan::Parsed;
use tokio::sync::{Semaphore, SetOnce};

use crate::background::notifications::Notifications;
use crate::control::interrupts::{CancelKey, Sessions, Verdict};
use crate::control::pause::Pause;
use crate::control::samples::Samples;
use crate::schema::catalogs::Catalogs;
use crate::shards::Shards;
use crate::shards::findings::Reporter;
use crate::shards::metrics::Metrics;
use crate::shards::pool::Pool;
use crate::shards::router_messages::Message;
use crate::shards::slot_records::SlotRecords;

/// Requests to cancel that are passed on to other routers at the same time. They need no password.
const CANCELS: usize = 2;
const CANCEL_WITHIN: Duration = Duration::from_secs(2);
/// Logins that use one of the router's own connections at the same time.
const LOGINS: usize = 2;
/// How long a move waits for a client to ask for `currval`.
const CURRVAL_HOLD: Duration = Duration::from_millis(100);

pub(crate) struct Shared {
    /// The router's ID. Random.
    pub(crate) id: u64,
    pub(crate) shards: Arc<Shards>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) catalogs: Catalogs,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) pause: Arc<Pause>,
    /// Set when other shards serve.
    pub(super) successor: SetOnce<Arc<Self>>,
    /// Not all shards have been restored yet.
    pub(crate) restoring: AtomicBool,
    /// The database of an import is not read-only yet.
    pub(crate) awaits_import: AtomicBool,
    pub(crate) samples: Arc<Samples>,
    pub(crate) slot_records: Arc<SlotRecords>,
    pub(super) notifications: Notifications,
    pub(super) parsed: Parsed,
    /// When each user has last asked for `currval` or `lastval` of an earlier transaction.
    pub(super) sequence_readers: Mutex<HashMap<String, Instant>>,
    pub(super) login_turns: Semaphore,
    cancel_turns: Semaphore,
}

impl Shared {
    pub(crate) fn new(shards: Arc<Shards>) -> Self {
        let (id, pool) = (uuid::Uuid::new_v4().as_u64_pair().1, Pool::default());
        pool.resize(None, shards.settings.borrow().routers);
        Self {
            id,
            pool: Arc::new(pool),
            catalogs: Catalogs::new(shards.clone(), id),
            sessions: Arc::default(),
            metrics: Arc::default(),
            reporter: Arc::default(),
            pause: Arc::default(),
            successor: SetOnce::new(),
            restoring: AtomicBool::default(),
            awaits_import: AtomicBool::default(),
            samples: Arc::default(),
            slot_records: Arc::default(),
            notifications: Notifications::new(shards.clone()),
            parsed: Parsed::default(),
            sequence_readers: Mutex::default(),
            login_turns: Semaphore::new(LOGINS),
            cancel_turns: Semaphore::new(CANCELS),
            shards,
        }
    }

    /// Sessions follow before their next transaction.
    pub(crate) fn hand_over(&self, shards: Arc<Shards>) -> Arc<Self> {
        let next = Arc::new(Self {
            id: self.id,
            catalogs: Catalogs::new(shards.clone(), self.id),
            pool: self.pool.clone(),
            sessions: self.sessions.clone(),
            metrics: self.metrics.clone(),
            reporter: self.reporter.clone(),
            pause: self.pause.clone(),
            samples: self.samples.clone(),
            slot_records: self.slot_records.clone(),
            ..Self::new(shards)
        });
        self.successor.set(next.clone()).ok();
        next
    }

    /// Returns when an idle session should give up its connections. `kept_until`: for `currval`.
    pub(super) async fn until_wanted(&self, kept_until: Option<Instant>, at_once: bool) {
        let by_others = async {
            if let Some(until) = kept_until {
                tokio::time::sleep_until(until.into()).await;
            }
            if !at_once {
                self.pool.until_wanted().await;
            }
        };
        tokio::select! {
            () = by_others => {}
            () = self.pause.requested_for(kept_until.map_or(Duration::ZERO, |_| CURRVAL_HOLD)) => {}
        }
    }

    /// For `pg_cancel_backend`. `None` if no router has answered that it has the session.
    pub(super) async fn cancel_process(&self, process: u32, user: &str) -> Option<Verdict> {
        if let Some(verdict) = self.sessions.cancel_process(process, user) {
            return Some(verdict);
        }

        let (request, verdict) = self.sessions.expect_verdict();
        self.shards.broadcast(&Message::CancelProcess { request, process, user: user.to_owned() }).await;
        tokio::time::timeout(CANCEL_WITHIN, verdict).await.ok()?.ok()
    }

    /// A Service sends the request to any router.
    pub(super) async fn cancel(&self, key: CancelKey) {
        if !self.sessions.cancel(key)
            && let Ok(_turn) = tokio::time::timeout(CANCEL_WITHIN, self.cancel_turns.acquire()).await
        {
            self.shards.broadcast(&Message::Cancel(key)).await;
        }
    }
}
