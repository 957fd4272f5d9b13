//! Stops all sessions of a router between two of their transactions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard, watch};
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Door {
    passes: Arc<RwLock<()>>,
    /// When it began to close.
    closing: watch::Sender<Option<Instant>>,
}

/// A session has one while it uses the shards.
pub(crate) type Pass = OwnedRwLockReadGuard<()>;

/// The door opens when this is dropped.
pub(crate) struct Closed<'a> {
    door: &'a Door,
    guard: Option<RwLockWriteGuard<'a, ()>>,
}

impl Door {
    pub(crate) async fn pass(&self) -> Pass {
        self.passes.clone().read_owned().await
    }

    /// Gives out no more passes, and waits for those that are out.
    pub(crate) async fn close(&self) -> Closed<'_> {
        let mut closed = Closed { door: self, guard: None };
        self.closing.send_replace(Some(Instant::now()));
        closed.guard = Some(self.passes.write().await);
        closed
    }

    /// Returns when it has been closing for this long.
    pub(crate) async fn closing_for(&self, time: Duration) {
        let since = self.closing.subscribe().wait_for(Option::is_some).await.ok().and_then(|since| *since);
        if let Some(since) = since.filter(|since| since.elapsed() < time) {
            tokio::time::sleep_until(since + time).await;
        }
    }
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        self.door.closing.send_replace(None);
    }
}
