//! Stops all sessions of a router between two of their transactions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard, watch};
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Pause {
    passes: Arc<RwLock<()>>,
    /// When the current pause was requested.
    requested: watch::Sender<Option<Instant>>,
}

/// A session has one while it uses the shards.
pub(crate) type Pass = OwnedRwLockReadGuard<()>;

/// Sessions continue when this is dropped.
pub(crate) struct Paused<'a> {
    pause: &'a Pause,
    guard: Option<RwLockWriteGuard<'a, ()>>,
}

impl Pause {
    pub(crate) async fn pass(&self) -> Pass {
        self.passes.clone().read_owned().await
    }

    /// Gives out no more passes, and waits for those that are out.
    pub(crate) async fn begin(&self) -> Paused<'_> {
        let mut paused = Paused { pause: self, guard: None };
        self.requested.send_replace(Some(Instant::now()));
        paused.guard = Some(self.passes.write().await);
        paused
    }

    /// Returns when a pause has been requested for this long.
    pub(crate) async fn requested_for(&self, time: Duration) {
        let since = self.requested.subscribe().wait_for(Option::is_some).await.ok().and_then(|since| *since);
        if let Some(since) = since.filter(|since| since.elapsed() < time) {
            tokio::time::sleep_until(since + time).await;
        }
    }
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.pause.requested.send_replace(None);
    }
}
