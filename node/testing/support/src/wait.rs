//! Waiting for a condition.

use std::time::Duration;

/// Limit for one answer on a loaded machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_mins(1);
/// Time between two checks of a condition.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

pub async fn until<T>(what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    within(2 * WAIT_TIMEOUT, look).await.unwrap_or_else(|| panic!("timed out waiting until {what}"))
}

pub async fn until_true(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    until(what, async move || holds().await.then_some(())).await;
}

/// None if `look` has found nothing in this time.
pub async fn within<T>(limit: Duration, mut look: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let looking = Box::pin(async move {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            pause().await;
        }
    });
    tokio::time::timeout(limit, looking).await.ok()
}

pub async fn pause() {
    tokio::time::sleep(PAUSE).await;
}
