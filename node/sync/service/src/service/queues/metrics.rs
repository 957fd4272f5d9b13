//! The lengths of queues, for Prometheus.
//!
//! A scrape lists the queues of the partitions that this member leads. It reads no message but the oldest of each queue.
//! A dead-letter queue counts as a part of its queue.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use quartet_client::queue::DEAD_LETTER_ENDING;
use quartet_queue::{List, Status, answer as reply, query};
use quartet_replica::GroupId;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::now_ms;
use crate::service::Service;

/// So many queues of a cluster have their own series. Each partition has an equal share, so that the choice does not
/// depend on who leads it.
const NAMED_QUEUES_MAX: usize = 2048;
/// The partition does other work between two pages.
const PAGE_QUEUES: u32 = 512;
/// A leader without a quorum does not answer, and must not hold up the other metrics.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// A measurement of several pages is used for so long, because anybody may scrape at any rate.
const REUSE_FOR: Duration = Duration::from_secs(5);
/// A queue that is not declared ends with its last message. Its series stay at 0 for so long.
const KEEP_EMPTIED_FOR: Duration = Duration::from_hours(1);

/// The last measurement of each partition that this member leads. A scrape holds the lock while it measures, so that
/// scrapes at the same time share the work.
#[derive(Default)]
pub(in crate::service) struct QueueMetrics(Mutex<BTreeMap<GroupId, Measurement>>);

struct Measurement {
    /// The first queues by name, each with the time when it last existed.
    named: BTreeMap<String, (Load, Instant)>,
    named_max: usize,
    total: Load,
    queues: usize,
    /// Scrapes that begin before this time do not measure again.
    valid_until: Instant,
}

/// The messages of one queue, or of several.
#[derive(Clone, Copy, Default)]
struct Load {
    ready: u64,
    in_flight: u64,
    delayed: u64,
    dead_letters: u64,
    oldest_published_at_ms: Option<u64>,
}

type Gauges<const LABELS: usize, T> = Family<[(&'static str, String); LABELS], Gauge<T, AtomicU64>>;

impl Service {
    /// `with_names`: whether single queues are shown besides the totals.
    pub(in crate::service) async fn register_queues(&self, with_names: bool, registry: &mut Registry) {
        let began = Instant::now();
        let shell = &self.replicated.shell;
        let partitions = shell.groups().unwrap_or(0);
        let named_max = NAMED_QUEUES_MAX / usize::from(partitions.max(1));

        let mut known = self.queue_metrics.0.lock().await;
        let due: Vec<GroupId> = (0..partitions)
            .map(GroupId)
            .filter(|group| {
                shell.leads(*group) && known.get(group).is_none_or(|last| last.valid_until <= began)
            })
            .collect();
        let results = join_all(due.iter().copied().map(|group| self.measure_queues(group, named_max))).await;

        for (group, result) in due.into_iter().zip(results) {
            let last = known.entry(group).or_insert_with(|| Measurement::new(named_max));
            match result {
                Some(new) => last.replace_with(new),
                // A partition that cannot answer does not change its queues either.
                None => last.valid_until = Instant::now(),
            }
        }
        known.retain(|group, _| shell.leads(*group));

        register_totals(&known, registry);
        if with_names {
            register_named(&known, registry);
        }
    }

    /// None if the partition does not answer.
    async fn measure_queues(&self, group: GroupId, named_max: usize) -> Option<Measurement> {
        let mut measurement = Measurement::new(named_max);
        if self.gauges.get(usize::from(group.0))?.queues.load(Ordering::Relaxed) == 0 {
            return Some(measurement);
        }

        let mut after = String::new();
        let mut reuse_for = Duration::ZERO;
        loop {
            let request = query::Kind::List(List { prefix: String::new(), after, max: PAGE_QUEUES });
            let answer = timeout(PAGE_TIMEOUT, self.replicated.query_queues(group, request)).await;
            let Ok(Ok(reply::Kind::Listed(page))) = answer else { return None };

            let now = Instant::now();
            for status in &page.queues {
                measurement.add(status, now);
            }

            let Some(last) = page.queues.get(PAGE_QUEUES as usize - 1) else {
                measurement.valid_until = now + reuse_for;
                return Some(measurement);
            };
            after = String::from(&last.queue);
            reuse_for = REUSE_FOR;
        }
    }
}

impl Measurement {
    fn new(named_max: usize) -> Self {
        Self {
            named: BTreeMap::new(),
            named_max,
            total: Load::default(),
            queues: 0,
            valid_until: Instant::now(),
        }
    }

    fn add(&mut self, status: &Status, now: Instant) {
        let Status { ready, in_flight, delayed, oldest_published_at_ms, .. } = *status;
        // A queue with dead letters is counted with these, because only they may be left of it.
        let (name, load, counts) = match status.queue.strip_suffix(DEAD_LETTER_ENDING) {
            Some(_) if ready + in_flight + delayed == 0 => return,
            Some(name) => (name, Load { dead_letters: ready + in_flight + delayed, ..Load::default() }, true),
            None => {
                let load = Load { ready, in_flight, delayed, dead_letters: 0, oldest_published_at_ms };
                (status.queue.as_str(), load, status.dead_lettered == 0)
            }
        };
        self.total.add(load);
        self.queues += usize::from(counts);

        self.named.entry(name.to_owned()).or_insert((Load::default(), now)).0.add(load);
        if self.named.len() > self.named_max {
            self.named.pop_last();
        }
    }

    /// Queues that have ended keep their series, as far as there is room.
    fn replace_with(&mut self, new: Self) {
        let last = std::mem::replace(self, new);
        for (name, (_, seen_at)) in last.named {
            if self.named.len() < self.named_max && seen_at.elapsed() < KEEP_EMPTIED_FOR {
                self.named.entry(name).or_insert((Load::default(), seen_at));
            }
        }
    }
}

impl Load {
    fn add(&mut self, other: Self) {
        self.ready += other.ready;
        self.in_flight += other.in_flight;
        self.delayed += other.delayed;
        self.dead_letters += other.dead_letters;
        self.oldest_published_at_ms =
            self.oldest_published_at_ms.into_iter().chain(other.oldest_published_at_ms).min();
    }

    fn by_state(&self) -> [(&'static str, u64); 3] {
        [("ready", self.ready), ("in_flight", self.in_flight), ("delayed", self.delayed)]
    }

    /// 0 without messages, and if the publishing member's clock is ahead.
    fn age_seconds(&self) -> f64 {
        let age_ms = self.oldest_published_at_ms.map_or(0, |published| now_ms().saturating_sub(published));
        Duration::from_millis(age_ms).as_secs_f64()
    }
}

fn register_totals(known: &BTreeMap<GroupId, Measurement>, registry: &mut Registry) {
    let mut total = Load::default();
    let mut omitted = 0;
    for measurement in known.values() {
        total.add(measurement.total);
        omitted += measurement.queues.saturating_sub(measurement.named_max) as u64;
    }

    let messages = Gauges::<1, u64>::default();
    for (state, count) in total.by_state() {
        messages.get_or_create(&[("state", state.to_owned())]).set(count);
    }

    let help = "Messages of all queues, in the partitions that this member leads";
    registry.register("queues_messages", help, messages);
    let help = "Time since the oldest of these messages was published";
    registry.register("queues_oldest_message_age_seconds", help, ConstGauge::new(total.age_seconds()));
    let help = "Dead letters of all queues, in the partitions that this member leads";
    registry.register("queues_dead_letters", help, ConstGauge::new(total.dead_letters));
    let help = "Queues that have no series of their own because of the limit";
    registry.register("queue_series_omitted", help, ConstGauge::new(omitted));
}

/// The encoder escapes the names.
fn register_named(known: &BTreeMap<GroupId, Measurement>, registry: &mut Registry) {
    let messages = Gauges::<2, u64>::default();
    let ages = Gauges::<1, f64>::default();
    let dead_letters = Gauges::<1, u64>::default();
    for (name, (load, _)) in known.values().flat_map(|measurement| &measurement.named) {
        for (state, count) in load.by_state() {
            messages.get_or_create(&[("queue", name.clone()), ("state", state.to_owned())]).set(count);
        }
        let label = [("queue", name.clone())];
        ages.get_or_create(&label).set(load.age_seconds());
        dead_letters.get_or_create(&label).set(load.dead_letters);
    }

    registry.register("queue_messages", "Messages of a queue, by state", messages);
    let help = "Time since the oldest message of a queue was published";
    registry.register("queue_oldest_message_age_seconds", help, ages);
    registry.register("queue_dead_letters", "Messages in the dead-letter queue of a queue", dead_letters);
}
