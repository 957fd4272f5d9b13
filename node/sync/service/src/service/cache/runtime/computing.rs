//! Keeps slow programs from blocking the cache.
//!
//! A *quick* program runs where it is, even while the cache is locked. Any other waits for a *turn* on another thread.
//! These threads stay, because each keeps a Lua interpreter, which cannot change threads.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use quartet_redis::collection::is_collection;
use quartet_redis::command::Step;
use quartet_redis::operation::Slot;
use quartet_redis::program::Program;
use quartet_redis::script;
use tokio::sync::{Semaphore, oneshot};

use super::{Runtime, TIMEOUT};

/// Scripts that run at the same time.
const THREADS_MAX: usize = 2;
/// A longer program does not run while the cache is locked.
pub(super) const QUICK_STEPS_MAX: usize = 64;
/// Nor does one with more arguments in all its steps.
pub(super) const QUICK_ARGUMENTS_MAX: usize = 1024;
/// Nor does one whose steps may go through more bytes of the value together.
const QUICK_BYTES_MAX: usize = 8 << 20;
/// The same limit for a collection.
pub(super) const QUICK_COLLECTION_BYTES_MAX: usize = 256 << 10;
/// A script starts only with so much time left, so that its client learns the outcome.
pub(super) const SCRIPT_TIME: Duration = script::TIME_MAX.saturating_add(Duration::from_millis(500));

pub(super) fn is_quick(program: &Program, slot: &Slot) -> bool {
    let steps = program.steps.len();
    let value = slot.value.as_deref().unwrap_or_default();
    let bytes_max = if is_collection(value) { QUICK_COLLECTION_BYTES_MAX } else { QUICK_BYTES_MAX };
    let touches_little = match slot.large {
        Some(_) => program.steps.iter().all(Step::touches_few),
        None => steps.max(1) * value.len() <= bytes_max,
    };
    let arguments: usize = program.steps.iter().map(|step| step.arguments.len()).sum();

    steps <= QUICK_STEPS_MAX && arguments <= QUICK_ARGUMENTS_MAX && touches_little && !program.has_script()
}

impl Runtime {
    /// Runs work that may take long on another thread, and only a few at a time.
    pub(in crate::service) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.compute_within(TIMEOUT / 2, work).await
    }

    /// None if the work has waited for so long without getting its turn.
    pub(super) async fn compute_within<T: Send + 'static>(
        &self,
        wait_max: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.0.computing.run(wait_max, work).await
    }
}

/// A thread starts when it is first needed. It ends when this is dropped and its work is done.
pub(super) struct Threads {
    turns: Arc<Semaphore>,
    /// The most recently used last.
    idle: Arc<Mutex<Vec<Thread>>>,
}

/// Has at most one piece of work at a time.
type Thread = mpsc::Sender<Box<dyn FnOnce() + Send>>;

impl Threads {
    pub(super) fn new() -> Self {
        Self { turns: Arc::new(Semaphore::new(THREADS_MAX)), idle: Arc::default() }
    }

    async fn run<T: Send + 'static>(
        &self,
        wait_max: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let turn =
            tokio::time::timeout(wait_max, Arc::clone(&self.turns).acquire_owned()).await.ok()?.ok()?;
        let idle_thread = lock(&self.idle).pop();
        let thread = idle_thread.or_else(start_thread)?;

        // The turn lasts until the work is done, even if the caller stops waiting.
        let (sender, outcome) = oneshot::channel();
        let idle = Arc::clone(&self.idle);
        let same_thread = thread.clone();
        let job = move || {
            let value = work();
            lock(&idle).push(same_thread);
            drop(turn);
            let _ = sender.send(value);
        };
        thread.send(Box::new(job)).ok()?;
        outcome.await.ok()
    }
}

fn start_thread() -> Option<Thread> {
    let (thread, jobs): (Thread, _) = mpsc::channel();
    let started = std::thread::Builder::new().name("computing".into()).spawn(move || {
        script::keep_interpreter();
        for job in jobs {
            job();
        }
    });
    started.inspect_err(|error| tracing::warn!(%error, "Cannot start a thread for scripts")).ok()?;
    Some(thread)
}

fn lock(idle: &Mutex<Vec<Thread>>) -> MutexGuard<'_, Vec<Thread>> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn all_work_runs_on_the_same_few_threads() {
        let threads = Threads::new();
        let work = (0..100).map(|_| threads.run(TIMEOUT, || std::thread::current().id()));
        let used: Option<HashSet<_>> = join_all(work).await.into_iter().collect();
        assert!(used.unwrap().len() <= THREADS_MAX);
    }

    #[tokio::test]
    async fn slow_work_holds_one_turn_until_it_ends_even_if_its_caller_is_gone() {
        let threads = Threads::new();
        let abandon_slow_work = || {
            let (release, released) = mpsc::channel::<()>();
            assert!(threads.run(TIMEOUT, move || released.recv()).now_or_never().is_none());
            release
        };

        let _first = abandon_slow_work();
        for number in 0..10 {
            assert_eq!(threads.run(TIMEOUT, move || number).await, Some(number));
        }

        let second = abandon_slow_work();
        assert_eq!(threads.run(Duration::ZERO, || 1).await, None);
        drop(second);
        assert_eq!(threads.run(TIMEOUT, || 1).await, Some(1));
    }
}
