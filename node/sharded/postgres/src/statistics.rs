//! PostgreSQL's own statistics as metrics. `statistics.sql` lists them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::Mutex;

use crate::sql::{Local, Session, SqlError};

/// Half of the time that Prometheus waits by default.
const TIMEOUT: Duration = Duration::from_secs(5);

const METRICS: &str = include_str!("statistics.sql");
/// Stands in for the view that PostgreSQL has from version 17 on.
const OLD_CHECKPOINTER: &str = "WITH pg_stat_checkpointer (num_timed, num_requested, write_time, sync_time) AS \
    (SELECT checkpoints_timed, checkpoints_req, checkpoint_write_time, checkpoint_sync_time FROM pg_stat_bgwriter)";

type Labels = Vec<(String, String)>;

pub(crate) struct Statistics {
    local: Local,
    /// All requests share one connection.
    session: Mutex<Option<Session>>,
}

impl Statistics {
    pub(crate) fn new(local: Local) -> Self {
        Self { local, session: Mutex::default() }
    }

    /// None if PostgreSQL does not answer in time.
    pub(crate) async fn read(&self) -> Option<Registry> {
        let read = tokio::time::timeout(TIMEOUT, self.query()).await.unwrap_or(Err(SqlError::Timeout));
        read.inspect_err(|error| tracing::debug!(error = error.text(), "cannot read the statistics")).ok()
    }

    async fn query(&self) -> Result<Registry, SqlError> {
        let mut kept = self.session.lock().await;
        let session = self.local.reuse(kept.take(), "postgres").await?;
        session.batch_execute("SET jit = off").await?;
        let is_old = session.query_one("SELECT to_regclass('pg_stat_checkpointer') IS NULL", &[]).await?;
        let prefix = if is_old.try_get(0)? { OLD_CHECKPOINTER } else { "" };
        let sql = format!("{prefix} SELECT * FROM ({METRICS}) AS metrics");

        let mut metrics = BTreeMap::<(String, String), Vec<(Labels, f64)>>::new();
        for row in session.query(sql.as_str(), &[]).await? {
            let words: Vec<String> = row.try_get(2)?;
            let labels = words.chunks(2).map(|pair| (pair[0].clone(), escaped(&pair[1]))).collect();
            metrics.entry((row.try_get(0)?, row.try_get(1)?)).or_default().push((labels, row.try_get(3)?));
        }
        *kept = Some(session);
        let mut registry = Registry::default();
        for ((name, help), samples) in metrics {
            register(&mut registry, &name, &help, &samples);
        }
        Ok(registry)
    }
}

pub(crate) fn register(registry: &mut Registry, name: &str, help: &str, samples: &[(Labels, f64)]) {
    match (name.strip_suffix("_total"), samples) {
        (Some(name), _) => {
            let family = Family::<Labels, Counter<f64>>::default();
            for (labels, value) in samples {
                family.get_or_create(labels).inc_by(*value);
            }
            registry.register(name, help, family);
        }
        (None, [(labels, value)]) if labels.is_empty() => {
            registry.register(name, help, ConstGauge::new(*value));
        }
        (None, _) => {
            let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
            for (labels, value) in samples {
                family.get_or_create(labels).set(*value);
            }
            registry.register(name, help, family);
        }
    }
}

/// The encoder writes the values of labels as they are.
pub(crate) fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
