//! Outcomes of writes with idempotency keys, as long as this member is their home.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::message::Written;

const LIFETIME: Duration = Duration::from_mins(10);
/// The member's capacity is reached first, because each key is also reserved in the log.
const KEYS_MAX: usize = 1 << 24;

#[derive(Default)]
pub(super) struct IdempotencyKeys {
    written: BTreeMap<Arc<str>, Written>,
    oldest_first: VecDeque<(Duration, Arc<str>)>,
}

impl IdempotencyKeys {
    /// A repeated write gets no lease, because it was not the last write.
    pub(super) fn get(&self, name: &str) -> Option<Written> {
        self.written.get(name).map(|written| Written { lease_ms: 0, ..*written })
    }

    pub(super) fn has_room(&mut self, now: Duration) -> bool {
        while let Some((_, name)) = self.oldest_first.pop_front_if(|(at, _)| *at + LIFETIME <= now) {
            self.written.remove(&name);
        }
        self.written.len() < KEYS_MAX
    }

    pub(super) fn store(&mut self, now: Duration, name: String, written: Written) {
        let name = Arc::from(name);
        self.oldest_first.push_back((now, Arc::clone(&name)));
        self.written.insert(name, written);
    }
}
