//! Keeps slow programs from blocking the cache.
//!
//! A *quick* program runs where it is, even while the cache is locked. Any other waits for a *turn* on another thread.

use std::time::Duration;

use quartet_redis::collection::is_collection;
use quartet_redis::command::Step;
use quartet_redis::operation::Slot;
use quartet_redis::program::Program;
use quartet_redis::script;

use super::{Runtime, TIMEOUT};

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
        let _turn = tokio::time::timeout(wait_max, self.0.computing.acquire()).await.ok()?;
        tokio::task::spawn_blocking(work).await.ok()
    }
}
