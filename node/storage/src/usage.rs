//! How near a member is to refusing uploads.

use std::io;

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use quartet_client::storage::admin::Warnings;

use crate::blocks::BlockStore;
use crate::memory::records_bytes;
use crate::storage::Storage;

const BUCKETS_NAMED_MAX: usize = 10;

/// Uploads are refused when `used` reaches `limit`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl Usage {
    fn is_nearly_full(self) -> bool {
        self.used >= self.limit - self.limit / 10
    }

    /// Whether at most `percent` are used with `more`.
    pub(crate) fn stays_within(self, more: u64, percent: u64) -> bool {
        self.used.saturating_add(more) <= (self.limit / 100).saturating_mul(percent)
    }
}

/// Blocks while it reads the state of the volume.
pub(crate) fn warnings(storage: &Storage) -> io::Result<Warnings> {
    let (bytes, inodes) = storage.store.usage()?;
    let names =
        Usage { used: records_bytes(&storage.view.counts), limit: storage.memory.records_bytes_max() };
    let mut warnings = Warnings::default();
    for (what, usage) in [("space", Some(bytes)), ("inodes", inodes), ("memory for names", Some(names))] {
        warnings.nearly_full.extend(usage.is_some_and(Usage::is_nearly_full).then(|| what.to_owned()));
    }
    warnings.disabled_rules = storage.view.suspended().into_iter().take(BUCKETS_NAMED_MAX).collect();
    Ok(warnings)
}

/// The metrics are absent if the state of the volume cannot be read.
pub(crate) fn register(store: &BlockStore, registry: &mut Registry) {
    let Ok((bytes, inodes)) = store.usage() else { return };
    for (unit, usage) in [("bytes", Some(bytes)), ("inodes", inodes)] {
        let Some(Usage { used, limit }) = usage else { continue };
        let help = format!("Used {unit} of the volume");
        registry.register(format!("storage_volume_used_{unit}"), help, ConstGauge::new(used));
        let help = format!("Copies are refused when so many {unit} are used");
        registry.register(format!("storage_volume_limit_{unit}"), help, ConstGauge::new(limit));
    }
}
