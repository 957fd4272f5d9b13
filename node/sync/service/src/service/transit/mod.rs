//! One budget of memory for the requests and answers of all protocols.
//!
//! - A [`Share`] grows before the bytes are read or fetched, and shrinks when they are sent. Other members send nothing
//!   large without being told its size, so this also limits what they hold for this member.
//! - The first [`FREE_BYTES`] of a share never wait, so locks do not.
//! - Shares wait while they hold memory. One at a time may exceed the budget, so they cannot deadlock.
//! - A slow client loses its connection when others wait.

pub(super) mod http;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep};

use super::queues::traffic::QueueTraffic;

/// An answer of this size needs no share.
pub(super) const SMALL_BYTES: usize = 16 << 10;
const FREE_BYTES: usize = 64 << 10;
/// A quarter of the budget is kept for shares up to this size, so that they pass the large ones.
const MEDIUM_BYTES: usize = 1 << 20;
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
/// A client is slow when it is so far behind [`BYTES_PER_SECOND`].
const LAG_MAX: Duration = Duration::from_secs(3);
const BYTES_PER_SECOND: u32 = 256 << 10;

pub(super) struct Transit {
    /// A permit for each byte: for all shares, and for medium ones.
    pools: [Arc<Semaphore>; 2],
    /// One permit.
    overdraft: Arc<Semaphore>,
    waiting: watch::Sender<i64>,
    pub(super) queues: QueueTraffic,
}

/// The memory of one request, or of one connection of Redis.
pub(super) struct Share {
    transit: Arc<Transit>,
    permits: [Option<OwnedSemaphorePermit>; 2],
    overdraft: Option<OwnedSemaphorePermit>,
    bytes: usize,
    /// How far the client lags behind.
    lag: Duration,
}

/// Others have used the memory for [`WAIT_MAX`].
#[derive(Debug)]
pub(super) struct NoMemory;

impl Transit {
    pub(super) fn new(bytes_max: u64) -> Arc<Self> {
        let quarter = u32::try_from(bytes_max).unwrap_or(u32::MAX) as usize / 4;
        let [all, medium, overdraft] = [3 * quarter, quarter, 1].map(|count| Arc::new(Semaphore::new(count)));
        Arc::new(Self {
            pools: [all, medium],
            overdraft,
            waiting: watch::Sender::new(0),
            queues: QueueTraffic::default(),
        })
    }

    pub(super) fn share(self: &Arc<Self>) -> Share {
        Share {
            transit: Arc::clone(self),
            permits: [None, None],
            overdraft: None,
            bytes: 0,
            lag: Duration::ZERO,
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let waiting = ConstGauge::new(*self.waiting.borrow());
        registry.register(
            "requests_waiting_for_memory",
            "Requests and answers that wait for memory",
            waiting,
        );
    }
}

impl Share {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Grows or shrinks to `bytes`. If it is cancelled, the share stays as it was.
    pub(super) async fn hold(&mut self, bytes: usize) -> Result<(), NoMemory> {
        if self.try_hold(bytes) {
            return Ok(());
        }
        let (transit, more) = (Arc::clone(&self.transit), self.missing(bytes));
        let _waiting = Waiting::new(&transit.waiting);
        let from = |pool: usize| Arc::clone(&transit.pools[pool]).acquire_many_owned(more);
        tokio::select! {
            biased;
            Ok(permit) = from(0) => self.add(0, permit),
            Ok(permit) = from(1), if bytes <= MEDIUM_BYTES => self.add(1, permit),
            Ok(permit) = Arc::clone(&transit.overdraft).acquire_owned() => self.overdraft = Some(permit),
            () = sleep(WAIT_MAX) => return Err(NoMemory),
        }
        self.bytes = bytes;
        Ok(())
    }

    /// The same, if it needs no wait.
    pub(super) fn try_hold(&mut self, bytes: usize) -> bool {
        let more = self.missing(bytes);
        if more > 0 {
            let mut pools =
                self.transit.pools.iter().enumerate().take(if bytes <= MEDIUM_BYTES { 2 } else { 1 });
            match pools.find_map(|(at, pool)| Some((at, Arc::clone(pool).try_acquire_many_owned(more).ok()?)))
            {
                Some((pool, permit)) => self.add(pool, permit),
                None if self.overdraft.is_some() => {
                    self.bytes = bytes;
                    return true;
                }
                None => return false,
            }
        }
        let mut needed = bytes.saturating_sub(FREE_BYTES);
        if needed == 0 {
            self.lag = Duration::ZERO;
        }
        for permit in &mut self.permits {
            let kept = permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits).min(needed);
            *permit = permit.take().filter(|_| kept > 0).and_then(|mut permit| permit.split(kept));
            needed -= kept;
        }
        (self.bytes, self.overdraft) = (bytes, None);
        true
    }

    pub(super) fn shrink_to(&mut self, bytes: usize) {
        self.try_hold(bytes.min(self.bytes));
    }

    /// Waits for the client to send or read. None if it is slow while others wait for its memory.
    pub(super) async fn with_client<T>(&mut self, transfer: impl Future<Output = T>) -> Option<T> {
        if self.bytes <= FREE_BYTES {
            return Some(transfer.await);
        }
        let began = Instant::now();
        let is_in_the_way = async {
            sleep(LAG_MAX.saturating_sub(self.lag)).await;
            self.transit.waiting.subscribe().wait_for(|count| *count > 0).await.is_ok()
        };
        let done = tokio::select! {
            biased;
            done = transfer => Some(done),
            true = is_in_the_way => None,
        };
        self.lag = LAG_MAX.min(self.lag + began.elapsed());
        done
    }

    /// The client has sent or read so much.
    pub(super) fn moved(&mut self, bytes: usize) {
        self.lag = self.lag.saturating_sub(Duration::from_secs(bytes as u64) / BYTES_PER_SECOND);
    }

    fn missing(&self, bytes: usize) -> u32 {
        let held: usize = self.permits.iter().flatten().map(OwnedSemaphorePermit::num_permits).sum();
        u32::try_from(bytes.saturating_sub(FREE_BYTES + held)).unwrap_or(u32::MAX)
    }

    fn add(&mut self, pool: usize, more: OwnedSemaphorePermit) {
        match &mut self.permits[pool] {
            Some(held) => held.merge(more),
            empty => *empty = Some(more),
        }
    }
}

/// The limit to ask with after an answer had `bytes`. It may grow meanwhile.
pub(super) fn with_margin(bytes: u64) -> usize {
    u32::try_from(bytes.saturating_add(bytes / 16)).unwrap_or(u32::MAX) as usize
}

struct Waiting<'a>(&'a watch::Sender<i64>);

impl<'a> Waiting<'a> {
    fn new(count: &'a watch::Sender<i64>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
