//! Prometheus metrics of one router.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use quartet_pgwire::SqlState;

use crate::shards::Shards;
use crate::shards::topology::Role;

pub(crate) type Labeled<M> = Family<[(&'static str, String); 1], M>;

const ROUTES: [&str; 4] = ["router", "one_shard", "replica", "several_shards"];
/// The classes of SQLSTATEs that clients usually get. They have a series from the start, because one that appears with
/// its first error hides this error from `rate()`.
const ERROR_CLASSES: [&str; 26] = [
    "08", "0A", "21", "22", "23", "24", "25", "26", "28", "2B", "2D", "34", "3B", "3D", "3F", "40", "42",
    "44", "53", "54", "55", "57", "58", "72", "P0", "XX",
];

pub(crate) struct Metrics {
    seconds: Family<[(&'static str, &'static str); 1], Histogram>,
    /// The histograms of `seconds`, in the order of [`ROUTES`].
    routes: [Histogram; 4],
    errors: Labeled<Counter>,
    pub(crate) deadlocks: Counter,
    pub(crate) clients: Gauge,
    pub(crate) recovered: Counter,
    unfinished: Labeled<Gauge>,
}

/// The instances that a statement has used.
#[derive(Clone, Copy, Default)]
pub(crate) enum Reach {
    #[default]
    None,
    One(u16, Role),
    Several,
}

impl Reach {
    pub(crate) fn add(&mut self, shard: u16, role: Role) {
        *self = match *self {
            Self::None => Self::One(shard, role),
            Self::One(known, _) if known == shard => Self::One(shard, role),
            _ => Self::Several,
        };
    }
}

/// Counts in a gauge as long as it exists.
pub(crate) struct Counted(Gauge);

impl Counted {
    pub(crate) fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// 125 µs to 16 s.
pub(crate) fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_125, 2.0, 18))
}

impl Default for Metrics {
    fn default() -> Self {
        let seconds = Family::new_with_constructor(durations as fn() -> Histogram);
        let errors = Labeled::<Counter>::default();
        for class in ERROR_CLASSES {
            drop(errors.get_or_create(&[("class", class.to_owned())]));
        }

        Self {
            routes: ROUTES.map(|route| seconds.get_or_create(&[("route", route)]).clone()),
            seconds,
            errors,
            deadlocks: Counter::default(),
            clients: Gauge::default(),
            recovered: Counter::default(),
            unfinished: Family::default(),
        }
    }
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry, shards: &Shards) {
        registry.register("statement_seconds", "Duration of statements by route", self.seconds.clone());
        registry.register("errors", "Errors sent to clients, by SQLSTATE class", self.errors.clone());
        let help = "Deadlocks between shards that this router has ended";
        registry.register("deadlocks", help, self.deadlocks.clone());
        registry.register("clients", "Connected clients", self.clients.clone());
        registry.register("commits", "Commits in two phases that were started", shards.commits.clone());
        registry.register("open_commits", "Commits in two phases in progress", shards.open_commits.clone());
        let help = "Prepared transactions that wait for recovery";
        registry.register("unfinished_commits", help, self.unfinished_on(shards.count()));
        let help = "Prepared transactions that this router has recovered";
        registry.register("recovered_commits", help, self.recovered.clone());
    }

    pub(crate) fn record_statement(&self, reach: Reach, took: Duration) {
        let [router, one_shard, replica, several_shards] = &self.routes;
        let route = match reach {
            Reach::None => router,
            Reach::One(_, Role::Primary) => one_shard,
            Reach::One(_, Role::Replica) => replica,
            Reach::Several => several_shards,
        };
        route.observe(took.as_secs_f64());
    }

    /// Only by its class, because a function can raise any code.
    pub(crate) fn record_error(&self, code: &SqlState) {
        let class = code.code().chars().filter(char::is_ascii_alphanumeric).take(2).collect();
        self.errors.get_or_create(&[("class", class)]).inc();
    }

    pub(crate) fn set_unfinished(&self, shard: u16, count: usize) {
        self.unfinished.get_or_create(&[("shard", shard.to_string())]).set(signed(count));
    }

    /// Leaves out the shards that a move has removed.
    fn unfinished_on(&self, shard_count: u16) -> Labeled<Gauge> {
        let unfinished = Labeled::<Gauge>::default();
        for shard in 0..shard_count {
            let label = [("shard", shard.to_string())];
            if let Some(count) = self.unfinished.get(&label) {
                unfinished.get_or_create(&label).set(count.get());
            }
        }
        unfinished
    }
}

pub(crate) fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_shard_has_no_unfinished_commits() {
        let metrics = Metrics::default();
        metrics.set_unfinished(1, 5);
        metrics.set_unfinished(2, 7);

        let left = metrics.unfinished_on(2);
        let count = |shard: &str| left.get(&[("shard", shard.to_owned())]).map(|count| count.get());
        assert_eq!(["1", "2"].map(count), [Some(5), None]);
    }
}
