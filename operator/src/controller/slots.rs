//! Limits how many reconciliations of a kind work at once.
//!
//! Resources in which something happens have their own slots, so they do not queue behind the regular checks of all
//! others. A reconciliation that waits for a silent member gives its slot back.

use std::{
    collections::HashSet,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// Healthy members answer sooner.
const USUAL_ANSWER_TIME: Duration = Duration::from_millis(100);

tokio::task_local! {
    static SLOT: Arc<Slot>;
}

pub(super) struct Slots {
    regular: Arc<Semaphore>,
    urgent: Arc<Semaphore>,
    /// The resources whose next reconciliation is urgent.
    changed: Mutex<HashSet<String>>,
    change: Notify,
}

pub(super) struct Slot {
    slots: Arc<Slots>,
    resource: String,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Slots {
    pub(super) fn new(count: u16) -> Arc<Self> {
        let [regular, urgent] = [count; 2].map(|count| Arc::new(Semaphore::new(count.into())));
        Arc::new(Self { regular, urgent, changed: Mutex::default(), change: Notify::new() })
    }

    pub(super) fn mark_urgent(&self, resource: String) {
        if lock(&self.changed).insert(resource) {
            self.change.notify_waiters();
        }
    }

    pub(super) fn forget(&self, resource: &str) {
        lock(&self.changed).remove(resource);
    }

    pub(super) async fn take(self: &Arc<Self>, resource: &str) -> Slot {
        let urgent = async {
            loop {
                let change = self.change.notified();
                if lock(&self.changed).contains(resource) {
                    break;
                }
                change.await;
            }
            Arc::clone(&self.urgent).acquire_owned().await
        };
        let permit = tokio::select! {
            permit = urgent => permit,
            permit = Arc::clone(&self.regular).acquire_owned() => permit,
        };
        self.forget(resource);
        Slot { slots: Arc::clone(self), resource: resource.to_owned(), permit: Mutex::new(permit.ok()) }
    }
}

impl Slot {
    pub(super) async fn run<T>(self, reconciliation: impl Future<Output = T>) -> T {
        SLOT.scope(Arc::new(self), reconciliation).await
    }
}

/// Gives the slot of this reconciliation back if the members take long.
pub(crate) async fn wait_for_members<T>(answers: impl Future<Output = T>) -> T {
    let mut answers = pin!(answers);
    if let Ok(answers) = timeout(USUAL_ANSWER_TIME, &mut answers).await {
        return answers;
    }
    SLOT.try_with(|slot| *lock(&slot.permit) = None).ok();
    answers.await
}

/// This reconciliation is about to send many requests, so it needs a slot again. The next one is urgent.
pub(crate) async fn begin_changes() {
    let Ok(slot) = SLOT.try_with(Arc::clone) else { return };
    slot.slots.mark_urgent(slot.resource.clone());
    if lock(&slot.permit).is_none() {
        let permit = Arc::clone(&slot.slots.urgent).acquire_owned().await;
        *lock(&slot.permit) = permit.ok();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_silent_members_nor_regular_checks_hold_up_a_changed_resource() {
        let (slots, long) = (Slots::new(1), Duration::from_mins(1));
        tokio::spawn(slots.take("silent").await.run(wait_for_members(pending::<()>())));
        let _busy = timeout(long, slots.take("busy")).await.unwrap();
        let mut queued = pin!(slots.take("crashed"));
        assert!(timeout(long, &mut queued).await.is_err());
        slots.mark_urgent("crashed".to_owned());
        assert!(timeout(long, queued).await.is_ok());
    }
}
