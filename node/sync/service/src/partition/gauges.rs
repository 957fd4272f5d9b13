//! What a partition shares with other threads.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Instant;

use quartet_redis::durable;

/// Size of this member's copy of a partition, and what else other threads read. Written after each step.
#[derive(Debug, Default)]
pub struct Gauges {
    pub locks_held: AtomicU64,
    pub locks_waiting: AtomicU64,
    pub queues: AtomicU64,
    pub queues_in_flight: AtomicU64,
    pub queues_bytes: AtomicU64,
    /// How often that size has changed.
    pub queues_changes: AtomicU64,
    /// Set by the service: that count at the last refusal of a message, and the time of the first refusal with that count.
    pub queues_refused: Mutex<Option<(u64, Instant)>>,
    /// Declared queues with dead letters to move.
    pub queues_redriving: AtomicU64,
    /// See [`super::command::Kind::Level`].
    pub(super) level: AtomicU32,
    pub durable_bytes: AtomicU64,
    /// See [`durable::Table::has_had_list`].
    pub(crate) has_had_list: AtomicBool,
    /// Set by commands only, because a state that was restored from a snapshot may never be used.
    pub durable_keys: Mutex<Option<durable::Keys>>,
}

impl Gauges {
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }
}
