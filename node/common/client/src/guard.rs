//! A lock that is renewed in the background.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::lock::{Acquire, Grant, Release, Renew};
use crate::{ClientError, SyncClient};

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Enough for an election.
const RELEASE_WITHIN: Duration = Duration::from_secs(5);

/// Holds a lock until it is released or dropped. Needs a Tokio runtime that is not blocked.
///
/// It renews the lock after a third of its TTL. If no renewal succeeds within four fifths of the TTL, the lock counts as
/// lost, which leaves time to stop before another owner can get it.
#[derive(Debug)]
pub struct LockGuard {
    lease: Lease,
    /// When the latest successful renewal was sent. Closed when the renewals have ended.
    renewed: watch::Receiver<Instant>,
    renewing: JoinHandle<()>,
    is_released: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lock was lost, or could not be renewed in time")]
pub struct LockLost;

#[derive(Clone, Debug)]
struct Lease {
    client: SyncClient,
    renew: Renew,
    ttl: Duration,
}

impl SyncClient {
    /// Acquires a lock and keeps it. The owner must be unique: an owner that asks twice gets the same lock twice.
    pub async fn hold(&self, acquire: &Acquire) -> Result<LockGuard, ClientError> {
        let mut sent = Instant::now();
        let Grant { resource, owner, fencing_token, expires_in_ms, .. } = self.acquire(acquire).await?;
        let renew = Renew { resource, owner, fencing_token, ttl_ms: acquire.ttl_ms };
        let mut lease = Lease { client: self.unkeyed(), renew, ttl: Duration::from_millis(expires_in_ms) };
        // After a wait, and in an answer that is repeated for a key, it is not known when the TTL began.
        if self.is_keyed() || sent.elapsed() > lease.ttl / 3 {
            sent = Instant::now();
            lease.ttl = Duration::from_millis(lease.client.renew(&lease.renew).await?.expires_in_ms);
        }
        // Members can have different defaults.
        lease.renew.ttl_ms = u64::try_from(lease.ttl.as_millis()).ok();
        let (report, renewed) = watch::channel(sent);
        let renewing = tokio::spawn(lease.clone().keep(report));
        Ok(LockGuard { lease, renewed, renewing, is_released: false })
    }
}

impl LockGuard {
    /// Send it to whatever the lock protects.
    pub fn fencing_token(&self) -> u64 {
        self.lease.renew.fencing_token
    }

    pub fn ttl(&self) -> Duration {
        self.lease.ttl
    }

    pub fn is_lost(&self) -> bool {
        // The task may not have run yet after this process was paused.
        self.renewed.has_changed().is_err() || self.lease.deadline(*self.renewed.borrow()) <= Instant::now()
    }

    /// Returns when the lock is lost.
    pub async fn lost(&self) -> LockLost {
        let mut renewed = self.renewed.clone();
        while !self.is_lost() && renewed.changed().await.is_ok() {}
        LockLost
    }

    /// Runs `work`, and drops it when the lock is lost.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, LockLost> {
        let mut work = pin!(work);
        let guarded = std::future::poll_fn(|context| {
            if self.is_lost() {
                std::task::Poll::Ready(Err(LockLost))
            } else {
                work.as_mut().poll(context).map(Ok)
            }
        });
        tokio::select! {
            lost = self.lost() => Err(lost),
            done = guarded => done,
        }
    }

    /// Fails with the code `not_held` if the lock was lost. After other errors, the lock ends with its TTL.
    pub async fn release(mut self) -> Result<(), ClientError> {
        self.is_released = true;
        self.renewing.abort();
        self.lease.clone().release().await
    }
}

/// Releases the lock in the background.
impl Drop for LockGuard {
    fn drop(&mut self) {
        self.renewing.abort();
        if !self.is_released
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.lease.clone().release());
        }
    }
}

impl Lease {
    fn deadline(&self, renewed: Instant) -> Instant {
        renewed + self.ttl * 4 / 5
    }

    /// Returns when the lock is lost.
    async fn keep(self, report: watch::Sender<Instant>) {
        // A member that does not answer leaves time for another one.
        let client = self.client.clone().timeout(self.ttl / 4);
        loop {
            let renewed = *report.borrow();
            sleep_until(renewed + self.ttl / 3).await;
            let renewal = async {
                loop {
                    let sent = Instant::now();
                    match client.renew(&self.renew).await {
                        Ok(_) => return Some(sent),
                        Err(error) if error.code() == Some("lost") => return None,
                        Err(_) => sleep(RETRY_AFTER).await,
                    }
                }
            };
            match timeout_at(self.deadline(renewed), renewal).await {
                Ok(Some(sent)) if Instant::now() < self.deadline(renewed) => report.send_replace(sent),
                _ => return,
            };
        }
    }

    async fn release(self) -> Result<(), ClientError> {
        let Renew { resource, owner, fencing_token, .. } = self.renew;
        let release = Release { resource, owner, fencing_token: Some(fencing_token) };
        let (client, until) = (self.client.timeout(RELEASE_WITHIN), Instant::now() + RELEASE_WITHIN);
        let mut may_be_released = false;
        loop {
            match client.release(&release).await {
                Err(error) if may_be_released && error.code() == Some("not_held") => return Ok(()),
                Err(error) if error.is_retryable() && Instant::now() < until => {
                    may_be_released |= !error.is_certainly_not_applied();
                    sleep(RETRY_AFTER).await;
                }
                answer => return answer.map(drop),
            }
        }
    }
}
