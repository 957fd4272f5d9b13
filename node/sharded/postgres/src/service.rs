//! HTTP: port 8200 for probes and metrics, port 8199 for the operator and the routers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use quartet_backup::Backups;
use quartet_client::database::{Drain, InstanceReport, InstanceState};
use quartet_findings::Findings;
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, metrics, routes, token};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::archive::{ArchiveCounts, Archiver};
use crate::reporter::Status;
use crate::sequences::Sequences;
use crate::statistics::Statistics;

#[derive(Clone)]
pub(crate) struct ServiceState {
    backups: Backups,
    instance: watch::Receiver<InstanceReport>,
    drain: watch::Sender<Option<Instant>>,
    status: watch::Receiver<Status>,
    statistics: Arc<Statistics>,
    /// Only on shard 0, which gives out all values.
    sequences: Option<Sequences>,
    archived: ArchiveCounts,
    findings: Findings,
}

impl ServiceState {
    pub(crate) fn new(
        archiver: &Archiver,
        instance: watch::Receiver<InstanceReport>,
        drain: watch::Sender<Option<Instant>>,
        findings: Findings,
    ) -> Self {
        Self {
            backups: archiver.options.backups.clone(),
            instance,
            drain,
            status: archiver.status.clone(),
            statistics: Arc::new(Statistics::new(archiver.instance.local.clone())),
            sequences: (archiver.options.shard == 0).then(|| Sequences::new(archiver.instance.local.clone())),
            archived: archiver.counts.clone(),
            findings,
        }
    }
}

/// The instance may become the primary again if the operator does not repeat its request within this time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn router(state: ServiceState) -> Router {
    let routes = Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/status", get(instance))
        .route("/metrics", get(metrics_text))
        .with_state(state);
    routes::only(routes)
}

pub(crate) fn admin(state: ServiceState, archive: Router, token_file: PathBuf) -> Router {
    let routes = Router::new()
        .route("/v1/instance", get(instance))
        .route("/v1/drain", post(drain))
        .merge(state.findings.routes())
        .with_state(state);
    token::required(routes::only(routes.merge(archive)), token_file)
}

async fn instance(State(state): State<ServiceState>) -> Json<InstanceReport> {
    Json(state.instance.borrow().clone())
}

async fn ready(State(state): State<ServiceState>) -> Result<&'static str, Refusal> {
    let instance = state.instance.borrow().clone();
    match instance.state {
        InstanceState::Primary | InstanceState::Standby => Ok("ready\n"),
        // A standby database stays so for months, and must not hold up updates and evictions.
        InstanceState::Initialising | InstanceState::Empty if state.backups.standby().is_some() => {
            Ok("ready\n")
        }
        state => {
            let why = instance.message.unwrap_or_default();
            Err(Refusal::unavailable("not_ready", format!("the instance is {state:?}. {why}")))
        }
    }
}

async fn drain(State(state): State<ServiceState>, body: Body) -> Result<Json<Value>, Refusal> {
    let Drain { operation } = body::read(body)?;
    tracing::info!(%operation, "switchover requested, waiting for another instance to become the primary");
    state.drain.send_replace(Some(Instant::now() + DRAIN_TIMEOUT));
    Ok(Json(json!({})))
}

async fn metrics_text(State(state): State<ServiceState>) -> Result<Response, Refusal> {
    let instance = state.instance.borrow().clone();
    let statistics = state.statistics.read().await;
    let mut registry = Registry::default();
    let lease = Duration::from_millis(state.status.borrow().assignment.lease_ms).as_secs_f64();
    registry.register("postgres_lease_seconds", "Length of the primary's lease", ConstGauge::new(lease));
    let ArchiveCounts { segments, failures } = state.archived.clone();
    registry.register("postgres_wal_archived", "Segments of WAL that were copied to the bucket", segments);
    registry.register("postgres_wal_archive_failures", "Failed attempts to archive WAL", failures);
    state.findings.register(&mut registry);
    if let Some(sequences) = &state.sequences {
        sequences.register(&mut registry);
    }

    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge: Gauge = Gauge::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    gauge(
        "postgres_primary",
        "1 if the instance is the primary",
        u64::from(instance.state == InstanceState::Primary),
    );
    gauge(
        "postgres_standby",
        "1 if the instance is replicating",
        u64::from(instance.state == InstanceState::Standby),
    );
    gauge("postgres_term", "The shard's term", instance.term);
    gauge("postgres_timeline", "PostgreSQL's timeline", instance.timeline.into());
    // A position is 0 while it is unknown. A rate would take the step back from there for new WAL.
    if instance.received.0 > 0 {
        gauge("postgres_wal_received_bytes", "Position of received WAL", instance.received.0);
    }
    if instance.replayed.0 > 0 {
        gauge("postgres_wal_replayed_bytes", "Position of replayed WAL", instance.replayed.0);
    }
    gauge("postgres_volume_size_bytes", "Size of the volume", instance.volume.size_bytes);
    gauge("postgres_volume_free_bytes", "Free space on the volume", instance.volume.free_bytes);
    gauge("postgres_volume_full", "1 if the volume has no room for more data", instance.volume.full.into());
    gauge(
        "postgres_statistics_up",
        "1 if PostgreSQL has returned its statistics",
        statistics.is_some().into(),
    );
    metrics::answer(&[&registry, &statistics.unwrap_or_default()])
}
