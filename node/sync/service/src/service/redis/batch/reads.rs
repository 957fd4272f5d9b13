//! Reads several keys as they were at one moment, for `MGET` and `EXISTS`.
//!
//! If this member has lines of all keys, it needs no request. Otherwise each home gets one [run](super::runs). A missing key
//! never has a line, because the write that follows each miss would have to recall it.
//!
//! The runs of several homes happen at different moments. So they are sent twice, and count only if no key has changed
//! between them. Locks would make the readers of the same keys take turns.

use quartet_redis::operation::Slot;
use quartet_redis::{REPLY_BYTES_MAX, Reply};

use super::runs::{Answers, Purpose};
use super::{Batch, KeySteps};
use crate::service::Service;
use crate::service::cache::{Access, Request};
use crate::service::transit::SMALL_BYTES;

/// With several partitions, so many keys without a line are read one after the other.
const FEW_MISSES_MAX: usize = 4;
/// Limit for the lines that one command fetches. Its repetitions fetch the others.
const FETCHED_KEYS_MAX: usize = 256;

impl Batch<'_> {
    /// Returns the replies of each key. None if this member lacks a line.
    pub(super) async fn read_held(&mut self, keys: &[KeySteps]) -> Option<Vec<Vec<Reply>>> {
        let names: Vec<_> = keys.iter().map(|key| key.name.as_str()).collect();
        let values = self.service.cache.held_values(&names)?;
        self.service.metrics.cache_hits(keys.len() as u64);

        let mut replies: Vec<Vec<Reply>> = Vec::with_capacity(keys.len());
        for (key, value) in keys.iter().zip(values) {
            let mut slot = Slot { value: Some(value), ..Slot::default() };
            replies.push(key.steps.iter().map(|step| slot.apply(step)).collect());
        }

        // All at once: a share that grows in steps would wait while it holds the memory for medium ones.
        let bytes: usize = replies.iter().flatten().map(Reply::size_bytes).sum();
        let replies = match self.memory.hold(bytes.min(REPLY_BYTES_MAX)).await {
            Ok(()) => Ok(replies),
            Err(no_memory) => Err(no_memory.into()),
        };
        Some(self.keep_all(keys, replies).await)
    }

    pub(super) fn lacks_many_lines(&self, keys: &[KeySteps]) -> bool {
        keys.iter().filter(|key| self.service.cache.hit(&key.name).is_none()).count() > FEW_MISSES_MAX
    }

    /// Returns the replies of each key. None if they must be read one after the other, because the keys have several homes
    /// and one of them has changed meanwhile.
    pub(super) async fn read_at_homes(&mut self, keys: &[KeySteps]) -> Option<Vec<Vec<Reply>>> {
        let Answers { replies, stamps } = match self.send_runs(keys, Purpose::Read).await {
            Ok(answers) => answers,
            Err(error) => return Some(self.keep_all(keys, Err(error)).await),
        };
        let reply_bytes_before = self.memory.reply_bytes;
        let replies = self.keep_all(keys, Ok(replies)).await;

        if stamps.len() > 1 && !self.are_unchanged(keys, &stamps).await {
            self.memory.reply_bytes = reply_bytes_before;
            return None;
        }

        self.service.metrics.cache_run(keys.len() as u64, 0);
        for (key, replies) in keys.iter().zip(&replies) {
            self.service.metrics.keys_read_at_home(&key.steps, replies);
        }
        fetch_lines_later(self.service, keys, &replies);
        Some(replies)
    }

    async fn are_unchanged(&mut self, keys: &[KeySteps], stamps: &[Option<u64>]) -> bool {
        stamps.iter().all(Option::is_some)
            && self.send_runs(keys, Purpose::Verify).await.is_ok_and(|again| again.stamps == stamps)
    }
}

/// Fetches lines in the background, so that the same command needs no request next time. They would be of no use if a key is
/// missing.
fn fetch_lines_later(service: &Service, keys: &[KeySteps], replies: &[Vec<Reply>]) {
    let mut wanted = Vec::new();
    for (key, replies) in keys.iter().zip(replies) {
        let value_bytes = match replies.first() {
            Some(Reply::Bulk(value)) => value.len(),
            Some(Reply::Integer(1)) => SMALL_BYTES,
            _ => return,
        };
        if wanted.len() < FETCHED_KEYS_MAX && service.cache.hit(&key.name).is_none() {
            wanted.push((key.name.clone(), value_bytes));
        }
    }

    let mut share = service.transit.share();
    if wanted.is_empty() || !share.try_hold(wanted.iter().map(|(_, value_bytes)| value_bytes).sum()) {
        return;
    }

    let cache = service.cache.clone();
    tokio::spawn(async move {
        let requests = wanted.iter().filter_map(|(key, value_bytes)| {
            Some(Request { partition: cache.partition(key)?, key, access: Access::Read(*value_bytes) })
        });
        cache.request_all(requests.collect()).await;
        drop(share);
    });
}
