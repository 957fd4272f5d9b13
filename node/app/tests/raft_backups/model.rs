//! What clients have written, and so what a backup may contain.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use quartet_test_support::until;
use tokio::task::JoinSet;

/// The value of each name. Only one client changes a name, and never again after a failure.
pub(super) type Values = BTreeMap<String, u64>;

#[derive(Clone, Default)]
pub(super) struct Model(Arc<Shared>);

#[derive(Default)]
struct Shared {
    names: Mutex<BTreeMap<String, History>>,
    changes: AtomicUsize,
    has_ended: AtomicBool,
}

#[derive(Clone)]
struct History {
    /// None: the name does not exist.
    values: Vec<Option<u64>>,
    acknowledged: usize,
}

/// The values that each name had, or may have had, at some time during a backup.
pub(super) struct Allowed(BTreeMap<String, Vec<Option<u64>>>);

impl Model {
    pub(super) async fn change<T, E>(
        &self,
        name: &str,
        value: Option<u64>,
        request: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        self.with(name, |history| history.values.push(value));
        let answer = request.await.ok()?;
        self.with(name, |history| history.acknowledged = history.values.len() - 1);
        self.0.changes.fetch_add(1, Ordering::SeqCst);
        Some(answer)
    }

    /// Waits until so many more changes are acknowledged.
    pub(super) async fn changes(&self, more: usize) {
        let count = || self.0.changes.load(Ordering::SeqCst);
        let wanted = count() + more;
        until("the clients make progress", async || (count() >= wanted).then_some(())).await;
    }

    pub(super) fn goes_on(&self) -> bool {
        !self.0.has_ended.load(Ordering::SeqCst)
    }

    pub(super) async fn end(&self, clients: JoinSet<()>) {
        self.0.has_ended.store(true, Ordering::SeqCst);
        clients.join_all().await;
    }

    pub(super) async fn during<T>(&self, backup: impl Future<Output = T>) -> (T, Allowed) {
        let before = self.0.names.lock().unwrap().clone();
        let result = backup.await;
        let allowed = |(name, history): (&String, &History)| {
            (name.clone(), history.values[before.get(name).map_or(0, |it| it.acknowledged)..].to_vec())
        };
        (result, Allowed(self.0.names.lock().unwrap().iter().map(allowed).collect()))
    }

    fn with(&self, name: &str, change: impl FnOnce(&mut History)) {
        let new = History { values: vec![None], acknowledged: 0 };
        change(self.0.names.lock().unwrap().entry(name.to_owned()).or_insert(new));
    }
}

impl Allowed {
    pub(super) fn check(&self, restored: &Values) {
        assert!(self.0.values().any(|values| !values.contains(&None)), "the backup had nothing to keep");
        for name in self.0.keys().chain(restored.keys()) {
            let (value, allowed) = (restored.get(name).copied(), self.0.get(name));
            assert!(
                allowed.is_some_and(|it| it.contains(&value)),
                "{name} is {value:?}, not one of {allowed:?}"
            );
        }
    }
}
