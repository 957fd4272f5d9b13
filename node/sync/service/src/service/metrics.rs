//! Metrics of locks, queues and the cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use quartet_cache as cache;
use quartet_queue as queue;
use quartet_raft::Role;
use quartet_redis::Reply;
use quartet_redis::command::Step;
use quartet_replica::engine::Report;

use super::cache::Counts;
use super::replicated::NotExecuted;
use crate::lock;
use crate::partition::Gauges;

type Labelled = Family<[(&'static str, &'static str); 1], Counter>;
type OfPartition = Family<[(&'static str, u16); 1], Gauge>;

/// The first word of an error. Scripts can return any, so all others count as `other`.
const REDIS_CODES: [&str; 12] = [
    "ERR",
    "WRONGTYPE",
    "OOM",
    "TRYAGAIN",
    "NOSCRIPT",
    "UNSUPPORTED",
    "EXECABORT",
    "NOAUTH",
    "WRONGPASS",
    "NOPERM",
    UNKNOWN_OUTCOME,
    "other",
];
/// Its code is `ERR`, but it is a failure of the cluster and not of the client.
const UNKNOWN_OUTCOME: &str = "outcome_unknown";

#[derive(Debug)]
pub(super) struct Metrics {
    lock_acquire: Labelled,
    lock_release: Counter,
    queue_publish: Counter,
    queue_consume: Labelled,
    queue_redeliver: Counter,
    cache_put: Counter,
    cache_get: Labelled,
    cache_reads: Labelled,
    redis_commands: Counter,
    redis_seconds: Histogram,
    redis_errors: Labelled,
}

impl Metrics {
    pub(super) fn new() -> Self {
        Self {
            lock_acquire: counters("result", &["granted", "held", "deadlock", "full", "failed"]),
            lock_release: Counter::default(),
            queue_publish: Counter::default(),
            queue_consume: counters("result", &["delivered", "empty", "failed"]),
            queue_redeliver: Counter::default(),
            cache_put: Counter::default(),
            cache_get: counters("hit", &["true", "false"]),
            cache_reads: counters("found", &["true", "false"]),
            redis_commands: Counter::default(),
            // 31 µs to 8 s.
            redis_seconds: Histogram::new(exponential_buckets(0.000_031_25, 2.0, 19)),
            redis_errors: counters("code", &REDIS_CODES),
        }
    }

    pub(super) fn acquired(&self, answer: &Result<lock::answer::Kind, NotExecuted>) {
        let result = match answer {
            Ok(lock::answer::Kind::Granted(_)) => "granted",
            Ok(lock::answer::Kind::Held(_)) => "held",
            Ok(lock::answer::Kind::Deadlock(_)) => "deadlock",
            Ok(lock::answer::Kind::Full(_)) => "full",
            Ok(_) | Err(_) => "failed",
        };
        self.lock_acquire.get_or_create(&[("result", result)]).inc();
    }

    pub(super) fn released(&self, locks: u64) {
        self.lock_release.inc_by(locks);
    }

    pub(super) fn published(&self, messages: usize) {
        self.queue_publish.inc_by(messages as u64);
    }

    pub(super) fn consumed(&self, answer: &Result<queue::answer::Kind, NotExecuted>) {
        let (result, messages) = match answer {
            Ok(queue::answer::Kind::Delivered(delivered)) if !delivered.messages.is_empty() => {
                ("delivered", &*delivered.messages)
            }
            Ok(queue::answer::Kind::Delivered(_) | queue::answer::Kind::Cancelled(())) => ("empty", &[][..]),
            Ok(_) | Err(_) => ("failed", &[][..]),
        };
        let again = messages.iter().filter(|message| message.attempt > 1).count();
        self.queue_consume.get_or_create(&[("result", result)]).inc_by(messages.len().max(1) as u64);
        self.queue_redeliver.inc_by(again as u64);
    }

    pub(super) fn cache_written(&self) {
        self.cache_put.inc();
    }

    pub(super) fn cache_read(&self, outcome: &cache::Outcome) {
        let hit = matches!(outcome, cache::Outcome::Found(found) if found.held);
        self.cache_get.get_or_create(&[("hit", if hit { "true" } else { "false" })]).inc();
    }

    pub(super) fn cache_hits(&self, hits: u64) {
        if hits > 0 {
            self.cache_get.get_or_create(&[("hit", "true")]).inc_by(hits);
            self.keys_read(true, hits);
        }
    }

    pub(super) fn keys_read(&self, found: bool, reads: u64) {
        if reads > 0 {
            self.cache_reads.get_or_create(&[("found", if found { "true" } else { "false" })]).inc_by(reads);
        }
    }

    /// Counts the reads among steps that a home has run. This member sees only their replies.
    pub(super) fn keys_read_at_home<'a>(&self, steps: impl IntoIterator<Item = &'a Step>, replies: &[Reply]) {
        let mut found = 0;
        let mut missing = 0;
        for (step, reply) in steps.into_iter().zip(replies) {
            match shows_key(step, reply) {
                Some(true) => found += 1,
                Some(false) => missing += 1,
                None => {}
            }
        }

        self.keys_read(true, found);
        self.keys_read(false, missing);
    }

    /// Reads and writes that their home has done in one run.
    pub(super) fn cache_run(&self, reads: u64, puts: u64) {
        self.cache_get.get_or_create(&[("hit", "false")]).inc_by(reads);
        self.cache_put.inc_by(puts);
    }

    /// For replies that are sent together. Timing each command would slow down pipelines.
    pub(super) fn redis_answered(&self, commands: u64, took: Duration) {
        if commands > 0 {
            self.redis_commands.inc_by(commands);
            self.redis_seconds.observe(took.as_secs_f64());
        }
    }

    pub(super) fn redis_replied(&self, reply: &Reply) {
        for text in reply.errors() {
            let word = if text.starts_with("ERR outcome unknown") {
                Some(UNKNOWN_OUTCOME)
            } else {
                text.split(' ').next()
            };
            let code = REDIS_CODES.into_iter().find(|code| Some(*code) == word).unwrap_or("other");
            self.redis_errors.get_or_create(&[("code", code)]).inc();
        }
    }

    pub(super) fn register(
        &self,
        report: &Report,
        gauges: &[Arc<Gauges>],
        cached: Counts,
        registry: &mut Registry,
    ) {
        // Only the leader reports a partition, so that the sum over all members counts it once.
        let led = |of: fn(&Gauges) -> &AtomicU64| {
            let family = OfPartition::default();
            for group in &report.groups {
                let Some(gauges) = gauges.get(usize::from(group.group.0)) else { continue };
                let number = if group.role == Role::Leader { of(gauges).load(Ordering::Relaxed) } else { 0 };
                let number = i64::try_from(number).unwrap_or(i64::MAX);
                family.get_or_create(&[("partition", group.group.0)]).set(number);
            }
            family
        };
        let help = "Acquire requests answered by this member, by result";
        registry.register("lock_acquire", help, self.lock_acquire.clone());
        let help = "Locks released by their owners through this member";
        registry.register("lock_release", help, self.lock_release.clone());
        let help = "Locks held, in the partitions that this member leads";
        registry.register("lock_held", help, led(|gauges| &gauges.locks_held));
        let help = "Requests waiting for a lock, in the partitions that this member leads";
        registry.register("lock_waiting", help, led(|gauges| &gauges.locks_waiting));

        let help = "Messages published through this member";
        registry.register("queue_publish", help, self.queue_publish.clone());
        let help = "Messages delivered by this member, and requests without a message, by result";
        registry.register("queue_consume", help, self.queue_consume.clone());
        let help = "Messages that this member delivered again";
        registry.register("queue_redeliver", help, self.queue_redeliver.clone());
        let help = "Messages in flight, in the partitions that this member leads";
        registry.register("queue_inflight", help, led(|gauges| &gauges.queues_in_flight));
        let help = "Size of all queues in bytes, as counted towards maxBytes, in the partitions that this member leads";
        registry.register("queue_bytes", help, led(|gauges| &gauges.queues_bytes));

        let Counts { items, bytes, invalidated, evictions } = cached;
        registry.register("cache_put", "Values written through this member", self.cache_put.clone());
        let help = "Reads answered by this member; hit: whether it had the value in its own cache";
        registry.register("cache_get", help, self.cache_get.clone());
        let help = "Reads of keys through this member; found: whether the key existed";
        registry.register("cache_reads", help, self.cache_reads.clone());
        let help = "Cache lines of this member that were invalidated by a write";
        registry.register("cache_inval", help, ConstCounter::new(invalidated));
        let help = "Cached values, in the partitions that this member leads";
        registry.register("cache_items", help, ConstGauge::new(i64::try_from(items).unwrap_or(i64::MAX)));
        let help = "Size of the values and cache lines on this member, as counted towards maxBytes";
        registry.register("cache_bytes", help, ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX)));
        let help = "Values that this member dropped to make room, in the partitions that it led";
        registry.register("cache_evictions", help, ConstCounter::new(evictions));

        registry.register(
            "redis_commands",
            "Redis commands that this member answered",
            self.redis_commands.clone(),
        );
        let help =
            "Time until the replies to Redis commands were ready; replies that are sent together count once";
        registry.register("redis_command_seconds", help, self.redis_seconds.clone());
        let help = "Errors that this member sent to Redis clients, by code";
        registry.register("redis_errors", help, self.redis_errors.clone());
    }
}

/// Whether the step's key existed. None if the step is no read, or if its reply need not show that, as with `HGET`.
fn shows_key(step: &Step, reply: &Reply) -> Option<bool> {
    let is_get = || ["get", "getex", "getdel"].iter().any(|name| step.is(name));
    match reply {
        Reply::Bulk(_) if is_get() => Some(true),
        Reply::Nil(()) if is_get() => Some(false),
        Reply::Integer(count) if step.is("exists") => Some(*count > 0),
        _ => None,
    }
}

/// Creates all series at the start. A series that appears with its first event hides this event from `rate()`.
fn counters(label: &'static str, values: &[&'static str]) -> Labelled {
    let family = Labelled::default();
    for value in values {
        drop(family.get_or_create(&[(label, *value)]));
    }
    family
}
