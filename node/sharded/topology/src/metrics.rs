//! Prometheus metrics of all shards, exported by the leader of the topology.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::message::Overview;

/// Adds the metrics of the router that runs in the same process.
pub type MoreMetrics = std::sync::Arc<dyn Fn(&mut Registry) + Send + Sync>;

type OfShard = [(&'static str, String); 1];
type OfInstance = [(&'static str, String); 2];

const MS: u64 = 1000;

pub(crate) fn register(overview: &Overview, registry: &mut Registry) {
    let (primaries, terms) = (Family::<OfShard, Gauge>::default(), Family::<OfShard, Gauge>::default());
    let (lags, streams) = (Family::<OfInstance, Gauge>::default(), Family::<OfInstance, Gauge>::default());
    for (number, shard) in overview.of(overview.serving) {
        let of = [("shard", number.to_string())];
        primaries.get_or_create(&of).set(i64::from(shard.primary.is_some()));
        terms.get_or_create(&of).set(i64::try_from(shard.term).unwrap_or(i64::MAX));
        for instance in &shard.instances {
            let of = [("shard", number.to_string()), ("instance", instance.report.id.ordinal.to_string())];
            streams.get_or_create(&of).set(i64::from(instance.streaming));
            if let Some(lag_ms) = instance.received_lag_ms {
                lags.get_or_create(&of).set(i64::try_from(lag_ms / MS).unwrap_or(i64::MAX));
            }
        }
    }
    registry.register("database_shard_has_primary", "1 if the shard accepts writes", primaries);
    registry.register("database_shard_term", "Term, increases with every new primary", terms);
    registry.register("database_instance_streams", "1 if the instance replicates from its primary", streams);
    let help = "Replication lag in seconds";
    registry.register("database_instance_lag_seconds", help, lags);
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;
    use crate::message::{InstanceOverview, Report, ShardOverview};

    #[test]
    fn every_shard_and_instance_has_metrics() {
        let instance =
            InstanceOverview { report: Report::default(), received_lag_ms: Some(2500), ..Default::default() };
        let shard = ShardOverview { term: 7, instances: vec![instance], ..Default::default() };
        let mut registry = Registry::default();
        register(&Overview { shards: [(3, shard)].into(), ..Overview::default() }, &mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            r#"database_shard_has_primary{shard="3"} 0"#,
            r#"database_shard_term{shard="3"} 7"#,
            r#"database_instance_lag_seconds{shard="3",instance="0"} 2"#,
        ] {
            assert!(text.contains(line), "{line} is missing:\n{text}");
        }
    }
}
