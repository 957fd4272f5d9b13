//! Wakes the blocking pops that wait for a list.
//!
//! A blocking pop is an ordinary pop that its connection repeats, so a wake-up is only a hint, and the home keeps nothing:
//!
//! - When a list gets elements, its home tells all members. Each wakes as many of its waiters, and the first to arrive get them.
//! - A waiter that was woken passes that on when it leaves, because the list may have more. This ends at one that finds nothing.
//! - Hints can be lost, so one waiter of each list is also woken after an election, and about once a second.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::select_all;
use prost::Message as _;
use tokio::sync::Notify;

use super::Runtime;

/// The first byte of a [`Hint`]. No other message of the cache begins with it, because it is not valid protobuf.
pub(super) const MARK: u8 = 1;
const REMIND_EVERY: Duration = Duration::from_secs(1);
/// With more lists, each is reminded less often, so that idle clients cost little.
const REMINDED_LISTS_MAX: usize = 32;

/// Never reuse a tag.
#[derive(Clone, PartialEq, prost::Message)]
struct Hint {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    added_elements: u64,
}

/// The waiters on this member.
#[derive(Default)]
pub(super) struct Waiters {
    /// Each waiter of a list has a clone of its `Notify`, which wakes them in the order in which they began to listen.
    by_name: BTreeMap<String, Arc<Notify>>,
    count: usize,
    last_reminded: String,
}

/// One blocking pop.
pub(in crate::service) struct Waiter {
    runtime: Runtime,
    lists: Vec<(String, Arc<Notify>)>,
    /// The position in `lists` of the one that has woken it last, until it finds all of them empty.
    pub(in crate::service) woken_by: Option<usize>,
}

impl Runtime {
    /// `names` must not be empty.
    pub(in crate::service) fn waiter(&self, names: impl IntoIterator<Item = String>) -> Waiter {
        let mut waiters = self.waiters();
        waiters.count += 1;
        let with_notify = |name: String| (name.clone(), Arc::clone(waiters.by_name.entry(name).or_default()));
        Waiter { runtime: self.clone(), lists: names.into_iter().map(with_notify).collect(), woken_by: None }
    }

    pub(in crate::service) fn waiter_count(&self) -> usize {
        self.waiters().count
    }

    /// Called by the home after each job.
    pub(super) fn announce_elements(&self, name: &str, added_elements: usize) {
        if added_elements == 0 {
            return;
        }
        let hint = Hint { name: name.to_owned(), added_elements: added_elements as u64 };
        let body = bytes::Bytes::from([&[MARK][..], &hint.encode_to_vec()].concat());
        for member in self.0.shell.versions().into_keys() {
            self.0.shell.tell(member, body.clone());
        }
        self.waiters().wake(&hint);
    }

    pub(super) fn receive_hint(&self, encoded: &[u8]) {
        match Hint::decode(encoded) {
            Ok(hint) => self.waiters().wake(&hint),
            Err(error) => tracing::warn!("ignoring a hint for blocking pops that cannot be decoded: {error}"),
        }
    }

    pub(super) fn remind_all_lists(&self) {
        for notify in self.waiters().by_name.values() {
            notify.notify_one();
        }
    }

    pub(in crate::service) async fn remind_waiters(&self) {
        loop {
            tokio::time::sleep(REMIND_EVERY).await;
            self.waiters().remind_next_lists();
        }
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.0.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiters {
    fn wake(&self, hint: &Hint) {
        let Some(notify) = self.by_name.get(&hint.name) else { return };
        let waiters = Arc::strong_count(notify) as u64 - 1;
        for _ in 0..hint.added_elements.min(waiters) {
            notify.notify_one();
        }
    }

    fn remind_next_lists(&mut self) {
        let later =
            self.by_name.range::<str, _>((Bound::Excluded(self.last_reminded.as_str()), Bound::Unbounded));
        let mut last = None;
        for (name, notify) in later.chain(&self.by_name).take(self.by_name.len().min(REMINDED_LISTS_MAX)) {
            notify.notify_one();
            last = Some(name);
        }
        self.last_reminded = last.cloned().unwrap_or_default();
    }
}

impl Waiter {
    /// Begins to listen at once, so call this before a pop. The future gives the value for [`Self::woken_by`]. If it is dropped
    /// with a wake-up that it has not given, the next waiter gets that.
    pub(in crate::service) fn listen(&self) -> impl Future<Output = usize> + use<> {
        let listeners = self.lists.iter().map(|(_, notify)| {
            let mut listener = Box::pin(Arc::clone(notify).notified_owned());
            listener.as_mut().enable();
            listener
        });
        let first = select_all(listeners);
        async move { first.await.1 }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let Some(at) = self.woken_by {
            self.lists[at].1.notify_one();
        }

        let mut waiters = self.runtime.waiters();
        waiters.count -= 1;
        for (name, notify) in self.lists.drain(..) {
            drop(notify);
            if waiters.by_name.get(&name).is_some_and(|notify| Arc::strong_count(notify) == 1) {
                waiters.by_name.remove(&name);
            }
        }
    }
}
