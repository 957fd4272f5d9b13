//! Health of all members, as seen by this one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::DiskSpace;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeHealth {
    pub(crate) up: bool,
    /// 0 if it never responded.
    pub(crate) last_heartbeat_ms: u64,
    pub(crate) space: DiskSpace,
    /// Moving average of the time of a health check.
    pub(crate) latency: Duration,
    /// It has answered a health check since this member started.
    pub(crate) was_reached: bool,
    /// The first failed health check since it last answered one.
    pub(crate) silent_since: Option<Instant>,
    /// It has come back by a request of its own, and has not answered a health check since.
    is_unconfirmed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    nodes: Mutex<BTreeMap<u16, NodeHealth>>,
    returned: AtomicBool,
}

impl Health {
    /// None if it was not checked yet.
    pub(crate) fn of(&self, node: u16) -> Option<NodeHealth> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }

    /// A member counts as up until a health check fails.
    pub(crate) fn is_down(&self, node: u16) -> bool {
        self.of(node).is_some_and(|seen| !seen.up)
    }

    /// Whether a member has come back since the last call.
    pub(crate) fn take_returned(&self) -> bool {
        self.returned.swap(false, Ordering::SeqCst)
    }

    /// Returns true if the member was down.
    pub(crate) fn record_response(&self, node: u16, space: DiskSpace, took: Duration, now_ms: u64) -> bool {
        let was_down = self.is_down(node);
        self.change(node, |seen| {
            let latency = if seen.latency.is_zero() { took } else { (seen.latency * 3 + took) / 4 };
            *seen = NodeHealth {
                up: true,
                last_heartbeat_ms: now_ms,
                space,
                latency,
                was_reached: true,
                silent_since: None,
                is_unconfirmed: false,
            };
        });
        self.returned.fetch_or(was_down, Ordering::SeqCst);
        was_down
    }

    /// A member that sends requests has probably come back. That counts only once: it may be able to call out, although it
    /// cannot be reached.
    pub(crate) fn record_request(&self, node: u16, now_ms: u64) {
        let was_down = self.is_down(node);
        self.change(node, |seen| {
            if !seen.is_unconfirmed {
                *seen = NodeHealth { up: true, last_heartbeat_ms: now_ms, is_unconfirmed: was_down, ..*seen };
                self.returned.fetch_or(was_down, Ordering::SeqCst);
            }
        });
    }

    pub(crate) fn record_failure(&self, node: u16) {
        self.change(node, |seen| {
            seen.up = false;
            seen.silent_since.get_or_insert_with(Instant::now);
        });
    }

    /// Reads prefer the other members until its health checks have brought the average down again.
    pub(crate) fn record_late(&self, node: u16, waited: Duration) {
        if let Some(seen) = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&node) {
            seen.latency = seen.latency.max(waited);
        }
    }

    fn change(&self, node: u16, change: impl FnOnce(&mut NodeHealth)) {
        change(self.nodes.lock().unwrap_or_else(PoisonError::into_inner).entry(node).or_default());
    }
}
