//! Prometheus metrics of all shards, exported by the leader of the topology.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::message::Overview;

/// Adds the metrics of the router that runs in the same process.
pub type MoreMetrics = std::sync::Arc<dyn Fn(&mut Registry) + Send + Sync>;

type OfShard = [(&'static str, String); 1];
type OfInstance = [(&'static str, String); 2];

/// The newest overview. Empty while another router leads.
#[derive(Default)]
pub(crate) struct ShardMetrics {
    overview: Overview,
    /// By shard and ordinal: since when a replica has been behind all positions of its primary that this router knows.
    /// Its lag is then unknown, but at least that long.
    far_behind_since: BTreeMap<(u32, u32), Instant>,
}

impl ShardMetrics {
    pub(crate) fn update(&mut self, overview: Overview, now: Instant) {
        let earlier = std::mem::take(&mut self.far_behind_since);
        for (number, shard) in overview.of(overview.serving) {
            for replica in shard.instances.iter().filter(|it| it.streaming && it.replayed_lag_ms.is_none()) {
                let key = (number, replica.report.id.ordinal);
                self.far_behind_since.insert(key, earlier.get(&key).copied().unwrap_or(now));
            }
        }
        self.overview = overview;
    }

    pub(crate) fn register(&self, registry: &mut Registry, now: Instant) {
        let [primaries, terms] = <[Family<OfShard, Gauge>; 2]>::default();
        let [streams, received, replayed] = <[Family<OfInstance, Gauge>; 3]>::default();
        let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);

        for (number, shard) in self.overview.of(self.overview.serving) {
            let of = [("shard", number.to_string())];
            primaries.get_or_create(&of).set(i64::from(shard.primary.is_some()));
            terms.get_or_create(&of).set(signed(shard.term));

            for instance in &shard.instances {
                let ordinal = instance.report.id.ordinal;
                let of = [("shard", number.to_string()), ("instance", ordinal.to_string())];
                streams.get_or_create(&of).set(i64::from(instance.streaming));

                let at_least =
                    self.far_behind_since.get(&(number, ordinal)).map(|since| now.duration_since(*since));
                let replayed_lag_ms = instance.replayed_lag_ms.filter(|_| instance.streaming);
                for (lags, lag_ms) in [(&received, instance.received_lag_ms), (&replayed, replayed_lag_ms)] {
                    if let Some(lag) = lag_ms.map(Duration::from_millis).or(at_least) {
                        lags.get_or_create(&of).set(signed(lag.as_secs()));
                    }
                }
            }
        }

        registry.register("database_shard_has_primary", "1 if the shard accepts writes", primaries);
        registry.register("database_shard_term", "Term, increases with every new primary", terms);
        registry.register(
            "database_instance_streams",
            "1 if the instance replicates from its primary",
            streams,
        );
        registry.register("database_instance_lag_seconds", "Replication lag in seconds", received);
        let help = "How late a streaming replica applies WAL, including applyDelay";
        registry.register("database_instance_replay_lag_seconds", help, replayed);
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;
    use crate::message::{InstanceOverview, ShardOverview};

    /// The metrics after the instance has been in this state for two minutes.
    fn metrics_of(instance: InstanceOverview) -> String {
        let shard = ShardOverview { term: 7, instances: vec![instance], ..Default::default() };
        let overview = Overview { shards: [(3, shard)].into(), ..Overview::default() };
        let start = Instant::now();
        let end = start + Duration::from_mins(2);
        let mut metrics = ShardMetrics::default();
        metrics.update(overview.clone(), start);
        metrics.update(overview, end);

        let mut registry = Registry::default();
        metrics.register(&mut registry, end);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn a_lag_that_is_older_than_the_history_grows_while_the_replica_streams() {
        let text =
            metrics_of(InstanceOverview { streaming: true, received_lag_ms: Some(0), ..Default::default() });
        assert!(text.contains(r#"database_instance_lag_seconds{shard="3",instance="0"} 0"#), "{text}");
        assert!(text.contains(r#"replay_lag_seconds{shard="3",instance="0"} 120"#), "{text}");

        let being_copied = metrics_of(InstanceOverview::default());
        assert!(!being_copied.contains("lag_seconds{"), "{being_copied}");
    }

    #[test]
    fn every_shard_and_instance_has_metrics() {
        let text = metrics_of(InstanceOverview {
            streaming: true,
            received_lag_ms: Some(2500),
            replayed_lag_ms: Some(9000),
            ..Default::default()
        });
        for line in [
            r#"database_shard_has_primary{shard="3"} 0"#,
            r#"database_shard_term{shard="3"} 7"#,
            r#"database_instance_lag_seconds{shard="3",instance="0"} 2"#,
            r#"database_instance_replay_lag_seconds{shard="3",instance="0"} 9"#,
        ] {
            assert!(text.contains(line), "{line} is missing:\n{text}");
        }
    }
}
