//! Limits how many reconciliations of a kind run at once, and so their memory and their requests.
//!
//! Resources with silent members have their own slots, so they do not delay the others. Resources in which something has
//! just changed may also use urgent slots, so they do not queue behind the regular checks of a whole fleet.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, timeout},
};

/// Healthy members answer sooner.
const USUAL_ANSWER_TIME: Duration = Duration::from_millis(400);
/// Members go on changing after an event of their pods, without further events.
const URGENT_TIME: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// Notified when this reconciliation waits for a silent member.
    static SILENCE: Arc<Notify>;
}

pub(super) struct Slots {
    regular: Semaphore,
    urgent: Semaphore,
    silent: Semaphore,
    resources: Mutex<HashMap<String, Recent>>,
}

/// What has recently happened to a resource.
#[derive(Default)]
struct Recent {
    changed_at: Option<Instant>,
    change: Arc<Notify>,
    /// The start of the last reconciliation, if it has waited for a silent member.
    silent_at: Option<Instant>,
}

impl Slots {
    pub(super) fn new(count: u16) -> Arc<Self> {
        let [regular, urgent, silent] = [1, 1, 2].map(|factor| Semaphore::new(usize::from(count) * factor));
        Arc::new(Self { regular, urgent, silent, resources: Mutex::default() })
    }

    pub(super) fn mark_urgent(&self, resource: &str) {
        self.with(resource, |recent| {
            recent.changed_at = Some(Instant::now());
            recent.change.notify_one();
        });
    }

    pub(super) fn forget(&self, resource: &str) {
        self.resources.lock().unwrap_or_else(PoisonError::into_inner).remove(resource);
    }

    /// Waits for a slot, and runs the reconciliation in it.
    pub(super) async fn run<T>(&self, resource: &str, reconciliation: impl Future<Output = T>) -> T {
        let (silent_at, change) = self.with(resource, |it| (it.silent_at.take(), Arc::clone(&it.change)));
        let is_urgent = |changed: Instant| changed.elapsed() < URGENT_TIME && Some(changed) >= silent_at;
        let urgent = async {
            while !self.with(resource, |recent| recent.changed_at.is_some_and(is_urgent)) {
                change.notified().await;
            }
            self.urgent.acquire().await
        };
        let usual = if silent_at.is_some() { &self.silent } else { &self.regular };
        let slot = tokio::select! {
            biased;
            slot = usual.acquire() => slot,
            slot = urgent => slot,
        };
        let (started, silence) = (Instant::now(), Arc::new(Notify::new()));
        let mut reconciliation = pin!(SILENCE.scope(Arc::clone(&silence), reconciliation));
        tokio::select! {
            result = &mut reconciliation => return result,
            () = silence.notified() => {}
        }
        self.with(resource, |recent| recent.silent_at = Some(started));
        let _slot = self.silent.try_acquire().ok().or(slot.ok());
        reconciliation.await
    }

    fn with<T>(&self, resource: &str, access: impl FnOnce(&mut Recent) -> T) -> T {
        let mut all = self.resources.lock().unwrap_or_else(PoisonError::into_inner);
        access(all.entry(resource.to_owned()).or_default())
    }
}

/// Notes it if the members take long.
pub(crate) async fn wait_for_members<T>(answers: impl Future<Output = T>) -> T {
    let mut answers = pin!(answers);
    if let Ok(answers) = timeout(USUAL_ANSWER_TIME, &mut answers).await {
        return answers;
    }
    SILENCE.try_with(|silence| silence.notify_one()).ok();
    answers.await
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_silent_members_nor_regular_checks_hold_up_a_changed_resource() {
        let (slots, long) = (Slots::new(1), Duration::from_mins(1));
        let names = ["a", "b", "c", "d"];
        for name in names {
            slots.run(name, wait_for_members(tokio::time::sleep(long))).await;
        }
        let mut silent = join_all(names.map(|name| slots.run(name, wait_for_members(pending::<()>()))));
        assert!(timeout(long, &mut silent).await.is_err());
        assert!(slots.run("healthy", ready(())).now_or_never().is_some());

        let mut busy = pin!(slots.run("busy", pending::<()>()));
        let mut queued = pin!(slots.run("crashed", ready(())));
        assert!(timeout(long, &mut busy).await.is_err() && timeout(long, &mut queued).await.is_err());
        slots.mark_urgent("crashed");
        assert!(timeout(long, queued).await.is_ok());
    }
}
