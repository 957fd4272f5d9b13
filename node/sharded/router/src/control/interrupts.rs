//! What other tasks know about the sessions of this router: enough to cancel them, and to find deadlocks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use quartet_pgwire::{SqlError, SqlState};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::holds::Holds;

/// The process ID and the secret that a client cancels with.
pub(crate) type CancelKey = (u32, u32);

/// The process IDs of sessions begin here, above those of Linux. PostgreSQL takes them as positive `integer`s.
pub(crate) const LOWEST_PROCESS: u32 = 1 << 30;

/// What has become of a user's request to cancel a session by its process ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Verdict {
    Canceled,
    OtherUser,
}

/// A server process: its shard and its ID.
pub(crate) type ServerProcess = (u16, u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interrupt {
    Canceled,
    Deadlock,
}

impl Interrupt {
    pub(crate) fn error(self) -> SqlError {
        match self {
            Self::Canceled => {
                SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to user request")
            }
            Self::Deadlock => SqlError::new(SqlState::T_R_DEADLOCK_DETECTED, "deadlock detected").hint(
                "Transactions on several shards were waiting for each other. Run the transaction again.",
            ),
        }
    }
}

/// The request to end a session's statement. The session and its connections share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupts(watch::Sender<Option<Interrupt>>);

impl Interrupts {
    pub(crate) fn raise(&self, reason: Interrupt) {
        self.0.send_replace(Some(reason));
    }

    pub(crate) fn reason(&self) -> Option<Interrupt> {
        *self.0.borrow()
    }

    /// Withdraws the request, so that it does not affect what the session does next.
    pub(crate) fn take(&self) -> Option<Interrupt> {
        self.reason().and_then(|_| self.0.send_replace(None))
    }

    /// Withdraws the request only if it is about a deadlock, and returns whether it was.
    pub(crate) fn take_deadlock(&self) -> bool {
        self.0.send_if_modified(|reason| reason.take_if(|reason| *reason == Interrupt::Deadlock).is_some())
    }

    pub(crate) fn check(&self) -> Result<(), SqlError> {
        self.reason().map_or(Ok(()), |reason| Err(reason.error()))
    }

    pub(crate) async fn raised(&self) -> SqlError {
        let reason = self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        reason.unwrap_or(Interrupt::Canceled).error()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Handle {
    pub(crate) key: CancelKey,
    pub(crate) user: String,
    pub(crate) interrupts: Interrupts,
    activity: Mutex<Activity>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    /// When the client's current message arrived.
    pub(crate) busy_since: Option<Instant>,
    /// When [`Sessions::idle_for`] first found it idle. Each message of the client clears it.
    pub(crate) idle_since: Option<Instant>,
    /// Whether it has connections of the pool, to primaries or to replicas.
    pub(crate) has_connections: bool,
    /// Since when it has not been between two transactions.
    pub(crate) working_since: Option<Instant>,
    /// When its transaction began, in microseconds of Unix time.
    pub(crate) began_us: i64,
    /// Its statement begins again after a deadlock, without an error for the client.
    pub(crate) can_retry: bool,
    /// Its connections to primaries.
    pub(crate) backends: Vec<ServerProcess>,
}

impl Activity {
    pub(crate) fn begin_message(&mut self) {
        self.busy_since = Some(Instant::now());
        self.idle_since = None;
    }
}

impl Handle {
    pub(crate) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(crate) struct Sessions {
    pub(crate) holds: Holds,
    handles: Mutex<HashMap<CancelKey, Weak<Handle>>>,
    /// The requests to cancel that wait for another router, by their IDs.
    requests: Mutex<HashMap<u64, oneshot::Sender<Verdict>>>,
}

impl Sessions {
    fn all(&self) -> MutexGuard<'_, HashMap<CancelKey, Weak<Handle>>> {
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn requests(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Verdict>>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Also removes the sessions that have ended, before the map would grow.
    pub(crate) fn register(&self, user: &str) -> Arc<Handle> {
        let random = uuid::Uuid::new_v4().into_bytes();
        let number =
            |at: usize| u32::from_be_bytes([random[at], random[at + 1], random[at + 2], random[at + 3]]);
        let key = (LOWEST_PROCESS + number(0) % LOWEST_PROCESS, number(12));
        let handle = Arc::new(Handle { key, user: user.to_owned(), ..Handle::default() });
        let mut all = self.all();
        if all.len() == all.capacity() {
            all.retain(|_, handle| handle.strong_count() > 0);
        }
        all.insert(handle.key, Arc::downgrade(&handle));
        handle
    }

    /// False if the session is not one of this router.
    pub(crate) fn cancel(&self, key: CancelKey) -> bool {
        let handle = self.all().get(&key).and_then(Weak::upgrade);
        handle.inspect(|handle| handle.interrupts.raise(Interrupt::Canceled)).is_some()
    }

    /// `None` if the session is not one of this router.
    pub(crate) fn cancel_process(&self, process: u32, user: &str) -> Option<Verdict> {
        let handle =
            self.all().iter().filter(|(key, _)| key.0 == process).find_map(|(_, it)| it.upgrade())?;
        if handle.user != user {
            return Some(Verdict::OtherUser);
        }
        handle.interrupts.raise(Interrupt::Canceled);
        Some(Verdict::Canceled)
    }

    /// Returns the ID for a request to other routers, and where its answer arrives.
    pub(crate) fn expect_verdict(&self) -> (u64, oneshot::Receiver<Verdict>) {
        let (id, (sender, receiver)) = (uuid::Uuid::new_v4().as_u64_pair().1, oneshot::channel());
        let mut requests = self.requests();
        requests.retain(|_, sender| !sender.is_closed());
        requests.insert(id, sender);
        (id, receiver)
    }

    pub(crate) fn record_verdict(&self, request: u64, verdict: Verdict) {
        if let Some(sender) = self.requests().remove(&request) {
            sender.send(verdict).ok();
        }
    }

    /// Whether a session is still in a transaction or statement from before this time.
    pub(crate) fn any_from_before(&self, time: Instant) -> bool {
        let handles: Vec<Arc<Handle>> = self.all().values().filter_map(Weak::upgrade).collect();
        handles.iter().any(|handle| handle.activity().working_since.is_some_and(|since| since < time))
    }

    /// Sessions that have connections, and whose clients have sent nothing for this long. Call it at intervals.
    pub(crate) fn idle_for(&self, duration: Duration) -> Vec<Arc<Handle>> {
        let now = Instant::now();
        let mut handles: Vec<Arc<Handle>> = self.all().values().filter_map(Weak::upgrade).collect();
        handles.retain(|handle| {
            let mut activity = handle.activity();
            let is_idle = activity.busy_since.is_none() && activity.has_connections;
            is_idle && *activity.idle_since.get_or_insert(now) + duration <= now
        });
        handles
    }

    /// Sessions on several shards that have been working on one message for this long.
    pub(crate) fn busy_for(&self, duration: Duration) -> Vec<(Arc<Handle>, Activity)> {
        let handles: Vec<Arc<Handle>> = self.all().values().filter_map(Weak::upgrade).collect();
        let busy = handles.into_iter().filter_map(|handle| {
            let activity = handle.activity();
            let is_slow = activity.busy_since.is_some_and(|since| since.elapsed() >= duration);
            (is_slow && activity.backends.len() > 1).then(|| (handle.clone(), activity.clone()))
        });
        busy.collect()
    }
}
