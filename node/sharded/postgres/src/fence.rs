//! Kills PostgreSQL when the lease expires.
//!
//! A separate thread checks the time, so that a busy runtime or a blocked manager cannot keep a primary running.
//! PostgreSQL is killed, because clients could still write during a shutdown.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::server::kill_all;

/// PostgreSQL is killed this long before the lease expires, so that no process is left when it does.
const MARGIN: Duration = Duration::from_millis(250);

#[derive(Clone, Debug)]
pub(crate) struct Fence(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    until: Instant,
    /// PostgreSQL is a primary or may become one.
    armed: bool,
    closed: bool,
}

impl Fence {
    /// `data`: the working directory of PostgreSQL's processes.
    pub(crate) fn new(data: PathBuf) -> std::io::Result<Self> {
        let state = State { until: Instant::now(), armed: false, closed: false };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        let watched = Arc::clone(&shared);
        thread::Builder::new().name("lease".into()).spawn(move || watched.watch(&data))?;
        Ok(Self(shared))
    }

    /// Sets the end of the lease, as a time of the monotonic clock. It may be earlier than that of a released lease.
    pub(crate) fn extend(&self, until: Instant) {
        let mut state = self.0.lock();
        if let Some(until) = until.checked_sub(MARGIN) {
            state.until = until;
            self.0.changed.notify_all();
        }
    }

    /// Runs `act`, which makes PostgreSQL a primary, if the lease is valid. PostgreSQL is killed when it expires.
    pub(crate) fn run_with_lease<T>(&self, act: impl FnOnce() -> T) -> Option<T> {
        let mut state = self.0.lock();
        if Instant::now() >= state.until {
            return None;
        }
        state.armed = true;
        self.0.changed.notify_all();
        // The lock is held, so that the lease cannot expire before the process exists.
        Some(act())
    }

    /// Ends the lease now.
    pub(crate) fn revoke(&self) {
        self.0.lock().until = Instant::now();
        self.0.changed.notify_all();
    }

    /// PostgreSQL has exited or is a standby.
    pub(crate) fn disarm(&self) {
        self.0.lock().armed = false;
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        // The thread holds the other reference.
        if Arc::strong_count(&self.0) == 2 {
            self.0.lock().closed = true;
            self.0.changed.notify_all();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn watch(&self, data: &Path) {
        let mut state = self.lock();
        while !state.closed {
            if !state.armed {
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            let left = state.until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                tracing::warn!("the lease has expired, stopping PostgreSQL");
                kill_all(data);
                state.armed = false;
            } else {
                let waited = self.changed.wait_timeout(state, left);
                state = waited.unwrap_or_else(PoisonError::into_inner).0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    fn start(folder: &Path) -> Child {
        Command::new("sleep").arg("1000").current_dir(folder).spawn().unwrap()
    }

    #[test]
    fn a_primary_needs_a_lease_and_is_killed_before_it_expires() {
        let folder = tempfile::tempdir().unwrap();
        let fence = Fence::new(folder.path().canonicalize().unwrap()).unwrap();
        assert!(fence.run_with_lease(|| ()).is_none());
        let lease = Instant::now() + Duration::from_millis(700);
        fence.extend(lease);
        let mut child = fence.run_with_lease(|| start(folder.path())).unwrap();
        assert!(child.try_wait().unwrap().is_none());
        child.wait().unwrap();
        assert!(Instant::now() < lease, "it was killed too late");
        assert!(fence.run_with_lease(|| ()).is_none());
    }

    #[test]
    fn renewing_the_lease_or_disarming_keeps_the_process_running() {
        let folder = tempfile::tempdir().unwrap();
        let fence = Fence::new(folder.path().canonicalize().unwrap()).unwrap();
        let first = Instant::now() + MARGIN + Duration::from_millis(500);
        fence.extend(first);
        let mut child = fence.run_with_lease(|| start(folder.path())).unwrap();
        fence.extend(first + Duration::from_mins(1));
        let lives_until = |child: &mut Child, until: Instant| {
            while Instant::now() < until {
                assert!(child.try_wait().unwrap().is_none());
                thread::sleep(Duration::from_millis(5));
            }
        };
        lives_until(&mut child, first);
        fence.disarm();
        fence.revoke();
        lives_until(&mut child, Instant::now() + Duration::from_millis(200));
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
