//! Measures how far the work of another program is.

use std::time::Duration;

use quartet_backup::RunningTask;

const INTERVAL: Duration = Duration::from_secs(1);

/// `bytes` may block.
pub(super) async fn measured<T>(
    task: &RunningTask,
    bytes: impl Fn() -> Option<u64> + Clone + Send + 'static,
    work: impl Future<Output = T>,
) -> T {
    let measuring = async move {
        loop {
            if let Ok(Some(bytes)) = tokio::task::spawn_blocking(bytes.clone()).await {
                task.set_bytes(bytes);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    tokio::select! {
        done = work => done,
        never = measuring => never,
    }
}
