//! Divides the room for the durable keys of a partition by their [purpose](quartet_redis::purpose).
//!
//! Cached data is durable only while the partition has little, and is an ordinary key otherwise. Keys that could be
//! locks are refused at the limit, or later by their rank. The home decides all this, so members need not agree.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use prost::Message as _;
use quartet_redis::durable::{Usage, size};
use quartet_redis::program::{Demote, Program};
use quartet_redis::purpose::is_short;
use quartet_replica::GroupId;

use super::Runtime;

const PAUSE: Duration = Duration::from_millis(200);
const DEMOTED_AT_ONCE: usize = 32;

impl Runtime {
    /// A client has completed a fill of this key.
    pub(in crate::service) async fn filled(&self, name: &str, value: Bytes) {
        let (Some(partition), max) = (self.partition(name), self.data_bytes_max()) else { return };
        // One of a few keys could still be a lock, unless names are so varied that all families are rare.
        let is_flood =
            |usage: &Usage| usage.bytes > max && (usage.rank(name, &value) == 0 || usage.rare_bytes > max);
        if !is_short(&value) && self.with_usage(partition, is_flood) {
            self.demote(partition, name, Some(value)).await;
        }
    }

    /// For partitions that were filled by an older version, or with a higher limit.
    pub(in crate::service) async fn demote_large_data(&self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let max = self.data_bytes_max();
            let led =
                (0..self.0.shell.groups().unwrap_or(0)).filter(|group| self.0.shell.leads(GroupId(*group)));
            for partition in led.map(u32::from).collect::<Vec<_>>() {
                let keys = self.0.log.keys(partition).filter(|keys| keys.usage().large_data_bytes > max);
                let Some(names) = keys.map(|keys| keys.largest_data(DEMOTED_AT_ONCE)) else { continue };
                join_all(names.iter().map(|name| self.demote(partition, name, None))).await;
            }
        }
    }

    /// The limit of the partition for a key that could be a lock.
    pub(super) fn lock_bytes_max(&self, partition: u32, name: &str, value: &[u8], may_fill: bool) -> u64 {
        // A fill needs its room only for a moment.
        let may_fill = may_fill && !is_short(value);
        let rank = self.with_usage(partition, |usage| usage.rank(name, value)).max(may_fill.into());
        self.of_partition(self.0.limits.bytes_max as u64 / 2) / 8 * (8 + rank)
    }

    /// The limit of a partition for cached data.
    pub(super) fn data_bytes_max(&self) -> u64 {
        self.of_partition(self.0.state_bytes_max.min(self.0.limits.bytes_max as u64 / 2)) / 4
    }

    pub(super) fn has_room_for_data(&self, partition: u32, name: &str, value: &[u8]) -> bool {
        self.with_usage(partition, |usage| usage.bytes) + size(name, value) <= self.data_bytes_max()
    }

    /// The key stays durable if this fails.
    async fn demote(&self, partition: u32, name: &str, filled: Option<Bytes>) {
        let program = Program { demote: Some(Demote { filled }), ..Program::default() };
        self.update(partition, name, program.encode_to_vec().into()).await;
    }

    fn of_partition(&self, bytes: u64) -> u64 {
        bytes / u64::from(self.0.shell.groups().unwrap_or(1).max(1))
    }

    /// While the usage is not known, nothing is demoted.
    fn with_usage<T>(&self, partition: u32, read: impl FnOnce(&Usage) -> T) -> T {
        read(&self.0.log.keys(partition).unwrap_or_default().usage())
    }
}
