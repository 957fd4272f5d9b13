//! Metrics of all roles.

use std::time::Duration;
use std::{fmt, fs};

use axum::http::StatusCode;
use axum::response::Response;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;
use quartet_findings::Findings;
use quartet_replica::engine::Report;
use quartet_replica::runtime::{Counted, FSYNC_BUCKETS_US, FsyncTimes};
use quartet_security::Security;
use quartet_serve::{Refusal, metrics};

use crate::Role;

/// Half a millisecond to 16 s: from one fsync on a good disk to an election and a retry.
const SECONDS: [f64; 16] =
    [0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.0, 2.0, 4.0, 8.0, 16.0];
/// 429 has its own class, because it means that the cluster is full, and not that the client has made a mistake.
const STATUS_CLASSES: [&str; 5] = ["2xx", "3xx", "4xx", "429", "5xx"];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfOperation {
    operation: &'static str,
}

/// Metrics that are updated with every request. All others are collected when they are read.
#[derive(Debug)]
pub(crate) struct Metrics {
    request_seconds: Family<OfOperation, Histogram>,
    /// In the order of [`STATUS_CLASSES`].
    responses: [Counter; 5],
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self {
            request_seconds: Family::new_with_constructor((|| Histogram::new(SECONDS)) as fn() -> Histogram),
            responses: Default::default(),
        }
    }

    pub(crate) fn took(&self, operation: &'static str, time: Duration) {
        self.request_seconds.get_or_create(&OfOperation { operation }).observe(time.as_secs_f64());
    }

    pub(crate) fn answered(&self, status: StatusCode) {
        let [successes, redirects, mistakes, refusals, failures] = &self.responses;
        let responses = match status.as_u16() {
            ..300 => successes,
            300..400 => redirects,
            429 => refusals,
            500.. => failures,
            _ => mistakes,
        };
        responses.inc();
    }

    /// Adds the other metrics to those in `now`.
    pub(crate) fn answer(
        &self,
        mut now: Registry,
        role: &dyn Role,
        report: &Report,
        counted: &Counted,
        findings: &Findings,
        security: &Security,
    ) -> Result<Response, Refusal> {
        role.register(report, &mut now);
        now.register(
            "request_seconds",
            "Duration of requests by operation, including waiting",
            self.request_seconds.clone(),
        );
        self.register_responses(&mut now);
        register_groups(&mut now, role.group_word(), report);
        register_size(&mut now, report);
        register_counters(&mut now, counted);
        register_process(&mut now);
        findings.register(&mut now);
        metrics::register_logins(&mut now);
        metrics::register_tls(&mut now, security);
        metrics::answer(&[&now])
    }

    /// Each class has a series from the start, so that the first error is an increase.
    fn register_responses(&self, now: &mut Registry) {
        let responses = Family::<[(&'static str, &'static str); 1], Counter>::default();
        for (class, count) in STATUS_CLASSES.into_iter().zip(&self.responses) {
            responses.get_or_create(&[("class", class)]).inc_by(count.get());
        }
        now.register("http_responses", "Answers to clients, by the class of their status", responses);
    }
}

fn register_groups(now: &mut Registry, word: &'static str, report: &Report) {
    let role = Family::<[(&'static str, u16); 1], Gauge>::default();
    let term = Family::<[(&'static str, u16); 1], Gauge>::default();
    for group in &report.groups {
        let label = [(word, group.group.0)];
        role.get_or_create(&label).set(match group.role {
            quartet_raft::Role::Follower => 0,
            quartet_raft::Role::Candidate => 1,
            quartet_raft::Role::Leader => 2,
            quartet_raft::Role::Learner => 3,
        });
        term.get_or_create(&label).set(i64::try_from(group.term.0).unwrap_or(i64::MAX));
    }
    let help = format!("Role of this member in each {word}: 0 follower, 1 candidate, 2 leader, 3 learner");
    now.register("raft_role", help, role);
    now.register("raft_term", format!("Term of each {word}"), term);
}

fn register_size(now: &mut Registry, report: &Report) {
    let gauge = |bytes: u64| ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
    now.register("state_bytes", "Estimated size of the replicated state", gauge(report.size.bytes()));
    let help = "Size of the replicated state that the volume and the memory of this member allow";
    now.register("state_capacity_bytes", help, gauge(report.capacity_bytes));
}

fn register_counters(now: &mut Registry, counted: &Counted) {
    let help = "AppendEntries messages sent, including heartbeats";
    now.register("raft_append_entries", help, ConstCounter::new(counted.appends));
    let help = "RequestVote messages sent, without pre-votes";
    now.register("raft_request_vote", help, ConstCounter::new(counted.votes));
    now.register("fsync_seconds", "Duration of syncs of the log", Measured(counted.fsync.clone()));
}

fn register_process(now: &mut Registry) {
    if let Some((cpu_seconds, resident_bytes)) = usage() {
        let help = "CPU time used by the process";
        now.register("process_cpu_seconds", help, ConstCounter::new(cpu_seconds));
        let help = "Resident memory of the process";
        now.register("process_resident_memory_bytes", help, ConstGauge::new(resident_bytes));
    }
}

/// CPU seconds and resident bytes of this process. None if there is no /proc.
fn usage() -> Option<(f64, i64)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The process name is in parentheses and can contain anything. Fields are counted after it (proc(5)).
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let (user, system): (f64, f64) = (fields.get(11)?.parse().ok()?, fields.get(12)?.parse().ok()?);
    let resident_pages: u64 = fields.get(21)?.parse().ok()?;
    let ticks = u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
    let page = u64::try_from(rustix::param::page_size()).ok()?;
    Some(((user + system) / f64::from(ticks), i64::try_from(resident_pages * page).ok()?))
}

/// A histogram that the replica has measured.
#[derive(Debug)]
struct Measured(FsyncTimes);

impl TypedMetric for Measured {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Measured {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let bounds =
            FSYNC_BUCKETS_US.iter().map(|us| Duration::from_micros(*us).as_secs_f64()).chain([f64::INFINITY]);
        let buckets: Vec<_> = bounds.zip(self.0.buckets).collect();
        encoder.encode_histogram::<NoLabelSet>(self.0.sum.as_secs_f64(), self.0.count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}
