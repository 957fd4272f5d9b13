//! Metrics: counters of this member, and gauges from its copy of the naming state.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::memory::{Memory, records_bytes};
use crate::naming::View;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    uploads: Family<[(&'static str, &'static str); 1], Counter>,
    received: Counter,
    sent: Counter,
    damaged: Counter,
    repaired: Counter,
}

impl Metrics {
    pub(crate) fn stored(&self, size_bytes: u64) {
        self.uploads.get_or_create(&[("result", "stored")]).inc();
        self.received.inc_by(size_bytes);
    }

    /// Too few copies could be written.
    pub(crate) fn refused(&self) {
        self.uploads.get_or_create(&[("result", "refused")]).inc();
    }

    pub(crate) fn sent(&self, bytes: u64) {
        self.sent.inc_by(bytes);
    }

    pub(crate) fn damaged(&self) {
        self.damaged.inc();
    }

    pub(crate) fn repaired(&self, copies: u64) {
        self.repaired.inc_by(copies);
    }

    pub(crate) fn register(&self, view: &View, memory: &Memory, registry: &mut Registry) {
        let gauge = |count: &AtomicU64| ConstGauge::new(count.load(Ordering::Relaxed));
        let counts = &view.counts;
        registry.register("storage_files", "Files of the cluster", gauge(&counts.files));
        let help = "Bytes of all files, each counted once";
        registry.register_with_unit("storage_files_size", help, Unit::Bytes, gauge(&counts.file_bytes));
        let (used, most) =
            (ConstGauge::new(records_bytes(counts)), ConstGauge::new(memory.records_bytes_max()));
        registry.register_with_unit(
            "storage_records",
            "Memory for the records of all files",
            Unit::Bytes,
            used,
        );
        let help = "New files are refused when their records need this much memory";
        registry.register_with_unit("storage_records_limit", help, Unit::Bytes, most);
        registry.register("storage_queue_pending", "Missing copies", gauge(&counts.queue));
        registry.register(
            "storage_queue_failed",
            "Missing copies that failed repeatedly",
            gauge(&counts.failed),
        );
        let help = "Blocks of deleted files that still exist";
        registry.register("storage_deleted_blocks", help, gauge(&counts.deleted));
        registry.register("storage_upload", "Files uploaded through this member", self.uploads.clone());
        let help = "Bytes uploaded through this member";
        registry.register_with_unit("storage_received", help, Unit::Bytes, self.received.clone());
        let help = "Bytes downloaded through this member";
        registry.register_with_unit("storage_sent", help, Unit::Bytes, self.sent.clone());
        registry.register("storage_damaged_copies", "Copies found missing or damaged", self.damaged.clone());
        registry.register("storage_repaired_copies", "Copies fetched by this member", self.repaired.clone());
    }
}
