//! Requests that wait for a lock or a message. If the client disconnects, its wait is cancelled.

use std::future::Future;
use std::pin::pin;
use std::time::{Duration, Instant};

use quartet_member::DrainStart;
use quartet_replica::GroupId;

use super::Service;
use super::replicated::{NotExecuted, Replicated, TIMEOUT};
use crate::partition::command;

const RETRY_AFTER: Duration = Duration::from_millis(250);

/// Cancels the wait when dropped while armed. The server drops a handler when its client disconnects.
pub(super) struct WaitGuard {
    replicated: Replicated,
    group: GroupId,
    /// The command that cancels the wait.
    cancel: command::Kind,
    /// The time at which the wait times out.
    until: Instant,
    draining: DrainStart,
    armed: bool,
}

impl WaitGuard {
    pub(super) fn new(service: &Service, group: GroupId, cancel: command::Kind, timeout: Duration) -> Self {
        Self {
            replicated: service.replicated.clone(),
            group,
            cancel,
            until: Instant::now() + timeout,
            draining: service.replicated.shell.draining(),
            armed: true,
        }
    }

    /// Returns the answer to the request. If the member drains, this cancels the wait, and the answer says so.
    pub(super) async fn watch<A>(
        mut self,
        request: impl Future<Output = Result<A, NotExecuted>>,
        keyed: bool,
    ) -> Result<A, NotExecuted> {
        let mut request = pin!(request);
        let answer = tokio::select! {
            answer = &mut request => answer,
            true = self.draining.wait() => {
                self.cancel();
                request.await
            }
        };
        // A client with an idempotency key will retry and must find its place in the queue. Any other client gets no
        // further answer, so its wait is useless.
        self.armed = matches!(&answer, Err(why) if why.is_unknown() && !keyed);
        answer
    }

    fn cancel(&self) {
        // No runtime while the process exits. All connections close then, and the wait times out.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (replicated, group, until) = (self.replicated.clone(), self.group, self.until);
        let cancel = self.cancel.clone();
        // Stops when the wait has timed out. There is at most one task for each request.
        runtime.spawn(async move {
            while Instant::now() < until {
                if replicated.execute(group, cancel.clone(), None, TIMEOUT).await.is_ok() {
                    return;
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        });
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        if self.armed {
            self.cancel();
        }
    }
}
