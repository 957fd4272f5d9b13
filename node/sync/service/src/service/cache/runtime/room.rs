//! The room for the durable keys of a partition, and the reserve beyond it.
//!
//! Within the room, all keys are treated alike. The reserve is for keys that must not become evictable: as much again
//! for other prefixes than the one that has filled the room, and a last part by the guessed
//! [purpose](quartet_redis::purpose) of a key. The home decides all this, so members need not agree.
//!
//! Data that is durable for lack of a TTL gets less of the reserve, so that locks find room when it has filled its part. Pushes
//! get even less than the room, so that workers can still record the jobs that they pop, and so empty the lists.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_client::cache::DURABLE_KEYS_FULL;
use quartet_redis::durable::{Usage, counted_bytes};
use quartet_redis::program::{Demote, Program};
use quartet_redis::purpose::is_short;
use quartet_replica::GroupId;

use super::draft::Draft;
use super::{Runtime, clock};

const POLL: Duration = Duration::from_secs(1);
/// How long a partition counts as full after a key did not fit.
const WARN_FOR: Duration = Duration::from_mins(2);

pub(super) struct DurableRoom {
    /// The memory for the state of all partitions.
    state_bytes_max: u64,
    /// The member's capacity, which also depends on its volume.
    capacity_bytes: AtomicU64,
    /// The partition where a key last did not fit, and when.
    last_full: Mutex<Option<(u32, Duration)>>,
}

impl DurableRoom {
    pub(super) fn new(state_bytes_max: u64) -> Self {
        Self { state_bytes_max, capacity_bytes: state_bytes_max.into(), last_full: Mutex::default() }
    }
}

impl Runtime {
    /// Whether a new key fits the room. If not, the member warns.
    pub(super) fn check_room(&self, partition: u32, name: &str, value_bytes: usize) -> bool {
        let fits = self.used_bytes(partition) + counted_bytes(name, value_bytes) <= self.room_bytes();
        if !fits {
            self.mark_full(partition);
        }
        fits
    }

    /// Makes the member [warn](Self::warning) for a while.
    pub(super) fn mark_full(&self, partition: u32) {
        *self.0.room.last_full.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((partition, clock::now()));
    }

    /// The room of one partition. It leaves half of the capacity to queues and locks.
    pub(super) fn room_bytes(&self) -> u64 {
        let capacity = self.0.room.capacity_bytes.load(Ordering::Relaxed);
        self.of_partition(capacity.min(self.0.limits.bytes_max as u64) / 2)
    }

    /// The part of the room that pushes may use.
    pub(super) fn push_room_bytes(&self) -> u64 {
        self.room_bytes() / 10 * 9
    }

    /// The limit of the partition, with the part of the reserve that this key may use.
    pub(super) fn bytes_max_for(&self, partition: u32, name: &str, draft: &Draft, is_fill: bool) -> u64 {
        if draft.slot.is_pushed {
            return self.push_room_bytes();
        }

        let value = draft.slot.judged_value();
        // Existing keys can still grow a little when new ones are refused.
        let exists = draft.revision() > 0;

        if draft.is_data_without_ttl(name) {
            let room = self.room_bytes();
            return self.with_usage(partition, |usage| {
                let of_others = usage.bytes_of_others(name, value);
                // Sessions and rate limits get their TTL with the next command, so their prefix always has few keys here.
                let has_small_prefix = usage.bytes - of_others < room / 32;
                let sixteenths = if exists { 2 } else { u64::from(has_small_prefix) };
                room + of_others.min(room / 2) + room / 16 * sixteenths
            });
        }

        // A fill with a TTL needs its room only for a moment.
        let is_preferred = exists || (is_fill && !draft.lacks_ttl());
        let half = self.of_partition(self.0.limits.bytes_max as u64 / 2);
        self.with_usage(partition, |usage| {
            let rank = usage.rank(name, value).max(is_preferred.into());
            half + usage.bytes_of_others(name, value).min(half) + half / 8 * rank
        })
    }

    pub(super) fn used_bytes(&self, partition: u32) -> u64 {
        self.with_usage(partition, |usage| usage.bytes)
    }

    /// While the usage is not known, the room counts as empty, so that no key becomes evictable.
    pub(super) fn with_usage<T>(&self, partition: u32, read: impl FnOnce(&Usage) -> T) -> T {
        read(&self.0.log.keys(partition).unwrap_or_default().usage())
    }

    fn of_partition(&self, bytes: u64) -> u64 {
        bytes / u64::from(self.0.shell.groups().unwrap_or(1).max(1))
    }

    /// A client has completed a fill of this key. The key stays durable if the request fails.
    pub(in crate::service) async fn filled(&self, name: &str, value: Bytes) {
        let Some(partition) = self.partition(name) else { return };
        if self.is_excess_fill(partition, name, &value) {
            let program = Program { demote: Some(Demote { filled: Some(value) }), ..Program::default() };
            self.update(partition, name, program.encode_to_vec().into()).await;
        }
    }

    /// Whether the key of a fill has not fitted the room, and is evictable.
    pub(super) fn is_excess_fill(&self, partition: u32, name: &str, value: &[u8]) -> bool {
        let room = self.room_bytes();
        // One of a few keys could still be a lock, unless names are so varied that all families are rare.
        let is_flood = |usage: &Usage| {
            usage.bytes > room && (usage.rank(name, value) == 0 || usage.rare_bytes > room / 4)
        };
        !is_short(value) && self.0.declared.durability(name).is_none() && self.with_usage(partition, is_flood)
    }

    pub(in crate::service) async fn follow_capacity(&self) {
        loop {
            tokio::time::sleep(POLL).await;
            if let bytes @ 1.. = self.0.shell.report().await.capacity_bytes {
                self.0.room.capacity_bytes.store(bytes.min(self.0.room.state_bytes_max), Ordering::Relaxed);
            }
        }
    }

    /// The message of the condition `DurableKeysFull`.
    pub(in crate::service) fn warning(&self) -> Option<String> {
        let advice = match self.filling_pattern()?.as_str() {
            "*" => {
                "The keys have no common prefix. Add those that may be lost to cache.evictableKeys, or".into()
            }
            pattern => format!(
                "The keys \"{pattern}\" use the most. If they may be lost, add this pattern to cache.evictableKeys. \
                 Otherwise add it to cache.durableKeys, and"
            ),
        };
        let rule = if self.has_one_partition() { " Redis keys without a TTL are durable." } else { "" };
        Some(format!("{DURABLE_KEYS_FULL}{rule} {advice} increase cache.maxBytes."))
    }

    /// The keys that use most of the room, if a partition that this member leads is full or almost full.
    pub(in crate::service) fn filling_pattern(&self) -> Option<String> {
        let last = *self.0.room.last_full.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = last.filter(|(_, at)| clock::now() < *at + WARN_FOR).map(|(partition, _)| partition);
        let led = (0..self.0.shell.groups()?).filter(|group| self.0.shell.leads(GroupId(*group)));
        // A cache without TTLs fills the room of a single partition by itself, so its user needs more time.
        let percent = if self.has_one_partition() { 75 } else { 90 };
        let warning_bytes = self.room_bytes() / 100 * percent;
        let full = led.map(u32::from).find(|partition| self.used_bytes(*partition) > warning_bytes);
        Some(self.0.log.keys(full.or(recent)?)?.largest_pattern())
    }
}
