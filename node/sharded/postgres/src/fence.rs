//! Pauses, continues and kills a primary's PostgreSQL, by the rules of [`quartet_topology::fence`].
//!
//! A separate thread checks the time, so that a busy runtime or a blocked manager cannot keep a primary running.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quartet_topology::fence::{Action, FenceState};
use quartet_topology::message::Assignment;
use rustix::process::Signal;

use crate::server::{kill_all, signal_all};

/// PostgreSQL is paused this long before the lease expires, so that no process runs when it does.
const MARGIN: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(crate) struct Fence(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The working directory of PostgreSQL's processes.
    data: PathBuf,
    /// The time 0 of the state.
    created: Instant,
    /// None after the last [`Fence`] was dropped.
    state: Mutex<Option<FenceState>>,
    changed: Condvar,
    has_killed: AtomicBool,
}

impl Fence {
    pub(crate) fn new(data: PathBuf) -> std::io::Result<Self> {
        let state = Mutex::new(Some(FenceState::default()));
        let shared = Arc::new(Shared {
            data,
            created: Instant::now(),
            state,
            has_killed: AtomicBool::new(false),
            changed: Condvar::new(),
        });

        let watched = Arc::clone(&shared);
        thread::Builder::new().name("lease".into()).spawn(move || watched.watch())?;
        Ok(Self(shared))
    }

    /// Replaces the lease with that of an assignment.
    pub(crate) fn record(&self, assignment: &Assignment, lease_until: Option<Instant>) {
        let until = lease_until.and_then(|until| until.checked_sub(MARGIN));
        let until = until.map_or(0, |until| self.0.millis(until));
        self.change(|state| state.record(assignment, until));
    }

    /// Runs `spawn` if the instance has the lease of this term.
    pub(crate) fn start_primary<T>(&self, term: u64, spawn: impl FnOnce() -> T) -> Option<T> {
        // The lock is held, so that the lease cannot expire before the process exists.
        self.change(|state| state.begin_start(self.0.now(), term).then(spawn))
    }

    /// Whether the instance has the lease of this term, so that its standby may be promoted.
    pub(crate) fn begin_promotion(&self, term: u64) -> bool {
        self.change(|state| state.begin_promotion(self.0.now(), term))
    }

    /// Changes the state, and carries out the action that follows from it.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut FenceState) -> T) -> T {
        let mut locked = self.0.lock();
        let state = locked.get_or_insert_default();
        let result = change(state);

        self.0.act(state);
        self.0.changed.notify_all();
        result
    }

    pub(crate) fn state(&self) -> FenceState {
        self.0.lock().unwrap_or_default()
    }

    /// Whether it has killed a server since [`Self::forget_kill`].
    pub(crate) fn has_killed(&self) -> bool {
        self.0.has_killed.load(Ordering::SeqCst)
    }

    pub(crate) fn forget_kill(&self) {
        self.0.has_killed.store(false, Ordering::SeqCst);
    }

    pub(crate) async fn until_leased(&self) {
        while !self.state().has_lease(self.0.now()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        // The thread holds the other reference.
        if Arc::strong_count(&self.0) > 2 {
            return;
        }

        // Paused processes would never notice that their main process has ended.
        if self.0.lock().take().is_some_and(|state| state.is_paused()) {
            kill_all(&self.0.data);
        }
        self.0.changed.notify_all();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Option<FenceState>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn millis(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.created).as_millis().try_into().unwrap_or(u64::MAX)
    }

    fn now(&self) -> u64 {
        self.millis(Instant::now())
    }

    fn watch(&self) {
        let mut locked = self.lock();
        while let Some(state) = locked.as_mut() {
            self.act(state);

            locked = match state.deadline() {
                Some(deadline) => {
                    let left = Duration::from_millis(deadline.saturating_sub(self.now()));
                    self.changed.wait_timeout(locked, left).unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.changed.wait(locked).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }

    /// The signals come first, because writing the log can block.
    fn act(&self, state: &mut FenceState) {
        match state.next_action(self.now()) {
            Some(Action::Pause) => {
                signal_all(&self.data, Signal::STOP);
                tracing::warn!("the lease has expired, PostgreSQL is paused");
            }
            Some(Action::Continue) => {
                signal_all(&self.data, Signal::CONT);
                tracing::info!("the instance has a lease again, PostgreSQL continues");
            }
            Some(Action::Kill) => {
                self.has_killed.store(true, Ordering::SeqCst);
                kill_all(&self.data);
                tracing::warn!("the instance has no lease, PostgreSQL was killed");
            }
            None => {}
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command};

    use quartet_topology::message::Duty;

    use super::*;

    fn wait_for_state(child: &Child, state: &str) {
        let deadline = Instant::now() + Duration::from_mins(1);
        let status = || std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        while !status().contains(&format!("State:\t{state}")) {
            assert!(Instant::now() < deadline, "{}", status());
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn processes_run_only_with_a_lease_and_are_killed_for_a_successor() {
        let folder = tempfile::tempdir().unwrap();
        let fence = Fence::new(folder.path().canonicalize().unwrap()).unwrap();
        let assign = |duty: Duty, lease: Duration| {
            let assignment = Assignment { term: 1, duty: duty.into(), ..Assignment::default() };
            fence.record(&assignment, Some(Instant::now() + lease));
        };
        let spawn = || Command::new("sleep").arg("1000").current_dir(folder.path()).spawn().unwrap();
        assert!(fence.start_primary(1, spawn).is_none());

        assign(Duty::Lead, Duration::from_hours(1));
        let mut child = fence.start_primary(1, spawn).unwrap();
        assign(Duty::Lead, 2 * MARGIN);
        wait_for_state(&child, "T");

        assign(Duty::Lead, Duration::from_hours(1));
        wait_for_state(&child, "S");

        assign(Duty::Follow, Duration::ZERO);
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }
}
