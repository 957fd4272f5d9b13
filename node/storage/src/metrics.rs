//! Metrics: counters of this member, and gauges from its copy of the naming state.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use crate::memory::{Memory, records_bytes};
use crate::naming::View;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    stored: Counter,
    refused: Counter,
    received: Counter,
    sent: Counter,
    damaged: Counter,
    repaired: Counter,
    scrubbed: Counter,
    scrub_lag: Gauge,
    /// Files with too few copies on the members that are up. 0 while all are up.
    short_files: AtomicU64,
    s3_requests: Family<[(&'static str, String); 2], Counter>,
}

impl Metrics {
    pub(crate) fn stored(&self, size_bytes: u64) {
        self.stored.inc();
        self.received.inc_by(size_bytes);
    }

    /// Too few copies could be written.
    pub(crate) fn refused(&self) {
        self.refused.inc();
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

    pub(crate) fn scrubbed(&self, bytes: u64) {
        self.scrubbed.inc_by(bytes);
    }

    pub(crate) fn scrub_lags(&self, lag: Duration) {
        self.scrub_lag.set(lag.as_secs().try_into().unwrap_or(i64::MAX));
    }

    pub(crate) fn set_short_files(&self, files: u64) {
        self.short_files.store(files, Ordering::Relaxed);
    }

    pub(crate) fn s3_answered(&self, operation: &str, status: u16) {
        self.s3_requests
            .get_or_create(&[("operation", operation.to_owned()), ("status", status.to_string())])
            .inc();
    }

    /// Both results have a series from the start, so that the first refusal is an increase.
    fn uploads(&self) -> Family<[(&'static str, &'static str); 1], Counter> {
        let uploads = Family::<_, Counter>::default();
        for (result, count) in [("stored", &self.stored), ("refused", &self.refused)] {
            uploads.get_or_create(&[("result", result)]).inc_by(count.get());
        }
        uploads
    }

    pub(crate) fn register(&self, view: &View, memory: &Memory, registry: &mut Registry) {
        let gauge = |count: &AtomicU64| ConstGauge::new(count.load(Ordering::Relaxed));
        let counts = &view.counts;
        registry.register("storage_files", "Files of the cluster", gauge(&counts.files));
        registry.register("storage_objects", "Objects in all buckets", gauge(&counts.objects));
        registry.register("storage_copies", "Copies on this member", gauge(&counts.held));
        let help = "Files and blocks of objects with too few copies on the members that are up";
        let short =
            counts.under_replicated.load(Ordering::Relaxed).max(self.short_files.load(Ordering::Relaxed));
        registry.register("storage_under_replicated_files", help, ConstGauge::new(short));
        registry.register(
            "storage_lost_files",
            "Files and blocks of objects without a good copy",
            gauge(&counts.lost),
        );
        let rebalancing = ConstGauge::new(u64::from(view.layout().unbalanced_after.is_some()));
        registry.register("storage_rebalancing", "1 while copies are assigned to other members", rebalancing);
        let help = "Bytes that the scrub has read on this member";
        registry.register_with_unit("storage_scrub_read", help, Unit::Bytes, self.scrubbed.clone());
        let help = "How far the scrub is behind its schedule";
        registry.register_with_unit("storage_scrub_lag", help, Unit::Seconds, self.scrub_lag.clone());
        registry.register("storage_s3_requests", "S3 requests to this member", self.s3_requests.clone());
        let help = "Bytes of all files and objects, each counted once";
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
        registry.register("storage_upload", "Files uploaded through this member", self.uploads());
        let help = "Bytes uploaded through this member";
        registry.register_with_unit("storage_received", help, Unit::Bytes, self.received.clone());
        let help = "Bytes downloaded through this member";
        registry.register_with_unit("storage_sent", help, Unit::Bytes, self.sent.clone());
        registry.register("storage_damaged_copies", "Copies found missing or damaged", self.damaged.clone());
        registry.register("storage_repaired_copies", "Copies fetched by this member", self.repaired.clone());
    }
}
